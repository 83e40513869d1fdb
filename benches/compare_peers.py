"""The other engines of benches/compare and benches/scale: which ones are used, and how Docker's daemon is started."""

import argparse, json, os, shutil, subprocess, sys

# The variable tells a second start of a benchmark that it is in its own network already.
INSIDE = "HOIST_BENCH_NETWORK"


def enter_own_network():
    """Starts the benchmark again in a network namespace, which takes the engines' bridges and firewall rules with it."""
    if os.environ.get(INSIDE) != str(os.getpid()):
        os.environ[INSIDE] = str(os.getpid())
        os.execvp("unshare", ["unshare", "--net", "sh", "-c", 'ip link set lo up && exec "$@"', "sh", sys.executable, *sys.argv])


def unpacked(path):
    # With a mistyped directory, the installed engines would be measured unnoticed.
    if not os.path.isdir(f"{path}/usr/bin"):
        raise argparse.ArgumentTypeError(f"{path} has no usr/bin: unpack the engines' packages there with dpkg-deb -x")
    return path


def add_option(parser):
    parser.add_argument("--peers", metavar="DIR", type=unpacked, help="take the other engines from packages unpacked there (dpkg-deb -x)")


def choose(peers, work):
    """Makes the programs below `peers` come before the installed ones, and keeps the user's Docker settings out."""
    settings = {}
    if peers:
        peers = os.path.abspath(peers)
        os.environ["PATH"] = f"{peers}/usr/sbin:{peers}/usr/bin:{os.environ['PATH']}"
        settings["cliPluginsExtraDirs"] = [f"{peers}/usr/libexec/docker/cli-plugins"]
    os.environ["DOCKER_CONFIG"] = f"{work}/docker-config"
    os.makedirs(os.environ["DOCKER_CONFIG"])
    with open(f"{work}/docker-config/config.json", "w") as file:
        json.dump(settings, file)


def podman_programs(peers):
    """The lines of containers.conf that name the programs which Podman does not look for in PATH."""
    if not peers:
        return ""
    peers = os.path.abspath(peers)
    return (f'[engine]\nconmon_path = ["{peers}/usr/bin/conmon"]\nhelper_binaries_dir = ["{peers}/usr/lib/podman", "{peers}/usr/bin"]\n'
            f'[engine.runtimes]\ncrun = ["{peers}/usr/bin/crun"]\n')


def version(*argv):
    """The first line that a command prints, or nothing if the command is missing or fails."""
    if not shutil.which(argv[0]):
        return ""
    done = subprocess.run(argv, capture_output=True, text=True)
    return done.stdout.split("\n")[0].strip() if done.returncode == 0 else ""


def versions():
    asked = [["dockerd", "--version"], [*compose(), "version"], ["docker", "buildx", "version"], ["podman", "--version"], ["crun", "--version"]]
    return "; ".join(filter(None, (version(*argv) for argv in asked)))


def compose():
    """Compose as Docker's plugin, or else the older program of its own."""
    return ["docker", "compose"] if version("docker", "compose", "version") else ["docker-compose"]


def dockerd(root):
    """The command line of a daemon with all its files below `root`, and its address."""
    host = f"unix://{root}/sock"
    return ["dockerd", "--data-root", f"{root}/data", "--exec-root", f"{root}/run", "--pidfile", f"{root}/pid", "-H", host,
            "--storage-driver", "overlay2", "--exec-opt", "native.cgroupdriver=cgroupfs"], host
