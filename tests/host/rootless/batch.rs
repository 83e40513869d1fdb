//! Containers of an ordinary user in the jobs of a real Slurm.

use std::{
    fs,
    os::unix::fs::symlink,
    path::PathBuf,
    process::{Child, Command, Stdio},
};

use crate::support::{
    CommandOutput, run,
    user::{TestUser, processes},
    wait_until,
};

/// A Slurm with one node, on the machine of a user who has the image `busybox` and the directory `image`.
struct SlurmFixture {
    daemons: Vec<Child>,
    user: TestUser,
}

impl SlurmFixture {
    fn new(id: u32) -> Self {
        // Slurm only resolves addresses of families that the machine has on an interface other than loopback.
        let prepare = "ip link add wire type veth peer name end; ip addr add 198.51.100.1/24 dev wire
            mkdir -m 755 bin state spool; mkdir -m 1777 scratch; mknod gpu0 c 1 3; mknod gpu1 c 1 5
            head -c 128 /dev/urandom >key; chmod 600 key; mount --bind scratch /tmp";
        let user = TestUser::on(id, "", prepare);
        let root = user.root.path().display().to_string();
        let name = run(Command::new("uname").arg("-n")).ok();
        let name = name.trim().split('.').next().unwrap();
        // Slurm is configured to find a job's processes by their parents, so that the machine's cgroups stay unchanged.
        let settings = format!(
            "ClusterName=test\nSlurmctldHost={name}(127.0.0.1)\nSlurmUser=root\nAuthInfo=socket={root}/munge\n\
             StateSaveLocation={root}/state\nSlurmdSpoolDir={root}/spool\nSlurmctldPidFile={root}/slurmctld.pid\n\
             SlurmdPidFile={root}/slurmd.pid\nProctrackType=proctrack/linuxproc\nTaskPlugin=task/affinity\n\
             JobAcctGatherType=jobacct_gather/none\nMpiDefault=none\nSelectType=select/cons_tres\nGresTypes=gpu\n\
             SelectTypeParameters=CR_CPU\nSchedulerParameters=batch_sched_delay=0,sched_interval=1\n\
             SlurmdParameters=config_overrides\n\
             NodeName={name} NodeAddr=127.0.0.1 CPUs=2 Gres=gpu:2\nPartitionName=all Nodes=ALL Default=YES\n"
        );
        fs::write(user.root.path().join("slurm.conf"), settings).unwrap();
        fs::write(user.root.path().join("gres.conf"), format!("Name=gpu File={root}/gpu[0-1]\n")).unwrap();
        symlink(&user.program, user.root.path().join("bin/hoist")).unwrap();
        let mut slurm = Self { daemons: Vec::new(), user };
        let files = "--key-file key --socket $PWD/munge --pid-file munge.pid --seed-file seed";
        slurm.start(&format!("munged --foreground --force {files}"));
        assert!(wait_until(|| slurm.path("munge").exists()));
        slurm.start("slurmctld -D");
        slurm.start("slurmd -D");
        slurm.says("mkdir image && tar -xf ../busybox.tar -C image").ok();
        assert!(wait_until(|| slurm.says("sinfo -h -o %t").stdout == "idle\n"));
        slurm
    }

    fn path(&self, name: &str) -> PathBuf {
        self.user.root.path().join(name)
    }

    fn start(&mut self, line: &str) {
        let mut command = self.user.as_root("sh");
        command.args(["-c", &format!("cd \"$0\" && PATH=$PATH:/usr/sbin exec {line}")]).arg(self.user.root.path());
        command.env("SLURM_CONF", self.path("slurm.conf")).stdout(Stdio::null());
        self.daemons.push(command.spawn().unwrap());
    }

    /// Runs a line in the user's shell.
    fn says(&self, line: &str) -> CommandOutput {
        let mut command = self.user.command("env");
        command.arg(format!("SLURM_CONF={}", self.path("slurm.conf").display()));
        run(command.arg(format!("PATH={}:/usr/bin:/bin", self.path("bin").display())).args(["sh", "-c", line]))
    }

    fn read(&self, name: &str) -> String {
        fs::read_to_string(self.user.home().join(name)).unwrap_or_default()
    }

    fn end_the_login(&self) {
        run(Command::new("kill").arg(self.user.daemon())).ok();
        assert!(wait_until(|| self.user.daemon().is_empty()));
    }

    /// Checks that no process or directory of a job remains.
    #[track_caller]
    fn assert_nothing_remains(&self) {
        let lines = || -> Vec<String> {
            let line = |pid: &String| fs::read_to_string(format!("/proc/{pid}/cmdline")).unwrap_or_default();
            processes(self.user.id).iter().map(line).filter(|line| !line.is_empty()).collect()
        };
        assert!(wait_until(|| lines().is_empty()), "{:?}", lines());
        assert_eq!(self.says("ls -d /tmp/hoist-* $XDG_RUNTIME_DIR/hoist-*").stdout, "");
    }
}

impl Drop for SlurmFixture {
    fn drop(&mut self) {
        self.says("scancel --me --signal=KILL --full");
        for daemon in self.daemons.iter_mut().rev() {
            let _ = daemon.kill();
            let _ = daemon.wait();
        }
    }
}

