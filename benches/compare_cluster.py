"""The groups "services", "failover" and "overlay" of benches/compare: clusters beside Docker's Swarm."""

import json, os, re, subprocess, tempfile, time

import compare_peers as peers
import compare_tools as tools

MANAGERS = 3
TASKS = 12
SWARM_PROGRAMS = ["dockerd", "docker", "nsenter", "hostname"]
# Programs that end at once, so that what is measured is the engines' own work.
SLEEPER = ["--no-resolve-image", "--stop-signal", "SIGKILL"]


def until(probe, seconds=180):
    """The seconds until the probe says yes."""
    begin = time.perf_counter()
    while not probe():
        if time.perf_counter() - begin > seconds:
            raise RuntimeError(f"not so after {seconds} s: {probe.__doc__ or probe.__name__}")
        time.sleep(0.02)
    return time.perf_counter() - begin


class Node:
    """One machine of a cluster: how it is asked, cut off and brought back."""

    def __init__(self, name, argv, env, kill, start):
        self.name, self.argv, self.env, self.kill, self.start = name, argv, env, kill, start

    def ask(self, *args):
        done = subprocess.run([*self.argv, *args], env=self.env, capture_output=True, text=True, timeout=120)
        return done.stdout if done.returncode == 0 else ""

    def told(self, *args):
        done = subprocess.run([*self.argv, *args], env=self.env, capture_output=True, text=True, timeout=300)
        if done.returncode:
            raise RuntimeError(f"{self.name}: {' '.join(args)}: {done.stderr.strip()[-300:]}")
        return done.stdout

    def managers(self):
        """Id and state of each manager, as this one sees them."""
        lines = self.ask("node", "ls", "--format", "{{.ID}} {{.Status}} {{.ManagerStatus}}").splitlines()
        return [line.split() for line in lines if len(line.split()) == 3]

    def id(self):
        return self.told("info", "-f", "{{.Swarm.NodeID}}").strip()


