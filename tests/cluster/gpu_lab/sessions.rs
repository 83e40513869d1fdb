//! Interactive sessions, with OpenSSH's clients.

use super::{Background, GpuLab};
use crate::support::{run, wait_until};

const ON_WORKER: &str = "--constraint node.hostname==w1";
const STATE: &str = "hoist session ls --format '{{.State}}'";

/// Lets a user's `ssh` reach sessions through a login on `m1`, where OpenSSH's server runs for each connection.
pub(super) fn set_up_ssh(lab: &GpuLab, user: &str) {
    let script = r#"mkdir .ssh; cd .ssh; ssh-keygen -q -t ed25519 -N '' -f id_ed25519; cp id_ed25519.pub authorized_keys
        printf 'HostKey %s/id_ed25519\nStrictModes no\nSetEnv HOIST_HOST=%s\n' "$PWD" "$HOIST_HOST" >sshd
        printf 'Host login\n ProxyCommand /usr/sbin/sshd -i -f %s/sshd\n StrictHostKeyChecking no\n LogLevel ERROR' "$PWD" >config
        hoist session ssh-config --via login >>config"#;
    lab.user(user, "m1", script).ok();
}

#[test]
fn openssh_reaches_a_session_on_another_node() {
    let lab = GpuLab::new("admins: [bob]\n");
    ["ann", "bob"].iter().for_each(|user| set_up_ssh(&lab, user));
    assert_eq!(lab.ann(&format!("hoist session create dev --gpus 1 {ON_WORKER} busybox")).ok(), "dev\n");
    let facts = "id -un; pwd; hostname; echo $HOIST_NODE /dev/lab*; grep CapBnd /proc/self/status; ls /usr/sbin/sshd";
    let done = lab.ann(&format!("ssh dev.hoist '{facts}'"));
    assert_eq!(done.stdout, "ann\n/home/ann\ndev\nw1 /dev/lab0\nCapBnd:\t0000000000000000\n", "{}", done.stderr);
    assert!(done.code == 1 && done.stderr.contains("sshd: No such file"), "{done:?}");
    assert_eq!(lab.ann("echo piped | ssh -o SetEnv=WORD=set dev.hoist 'cat; echo $WORD'").ok(), "piped\nset\n");

    // A terminal closes with its shell, and its programs end with the connection.
    let typed = "printf 'tty; (trap \"\" HUP; exec sleep 500) &\nsleep 1; exit 7\n' | TERM=vt100 ssh -tt dev.hoist";
    let done = lab.ann(typed);
    assert!(done.code == 7 && done.stdout.contains("/dev/pts/"), "{done:?}");
    let terminal =
        Background::start(&mut lab.user_command("ann", "m1", "exec ssh -tt dev.hoist sleep 400 </dev/zero >/dev/null"));
    lab.wait_for("ssh dev.hoist ps | grep -c 'sleep 400' || true", "1\n");
    drop(terminal);
    lab.wait_for("ssh dev.hoist ps | grep -c 'sleep 400' || true", "0\n");

    let copies = "mkdir -p 'tree/sub dir/many'; head -c 9000000 /dev/urandom >tree/big; echo é >'tree/sub dir/ü'
        : >tree/empty; (cd 'tree/sub dir/many'; touch $(seq 250)); chmod 751 tree/big; touch -d 2001-02-03 tree/big
        scp -rpq tree dev.hoist:/dev/shm/new; scp -rpq dev.hoist:/dev/shm/new back; diff -r tree back
        stat -c '%a %y' back/big | cut -c1-14; scp -q tree/empty 'dev.hoist:~/in-home'; ls in-home";
    assert_eq!(lab.ann(copies).ok(), "751 2001-02-03\nin-home\n");
    lab.write("batch", "cd /dev/shm\nmkdir d\nput tree/empty d/a\nput -f batch d/b\nrename d/b d/a\nsymlink a d/l\nln d/a d/h\nchmod 600 d/a\ndf\n-rmdir d\n-get /root/x\n");
    let done = lab.ann("sftp -qb batch dev.hoist >/dev/null; ssh dev.hoist 'cd /dev/shm/d; ls; readlink l; stat -c \"%a %h\" a; head -n1 a'");
    assert_eq!(done.stdout, "a\nh\nl\na\n600 2\ncd /dev/shm\n", "{}", done.stderr);
    assert!(lab.ann("scp -q batch dev.hoist:/etc/").fails(1).contains("Permission denied"));

    // A server on the session's loopback interface is reached by its port, and by its name through SOCKS.
    lab.ann("echo page >index.html; ssh dev.hoist 'httpd -p 127.0.0.1:8000; httpd -p 8001'").ok();
    let forwards = "exec ssh -N -L 18000:localhost:8000 -L 18002:localhost:8002 -D 11080 dev.hoist";
    let _tunnel = Background::start(&mut lab.user_command("ann", "m1", forwards));
    lab.wait_for("curl -s http://127.0.0.1:18000/ || true", "page\n");
    let socks = "curl -sS --noproxy '' --socks5-hostname 127.0.0.1:11080";
    assert_eq!(lab.ann(&format!("{socks} http://localhost:8000/; {socks} http://dev:8001/")).ok(), "page\npage\n");
    assert_ne!(lab.ann("curl -s http://127.0.0.1:18002/").code, 0);
    assert_ne!(lab.ann(&format!("{socks} http://dev:8002/")).code, 0);
    assert_eq!(lab.ann("ssh -R 9000:127.0.0.1:18000 dev.hoist wget -qO- http://127.0.0.1:9000/").ok(), "page\n");

    // On a shared machine, only the owner gets through the port of `open`.
    let _open = Background::start(&mut lab.user_command(
        "ann",
        "m1",
        "exec hoist session open dev 8000 -p 18003 >/dev/null 2>&1",
    ));
    lab.wait_for("curl -s http://127.0.0.1:18003/ || true", "page\n");
    assert_eq!(lab.user("bob", "m1", "curl -s http://127.0.0.1:18003/ || echo refused").ok(), "refused\n");

    // Even an admin can only stop it.
    assert!(lab.user("bob", "m1", "ssh dev.hoist id").fails(255).contains("no such session: dev"));
    assert_eq!(lab.user("bob", "m1", "hoist session ls -aq").ok(), "ann/dev\n");
    let done = lab.user("bob", "m1", "ssh -o 'ProxyCommand hoist session proxy ann/dev' dev.hoist id");
    assert!(done.code == 255 && done.stdout.is_empty() && done.stderr.contains("none of your jobs"), "{done:?}");
    lab.user("bob", "m1", "hoist session stop ann/dev").ok();
    assert_eq!(lab.ann("hoist session ls --format '{{.State}} {{.Reason}}'").ok(), "stopped stopped by bob\n");

    // Without an image, a session has the node's programs.
    let synced =
        "hoist session create node --gpus 1; rsync -a tree/ node.hoist:synced; rsync -a node.hoist:synced/ again
        diff -r tree again; ssh node.hoist 'echo /dev/lab*'";
    assert_eq!(lab.user("ann", "m1", synced).ok(), "node\n/dev/lab0\n");
}