fn sorted(text: &str) -> Vec<&str> {
    let mut lines: Vec<&str> = text.lines().collect();
    lines.sort_unstable();
    lines
}

#[test]
fn the_tasks_of_a_real_slurm_run_containers() {
    let slurm = SlurmFixture::new(64110);
    slurm.says("hoist tag busybox registry.example/lab/tool:1").ok();
    // The task that starts the daemon ends first. The login's daemon has the images.
    let task = "if [ $SLURM_PROCID = 1 ]; then until [ -e first ]; do sleep 0.1; done; fi
        hoist run --rm -v $PWD:/w 'registry.example#lab/tool:1' sh -c 'touch /w/second$SLURM_PROCID
            until [ -e /w/first ] && [ -e /w/second1 ] || [ $SLURM_PROCID = 0 ]; do sleep 0.1; done
            [ $SLURM_PROCID = 0 ] || sleep 1; echo $SLURM_PROCID/$SLURM_NTASKS $(nproc)'
        touch first; until [ -e second1 ]; do sleep 0.1; done";
    slurm.user.write("task.sh", task);
    let all = std::thread::available_parallelism().unwrap().get().min(2);
    let wanted = [format!("0/2 {all}"), format!("1/2 {all}")];
    assert_eq!(sorted(&slurm.says("srun -n2 sh task.sh").ok()), wanted);
    // A temporary data root stays if a named volume is in it.
    slurm.says("srun hoist run --rm -v results:/r busybox sh -c 'echo 42 >/r/answer'").ok();
    assert!(wait_until(|| slurm.says("ls -d $XDG_RUNTIME_DIR/hoist-*").stdout.is_empty()));
    assert_eq!(slurm.says("cat /tmp/hoist-*/volumes/results/_data/answer && rm -rf /tmp/hoist-*").ok(), "42\n");
    slurm.end_the_login();
    slurm.assert_nothing_remains();

    // Steps one after the other and side by side, and then with the daemon of the script.
    let script = "#!/bin/sh -e\n#SBATCH -n2 --gres gpu:2 -o out\n\
        srun hoist run --rm busybox sh -c 'echo first $SLURM_PROCID'\n\
        for step in a b; do srun -n1 --exact --gres gpu:1 hoist run --rm -v $PWD:/w busybox sh -c \"\n\
            touch /w/$step; until [ -e /w/a -a -e /w/b ]; do sleep 0.1; done; [ $step = a ] || sleep 1; echo side $step\" &\n\
        done; wait\n\
        srun -n1 --gres gpu:1 hoist apptainer -q exec image sh -c 'echo gpu $CUDA_VISIBLE_DEVICES $TMPDIR'\n\
        hoist apptainer -q instance start image left\n\
        hoist run -d --name left hoist/hello serve >/dev/null\nsrun -n1 hoist ps --format 'sees {{.Names}}'\n";
    slurm.user.write("job.sh", script);
    // With --wait, sbatch polls at growing intervals.
    slurm.says("sbatch job.sh && while [ -n \"$(squeue -h)\" ]; do sleep 0.2; done").ok();
    let out = slurm.read("out");
    let said: Vec<&str> = sorted(&out).into_iter().filter(|line| !line.starts_with("srun: ")).collect();
    assert_eq!(said, ["first 0", "first 1", "gpu 0 /tmp", "sees left", "side a", "side b"]);
    slurm.assert_nothing_remains();
}

#[test]
fn containers_of_a_cancelled_job_save_their_work_and_exit() {
    let slurm = SlurmFixture::new(64111);
    slurm.end_the_login();
    let work = "sh -c 'trap \"sleep 1; echo saved; exit\" TERM; echo ready; while :; do sleep 0.1; done'";
    // The script outlives the signal, so that Slurm waits for its steps.
    let script = format!(
        "#!/bin/sh\n#SBATCH -n2 -o out\ntrap : TERM\nhoist run -d hoist/hello serve >/dev/null\n\
         srun -n1 --exact hoist run --rm busybox {work} &\nsrun -n1 --exact hoist apptainer -q exec image {work} &\nwait; wait\n"
    );
    slurm.user.write("job.sh", &script);
    let job = slurm.says("sbatch --parsable job.sh").ok();
    assert!(wait_until(|| slurm.read("out").matches("ready").count() == 2), "{}", slurm.read("out"));
    // With cgroups, Slurm's signal reaches the daemon too.
    run(Command::new("kill").arg(slurm.read(&format!("../run/hoist-{}/hoist.pid", job.trim())).trim())).ok();
    slurm.says(&format!("scancel {job}")).ok();
    assert!(wait_until(|| slurm.read("out").matches("saved").count() == 2), "{}", slurm.read("out"));
    slurm.assert_nothing_remains();

    // The task that has started the daemon is still there when it is killed.
    let step = "srun hoist run --rm --stop-timeout 0 busybox sh -c 'echo ready; sleep 600' >killed 2>&1 &";
    slurm.says(step).ok();
    assert!(wait_until(|| slurm.read("killed").contains("ready")), "{}", slurm.read("killed"));
    slurm.says("scancel --signal=KILL $(squeue -h -o %i -t running).0").ok();
    slurm.assert_nothing_remains();
}
