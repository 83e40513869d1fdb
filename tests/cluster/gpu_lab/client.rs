//! The client without the daemon, as a Mac has it, works with a cluster through sshd.

use std::fs;

use super::laptop::Laptop;
use crate::support::{CommandOutput, client_binary, wait_until};

/// Lets `ann` log in as root, and `bob` as `ann`: their ids on the laptop are then not those on the machines.
const OTHER_LOGINS: &str = "cat /home/ann/.ssh/id_ed25519.pub >/etc/ssh/keys.root
    cat /home/bob/.ssh/id_ed25519.pub >/etc/ssh/keys.ann; chmod 644 /etc/ssh/keys.*";

/// A laptop on which `hoist` is the client.
struct ClientLaptop(Laptop);

impl ClientLaptop {
    fn new() -> Self {
        let laptop = Laptop::new("");
        let program = laptop.lab.site.path().join("bin/client/hoist");
        fs::create_dir(program.parent().unwrap()).unwrap();
        fs::hard_link(client_binary(), &program).or_else(|_| fs::copy(client_binary(), &program).map(drop)).unwrap();
        laptop.lab.site.shell(OTHER_LOGINS).ok();

        let laptop = Self(laptop);
        laptop.user("ann", "hoist context create admin --docker host=ssh://root@login").ok();
        laptop.user("bob", "hoist context create as-ann --docker host=ssh://ann@login").ok();
        laptop
    }

    fn user(&self, name: &str, line: &str) -> CommandOutput {
        self.0.user(name, &format!("PATH=/usr/local/bin/client:$PATH\n{line}"))
    }

    fn ann(&self, line: &str) -> CommandOutput {
        self.user("ann", line)
    }

    /// Runs a line with root's login.
    fn admin(&self, line: &str) -> CommandOutput {
        self.ann(&format!("export HOIST_CONTEXT=admin\n{line}"))
    }
}

#[test]
fn client_alone_deploys_builds_and_runs_jobs() {
    let laptop = ClientLaptop::new();
    assert!(laptop.ann("hoist lab ls").fails(1).contains("only its client"));

    check_build_up_and_exec(&laptop);
    check_connections_end_with_the_command(&laptop);
    check_jobs(&laptop);
    check_ids_and_home_are_those_of_the_login(&laptop);
    check_ports_are_left_to_ssh(&laptop);
    check_stopped_daemon_is_not_replaced(&laptop);
}

fn check_build_up_and_exec(laptop: &ClientLaptop) {
    let project = r#"mkdir shop; cd shop; echo first >page; echo secret >key; echo key >.dockerignore
        printf 'FROM busybox\nCOPY . /site\nCMD ["sleep", "600"]\n' >Dockerfile
        placed='deploy: { placement: { constraints: [node.hostname==m1] } }'
        echo "services: { web: { build: ., init: true, $placed } }" >compose.yaml"#;
    laptop.ann(project).ok();

    let built = laptop.admin("hoist build -q -t site shop >&2; hoist run --rm site ls /site").ok();
    assert_eq!(built, "Dockerfile\ncompose.yaml\npage\n");

    assert_eq!(laptop.admin("cd shop; hoist up -d >&2; hoist compose exec -T web cat /site/page").ok(), "first\n");

    let typed = r#"echo 'tty; exit 7' | script -qec "hoist exec -it $(hoist compose ps -q web) sh" /dev/null"#;
    let terminal = laptop.admin(&format!("cd shop; {typed}"));
    assert!(terminal.code == 7 && terminal.stdout.contains("/dev/pts/"), "{terminal:?}");

    laptop.admin("cd shop; hoist down").ok();
}

