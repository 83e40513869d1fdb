//! Sessions compared with OpenSSH's server, their forwarding and host keys, and changes of their settings.

use super::{Background, GpuLab};
use crate::support::wait_until;

const ON_WORKER: &str = "--constraint node.hostname==w1";
const CLIENT_SETUP: &str = r"mkdir .ssh; ssh-keygen -q -t ed25519 -N '' -f .ssh/id_ed25519; touch .hushlogin
    cp .ssh/id_ed25519.pub .ssh/authorized_keys; hoist session ssh-config >.ssh/config
    printf 'Host real\n HostName 127.0.0.1\n Port 2222\n StrictHostKeyChecking no\n LogLevel ERROR\n' >>.ssh/config";
const SSHD: &str = "mount -t tmpfs run /run; mkdir -m 755 /run/sshd; ssh-keygen -q -t ed25519 -N '' -f /run/key
    exec /usr/sbin/sshd -D -f /dev/null -h /run/key -o ListenAddress=127.0.0.1:2222 -o UsePAM=yes -o 'AcceptEnv=LC_* WORD'";

/// Prints all variables but those of jobs and of PAM's mail and news, without the values that differ with each login.
const PRINT_VARIABLES: &str = r"env | grep -Ev '^(HOIST_|NVIDIA_|(HOSTNAME|(SLURM_)?TMPDIR|MAIL|MOTD_SHOWN)=)' |
    sed -E 's/^(SSH_[A-Z_]*)=.+/\1/' | sort";

/// Each of these gives the same output and exit code whether `$H` is a session or OpenSSH's server.
const SAME_AS_SSHD: [&str; 14] = [
    "ssh $H . ./variables",
    "ssh -o 'SetEnv=LC_TIME=C WORD=set' $H . ./variables",
    "TERM=vt100 ssh -tt $H . ./variables </dev/null",
    "echo '. ./variables; echo $0; module' | ssh -T $H",
    "echo '(. ./variables; echo $0 $-; module) >seen; exit' | TERM=vt100 ssh -tt $H >/dev/null; cat seen",
    // OpenSSH's server passes on that glibc's own signals, 32 and 33, were ignored when the test started it.
    "ssh $H 'id; pwd; umask; grep -E \"^Sig(Ign|Blk)\" /proc/self/status | cut -c18-; ls /proc/self/fd'",
    "echo in | ssh $H 'cat; echo error >&2; exit 7'",
    "ssh $H '(sleep 3; echo late) & echo early'",
    "ssh-agent sh -c 'ssh-add -q; ssh -A $H \". ./variables; ssh-add -T .ssh/id_ed25519.pub && ssh-add -l\"'",
    "ssh-agent ssh $H ssh-add -l",
    "ssh -R 9001:127.0.0.1:8000 $H 'curl -sS http://127.0.0.1:9001/big | cmp - big && echo same'",
    "ssh -R 9002:127.0.0.1:8001 $H 'busybox nc 127.0.0.1 9002 <big'",
    "ssh -R 9003:127.0.0.1:8002 $H 'curl -s http://127.0.0.1:9003/ || echo closed' 2>/dev/null",
    "ssh -R ~/$H.sock:127.0.0.1:8000 $H curl -sS --unix-socket $H.sock http://localhost/",
];

