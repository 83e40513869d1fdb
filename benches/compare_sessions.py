"""The groups "session" and "serving", on a lab of two machines with one counted GPU each. They need OpenSSH's server.

Both ways lead from a laptop through sshd on m1 to w1: `ssh -J` to sshd there, and Hoist's entry to a session. All use the
default cipher and key exchange of the same client. Files are copied from and to memory.
"""

import json, os, subprocess, time
from collections.abc import Callable, Iterator
from contextlib import contextmanager

from compare_base import GroupBase, seconds_until

COPY_MEGABYTES = 500
GRACE_SECONDS = 1


class SessionGroups(GroupBase):
    @contextmanager
    def gpu_lab(self) -> Iterator[tuple[Callable[..., str], dict[str, str]]]:
        """Yields what runs `hoist`, and its environment."""
        env = {**os.environ, "HOME": self.work, "HOIST_DATA_ROOT": f"{self.work}/d", "HOIST_RUN_ROOT": f"{self.work}/r"}
        hoist = lambda *arguments: self.sh(self.engines[0].argv[0], *arguments, env=env)
        gpus = self.write("gpus.json", json.dumps({"devices": {"lab.example/gpu": {"count": 1}}}))
        hoist("lab", "up", "--managers", "1", "--workers", "1", "--daemon-config", gpus)
        try:
            hoist("-c", "lab-m1", "import", f"{self.work}/busybox.tar", "busybox")
            yield hoist, env
        finally:
            hoist("lab", "down")

    def session(self) -> None:
        key, program = f"{self.work}/session-key", os.path.abspath(self.engines[0].argv[0])
        self.sh("ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", key)
        os.symlink(program, os.path.dirname(self.write("bin/.keep", "")) + "/hoist")
        os.makedirs("/run/sshd", exist_ok=True)
        with self.gpu_lab() as (hoist, env):
            for number, node in enumerate(["m1", "w1"], 1):
                variables = f"PATH={self.work}/bin:/usr/bin:/bin HOME={self.work} HOIST_HOST=unix://{self.work}/r/lab/lab/{node}/hoist.sock"
                settings = f"""ListenAddress 10.213.0.{number}
HostKey {key}
AuthorizedKeysFile {key}.pub
StrictModes no
PidFile {self.work}/sshd-{node}.pid
UsePAM yes
SetEnv {variables}
Subsystem sftp /usr/lib/openssh/sftp-server
"""
                hoist("lab", "exec", node, "--", "/usr/sbin/sshd", "-f", self.write(f"sshd-{node}", settings))
            try:
                hoist("-c", "lab-m1", "session", "create", "dev", "--constraint", "node.hostname==w1", "--shm-size", "2g", "busybox")
                hoist("-c", "lab-m1", "session", "start", "dev")
                entry = hoist("session", "ssh-config", "--via", "login").replace("ssh -T", f"ssh -F {self.work}/ssh-config -T")
                config = self.write("ssh-config", f"""{entry}
Host login
    HostName 10.213.0.1
Host node
    HostName 10.213.0.2
    ProxyJump login
Host *
    IdentityFile {key}
    StrictHostKeyChecking no
    UserKnownHostsFile {key}.hosts
    LogLevel ERROR
""")
                self.measure_ssh(config, lambda: hoist("-c", "lab-m1", "session", "stop", "dev"))
            finally:
                for node in ["m1", "w1"]:
                    with open(f"{self.work}/sshd-{node}.pid") as pid:
                        self.sh("kill", pid.read().strip())

    def measure_ssh(self, config: str, stop: Callable[[], object]) -> None:
        def seconds(*argv: str) -> float:
            begin = time.perf_counter()
            self.sh(argv[0], "-F", config, *argv[1:])
            return time.perf_counter() - begin

        hosts = {"hoist": "dev.hoist", "ssh -J": "node"}
        for _ in range(15):
            for name, host in hosts.items():
                self.table.add("login and one command", name, seconds("ssh", host, "true") * 1000)
        here, there = (f"/dev/shm/compare-{os.getpid()}-{end}" for end in ["here", "there"])
        try:
            self.sh("sh", "-c", f"head -c {COPY_MEGABYTES}000000 /dev/urandom >{here}")
            for _ in range(3):
                for name, host in hosts.items():
                    for what, ends in {"to": (here, f"{host}:{there}"), "from": (f"{host}:{there}", here)}.items():
                        self.table.add(f"scp {what} the node", name, COPY_MEGABYTES / seconds("scp", "-q", *ends), "MB/s", "more")
        finally:
            self.sh("rm", "-f", here, there)
        for _ in range(5):
            stop()
            self.table.add("login to a stopped session", "hoist", seconds("ssh", "dev.hoist", "true") * 1000)

    def serving(self) -> None:
        """The jobs ignore their stop signal, so each has its whole grace period."""
        service = {"image": "busybox", "init": True, "command": "httpd -f -h /etc", "gpus": [{"count": 1}],
                   "x-hoist-route": "model.test", "x-hoist-scale": {"idle": "1s"}, "x-hoist-queue": {"priority": 8}}
        with self.gpu_lab() as (hoist, _):
            manager = lambda *arguments: hoist("-c", "lab-m1", *arguments)
            manager("queue", "rules", self.write("rules.yaml", "partitions: [{name: day, preempt: true}]\n"))
            manager("up", "-d", "--wait", "-f", self.write("model/compose.yaml", json.dumps({"services": {"llm": service}})))
            manager("job", "submit", "--array", "1-2", "--gpus", "1", "--grace", f"{GRACE_SECONDS}s", "busybox", "sleep", "1000")
            for _ in range(5):
                seconds_until(lambda: manager("job", "ls", "--format", "{{.Name}} {{.State}}").count("busybox running") == 2, pause=0.2)
                time.sleep(1)
                begin = time.perf_counter()
                subprocess.run(["curl", "-sSfo", "/dev/null", "-H", "Host: model.test", "http://10.213.0.1/hostname"], check=True)
                self.table.add("request that preempts a job, beyond its grace", "hoist", (time.perf_counter() - begin - GRACE_SECONDS) * 1000)
