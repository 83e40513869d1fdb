"""The programs that benches/compare needs, and what it leaves out where one is missing."""

import shutil
import subprocess
import sys
from collections.abc import Callable

# No group can run without these.
ESSENTIAL = ["/bin/busybox", "sh", "unshare", "ip", "umount"]

# What a group cannot do without. A path is given where a container or sshd runs the program by that path. A program
# that only one row needs is not listed: its group asks `installed`.
NEEDED = {
    "pull": ["docker-registry", "gzip"],
    "traffic": ["iperf3", "ldd", "nsenter"],
    "build": ["dpkg", "gcc-12", "dd", "cp", "sync"],
    "overlay": ["iperf3", "ldd", "nsenter"],
    "mesh": ["iperf3", "ldd"],
    "proxy": ["/usr/sbin/nginx", "openssl", "pgrep", "curl"],
    "updates": ["/usr/bin/python3", "wrk", "curl"],
    "wake": ["curl"],
    "resend": ["/usr/sbin/sshd", "/usr/bin/ssh", "ssh-keygen", "ss", "which"],
    "autoscale": ["/usr/bin/python3", "wrk"],
    "distribution": ["docker-registry", "skopeo", "curl", "tar", "gzip", "tc"],
    "ranges": ["docker-registry", "skopeo", "curl", "tar", "gzip", "nginx"],
    "prefetch": ["docker-registry", "skopeo", "curl", "tar", "gzip"],
    "copy": ["curl", "cp", "sync", "diff"],
    "move": ["rsync", "sync", "/usr/sbin/sshd", "ssh", "ssh-keygen"],
    "backup": ["restic"],
    "session": ["/usr/sbin/sshd", "/usr/lib/openssh/sftp-server", "ssh", "scp", "ssh-keygen", "kill"],
    "serving": ["curl"],
}


def missing(programs: list[str]) -> str | None:
    """Returns a sentence that names those of the programs that are not installed."""
    names = [program for program in programs if not shutil.which(program)]
    if not names:
        return None

    return f"{', '.join(names)} {'is' if len(names) == 1 else 'are'} not installed"


def installed(part: str, *programs: str) -> bool:
    """Returns whether a part of the benchmark has its programs, and reports it as left out if not."""
    reason = missing(list(programs))
    if reason:
        print(f"{reason}: {part} left out", file=sys.stderr)

    return reason is None


def measure(group: str, run: Callable[[], object]) -> bool:
    """Runs a group unless it lacks a program. Returns False if it has failed."""
    if not installed(group, *NEEDED.get(group, [])):
        return True

    print(f"measuring {group}", file=sys.stderr)
    try:
        run()
    except (RuntimeError, OSError, subprocess.SubprocessError) as error:
        # A program that NEEDED lacks ends up here too, and the error names it.
        print(f"{group}: {error}", file=sys.stderr)
        return False

    return True