#[test]
fn an_idle_session_returns_its_gpu_and_keeps_its_files() {
    let lab = GpuLab::new("");
    set_up_ssh(&lab, "ann");
    lab.set_gpu_load(0);
    let image = "printf 'FROM busybox\nRUN mkdir -m 777 /opt /data && echo old >/opt/gone\nVOLUME /data\n' | hoist build -q -t tools -";
    lab.root(image).ok();
    lab.ann("hoist session create dev --gpus 2 --idle 8s tools").ok();
    let install =
        "mkdir /opt/lib; echo numpy >/opt/lib/package; ln -s lib /opt/link; rm /opt/gone; echo set >/data/file";
    let first_node = lab.ann(&format!("ssh dev.hoist '{install}; echo $HOIST_NODE'")).ok();

    // An open terminal is no activity, and shows the warning.
    let done = lab.ann("ssh -tt dev.hoist sleep 200 </dev/null");
    assert!(done.code != 0 && done.stdout.contains("hoist: session dev: idle: it stops in 2s"), "{done:?}");
    lab.wait_for("hoist session ls --format '{{.State}} {{.Reason}}'", "stopped idle for 8s\n");
    lab.root("hoist job run --gpus 2 --tasks 2 busybox true").ok();

    // Nothing that tidies up removes the files, and they follow the session to another node.
    for node in ["m1", "w1"] {
        lab.site.shell(&format!("hoist -c lab-{node} system prune -af")).ok();
    }
    assert!(lab.ann("hoist job rm 1").fails(1).contains("hoist session rm dev"));
    let check = "ssh dev.hoist 'cat /opt/link/package /data/file; ls /opt; echo $HOIST_NODE'";
    let files = "numpy\nset\nlib\nlink\n";
    assert_eq!(lab.ann(check).ok(), format!("{files}{first_node}"));
    let mut node = first_node.trim().to_owned();
    for _ in 0..2 {
        lab.root(&format!("hoist session stop ann/dev; hoist node update --availability pause {node}")).ok();
        let other = if node == "m1" { "w1" } else { "m1" };
        assert_eq!(lab.ann(check).ok(), format!("{files}{other}\n"));
        lab.root(&format!("hoist node update --availability active {node}")).ok();
        node = other.to_owned();
    }

    // Work on a CPU or a GPU keeps it running, without a connection.
    let attempts = "hoist job show 1 --format '{{.State}} {{.Attempts}}'";
    lab.ann("ssh dev.hoist 'timeout 120 yes >/dev/null 2>&1 &'").ok();
    let before = lab.ann(attempts).ok();
    std::thread::sleep(std::time::Duration::from_secs(14));
    lab.set_gpu_load(60);
    // The CPU's work ends only after the GPU's has begun, however late that is.
    lab.ann("ssh dev.hoist killall yes").ok();
    std::thread::sleep(std::time::Duration::from_secs(16));
    assert!(before.starts_with("running") && lab.ann(attempts).ok() == before, "{before}");

    assert!(lab.ann("hoist session rm dev").fails(1).contains("stop it first"));
    lab.ann("hoist session rm -f dev").ok();
    let containers = "hoist -c lab-m1 ps -aq -f label=hoist.session; hoist -c lab-w1 ps -aq -f label=hoist.session";
    assert!(wait_until(|| lab.site.shell(containers).ok().is_empty()));
}