#[test]
fn a_session_behaves_like_sshd_for_all_clients() {
    let lab = GpuLab::new("");
    let site = "printf 'SITE=\"the lab\"\nPATH=/usr/local/bin:/usr/bin:/bin:/site\n' >/etc/environment
        echo 'export PROFILE=read; PATH=$PATH:/modules; module() { echo loaded; }' >/etc/profile.d/site.sh";
    lab.root(site).ok();
    lab.ann(CLIENT_SETUP).ok();
    lab.write(".bashrc", "export BASHRC=read\n");
    lab.write("variables", PRINT_VARIABLES);
    lab.ann("echo page >index.html; head -c 3000000 /dev/urandom >big").ok();
    lab.ann(&format!("hoist session create dev --cpus 1 {ON_WORKER}; hoist session start dev")).ok();

    let _sshd = Background::start(lab.on("m1").args(["unshare", "--mount", "sh", "-ec", SSHD]));
    let servers = "busybox httpd -f -p 127.0.0.1:8000 & exec busybox nc -ll -p 8001 -e wc -c";
    let _servers = Background::start(&mut lab.user_command("ann", "m1", servers));
    lab.wait_for("ssh real 'curl -s http://127.0.0.1:8000/; echo | busybox nc 127.0.0.1 8001'", "page\n1\n");

    let differences = SAME_AS_SSHD.into_iter().filter_map(|line| {
        let on = |host: &str| format!("{:?}", lab.ann(&format!("export H={host}; {line}")));
        let expected = on("real");
        let got = on("dev.hoist").replace("H=dev.hoist", "H=real");
        (got != expected).then(|| format!("{line}\n   sshd: {expected}\nsession: {got}\n"))
    });
    let differences: String = differences.collect();
    assert!(differences.is_empty(), "{differences}");

    check_clients_and_host_keys(&lab);
    check_forwarding_is_private(&lab);
}

fn check_clients_and_host_keys(lab: &GpuLab) {
    lab.ann("ssh -o UserKnownHostsFile=known dev.hoist true").ok();
    lab.write("login.py", include_str!("paramiko_login.py"));
    let keys = "for kind in rsa ecdsa ed25519; do ssh-keygen -q -t $kind -N '' -f key-$kind; done";
    assert_eq!(
        lab.ann(&format!("{keys}; /usr/bin/python3 login.py key-{{rsa,ecdsa,ed25519}}")).ok(),
        "ann\n".repeat(3)
    );

    let nist = "-o KexAlgorithms=ecdh-sha2-nistp256 -o HostKeyAlgorithms=ecdsa-sha2-nistp256 -c aes128-ctr";
    let done = lab.ann(&format!("ssh -vv {nist} dev.hoist id -un"));
    assert!(done.stdout == "ann\n" && done.stderr.contains("KEX algorithms: mlkem768x25519-sha256"), "{done:?}");

    // The key stays the same on another login node, even for a new session. This one shares what it can with its node.
    let flags = format!("--network host --ipc host -e PATH=/chosen:/usr/bin {ON_WORKER}");
    lab.ann(&format!("hoist session rm -f dev; hoist session create dev {flags}")).ok();
    let strict = "echo 'echo $PATH' | ssh -T -o UserKnownHostsFile=known -o StrictHostKeyChecking=yes dev.hoist";
    let path = lab.user("ann", "w1", strict).ok();
    assert!(path.starts_with("/chosen:") && path.ends_with(":/modules\n"), "{path}");
}

fn check_forwarding_is_private(lab: &GpuLab) {
    let login = "sleep 200 | ssh-agent ssh -A -M -S control dev.hoist 'echo $SSH_AUTH_SOCK >agent; cat'";
    let connection = Background::start(&mut lab.user_command("ann", "m1", login));
    lab.wait_for("wc -l <agent", "1\n");
    let agent = lab.ann("cat agent").ok();
    let agent = agent.trim();

    let control =
        |verb: &str, port: &str| lab.ann(&format!("ssh -S control -O {verb} -R {port}:127.0.0.1:8000 dev.hoist"));
    let fetch = |user: &str, port: &str| lab.user(user, "w1", &format!("curl -s http://127.0.0.1:{port}/")).stdout;
    let chosen = control("forward", "0").ok();
    assert_eq!(fetch("ann", chosen.trim()), "page\n");
    assert_eq!(fetch("bob", chosen.trim()), "");
    lab.user("ann", "w1", &format!("test -S {agent}")).ok();
    assert!(lab.user("bob", "w1", &format!("ls {agent}")).stderr.contains("Permission denied"));

    control("forward", "9004").ok();
    let second = "ssh -o ExitOnForwardFailure=yes -R 9004:127.0.0.1:8000 dev.hoist true";
    assert!(lab.ann(second).fails(255).contains("cannot forward port 9004: Address already in use"));
    control("cancel", "9004").ok();
    assert!(wait_until(|| fetch("ann", "9004").is_empty()));
    control("forward", "9004").ok();

    drop(connection);
    assert!(wait_until(|| lab.user("ann", "w1", &format!("test ! -e {agent} && {second}")).code == 0));
    lab.user("ann", "w1", &format!("hoist session stop dev; test ! -e $(dirname {agent})")).ok();
}

