"""Starts Docker's and Hoist's daemons in namespaces, and talks to them."""

import json
import os
import shutil
import signal
import socket
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator, Mapping
from contextlib import closing, contextmanager
from dataclasses import dataclass
from http.client import HTTPConnection
from pathlib import Path
from typing import Any
from urllib.parse import urlencode

HERE = Path(__file__).resolve().parent
# On the private tmpfs of `isolate`, where syncing costs nothing and nothing is left behind.
ROOT = Path("/run/lifecycles")
TIMEOUT = 180

# The default route leads to a bridge without ports.
NAMESPACE_SETUP = """
mount --make-rshared /
ip link set lo up
ip link add uplink up type bridge
ip address add 192.0.2.2/24 dev uplink
ip route add default via 192.0.2.1
exec "$@"
"""


class DaemonError(Exception):
    pass


@dataclass(frozen=True)
class Daemon:
    directory: Path
    environment: Mapping[str, str]

    def connect(self) -> HTTPConnection:
        connection = HTTPConnection("localhost")
        connection.sock = socket.socket(socket.AF_UNIX)
        connection.sock.settimeout(TIMEOUT)
        connection.sock.connect(str(self.directory / "socket"))
        return connection

    def request(self, method: str, path: str, **query: str) -> bytes:
        with closing(self.connect()) as connection:
            connection.request(method, f"{path}?{urlencode(query)}")
            response = connection.getresponse()
            body = response.read()

        if response.status >= 400:
            raise DaemonError(f"{self.directory.name}: {method} {path}: {body.decode().strip()}")
        return body

    def get(self, path: str, **query: str) -> Any:
        return json.loads(self.request("GET", path, **query))

    def shell(self, script: str, directory: Path, **variables: str) -> tuple[int | None, str]:
        """Runs a script with the functions of steps.sh. Returns the exit code, None after a timeout, and the output."""
        with tempfile.TemporaryFile("w+", dir=ROOT) as output:
            process = subprocess.Popen(
                ["bash", "-c", f'. "$1"\n{script}', "bash", HERE / "steps.sh"],
                cwd=directory,
                env={**self.environment, **variables},
                stdin=subprocess.DEVNULL,
                stdout=output,
                stderr=output,
                process_group=0,
            )
            try:
                code = process.wait(TIMEOUT)
            except subprocess.TimeoutExpired:
                os.killpg(process.pid, signal.SIGKILL)
                process.wait()
                code = None

            output.seek(0)
            return code, output.read()


def isolate() -> None:
    """Runs this program again in namespaces, with which all its processes, mounts and networks disappear."""
    if os.environ.pop("LIFECYCLES_ISOLATED", None):
        return

    # The shell stays as process 1, to reap orphans.
    init = 'mount -t tmpfs -o mode=755 tmpfs /run && LIFECYCLES_ISOLATED=1 "$@"; exit'
    unshare = ["unshare", "--net", "--mount", "--pid", "--mount-proc", "--kill-child"]
    os.execvp("unshare", [*unshare, "bash", "-c", init, "bash", sys.executable, "-B", *sys.argv])


def search_path(prefix: Path | None) -> str:
    directories = ["bin", "sbin", "libexec/docker/cli-plugins"]
    first = [str(prefix.resolve() / directory) for directory in directories] if prefix else []
    return ":".join([*first, os.environ["PATH"], "/usr/libexec/docker/cli-plugins"])


@contextmanager
def docker_daemon(path: str) -> Iterator[Daemon]:
    directory = ROOT / "docker"
    directory.mkdir(parents=True)

    # No container sends traffic, and firewall rules would take much of the time.
    command = ["dockerd", f"--exec-root={directory}/run", "--iptables=false", "--ip6tables=false"]
    command += ["--exec-opt=native.cgroupdriver=cgroupfs"]
    with running(command, directory, {"PATH": path, "COMPOSE": "docker-compose"}) as daemon:
        yield daemon


@contextmanager
def hoist_daemon(binary: Path, path: str) -> Iterator[Daemon]:
    directory = ROOT / "hoist"
    programs = directory / "bin"
    programs.mkdir(parents=True)

    # A copy, as a build may replace the binary during the run.
    shutil.copy(binary, programs / "hoist")
    (programs / "docker").symlink_to("hoist")

    command = ["hoist", "daemon", f"--run-root={directory}/run"]
    with running(command, directory, {"PATH": f"{programs}:{path}"}) as daemon:
        yield daemon


@contextmanager
def running(command: list[str], directory: Path, variables: Mapping[str, str]) -> Iterator[Daemon]:
    host = f"unix://{directory}/socket"
    daemon = Daemon(directory, {**variables, "HOME": str(directory), "DOCKER_HOST": host})

    config = directory / "daemon.json"
    config.write_text(json.dumps({"default-address-pools": [{"base": "10.200.0.0/14", "size": 24}]}))
    options = [f"--config-file={config}", f"--data-root={directory}/data", f"--host={host}"]

    with (directory / "log").open("w") as log:
        process = subprocess.Popen(
            ["unshare", "--net", "--mount", "sh", "-ec", NAMESPACE_SETUP, "sh", *command, *options],
            env=daemon.environment,
            stdin=subprocess.DEVNULL,
            stdout=log,
            stderr=log,
            process_group=0,
        )

    try:
        wait_until_ready(daemon, process)
        code, output = daemon.shell("import_images", directory)
        if code != 0:
            raise DaemonError(f"cannot import the images into {directory.name}: {output}")
        yield daemon
    finally:
        process.terminate()
        process.wait(TIMEOUT)


def wait_until_ready(daemon: Daemon, process: subprocess.Popen[bytes]) -> None:
    deadline = time.monotonic() + TIMEOUT
    while process.poll() is None and time.monotonic() < deadline:
        try:
            daemon.request("GET", "/_ping")
            return
        except OSError:
            time.sleep(0.2)

    log = (daemon.directory / "log").read_text()
    raise DaemonError(f"{daemon.directory.name} did not start:\n{log[-2000:]}")