#[test]
fn sessions_wait_in_the_queue_and_keep_to_their_limits() {
    let lab = GpuLab::new("users: {'*': {sessions: 2, session_files: 1m}}\n");
    set_up_ssh(&lab, "ann");
    for (flags, why) in [
        ("Dev busybox", "invalid session name"),
        ("dev --privileged busybox", "needs root"),
        ("dev --tasks 2 busybox", "cannot have several tasks"),
        ("dev --array 1-3 busybox", "cannot be an array"),
        ("dev --cron @daily busybox", "--cron is not supported"),
        ("dev --idle soon busybox", "--idle"),
        ("dev --gpus 3 busybox", "largest possible request"),
    ] {
        let told = lab.ann(&format!("hoist session create {flags}")).fails(125);
        assert!(told.contains(why), "{flags}: {told}");
    }
    lab.root("hoist job submit --time 2h --grace 0s --gpus 2 --tasks 2 busybox sleep 600").ok();
    lab.ann(&format!("hoist session create dev --gpus 1 {ON_WORKER} busybox")).ok();
    assert!(lab.ann("hoist session create dev busybox").fails(125).contains("already exists"));
    let fill = "ssh dev.hoist 'head -c 2000000 /dev/urandom >/tmp/big; echo filled' >out 2>err";
    let _waiting = Background::start(&mut lab.user_command("ann", "m1", fill));
    lab.wait_for("grep -c 'session dev is pending: .*; expected to start in 1h59m' err || true", "1\n");
    lab.root("hoist job cancel 1").ok();
    lab.wait_for("cat out", "filled\n");

    // A session that cannot start says why.
    lab.ann("hoist session create bad busybox /missing").ok();
    assert!(lab.ann("ssh bad.hoist true").fails(255).contains("/missing"));
    assert!(lab.ann("hoist session create third busybox").fails(125).contains("2 sessions at most"));
    lab.ann("hoist session rm -f bad; hoist session stop dev").ok();
    lab.wait_for("hoist session ls --format '{{.Files}} {{.FileLimit}}'", "1.907MiB 1MiB\n");
    assert!(lab.ann("hoist session create second busybox").fails(125).contains("the limit is 1MiB"));

    // While the node with its files is down, it does not start without them.
    lab.site.shell("hoist lab kill w1").ok();
    assert!(wait_until(|| lab.root("hoist node ls --format '{{.Status}}'").stdout.contains("Down")));
    let _starting = Background::start(&mut lab.user_command("ann", "m1", "hoist session start dev >/dev/null 2>&1"));
    lab.wait_for("hoist session ls --format '{{.Reason}}'", "its files are on node w1, which is down\n");
    lab.site.shell("hoist lab start w1").ok();
    lab.wait_for("hoist session ls --format '{{.Reason}}' | grep -c 'unless files are deleted' || true", "1\n");
    assert_eq!(lab.ann("ssh dev.hoist 'wc -c </tmp/big; rm /tmp/big'").ok(), "2000000\n");
    lab.wait_for("hoist session ls --format '{{.State}}{{.Reason}}'", "running\n");
    lab.ann("hoist session create second busybox; hoist session rm -f second").ok();
    assert_eq!(lab.ann(STATE).ok(), "running\n");
}

#[test]
fn retiring_a_node_names_its_sessions_and_keeps_their_files() {
    let lab = GpuLab::new("admins: [bob]\n");
    lab.ann(&format!("hoist session create thesis {ON_WORKER} busybox")).ok();
    lab.wait_for(STATE, "running\n");
    lab.ann("hoist session stop thesis").ok();
    assert!(lab.root("hoist node update --availability drain w1").stderr.contains("session ann/thesis"));

    let on_worker = |line: &str| run(lab.on("w1").args(["sh", "-ec", line]));
    assert!(on_worker("hoist swarm leave").fails(1).contains("thesis"));
    on_worker("hoist swarm leave --force").ok();
    assert!(lab.root("hoist node rm --force w1").stderr.contains("session ann/thesis cannot start again"));
    assert_eq!(on_worker("hoist ps -aq").ok().lines().count(), 1);
}
