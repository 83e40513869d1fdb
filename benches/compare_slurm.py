"""The group "slurm": the same scripts under Hoist's queue and under Slurm, on one node and on its own files.

Needs Debian's slurmctld, slurmd and munge. Slurm confines nothing here, and is told to schedule without delay.
"""

import os, socket, subprocess, time

import compare_tools as tools
from compare_base import GroupBase, seconds_until

ARRAY_SIZE = 1000
# Slurm needs many minutes for the array on two cores, so only the jobs of this time are counted.
MAX_ARRAY_SECONDS = 120


class SlurmGroup(GroupBase):
    def start_slurm(self) -> dict[str, str]:
        """Returns the environment of its commands."""
        root, name = f"{self.work}/slurm", socket.gethostname().split(".")[0]
        # Slurm only resolves addresses of families that the machine has on an interface other than loopback.
        self.write("slurm/state/.keep", "")
        self.sh("sh", "-ec", "ip link add wire type veth peer name end; ip addr add 198.51.100.1/24 dev wire\n"
                "mkdir spool; head -c 128 /dev/urandom >key; chmod 600 key", cwd=root)
        env = {**os.environ, "SLURM_CONF": self.write("slurm/slurm.conf", f"""ClusterName=bench
SlurmctldHost={name}(127.0.0.1)
SlurmUser=root
AuthInfo=socket={root}/munge
StateSaveLocation={root}/state
SlurmdSpoolDir={root}/spool
SlurmctldPidFile={root}/slurmctld.pid
SlurmdPidFile={root}/slurmd.pid
ProctrackType=proctrack/linuxproc
JobAcctGatherType=jobacct_gather/none
MpiDefault=none
SelectType=select/cons_tres
SelectTypeParameters=CR_CPU
SchedulerParameters=batch_sched_delay=0,sched_interval=1,sched_min_interval=0
SlurmdParameters=config_overrides
NodeName={name} NodeAddr=127.0.0.1 CPUs={os.cpu_count()}
PartitionName=all Nodes=ALL Default=YES
""")}
        files = ["--key-file", f"{root}/key", "--socket", f"{root}/munge", "--pid-file", f"{root}/munge.pid", "--seed-file", f"{root}/seed"]
        self.spawn(["munged", "--foreground", "--force", *files], "munged.log")
        seconds_until(lambda: os.path.exists(f"{root}/munge"), 30)
        for daemon in ["slurmctld", "slurmd"]:
            self.spawn([daemon, "-D"], f"{daemon}.log", env)
        seconds_until(lambda: self.sh("sinfo", "-h", "-o", "%t", env=env, check=False) == "idle", 60)
        return env

    def slurm(self) -> None:
        hoist = self.engines[0]
        hoist.run("queue", "rules", self.write("rules.yaml", "partitions: [{name: all, node_files: true}]\n"))
        subjects = {"hoist": (hoist.argv, hoist.env)}
        if tools.installed("Slurm", "munged", "slurmctld", "slurmd", "sinfo", "sbatch", "scancel"):
            subjects["slurm"] = ([], self.start_slurm())
        script = self.write("jobs/job.sh", "#!/bin/sh\n#SBATCH --output=/dev/null\necho >>lines\n")
        directory, lines = os.path.dirname(script), f"{self.work}/jobs/lines"
        for name, (argv, env) in subjects.items():
            for _ in range(10):
                self.write("jobs/lines", "")
                begin = time.perf_counter()
                with subprocess.Popen([*argv, "sbatch", script], env=env, cwd=directory, stdout=subprocess.DEVNULL):
                    seconds_until(lambda: os.path.getsize(lines), 60, 0.001)
                    self.table.add("from sbatch to the script's first line", name, (time.perf_counter() - begin) * 1000)
                time.sleep(0.37)
            self.write("jobs/lines", "")
            begin = time.perf_counter()
            self.sh(*argv, "sbatch", f"--array=1-{ARRAY_SIZE}", script, env=env, cwd=directory)
            seconds_until(lambda: os.path.getsize(lines) == ARRAY_SIZE or time.perf_counter() - begin > MAX_ARRAY_SECONDS, pause=0.1)
            rate = os.path.getsize(lines) / (time.perf_counter() - begin)
            self.table.add(f"jobs a second in an array of {ARRAY_SIZE} short ones", name, rate, "1/s", "more")
            self.sh(*argv, "scancel", "--user", "root", env=env, check=False)
