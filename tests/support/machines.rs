//! Machines that have only sshd and sudo, and a laptop from which they are reached.
//!
//! Each has its own network, host name, mounts and processes, and no systemd. What it writes goes to the test's
//! directory. A power cut ends all of its processes at once, but loses no data that was written without `fsync`.

use std::{
    fs,
    io::{BufRead, BufReader, Write},
    path::{Path, PathBuf},
    process::{Child, Command, Stdio},
    time::Duration,
};

use super::{CommandOutput, logs, run, wait, wait_until};

/// A user whom sudo does not ask for a password.
pub const ADMIN: &str = "fleet-admin";
/// A user whom sudo asks for [`SUDO_PASSWORD`].
pub const GUARDED: &str = "fleet-guarded";
pub const SUDO_PASSWORD: &str = "correct 'horse' $battery";

/// An upgrade of five machines with a debug build takes minutes on busy CPUs.
const COMMAND_TIMEOUT: Duration = Duration::from_mins(5);

const LAPTOP: &str = "laptop";
const BOOT_SCRIPT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/support/machines.sh");
const SEARCH_PATH: &str = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin";

/// The machines of one test, on one virtual network.
pub struct TestMachines {
    machines: Vec<TestMachine>,
    /// Holds the namespace with the bridge open.
    wire: Child,
    root: tempfile::TempDir,
}

impl TestMachines {
    /// Boots the laptop and machines with these names. All of them see `shared` as `/mnt`, which must have the binary
    /// `hoist`.
    pub fn new(names: &[&str], shared: &Path) -> Self {
        let root = tempfile::Builder::new().prefix("hoist-test-").tempdir().unwrap();
        let wire = super::namespace();
        ip(wire.id(), "link add wire type bridge");
        ip(wire.id(), "link set wire up");
        let mut all = Self { machines: Vec::new(), wire, root };

        for (at, name) in [&[LAPTOP], names].concat().into_iter().enumerate() {
            all.machines.push(TestMachine {
                name: name.to_owned(),
                number: at + 1,
                disk: all.root.path().join(name),
                shared: shared.to_owned(),
                cgroup: format!("{}-{name}", all.root.path().file_name().unwrap().display()),
                wire: all.wire.id(),
                init: None,
            });
        }

        let key = all.root.path().join("id");
        generate_key(&key);
        let hosts: String = all.machines.iter().map(|one| format!("{} {}\n", one.address(), one.name)).collect();
        for machine in &mut all.machines {
            machine.prepare_disk(&key, &hosts);
            machine.boot();
        }

        all.set_up_laptop(&key);
        all
    }

    fn set_up_laptop(&self, key: &Path) {
        let known_host = |machine: &TestMachine| {
            format!("{} {}", machine.name, fs::read_to_string(machine.disk.join("host_key.pub")).unwrap())
        };
        let known_hosts: String = self.machines.iter().map(known_host).collect();

        let laptop = self.laptop();
        laptop.write(&format!("/home/{ADMIN}/.ssh/known_hosts"), &known_hosts);
        laptop.write(&format!("/home/{ADMIN}/.ssh/id_ed25519"), &fs::read_to_string(key).unwrap());
        laptop.write(&format!("/home/{ADMIN}/.ssh/config"), "");
        laptop.sh(&format!("chown -R {ADMIN} /home/{ADMIN} && chmod 600 /home/{ADMIN}/.ssh/*")).ok();
    }

    pub fn laptop(&self) -> &TestMachine {
        self.get(LAPTOP)
    }

    pub fn get(&self, name: &str) -> &TestMachine {
        self.machines.iter().find(|machine| machine.name == name).expect("the test has such a machine")
    }

    pub fn get_mut(&mut self, name: &str) -> &mut TestMachine {
        self.machines.iter_mut().find(|machine| machine.name == name).expect("the test has such a machine")
    }

    pub fn iter(&self) -> impl Iterator<Item = &TestMachine> {
        self.machines.iter()
    }

