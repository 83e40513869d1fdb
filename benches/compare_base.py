"""What several groups of benches/compare need of it, and of each other."""

import os, subprocess, time
from collections.abc import Callable
from typing import Any


def seconds_until(probe: Callable[[], object], limit: float = 300, pause: float = 0.02) -> float:
    begin = time.perf_counter()
    while not probe():
        if time.perf_counter() - begin > limit:
            raise RuntimeError(f"a condition was not met within {limit} s")
        time.sleep(pause)
    return time.perf_counter() - begin


def host_program(command: str) -> dict[str, object]:
    """The keys of a service that runs one of this machine's programs."""
    return {"image": "busybox", "init": True, "volumes": ["/usr:/usr:ro"],
            "command": ["/bin/sh", "-c", f"/bin/ln -s usr/lib usr/lib64 / 2>/dev/null; exec {command}"]}


class GroupBase:
    """The attributes are those of the class `Bench`."""

    work: str
    table: Any
    engines: list[Any]
    options: Any
    sh: Callable[..., str]
    spawn: Callable[..., "subprocess.Popen[bytes]"]

    def write(self, name: str, text: str) -> str:
        path = f"{self.work}/{name}"
        os.makedirs(os.path.dirname(path), exist_ok=True)
        with open(path, "w") as file:
            file.write(text)
        return path

    def answers(self, *curl_arguments: str) -> bool:
        return subprocess.run(["curl", "-skfo", "/dev/null", "-m", "40", *curl_arguments]).returncode == 0