class ClusterGroups:
    # --- services on one machine ----------------------------------------------------------------------------------

    def services(self):
        """Fifty tasks on one machine: until they run, twice as many, all replaced ten at a time, removed."""
        engines = [e for e in self.engines if e.name in ("hoist", "docker")]
        for number, e in enumerate(engines):
            ports = ["--listen-addr", f"127.0.0.1:{23770 + number}"]
            e.run("swarm", "init", "--advertise-addr", f"127.0.0.1:{23770 + number}", *ports, "--data-path-port", str(24789 + 10 * number))
        try:
            for _ in range(2):
                for e in engines:
                    self.fifty(e)
        finally:
            for e in engines:
                e.run("swarm", "leave", "--force", check=False)

    def fifty(self, e):
        def running(count):
            return lambda: e.run("service", "ls", "--format", "{{.Replicas}}") == f"{count}/{count}"

        def add(metric, begin):
            self.table.add(metric, e.name, time.perf_counter() - begin, "s")

        begin = time.perf_counter()
        update = ["--update-parallelism", "10", "--update-monitor", "1ms", "--update-delay", "0s"]
        e.run("service", "create", "-d", "-q", *SLEEPER, *update, "--name", "fifty", "--replicas", "50", "busybox:latest", "sleep", "1000")
        until(running(50))
        add("service of 50 tasks, until all run", begin)
        begin = time.perf_counter()
        e.run("service", "scale", "-d", "fifty=100")
        until(running(100))
        add("50 tasks more, until all run", begin)
        e.run("service", "scale", "-d", "fifty=50")
        until(running(50))
        time.sleep(3)
        begin = time.perf_counter()
        e.run("service", "update", "-q", "--detach=false", "--force", "fifty")
        add("rolling update of 50 tasks, ten at a time", begin)
        begin = time.perf_counter()
        e.run("service", "rm", "fifty")
        until(lambda: not e.run("ps", "-aq"))
        add("service of 50 tasks removed, until no container is left", begin)

    # --- the leader's machine is lost ---------------------------------------------------------------------------------

    def failover(self):
        """Three managers with tasks: the leader's machine loses its power."""
        self.lose_leaders("hoist", self.lab(MANAGERS), rounds=3)
        if not self.options.alone and tools.installed("Docker's Swarm", *SWARM_PROGRAMS):
            self.lose_leaders("docker", self.docker_machines(MANAGERS), rounds=1)

    def lose_leaders(self, subject, cluster, rounds):
        nodes, end = cluster
        try:
            nodes[0].told("service", "create", "-d", "-q", *SLEEPER, "--name", "spread", "--replicas", str(TASKS), "busybox:latest", "sleep", "1000")
            ids = {node.id(): node for node in nodes}

            def elsewhere(asked, lost):
                """All tasks run on the machines that are left."""
                where = "{{.Node}} {{.CurrentState}}"
                lines = asked.ask("service", "ps", "--no-resolve", "-f", "desired-state=running", "--format", where, "spread")
                return sum(not line.startswith(lost) and " Running" in line for line in lines.splitlines()) == TASKS

            until(lambda: elsewhere(nodes[0], "none"))
            for _ in range(rounds):
                leader = next(id for id, _, state in nodes[0].managers() if state == "Leader")
                asked = next(node for id, node in ids.items() if id != leader)
                begin = time.perf_counter()
                ids[leader].kill()
                until(lambda: any(state == "Leader" and id != leader for id, _, state in asked.managers()))
                self.table.add("leader lost, until another one is named", subject, time.perf_counter() - begin, "s")
                until(lambda: elsewhere(asked, leader))
                self.table.add(f"leader lost, until all {TASKS} tasks run elsewhere", subject, time.perf_counter() - begin, "s")
                ids[leader].start()
                until(lambda: sum(status == "Ready" for _, status, _ in asked.managers()) == len(nodes))
                asked.told("service", "update", "-q", "--detach=false", "--force", "spread")
        finally:
            end()

    def lab(self, managers):
        """Machines of `hoist lab`, and what takes them away."""
        hoist = self.engines[0].argv[0]
        home = f"{self.work}/lab"
        os.makedirs(home, exist_ok=True)
        roots = {"HOIST_DATA_ROOT": f"{home}/d", "HOIST_RUN_ROOT": f"{home}/r", "HOME": home}
        env = {name: value for name, value in os.environ.items() if not name.startswith(("DOCKER_", "HOIST_"))} | roots

        def lab(*args):
            return lambda: self.sh(hoist, "lab", *args, env=env)

        lab("up", "--managers", str(managers), "--workers", "0")()
        nodes = []
        for number in range(1, managers + 1):
            name = f"m{number}"
            node = Node(name, [hoist, "-c", f"lab-{name}"], env, lab("kill", name), lab("start", name))
            node.told("import", "-c", 'CMD ["sh"]', f"{self.work}/busybox.tar", "busybox:latest")
            nodes.append(node)
        return nodes, lab("down")

    def docker_machines(self, managers):
        """Docker daemons in network namespaces on one bridge, and what takes them away."""
        bridge, made = f"cmps{os.getpid() % 100000}", []
        self.sh("ip", "link", "add", bridge, "type", "bridge")
        self.sh("ip", "addr", "add", "10.213.78.254/24", "dev", bridge)
        self.sh("ip", "link", "set", bridge, "up")

        def end():
            for node in made:
                node.kill()
                # What Docker has mounted holds the namespace for a while, and so the link into it.
                self.sh("ip", "link", "del", node.name.replace("-", ""), check=False)
                self.sh("ip", "netns", "del", node.name, check=False)
            self.sh("ip", "link", "del", bridge, check=False)

        try:
            for number in range(1, managers + 1):
                made.append(self.docker_machine(bridge, number))
            made[0].told("swarm", "init", "--advertise-addr", "10.213.78.1")
            token = made[0].told("swarm", "join-token", "-q", "manager").strip()
            for node in made[1:]:
                node.told("swarm", "join", "--token", token, "10.213.78.1:2377")
            until(lambda: len(made[0].managers()) == managers)
        except BaseException:
            end()
            raise
        return made, end

    def docker_machine(self, bridge, number):
        space, port = f"{bridge}-{number}", f"{bridge}{number}"
        # Several groups of one run each make their own cluster.
        root = tempfile.mkdtemp(prefix="dockerd-", dir=self.work)
        self.sh("ip", "netns", "add", space)
        self.sh("ip", "link", "add", port, "type", "veth", "peer", "name", "eth0", "netns", space)
        self.sh("ip", "link", "set", port, "master", bridge, "up")
        for words in (["addr", "add", f"10.213.78.{number}/24", "dev", "eth0"], ["link", "set", "eth0", "up"], ["link", "set", "lo", "up"]):
            self.sh("ip", "-n", space, *words)
        daemon, host = peers.dockerd(root)
        env = {**os.environ, "DOCKER_HOST": host}

        def start():
            self.sh("ip", "link", "set", port, "up")
            inside = f"hostname {space}; exec \"$@\""
            child = self.spawn(["nsenter", f"--net=/run/netns/{space}", "unshare", "--uts", "sh", "-c", inside, "sh", *daemon], f"{space}.log", env)
            until(lambda: node.ask("version") and child.poll() is None)

        def kill():
            # All that belongs to it: the daemon, its containerd, the shims and what they run.
            self.sh("ip", "link", "set", port, "down", check=False)
            ours = [int(pid) for pid in os.listdir("/proc") if pid.isdigit() and of(int(pid), root)]
            for pid in ours:
                try:
                    os.kill(pid, 9)
                except ProcessLookupError:
                    pass
            for left in (f"{root}/pid", f"{root}/run/containerd/containerd.pid"):
                if os.path.exists(left):
                    os.unlink(left)

        node = Node(space, ["docker"], env, kill, start)
        start()
        node.told("import", "-c", 'CMD ["sh"]', f"{self.work}/busybox.tar", "busybox:latest")
        return node

    # --- traffic between machines -----------------------------------------------------------------------------------

    def overlay(self):
        """Containers on two machines, beside the same path made by hand between the same machines."""
        nodes, end = self.lab(2)
        seconds = str(self.options.traffic_seconds)
        server = None
        try:
            inside = [["nsenter", f"--net={self.work}/lab/r/lab/lab/{node.name}.ns"] for node in nodes]
            addresses = [re.search(r"inet (10\.[0-9.]+)/", self.sh(*within, "ip", "-4", "addr", "show", "eth0", env=nodes[0].env))[1] for within in inside]
            for number, within in enumerate(inside):
                by_hand = f"""ip link add byhand type vxlan id 4077 dstport 24077 local {addresses[number]} remote {addresses[1 - number]}
                    ip addr add 10.213.79.{number + 1}/24 dev byhand && ip link set byhand up"""
                self.sh(*within, "sh", "-ec", by_hand, env=nodes[0].env)
            tar = self.iperf_tar()
            for node in nodes:
                node.told("import", "-c", 'ENTRYPOINT ["/usr/bin/iperf3"]', tar, "iperf:1")
            server = subprocess.Popen([*inside[0], "iperf3", "-s"], stdout=subprocess.DEVNULL, env=nodes[0].env)
            nodes[0].told("network", "create", "-d", "overlay", "--attachable", "wide")
            nodes[0].told("run", "-d", "--name", "far", "--network", "wide", "iperf:1", "-s")
            time.sleep(1)

            def rate(*argv):
                answer = json.loads(self.sh(*argv, "-J", "-t", seconds, env=nodes[0].env))
                return answer["end"]["sum_received"]["bits_per_second"] / 1e9

            for _ in range(self.options.traffic_rounds):
                metric = "machine to machine"
                self.table.add(metric, "bare line", rate(*inside[1], "iperf3", "-c", addresses[0]), "Gbit/s")
                self.table.add(metric, "VXLAN by hand", rate(*inside[1], "iperf3", "-c", "10.213.79.1"), "Gbit/s")
                self.table.add(metric, "hoist", rate(*nodes[1].argv, "run", "--rm", "--network", "wide", "iperf:1", "-c", "far"), "Gbit/s")
        finally:
            if server:
                server.terminate()
                server.wait()
            end()


def of(pid, root):
    """Whether a process was started with files below a directory, or by one that was."""
    while pid > 1:
        try:
            if f"{root}/" in open(f"/proc/{pid}/cmdline", "rb").read().decode(errors="replace"):
                return True
            pid = int(open(f"/proc/{pid}/stat").read().rsplit(")", 1)[1].split()[1])
        except OSError:
            return False
    return False
