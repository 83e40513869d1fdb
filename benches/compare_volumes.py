"""The groups "copy", "move" and "backup", each with a volume of 2 GB in 20,000 files.

Needs Debian's rsync, openssh-server and restic.
"""

import json, os, shlex, shutil, signal, tempfile, time
from collections.abc import Callable

from compare_base import GroupBase, seconds_until

FILES, FILE_BYTES, ROUNDS = 20_000, 100_000, 3
# Rewrites 1 % of the files again and again, and notes the machine's uptime outside of the volume after each.
WRITER = ("while :; do for n in $$(seq 0 100 19999); do head -c 100000 /dev/urandom >/data/$$((n % 199))/$$n; "
          "read up _ </proc/uptime; echo $$up >>/trace/times; sleep 0.02; done; done")
TRACES = tempfile.TemporaryDirectory(dir="/dev/shm")


def fill(directory: str) -> None:
    for number in range(FILES):
        os.makedirs(f"{directory}/{number % 199}", exist_ok=True)
        with open(f"{directory}/{number % 199}/{number}", "wb") as file:
            file.write(os.urandom(FILE_BYTES))


def seconds_of(work: Callable[[], object]) -> float:
    os.sync()
    begin = time.perf_counter()
    work()
    return time.perf_counter() - begin