fn check_connections_end_with_the_command(laptop: &ClientLaptop) {
    // As at Ctrl-C, the signal goes to the whole process group.
    let interrupt = r#"set -m; hoist run --rm --init --name stopped busybox sh -c 'echo ready; exec sleep 600' >said &
        until grep -qs ready said; do sleep 0.1; done; kill -INT -- -$!; wait $!"#;
    laptop.admin(interrupt).fails(130);
    assert!(wait_until(|| laptop.admin("hoist ps -aq --filter name=stopped").ok().is_empty()));

    // The line would not return while an ssh has its standard error.
    let count = "ssh root@login pgrep -cf '^hoist.system.dial-stdio' || true";
    let killed = format!(
        "hoist run -d --init --name quiet busybox sleep 600 >&2; until [ $({count}) = 0 ]; do sleep 0.1; done
        hoist wait quiet & until [ $({count}) != 0 ]; do sleep 0.1; done; kill -KILL $!"
    );
    laptop.admin(&killed).ok();
    assert!(wait_until(|| laptop.ann(count).stdout == "0\n"));

    // Each row takes a connection, and sshd drops logins while ten others are under way.
    let rows = laptop.admin("hoist stats --no-stream --format '{{.Name}}' $(yes quiet | head -n 30)").ok();
    assert_eq!(rows, "quiet\n".repeat(30));

    laptop.admin("hoist rm -f quiet").ok();
}

fn check_stopped_daemon_is_not_replaced(laptop: &ClientLaptop) {
    laptop.0.lab.site.shell("groupadd --force hoist; usermod -aG hoist bob; hoist lab stop w1").ok();

    for line in ["hoist -c as-ann job submit busybox", "hoist -c lab volume create data"] {
        let refusal = laptop.user("bob", line);
        assert!(refusal.code != 0 && refusal.stderr.contains(" is not running"), "{line}: {refusal:?}");
    }
    laptop.user("bob", "ssh login test ! -e /run/ann/hoist").ok();
}

fn check_jobs(laptop: &ClientLaptop) {
    let run = "job run --gpus 1 --send shop --fetch out busybox sh -c 'cp page out; id -u >>out; exit 3'";
    laptop.ann(run).fails(3);
    assert_eq!(laptop.ann("cat out").ok(), "first\n62001\n");

    let traced = laptop.ann("hoist --debug -c lab job ls");
    assert!(traced.stderr.contains("DEBUG: GET /hoist/v1/jobs at ssh://login"), "{traced:?}");

    let own = "hoist -c admin save -o site.tar site; job run ./site.tar cat /site/page";
    assert_eq!(laptop.ann(own).ok(), "first\n");

    let refusal = laptop.ann("printf '%032dSIF_MAGIC' 0 >tools.sif; job run ./tools.sif").fails(125);
    assert!(refusal.contains(".sif or squashfs file needs the full Hoist on Linux"), "{refusal}");
}

fn check_ids_and_home_are_those_of_the_login(laptop: &ClientLaptop) {
    let show = "srun sh -c 'echo $(id -u) $SLURM_JOB_UID $HOME $RATE; case $PATH in *client*) exit 1; esac'";
    assert_eq!(laptop.user("bob", &format!("RATE=2 hoist -c as-ann {show}")).ok(), "62001 62001 /home/ann 2\n");
    assert!(laptop.admin(&format!("hoist {show}")).ok().starts_with("0 0 /"));

    // The entry keeps the context that it was made for.
    let session = "hoist -c as-ann session create dev >&2; hoist -c as-ann session ssh-config >>~/.ssh/config
        ssh dev.hoist 'echo $(id -u) $HOME'";
    assert_eq!(laptop.user("bob", session).ok(), "62001 /home/ann\n");
}

fn check_ports_are_left_to_ssh(laptop: &ClientLaptop) {
    let opened = laptop.user("bob", "hoist -c as-ann session open --port 9000 dev 8123");
    assert_eq!((opened.code, opened.stdout.as_str()), (0, "http://127.0.0.1:9000/\n"), "{opened:?}");
    assert!(opened.stderr.contains("ssh -N -L 9000:localhost:8123 dev.hoist"), "{opened:?}");

    let before = laptop.ann("job ls -aq").ok();
    let refusal = laptop.ann("job run -p 8888 busybox true");
    assert!(refusal.code != 0 && refusal.stderr.contains("a forwarded port that only you can use"), "{refusal:?}");
    assert_eq!(laptop.ann("job ls -aq").ok(), before);

    laptop.user("bob", "hoist -c as-ann session rm --force dev").ok();
    assert!(wait_until(|| laptop.ann("job ls -q").stdout.is_empty()));
}
