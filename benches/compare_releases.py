"""The groups "probes", "resend", "autoscale", "distribution", "ranges" and "prefetch".

Needs Debian's openssh-server, docker-registry, skopeo, nginx-light and wrk.
"""

import json, os, subprocess, time
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any

import compare_peers as peers
import compare_tools as tools
from compare_base import GroupBase, host_program, seconds_until
from compare_routes import HOST, SITE, nginx_settings


def busy_seconds() -> float:
    """The processor time that the whole machine has used."""
    user, nice, system, _idle, _iowait, irq, softirq = map(int, open("/proc/stat").readline().split()[1:8])
    return (user + nice + system + irq + softirq) / os.sysconf("SC_CLK_TCK")


class ReleaseGroups(GroupBase):
    def run_compose(self, engine: Any, *arguments: str, env: dict[str, str] | None = None) -> str:
        argv = [*engine.argv, "compose"] if engine.name == "hoist" else peers.compose()
        return self.sh(*argv, *arguments, env=env or engine.env)

    def both(self) -> list[Any]:
        has_compose = lambda engine: engine.name == "hoist" or engine.name == "docker" and tools.installed("Docker's Compose", peers.compose()[0])
        return list(filter(has_compose, self.engines))

    def probes(self) -> None:
        """Twenty web servers are checked ten times a second each. Docker cannot keep up, so its checks are counted."""
        checks = {"hoist": {"x-hoist-probe": {"ready": {"http": "80/passwd", "interval": "100ms"}}},
                  "docker": {"healthcheck": {"test": ["CMD", "wget", "-qO", "/dev/null", "http://127.0.0.1/passwd"], "interval": "100ms"}}}
        for engine in self.both():
            server = {"image": "busybox", "init": True, "command": "httpd -f -v -h /etc", "deploy": {"replicas": 20}}
            path = self.write("probes/compose.yaml", json.dumps({"services": {"web": {**server, **checks[engine.name]}}}))
            self.run_compose(engine, "-f", path, "up", "-d")
            time.sleep(3)
            before, busy = self.run_compose(engine, "-f", path, "logs").count("response:200"), busy_seconds()
            time.sleep(15)
            answered = self.run_compose(engine, "-f", path, "logs").count("response:200") - before
            self.table.add("processor time of the machine for one HTTP check", engine.name, (busy_seconds() - busy) * 1000 / answered)
            self.run_compose(engine, "-f", path, "down")

    def resend(self) -> None:
        """An unchanged `up` over SSH, of a project that mounts 200 files of 10 kB."""
        for number in range(200):
            self.write(f"resend/site/{number}", str(number) * 4000)
        service = {"image": "busybox", "init": True, "command": "sleep 1000", "volumes": ["./site:/www:ro"], "deploy": {"replicas": 3}}
        path, key = self.write("resend/compose.yaml", json.dumps({"services": {"web": service}})), f"{self.work}/ssh-key"
        self.sh("ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", key)
        os.makedirs("/run/sshd", exist_ok=True)
        # Both clients take no options for ssh.
        ssh = self.write("ssh/ssh", f'#!/bin/sh\nexec /usr/bin/ssh -i {key} -o StrictHostKeyChecking=no -o UserKnownHostsFile={key}.hosts "$@"\n')
        os.chmod(ssh, 0o755)
        engines, environments = self.both(), {}
        for port, engine in enumerate(engines, 2201):
            variables = " ".join(f"{name}={engine.env[name]}" for name in ("HOIST_HOST", "DOCKER_HOST") if name in engine.env)
            remote = f"env {variables} {self.sh('which', engine.argv[0])} system dial-stdio"
            settings = f"ListenAddress 127.0.0.1:{port}\nHostKey {key}\nAuthorizedKeysFile {key}.pub\nStrictModes no\nPidFile none\nUsePAM yes\nForceCommand {remote}\n"
            self.spawn(["/usr/sbin/sshd", "-De", "-f", self.write(f"sshd-{port}", settings)], f"sshd-{port}.log")
            seconds_until(lambda: self.sh("ss", "-Hltn", f"sport = {port}"), 10)
            address = f"ssh://root@127.0.0.1:{port}"
            environments[engine.name] = {**engine.env, "PATH": f"{self.work}/ssh:{os.environ['PATH']}", "HOIST_HOST": address, "DOCKER_HOST": address}
        for number in range(6):
            for engine in engines:
                begin = time.perf_counter()
                self.run_compose(engine, "-f", path, "up", "-d", env=environments[engine.name])
                if number:
                    self.table.add("unchanged up over SSH", engine.name, (time.perf_counter() - begin) * 1000)
        for engine in engines:
            self.run_compose(engine, "-f", path, "down")

    def autoscale(self) -> None:
        hoist = self.engines[0]
        service = {**host_program("/usr/bin/python3 /site.py"), "volumes": ["/usr:/usr:ro", f"{SITE}:/site.py:ro"],
                   "x-hoist-route": f"{HOST}:8000", "x-hoist-scale": {"max": 20, "requests": 5}}
        path = self.write("autoscale/compose.yaml", json.dumps({"services": {"web": service}}))
        hoist.run("up", "-d", "--wait", "-f", path)
        load = self.spawn(["wrk", "-t1", "-c50", "-d60", "-H", f"Host: {HOST}", "http://127.0.0.1/sleep/1"], "wrk.log")
        took = seconds_until(lambda: hoist.run("route", "ls", "--format", "{{.Ready}}") == "10", pause=0.1)
        self.table.add("from one replica to ten ready ones under tenfold load", "hoist", took, "s")
        load.terminate()
        hoist.run("down", "-f", path)

    @contextmanager
    def registry(self, address: str, megabytes: int, tags: list[str]) -> Iterator[str]:
        """Serves busybox with different random bytes for each tag, as `big`. Yields the path of its log."""
        settings = {"version": "0.1", "log": {"level": "error"}, "http": {"addr": address}, "storage": {"filesystem": {"rootdirectory": f"{self.work}/big"}}}
        server = self.spawn(["docker-registry", "serve", self.write("big.yml", json.dumps(settings))], "big.log")
        try:
            seconds_until(lambda: self.answers(f"http://{address}/v2/"), 30)
            for tag in tags:
                self.sh("sh", "-ec", f"head -c {megabytes}000000 /dev/urandom >noise; cp busybox.tar layer.tar; tar rf layer.tar noise; gzip -1f layer.tar\n"
                        f"skopeo copy -q --dest-tls-verify=false tarball:layer.tar.gz docker://{address}/big:{tag}", cwd=self.work)
            yield f"{self.work}/big.log"
        finally:
            server.terminate()
            server.wait()

    def distribution(self) -> None:
        """Twenty workers start an image of 200 MB; every link sends 20 Mbit/s."""
        address, workers = "10.213.0.254:5000", [f"w{number}" for number in range(1, 21)]
        env = {**os.environ, "HOME": self.work, "HOIST_DATA_ROOT": f"{self.work}/d", "HOIST_RUN_ROOT": f"{self.work}/r"}
        hoist = lambda *arguments: self.sh(self.engines[0].argv[0], *arguments, env=env)
        hoist("lab", "up", "--managers", "1", "--workers", "20", "--daemon-config", self.write("lab.json", json.dumps({"insecure-registries": [address]})))
        try:
            with self.registry(address, 200, ["one", "all"]) as log:
                link = self.sh("ip", "-o", "-4", "address", "show", "to", "10.213.0.254").split()[1]
                self.sh("tc", "qdisc", "add", "dev", link, "root", "tbf", "rate", "20mbit", "burst", "100k", "latency", "200ms")
                hoist("lab", "slow", "--rate", "2500000", "m1", *workers)
                for tag, constraint, count in [("one", "node.hostname==w1", 1), ("all", "node.role==worker", 20)]:
                    hoist("-c", "lab-m1", "service", "create", "-d", "--name", tag, "--mode", "global", "--constraint", constraint, "--init", f"{address}/big:{tag}", "sleep", "1000")
                    replicas = ["-c", "lab-m1", "service", "ls", "-f", f"name={tag}", "--format", "{{.Replicas}}"]
                    took = seconds_until(lambda: hoist(*replicas) == f"{count}/{count}", 600, 0.5)
                    self.table.add("200 MB at 20 Mbit/s, until all tasks run", f"hoist, {count} of its nodes", took, "s")
                sizes = [int(line.split('"')[2].split()[1]) for line in open(log) if '"GET /v2/big/blobs' in line]
                self.table.add("sent by the registry for both images", "hoist", sum(sizes) / 1e6, "MB")
        finally:
            hoist("lab", "down")

    def ranges(self) -> None:
        """One layer of 300 MB from a registry that sends 10 MB/s on each connection."""
        with self.registry("127.0.0.1:5101", 300, ["ranges"]):
            http = "server { listen 127.0.0.1:5102; limit_rate 10m; location / { proxy_pass http://127.0.0.1:5101; proxy_max_temp_file_size 0; } }"
            limiter = self.spawn(["nginx", "-e", "stderr", "-c", self.write("limit.conf", nginx_settings(f"{self.work}/limit.pid", "1", http))], "limit.log")
            seconds_until(lambda: self.answers("http://127.0.0.1:5102/v2/"), 30)
            for engine in self.engines:
                begin, insecure = time.perf_counter(), ["--tls-verify=false"] if engine.name == "podman" else []
                subprocess.run([*engine.pulling, "pull", "-q", *insecure, "127.0.0.1:5102/big:ranges"], env=engine.env, check=True, capture_output=True)
                self.table.add("pull of 300 MB at 10 MB/s a connection", engine.name, time.perf_counter() - begin, "s")
            limiter.terminate()

    def prefetch(self) -> None:
        """A job with an image of 200 MB has waited for the machine; from the cancellation of its predecessor to its end."""
        hoist, submit = self.engines[0], ["job", "submit", "--layout", "whole-nodes", "--init"]
        with self.registry("127.0.0.1:5101", 200, ["job"]):
            first = hoist.run(*submit, "busybox", "sleep", "1000")
            second = hoist.run(*submit, "127.0.0.1:5101/big:job", "true")
            time.sleep(10)
            begin = time.perf_counter()
            hoist.run("job", "cancel", first)
            hoist.run("job", "wait", second)
            self.table.add("from the end of a job to that of the next, which has a new image", "hoist", (time.perf_counter() - begin) * 1000)