#[test]
fn a_session_is_changed_within_the_rules_and_warned_before_it_stops() {
    let lab = GpuLab::new(
        "  - { name: urgent, preempt: true, max_time_hours: 2, memory_per_gpu: 200m }
  - { name: closed, users: [bob] }
users: {ann: {session_idle: 30m}}\n",
    );
    lab.ann(CLIENT_SETUP).ok();
    assert!(lab.ann("hoist session create dev --idle 0 busybox").fails(125).contains("idle for 30m0s at most"));
    lab.ann(&format!("hoist session create dev --partition urgent --gpus 1 --grace 6s {ON_WORKER} busybox")).ok();
    assert_eq!(lab.ann("hoist session ls --format '{{.Idle}}'").ok(), "30m0s\n");

    let commands = "sbatch -W -o out --wrap 'srun id -un' >&2; cat out; squeue -h -o %j; srun echo ran </dev/null";
    assert_eq!(lab.ann(&format!("ssh dev.hoist \"set -e; {commands}\"")).ok(), "ann\ndev\nran\n");
    lab.ann("ssh dev.hoist 'cd /tmp; echo a >holes; truncate -s 9M holes; echo b >>holes; truncate -s 20M holes'").ok();
    let content = lab.ann("ssh dev.hoist md5sum /tmp/holes").ok();

    for (flags, why) in [
        ("--gpus 2", "use --restart"),
        ("--gpus 3 --restart", "largest possible request"),
        ("--gpus all --restart", "cannot request all devices"),
        ("--partition closed --restart", "does not allow user ann"),
        ("--time 3h --restart", "2 hours at most"),
        ("--idle 0", "30m0s at most"),
        ("--memory much", "much"),
        ("", "nothing to change"),
    ] {
        let done = lab.ann(&format!("hoist session update dev {flags}"));
        assert!(done.code != 0 && done.stderr.contains(why), "{flags}: {done:?}");
    }
    assert!(lab.user("bob", "m1", "hoist session update ann/dev --idle 1m").fails(1).contains("no such session"));
    assert_eq!(lab.ann("hoist session update dev --idle 9m --format '{{.State}} {{.Idle}}'").ok(), "running 9m0s\n");

    let resources = lab.ann("hoist session update dev --gpus 2 --cpus 1 --restart --format '{{.Resources}}'").ok();
    assert!(resources.contains("400"), "{resources}");
    let kept = "ssh dev.hoist 'echo /dev/lab*; md5sum /tmp/holes; test $(stat -c %b /tmp/holes) -lt 1000'";
    assert_eq!(lab.ann(kept).ok(), format!("/dev/lab0 /dev/lab1\n{content}"));

    let terminal = "exec ssh -tt dev.hoist 'echo ready; sleep 200' </dev/null >screen 2>&1";
    let _terminal = Background::start(&mut lab.user_command("ann", "m1", terminal));
    lab.wait_for("grep -c ready screen", "1\n");
    lab.root(&format!("hoist job run --partition urgent --priority 9 --gpus 2 {ON_WORKER} busybox true")).ok();
    lab.wait_for("grep -c 'session dev: preempted by job .*: it stops in' screen", "1\n");
    assert_eq!(lab.ann("hoist session update dev --gpus 0 --time 20s --format '{{.State}}'").ok(), "stopped\n");

    let _terminal = Background::start(&mut lab.user_command("ann", "m1", terminal));
    lab.wait_for("grep -c 'session dev: time limit of 20s: it stops in' screen", "1\n");
}