class VolumeGroups(GroupBase):
    def trace_directory(self, name: str) -> str:
        """Hoist counts nothing below /dev as a service's data, so this does not keep a volume from moving."""
        path = f"{TRACES.name}/{name}"
        os.makedirs(path, exist_ok=True)
        return path

    def writer_project(self, name: str, **more: object) -> str:
        open(f"{self.trace_directory(name)}/times", "w").close()
        service = {"image": "busybox", "init": True, "command": ["sh", "-c", f"until [ -e /data/full ]; do sleep 0.1; done; {WRITER}"],
                   "volumes": ["data:/data", f"{self.trace_directory(name)}:/trace"], **more}
        return self.write(f"{name}/compose.yaml", json.dumps({"services": {"db": service}, "volumes": {"data": {}}}))

    def longest_pause(self, name: str, work: Callable[[], object]) -> tuple[float, float]:
        """Returns the seconds that the work takes, and the longest gap between two of the service's writes meanwhile."""
        path = f"{self.trace_directory(name)}/times"
        os.sync()
        os.truncate(path, 0)
        seconds_until(lambda: os.path.getsize(path), 60)
        took = seconds_of(work)
        size = os.path.getsize(path)
        seconds_until(lambda: os.path.getsize(path) > size, 60)
        times = [float(line) for line in open(path).read().split("\n")[:-1]]
        return took, max(later - earlier for earlier, later in zip(times, times[1:]))

    def copy(self) -> None:
        """The request with which `hoist migrate` copies a volume. Unlike `cp -a`, it also syncs and compares the copy."""
        hoist, source, target = self.engines[0], f"{self.work}/source", f"{self.work}/copy"
        title, copy = "copy of 2 GB in 20,000 files", f"cp -a {source} {target}"
        request = ["curl", "-sf", "--unix-socket", hoist.env["HOIST_HOST"].removeprefix("unix://"), "--json",
                   json.dumps({"Name": "copy", "Source": source}), "localhost/hoist/v1/volumes/copy"]
        peers = {"cp -a": copy, "cp -a, sync": f"{copy} && sync -f {target}",
                 "cp -a, sync, diff -r": f"{copy} && sync -f {target} && diff -r {source} {target}"}
        fill(source)
        for _ in range(ROUNDS):
            self.table.add(title, "hoist", seconds_of(lambda: self.sh(*request)), "s")
            # This fails unless the copy was complete.
            hoist.run("volume", "rm", "copy")
            for subject, script in peers.items():
                self.table.add(title, subject, seconds_of(lambda: self.sh("sh", "-c", script)), "s")
                shutil.rmtree(target)
        shutil.rmtree(source)

    def seconds_of_remote_rsync(self, hoist: Callable[..., str], source: str, target: str, directory: str) -> float:
        """Copies a directory from one machine of the lab to another, over ssh with its default cipher, and syncs there."""
        key, pid_file, copy = f"{self.work}/move/key", f"{self.work}/move/sshd.pid", f"{self.work}/copy"
        if not os.path.exists(key):
            self.sh("ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", key)
        settings = self.write("move/sshd_config", f"HostKey {key}\nAuthorizedKeysFile {key}.pub\nStrictModes no\nPidFile {pid_file}\nUsePAM yes\n")
        login = "root@" + hoist("-c", "lab-m1", "node", "inspect", "-f", "{{.Status.Addr}}", target).strip()
        ssh = f"ssh -F none -i {key} -o BatchMode=yes -o StrictHostKeyChecking=no -o UserKnownHostsFile={key}.hosts"
        script = f"rsync -aHAXS -e {shlex.quote(ssh)} {directory}/ {login}:{copy} && sync -f {copy}"

        # sshd needs an empty directory in /run, which only it gets to see.
        sshd = f"mount -t tmpfs run /run && mkdir /run/sshd && exec /usr/sbin/sshd -f {settings}"
        hoist("lab", "exec", target, "unshare", "--mount", "sh", "-c", sshd)
        seconds_until(lambda: os.path.exists(pid_file) and os.path.getsize(pid_file), 10)
        try:
            return seconds_of(lambda: hoist("lab", "exec", source, "sh", "-c", script))
        finally:
            with open(pid_file) as file:
                os.kill(int(file.read()), signal.SIGTERM)
            shutil.rmtree(copy, ignore_errors=True)

    def move(self) -> None:
        """Between two workers of a lab on this machine. rsync copies between the same two over ssh, and between two local directories."""
        env = {**os.environ, "HOME": self.work, "HOIST_DATA_ROOT": f"{self.work}/d", "HOIST_RUN_ROOT": f"{self.work}/r"}
        hoist = lambda *arguments: self.sh(self.engines[0].argv[0], *arguments, env=env)
        volumes = lambda node: f"{self.work}/d/lab/lab/{node}/volumes"
        hoist("lab", "up", "--managers", "1", "--workers", "2")
        try:
            hoist("-c", "lab-m1", "import", f"{self.work}/busybox.tar", "busybox")
            hoist("-c", "lab-m1", "up", "-d", "--wait", "-f", self.writer_project("move", deploy={"placement": {"constraints": ["node.role == worker"]}}))
            source, target = sorted(["w1", "w2"], key=lambda node: not os.path.exists(f"{volumes(node)}/move_data"))
            fill(f"{volumes(source)}/move_data/_data")
            open(f"{volumes(source)}/move_data/_data/full", "w").close()
            for _ in range(ROUNDS):
                time.sleep(5)
                copy = ["sh", "-c", f"rsync -aHAXS {volumes(source)}/move_data/_data/ {self.work}/copy && sync -f {self.work}/copy"]
                self.table.add("move of 2 GB in 20,000 files", "rsync", seconds_of(lambda: self.sh(*copy)), "s")
                shutil.rmtree(f"{self.work}/copy")
                remote = self.seconds_of_remote_rsync(hoist, source, target, f"{volumes(source)}/move_data/_data")
                self.table.add("move of 2 GB in 20,000 files", "rsync over ssh", remote, "s")
                took, pause = self.longest_pause("move", lambda: hoist("-c", "lab-m1", "volume", "move", "move_data", target))
                self.table.add("move of 2 GB in 20,000 files", "hoist", took, "s")
                self.table.add("pause of the service during that move", "hoist", pause, "s")
                shutil.rmtree(f"{volumes(source)}/.deleted")
                source, target = target, source
        finally:
            hoist("lab", "down")

    def backup(self) -> None:
        """Hoist backs the volume up while it is written to; restic alone while its service is stopped."""
        hoist, path, key = self.engines[0], self.writer_project("backup"), self.write("backup/key", "key")
        hoist.run("up", "-d", "--wait", "-f", path)
        data = hoist.run("volume", "inspect", "-f", "{{.Mountpoint}}", "backup_data")
        fill(data)
        open(f"{data}/full", "w").close()
        restic = ["restic", "-q", "-r", f"{self.work}/alone", "-p", key, "--cache-dir", f"{self.work}/restic-cache"]
        self.sh(*restic, "init")
        hoist.run("backup", "target", "add", "bench", f"{self.work}/offsite")
        for title in ["first", *["later"] * ROUNDS]:
            time.sleep(5)
            took, pause = self.longest_pause("backup", lambda: hoist.run("backup", "run", "backup_data"))
            self.table.add(f"{title} backup of 2 GB in 20,000 files", "hoist", took, "s")
            self.table.add("pause of the service during a backup", "hoist", pause, "s")
            hoist.run("compose", "-f", path, "stop")
            self.table.add(f"{title} backup of 2 GB in 20,000 files", "restic", seconds_of(lambda: self.sh(*restic, "backup", data)), "s")
            hoist.run("compose", "-f", path, "start")
        hoist.run("down", "-v", "-f", path)