    /// Starts a shell command as the laptop's user, with this standard input.
    pub fn start_on_laptop(&self, line: &str, input: &str) -> LaptopCommand {
        let output = tempfile::tempdir_in(self.root.path()).unwrap();
        let file = |name: &str| fs::File::create(output.path().join(name)).unwrap();

        let mut command = self.laptop().command("setpriv");
        command.args(["--reuid", ADMIN, "--regid", ADMIN, "--init-groups", "setsid", "--wait", "sh", "-c"]);
        command.arg(format!("cd && echo $$ >command.pid && {line}"));
        command.env("HOME", format!("/home/{ADMIN}")).env("PATH", format!("{SEARCH_PATH}:/mnt"));
        // With pipes, the test would also wait for the processes that the command leaves behind.
        let mut child = command.stdin(Stdio::piped()).stdout(file("stdout")).stderr(file("stderr")).spawn().unwrap();

        // A command may exit without reading its input.
        let _ = child.stdin.take().unwrap().write_all(input.as_bytes());
        LaptopCommand { child, output }
    }

    /// Runs a shell command as the laptop's user.
    pub fn on_laptop(&self, line: &str) -> CommandOutput {
        self.start_on_laptop(line, "").finish()
    }

    /// Kills the laptop's latest command with all of its processes, so that it cannot clean up.
    pub fn kill_laptop_command(&self) {
        self.laptop().sh(&format!("pkill -KILL --session \"$(cat /home/{ADMIN}/command.pid)\"")).ok();
    }
}

impl Drop for TestMachines {
    fn drop(&mut self) {
        self.machines.clear();
        let _ = self.wire.kill();
        let _ = self.wire.wait();
    }
}

/// A command that runs on the laptop.
pub struct LaptopCommand {
    child: Child,
    output: tempfile::TempDir,
}

impl LaptopCommand {
    pub fn has_exited(&mut self) -> bool {
        self.child.try_wait().unwrap().is_some()
    }

    pub fn finish(mut self) -> CommandOutput {
        let ended = wait::poll(COMMAND_TIMEOUT, || self.has_exited());
        let read = |name: &str| fs::read_to_string(self.output.path().join(name)).unwrap();
        assert!(ended.is_ok(), "the command does not end:\n{}{}", read("stdout"), read("stderr"));

        let code = self.child.wait().unwrap().code().unwrap_or(-1);
        CommandOutput { code, stdout: read("stdout"), stderr: read("stderr") }
    }
}

pub struct TestMachine {
    pub name: String,
    /// The last part of its address.
    number: usize,
    disk: PathBuf,
    shared: PathBuf,
    /// The parent of its containers' cgroups.
    cgroup: String,
    wire: u32,
    /// The parent of its first process; `None` while it is off.
    init: Option<Child>,
}

impl TestMachine {
    pub fn address(&self) -> String {
        format!("10.78.0.{}", self.number)
    }

    fn prepare_disk(&self, user_key: &Path, hosts: &str) {
        fs::create_dir(&self.disk).unwrap();
        generate_key(&self.disk.join("host_key"));
        fs::copy(user_key.with_extension("pub"), self.disk.join("id.pub")).unwrap();

        let settings = serde_json::json!({ "cgroup-parent": self.cgroup });
        fs::write(self.disk.join("daemon.json"), settings.to_string()).unwrap();
        fs::write(self.disk.join("hosts"), format!("127.0.0.1 localhost\n{hosts}")).unwrap();
        fs::write(self.disk.join("password"), SUDO_PASSWORD).unwrap();
    }

    /// Turns the machine on. If Hoist is installed, its daemon starts, as its unit would.
    pub fn boot(&mut self) {
        let mut command = Command::new("unshare");
        command.args(["--net", "--uts", "--ipc", "--mount", "--pid", "--mount-proc", "--kill-child", BOOT_SCRIPT]);
        command.arg(&self.name).arg(&self.disk).arg(&self.shared).env_clear().env("PATH", SEARCH_PATH);
        let mut init = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();

        let mut line = String::new();
        BufReader::new(init.stdout.take().unwrap()).read_line(&mut line).unwrap();
        let process = init.id();
        self.init = Some(init);
        assert_eq!(line, "ready\n", "{} does not boot", self.name);

        // The others still know its hardware address after a power cut.
        let number = self.number;
        let peer = format!("name eth0 address 02:00:00:00:00:{number:02x} netns {process}");
        ip(self.wire, &format!("link add port{number} type veth peer {peer}"));
        ip(self.wire, &format!("link set port{number} master wire up"));
        ip(process, &format!("address add {}/24 dev eth0", self.address()));
        ip(process, "link set eth0 up");

        self.sh("! command -v hoist || timeout 30 hoist version");
    }

    /// Turns the machine off at once. Its peers are not told that their connections have ended.
    pub fn cut_power(&mut self) {
        ip(self.wire, &format!("link delete port{}", self.number));
        self.end_processes();
    }

