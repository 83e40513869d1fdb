#!/bin/sh
# Runs a Slurm with the node m1, whose files are in the current directory. This is the first process of a PID
# namespace, so its end takes the daemons and all jobs with it. It needs network and mount namespaces of its own.
set -eu
export SLURM_CONF="$PWD/slurm.conf"

# Slurm only resolves addresses of families that the machine has on an interface other than loopback.
ip link add slurm type veth peer name slurm-end
ip addr add 198.51.100.1/24 dev slurm

# The path of a login would lead to Hoist's commands of the same names.
mount -t tmpfs empty /usr/local/bin

mkdir -m 755 state spool
mknod -m 666 gpu0 c 1 3
mknod -m 666 gpu1 c 1 5
echo "Name=gpu File=$PWD/gpu[0-1] Flags=nvidia_gpu_env" >gres.conf

# It finds a job's processes by their parents, so that the machine's cgroups stay unchanged.
cat >slurm.conf <<END
ClusterName=hoist
SlurmctldHost=localhost(127.0.0.1)
SlurmUser=root
AuthInfo=socket=$PWD/munge,cred_expire=5
StateSaveLocation=$PWD/state
SlurmdSpoolDir=$PWD/spool
SlurmctldPidFile=$PWD/slurmctld.pid
SlurmdPidFile=$PWD/slurmd.pid
ProctrackType=proctrack/linuxproc
JobAcctGatherType=jobacct_gather/none
MpiDefault=none
GresTypes=gpu
SelectType=select/cons_tres
SelectTypeParameters=CR_CPU
SchedulerParameters=batch_sched_delay=0,sched_interval=1,sched_min_interval=0
SlurmdParameters=config_overrides
SlurmctldParameters=preempt_send_user_signal
PreemptType=preempt/partition_prio
PreemptMode=REQUEUE
KillWait=5
NodeName=m1 NodeAddr=127.0.0.1 CPUs=$(nproc) RealMemory=4096 Gres=gpu:2
PartitionName=shell Nodes=ALL Default=YES PriorityTier=1 GraceTime=5
PartitionName=urgent Nodes=ALL PriorityTier=2 PreemptMode=OFF
END

head -c 128 /dev/urandom >key
chmod 600 key
munged --force --key-file "$PWD/key" --socket "$PWD/munge" --pid-file "$PWD/munge.pid" --seed-file "$PWD/seed" --log-file "$PWD/munged.log"
slurmctld -D >slurmctld.log 2>&1 &
slurmd -D -N m1 >slurmd.log 2>&1 &
wait
