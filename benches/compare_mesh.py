"""The group "mesh": traffic between two machines through the routing mesh and through overlay networks, beside Docker's Swarm.

Needs iperf3. Swarm's mesh needs a kernel with IPVS and the machine's net.ipv4.ip_forward, which its namespaces inherit; its
encrypted networks need IPsec. A path of Swarm that carries no traffic is left out and named.
"""

import json, subprocess, sys
from collections.abc import Callable

import compare_tools as tools
from compare_base import GroupBase, seconds_until
from compare_cluster import SWARM_PROGRAMS, Node

PORT = "5201"
# The nodes, and what removes them.
Cluster = tuple[list[Node], Callable[[], object]]


class MeshGroup(GroupBase):
    lab: Callable[[int], Cluster]
    docker_machines: Callable[[int], Cluster]
    iperf_tar: Callable[[], str]

    def mesh(self) -> None:
        self.measure_paths("hoist", self.lab(2))
        if not self.options.alone and tools.installed("Docker's Swarm", *SWARM_PROGRAMS):
            self.measure_paths("docker", self.docker_machines(2))

    def measure_paths(self, subject: str, cluster: Cluster) -> None:
        (near, far), remove = cluster
        try:
            for node in (near, far):
                node.told("import", "-c", 'ENTRYPOINT ["/usr/bin/iperf3"]', self.iperf_tar(), "iperf:1")
            paths = {"routing mesh, to a task on the other machine": self.mesh_client(near, far)}
            for network, options in {"plain": [], "encrypted": ["--opt", "encrypted"]}.items():
                near.told("network", "create", "-d", "overlay", "--attachable", *options, network)
                far.told("run", "-d", "--name", f"{network}-server", "--network", network, "iperf:1", "-s")
                paths[f"{network} overlay network"] = [*near.argv, "run", "--rm", "--network", network, "iperf:1", "-c", f"{network}-server"]
            for metric, client in paths.items():
                try:
                    for _ in range(self.options.traffic_rounds):
                        self.table.add(metric, subject, self.gigabits(client, near), "Gbit/s", "more")
                except (RuntimeError, subprocess.TimeoutExpired) as error:
                    if subject == "hoist":
                        raise
                    print(f"{subject}: {metric}: left out ({' '.join(str(error).split())[-200:]})", file=sys.stderr)
        finally:
            remove()

    @staticmethod
    def mesh_client(near: Node, far: Node) -> list[str]:
        """Publishes a server that runs on `far`, and returns the command that reaches it through `near`."""
        where = ["--constraint", f"node.id=={far.id()}", "--publish", f"{PORT}:{PORT}"]
        near.told("service", "create", "-d", "-q", "--no-resolve-image", "--name", "published", *where, "iperf:1", "-s")
        seconds_until(lambda: near.ask("service", "ls", "--format", "{{.Replicas}}").strip() == "1/1", limit=60)
        return ["iperf3", "-c", near.told("info", "-f", "{{.Swarm.NodeAddr}}").strip(), "-p", PORT]

    def gigabits(self, client: list[str], node: Node) -> float:
        limits = ["--connect-timeout", "5000", "-t", str(self.options.traffic_seconds)]
        answer = json.loads(self.sh(*client, "-J", *limits, env=node.env, timeout=60))
        if "error" in answer:
            raise RuntimeError(answer["error"])
        return float(answer["end"]["sum_received"]["bits_per_second"]) / 1e9