    fn end_processes(&mut self) {
        let Some(mut init) = self.init.take() else { return };
        // Waiting closes its standard input. The kernel then kills the rest of its namespace.
        let _ = init.wait();

        let hierarchies = fs::read_dir("/sys/fs/cgroup").into_iter().flatten().flatten().map(|entry| entry.path());
        for hierarchy in hierarchies.chain([PathBuf::from("/sys/fs/cgroup")]) {
            wait_until(|| remove_cgroup(&hierarchy.join(&self.cgroup)));
        }
    }

    /// Returns a command that runs as root on the machine.
    pub fn command(&self, program: &str) -> Command {
        let process = self.init.as_ref().expect("the machine is on").id();
        let mut command = Command::new("nsenter");
        for (flag, file) in
            [("net", "net"), ("uts", "uts"), ("ipc", "ipc"), ("mount", "mnt"), ("pid", "pid_for_children")]
        {
            command.arg(format!("--{flag}=/proc/{process}/ns/{file}"));
        }

        command.args(["--", program]).env_clear().env("PATH", SEARCH_PATH).env("HOME", "/root");
        command
    }

    /// Runs a shell command as root.
    pub fn sh(&self, line: &str) -> CommandOutput {
        run(self.command("sh").args(["-c", line]))
    }

    /// Runs a command of Hoist with the machine's daemon. That is not started for it, which could hide a failure.
    pub fn hoist(&self, arguments: &str) -> CommandOutput {
        self.sh(&format!("/mnt/hoist --host unix:///run/hoist/hoist.sock {arguments}"))
    }

    /// Returns where the test finds a file of the running machine.
    pub fn path(&self, file: &str) -> PathBuf {
        let process = self.init.as_ref().expect("the machine is on").id();
        PathBuf::from(format!("/proc/{process}/root{file}"))
    }

    pub fn write(&self, file: &str, text: &str) {
        fs::write(self.path(file), text).unwrap();
    }

    /// Gives the machine a large file below `/usr/local`, without copying it if that is possible.
    pub fn provide(&self, source: &Path, file: &str) {
        let target = self.disk.join(file.trim_start_matches('/'));
        fs::create_dir_all(target.parent().unwrap()).unwrap();
        fs::hard_link(source, &target).or_else(|_| fs::copy(source, &target).map(drop)).unwrap();
    }

    /// Returns the content of a file, or nothing if it is missing.
    pub fn read(&self, file: &str) -> String {
        String::from_utf8_lossy(&fs::read(self.path(file)).unwrap_or_default()).into_owned()
    }

    /// Returns the command lines of the machine's processes.
    pub fn command_lines(&self) -> Vec<String> {
        let proc = self.path("/proc");
        let processes = super::names(&proc).filter(|name| name.parse::<u32>().is_ok());
        processes.map(|process| self.read(&format!("/proc/{process}/cmdline")).replace('\0', " ")).collect()
    }

    /// Drops the incoming packets that match an expression of nftables, until [`Self::open_firewall`].
    pub fn block(&self, packets: &str) {
        let chain = format!("chain input {{ type filter hook input priority 0; {packets} drop; }}");
        self.sh(&format!("nft 'table inet test {{ {chain}; }}'")).ok();
    }

    pub fn open_firewall(&self) {
        self.sh("nft delete table inet test").ok();
    }
}

impl Drop for TestMachine {
    fn drop(&mut self) {
        if self.init.is_some() {
            logs::keep_if_failed(&self.name, &self.path("/run/hoist/daemon.log"));
        }
        self.end_processes();
    }
}

fn ip(process: u32, arguments: &str) {
    let mut command = Command::new("nsenter");
    command.arg(format!("--net=/proc/{process}/ns/net")).args(["--", "ip"]).args(arguments.split(' '));
    run(&mut command).ok();
}

fn generate_key(path: &Path) {
    run(Command::new("ssh-keygen").args(["-q", "-t", "ed25519", "-N", "", "-f"]).arg(path)).ok();
}

/// Removes a cgroup with those below it, and returns whether it is gone.
fn remove_cgroup(cgroup: &Path) -> bool {
    for child in fs::read_dir(cgroup).into_iter().flatten().flatten().filter(|entry| entry.path().is_dir()) {
        remove_cgroup(&child.path());
    }
    fs::remove_dir(cgroup).is_ok() || !cgroup.exists()
}
