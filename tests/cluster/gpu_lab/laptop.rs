//! Users without root work from a laptop through sshd: they use the queue, send code and fetch results.

use std::{fs, os::unix::fs::PermissionsExt};

use super::{Background, GpuLab, sorted};
use crate::support::{CommandOutput, run, wait_until};

/// Makes a machine a login node, on which the daemon's sockets are at their usual place. All its processes end with it.
const SSHD: &str = r#"mount -t tmpfs run /run; mkdir -m 755 /run/sshd /run/hoist; install -d -o ann -m 700 /run/ann
    mount --bind "$HOIST_RUN_ROOT/lab/lab/$0" /run/hoist; ssh-keygen -q -t ed25519 -N '' -f /run/key
    mount -t tmpfs -o mode=700 home /root
    exec /usr/sbin/sshd -D -f /dev/null -h /run/key -o UsePAM=yes -o SetEnv=XDG_RUNTIME_DIR=/run/ann \
        -o KexAlgorithms=curve25519-sha256 -o 'AuthorizedKeysFile=.ssh/authorized_keys /etc/ssh/keys.%u'"#;
/// `ann` logs in to the manager, and `bob` to the worker.
const CLIENT_SETUP: &str = r#"mkdir ~/.ssh; ssh-keygen -q -t ed25519 -N '' -f ~/.ssh/id_ed25519
    cp ~/.ssh/id_ed25519.pub ~/.ssh/authorized_keys
    case $USER in ann) login=10.213.0.1 ;; bob) login=10.213.0.2 ;; esac
    printf 'Host login\n HostName %s\n StrictHostKeyChecking no\n LogLevel ERROR\n' $login >~/.ssh/config
    git config --global user.name $USER; git config --global user.email $USER@example.org
    hoist context create lab --docker host=ssh://login"#;
const ON_WORKER: &str = "--constraint node.hostname==w1";

/// A lab with sshd on both machines, and a laptop whose `/mnt` none of them sees.
pub(super) struct Laptop {
    _servers: [Background; 2],
    pub(super) lab: GpuLab,
}

impl Laptop {
    pub(super) fn new(rules: &str) -> Self {
        let lab = GpuLab::new(rules);
        let disk = lab.site.path().join("laptop");
        fs::create_dir(&disk).unwrap();
        fs::set_permissions(&disk, PermissionsExt::from_mode(0o1777)).unwrap();

        let isolated = ["unshare", "--mount", "--pid", "--mount-proc", "--kill-child", "sh", "-ec", SSHD];
        let servers = ["m1", "w1"].map(|node| Background::start(lab.on(node).args(isolated).arg(node)));
        let laptop = Self { _servers: servers, lab };

        for user in ["ann", "bob"] {
            laptop.user(user, CLIENT_SETUP).ok();
            assert!(wait_until(|| laptop.user(user, "ssh login true").code == 0));
        }
        laptop
    }

    /// Runs a line in `/mnt`. `job` stands for `hoist -c lab job`.
    pub(super) fn user(&self, name: &str, line: &str) -> CommandOutput {
        let mut command = self.lab.site.command("unshare");
        command.args(["--mount", "sh", "-ec", r#"mount --bind ../laptop /mnt; cd /mnt; exec "$@""#, "sh"]);
        command.args(["setpriv", "--reuid", name, "--regid", name, "--init-groups"]);
        command.args(["env", "-u", "HOIST_DATA_ROOT", "-u", "HOIST_RUN_ROOT", "LC_ALL=C"]);
        command.args([format!("HOME=/home/{name}"), format!("USER={name}")]);

        let script = format!("job() {{ hoist -c lab job \"$@\"; }}\n{line}");
        run(command.args(["timeout", "--foreground", "240", "bash", "-ec", &script]))
    }

    fn ann(&self, line: &str) -> CommandOutput {
        self.user("ann", line)
    }

    /// Returns the names of the snapshots on the manager.
    fn snapshots(&self) -> Vec<String> {
        let images = self.lab.root("hoist images --format '{{.Repository}}:{{.Tag}}'").ok();
        images.lines().filter(|name| name.contains("/code/")).map(str::to_owned).collect()
    }
}

#[test]
fn code_goes_with_jobs_and_results_come_back_over_ssh() {
    let laptop = Laptop::new("users: { bob: { send_size: 100k } }\n");

    check_queue_needs_no_own_daemon(&laptop);
    check_results_and_exit_code_return(&laptop);
    check_snapshot_is_taken_at_submission(&laptop);
    check_slurm_script_works_in_its_copy(&laptop);
    check_scripts_and_services_send(&laptop);
    check_mistakes_are_refused(&laptop);
}

fn check_queue_needs_no_own_daemon(laptop: &Laptop) {
    assert_eq!(laptop.ann("hoist -H ssh://login job submit busybox sh -c 'id -u; exec sleep 600'").ok(), "1\n");
    assert_eq!(laptop.ann("job ls --format '{{.Job}} {{.User}}'").ok(), "1 ann\n");
    assert!(wait_until(|| laptop.ann("job logs 1").stdout == "62001\n"));
    assert_eq!(laptop.ann("job logs -f 1 >followed & job cancel 1 >&2; wait $!; cat followed").ok(), "62001\n");
    assert_eq!(laptop.user("bob", "job run busybox id -u").ok(), "62002\n");
    laptop.ann("ssh login 'test ! -e /run/ann/hoist && test ! -e .local/share/hoist'").ok();

    // Other commands still go to the user's own daemon.
    assert_eq!(laptop.ann("hoist -H ssh://login ps -aq").ok(), "");
    assert_eq!(laptop.ann("job ls -aq").ok(), "1\n");

    // The laptop shares this home. With a data root in it, `job` would start a daemon to look for the user's images.
    let stop = "pid=$(cat /run/ann/hoist/hoist.pid); kill $pid; while test -e /proc/$pid/exe; do sleep 0.1; done";
    laptop.ann(&format!("ssh login '{stop}'; rm -r ~/.local/share/hoist")).ok();
}

fn check_results_and_exit_code_return(laptop: &Laptop) {
    let program = "mkdir -p out/deep; echo more >>input; echo $PWD $(stat -c %u . input) $(cat input) >out/deep/seen
        ls /dev/lab? | wc -l >out/gpus; echo stray >stray; exit 3";
    laptop.ann(&format!("mkdir app; cd app; echo first >input; cat >train.sh <<'END'\n{program}\nEND")).ok();

    let done = laptop.ann(&format!("cd app; job run --gpus 1 {ON_WORKER} --send . --fetch out busybox sh train.sh"));
    let said = done.fails(3);
    assert!(said.contains("sent .: 2 files, ") && said.contains("fetched out: 2 files, "), "{said}");
    let here = laptop.ann("cd app; cat out/deep/seen out/gpus input; ls; rm -r out").ok();
    assert_eq!(here, "/code 62001 62001 first more\n1\nfirst\ninput\nout\ntrain.sh\n");

    // A missing result fails the command, but not before the others have come.
    let missing =
        laptop.ann("cd app; job run --send .:/srv/app --fetch no --fetch a/b busybox sh -c 'mkdir a; pwd >a/b'");
    assert!(missing.fails(1).contains("/srv/app/no does not exist in the job"));
    assert_eq!(laptop.ann("cat app/a/b; rm -r app/a").ok(), "/srv/app\n");
}

fn check_snapshot_is_taken_at_submission(laptop: &Laptop) {
    let program = "echo $(cat input) $RANK $HOIST_JOB_ATTEMPT >>seen; test $HOIST_JOB_ATTEMPT = 2 && exec sleep 600";
    let flags = "--name pair --hold --tasks 2 --layout whole-nodes --retries 1 --grace 1s --send app";
    laptop.ann(&format!("job submit {flags} busybox sh -c '{program}'; echo edited >app/input")).ok();
    assert!(laptop.ann("job cp pair:seen .").fails(1).contains("has not started"));

    laptop.lab.site.shell("for node in m1 w1; do hoist -c lab-$node image prune --all --force; done").ok();
    laptop.ann("job release pair").ok();
    assert!(wait_until(|| laptop.ann("job cp --rank 1 pair:seen . && cat seen").stdout == "first 1 2\n"));
    assert!(wait_until(|| laptop.ann("job cp pair:seen . && cat seen").stdout == "first 0 2\n"));

    laptop.ann("job cancel pair; job wait pair || true").ok();
    let report = laptop.ann("job cp --format json --rank 1 pair:/code ./results").ok();
    assert!(report.starts_with(r#"{"path":"./results","files":3,"#), "{report}");
    assert!(laptop.ann("job rm pair; job cp pair:seen .").fails(1).contains("no such job"));
}

fn check_scripts_and_services_send(laptop: &Laptop) {
    let script = r"printf '#!/bin/sh\n#HOIST --send app --fetch copy\ncp input copy\n' >job.sh";
    assert_eq!(laptop.ann(&format!("{script}; job run --script job.sh --image busybox; cat copy")).ok(), "edited\n");

    let service = "{ image: busybox, command: cat input, x-hoist-job: { send: . } }";
    let compose = format!("echo 'services: {{ train: {service} }}' >app/compose.yaml");
    assert_eq!(laptop.ann(&format!("{compose}; job run -f app/compose.yaml --service train")).ok(), "edited\n");

    // On a login node, a job on the node's own files starts in its copy too.
    laptop.lab.write("job.sh", "#!/bin/sh\n#HOIST --send work\npwd; cat input\n");
    let on_login = "mkdir work; echo early >work/input; job=$(sbatch --parsable --hold -o out job.sh)
        echo late >work/input; scontrol release $job; hoist job wait $job >&2; cat out";
    assert_eq!(laptop.lab.ann(on_login).ok(), "/code\nearly\n");
}

fn check_mistakes_are_refused(laptop: &Laptop) {
    let mounted = laptop.ann("job submit --hold -v ./app:/src -v /home/data:/data busybox");
    assert!(mounted.stderr.contains("/mnt/app uses that path on the job's node") && mounted.stderr.contains("--send"));
    assert_eq!((mounted.code, mounted.stderr.lines().count()), (0, 1), "{mounted:?}");

    let before = laptop.snapshots();
    let large = "mkdir -p large/data; head -c 200000 /dev/zero >large/data/set; echo >large/main.py";
    let refused = laptop.user("bob", &format!("{large}; job submit --send large busybox")).fails(125);
    assert!(refused.contains("your send_size is 100KiB") && refused.contains("data/ (195.3KiB), main.py"), "{refused}");
    assert_eq!(laptop.snapshots(), before);

    for (line, why) in [
        ("job submit --fetch out busybox", "only supported by hoist job run"),
        ("job run --fetch ../out busybox", "invalid --fetch"),
        ("job run --send app:/proc/x busybox", "the system needs this directory"),
        ("job run --send nowhere busybox", "cannot send nowhere"),
        ("hoist -c lab session create dev --send app busybox", "--send is not supported for sessions"),
    ] {
        let said = laptop.ann(line).fails(125);
        assert!(said.contains(why), "{line}: {said}");
    }
}

#[test]
fn snapshots_follow_git_and_are_incremental_and_private() {
    let laptop = Laptop::new("admins: [bob]\n");

    check_files_are_those_of_git(&laptop);
    check_only_changes_are_uploaded(&laptop);
    check_others_read_nothing(&laptop);
    check_links_redirect_no_write(&laptop);
}

fn check_files_are_those_of_git(laptop: &Laptop) {
    let project = r#"git init -q repo; cd repo; mkdir -p 'with space' build src/cache
        printf 'build/\n*.log\n!keep.log\n' >.gitignore; echo cache >src/.gitignore; echo private >.git/info/exclude
        for name in 'with space/größe 数.txt' build/out run.log keep.log tracked.log src/cache/x private deleted .wh.x; do
            echo "$name" >"$name"
        done"#;
    let rest = "echo 'echo hello' >src/run; chmod +x src/run; ln -s /etc/passwd absolute; ln -s src relative
        git add -f tracked.log deleted src/run; git commit -qm first; rm deleted";
    laptop.ann(&format!("{project}\n{rest}")).ok();

    let describe = r#"while read -r name; do
        if [ -L "$name" ]; then echo "$name -> $(readlink "$name")"
        elif [ -e "$name" ]; then echo "$name $(stat -c %a "$name") $(cat "$name")"; fi
        done"#;
    let of_git =
        laptop.ann(&format!("cd repo; git ls-files -zco --exclude-standard | tr '\\0' '\\n' | {describe}")).ok();
    assert!(of_git.contains("tracked.log") && of_git.contains("src/run 755") && of_git.contains("数"), "{of_git}");

    let in_job = format!(
        "job run --name listed {ON_WORKER} --send repo busybox sh -c 'find . ! -type d | cut -c3- | {describe}'"
    );
    assert_eq!(sorted(&laptop.ann(&in_job).ok()), sorted(&of_git));

    let commit = laptop.ann("git -C repo rev-parse HEAD").ok();
    let shown = laptop.ann("job show listed").ok();
    assert!(shown.contains(&format!("Git commit: {}, with uncommitted changes", commit.trim())), "{shown}");
    assert!(shown.contains("Code:       sha256:"), "{shown}");

    let further = "cd repo; printf '*.log\\nwith space/\\n' >.hoistignore; git init -q inner; touch inner/file";
    let listed = laptop.ann(&format!("{further}; job run --send . busybox sh -c 'echo * inner/* inner/.g*'")).ok();
    assert_eq!(listed, "absolute inner relative src inner/file inner/.g*\n");
}

fn check_only_changes_are_uploaded(laptop: &Laptop) {
    let create =
        r#"mkdir many; cd many; mkdir {0..99}; for file in {0..99}/{0..99}; do echo "unchanged $file" >$file; done"#;
    laptop.ann(create).ok();
    let before = laptop.snapshots().len();
    let first = laptop.ann("job submit --name sweep --hold --array 1-100 --send many busybox cat 7/7");
    assert!(first.code == 0 && first.stderr.contains("sent many: 10000 files"), "{first:?}");
    assert_eq!(laptop.snapshots().len(), before + 1);

    // The last files may have been too new for their times to be trusted.
    laptop.ann("job submit --hold --send many busybox").ok();

    let recorder =
        r#"mkdir bin; printf '#!/bin/sh\ntee -a /mnt/wire | /usr/bin/ssh "$@"\n' >bin/ssh; chmod +x bin/ssh"#;
    let again =
        "echo 'the edit' >many/7/7; PATH=/mnt/bin:$PATH job submit --name edited --send many busybox cat 7/7 8/8";
    let second = laptop.ann(&format!("{recorder}; {again}"));
    assert!(second.code == 0 && second.stderr.contains("uploaded 1 file, 9B"), "{second:?}");

    let wire = fs::read(laptop.lab.site.path().join("laptop/wire")).unwrap();
    let wire = String::from_utf8_lossy(&wire);
    assert!(wire.contains("the edit") && !wire.contains("unchanged") && wire.len() < 10_000, "{wire}");

    assert_eq!(laptop.ann("job wait edited >&2; job logs edited").ok(), "the edit\nunchanged 8/8\n");
    assert!(laptop.ann("job cp sweep:7 .").fails(125).contains("is an array"));
    laptop.ann("job cancel --me").ok();
}

fn check_others_read_nothing(laptop: &Laptop) {
    let write = "mkdir secret; echo plans >secret/plans; job run --name secret --send secret busybox cp plans result";
    laptop.ann(write).ok();
    let shown: serde_json::Value = serde_json::from_str(&laptop.ann("job show --format json secret").ok()).unwrap();
    let code = &shown[0]["spec"]["code"];
    let [name, id] = [&code["snapshot"]["name"], &code["image"]["id"]].map(|text| text.as_str().unwrap());

    // Even an admin of the queue, who sees the job, cannot read its files.
    assert!(
        laptop.user("bob", "job cp secret:result stolen").fails(1).contains("none of your jobs has such a container")
    );
    assert!(laptop.user("bob", "job submit --hold --send secret busybox").stderr.contains("uploaded 1 file"));

    for (node, source) in [("m1", name), ("m1", id), ("w1", id)] {
        let mount = format!("--constraint node.hostname=={node} --mount type=image,source={source},target=/x");
        let refused = laptop.lab.user("bob", "m1", &format!("hoist job run {mount} busybox ls /x"));
        assert!(refused.code != 0 && refused.stderr.contains("belongs to another user"), "{refused:?}");
    }

    let request = serde_json::json!({
        "spec": { "container": { "image": "busybox" }, "code": { "snapshot": { "name": name }, "target": "/code" } },
    });
    let post = "curl -s --unix-socket $(dirname ${HOIST_HOST#unix://})/jobs.sock http://hoist/hoist/v1/jobs --json";
    assert!(laptop.lab.user("bob", "m1", &format!("{post} '{request}'")).ok().contains("belongs to another user"));

    // The owner reads with their own rights, not with the daemon's.
    laptop.lab.root("echo hidden >/home/data/closed; chmod 600 /home/data/closed").ok();
    laptop.ann("job run --name mounted -v /home/data:/data busybox true").ok();
    for path in ["/data/closed", "/data"] {
        let refused = laptop.ann(&format!("job cp mounted:{path} taken")).fails(1);
        assert!(refused.contains("/data/closed") && refused.contains("Permission denied"), "{refused}");
    }
    assert_eq!(laptop.ann("job cp mounted:/data/set set; cat set; ! grep -rs hidden taken").ok(), "cats\n");
}

fn check_links_redirect_no_write(laptop: &Laptop) {
    let fetch = |path: &str, program: &str| {
        laptop.ann(&format!("job run --fetch {path} --send secret busybox sh -c '{program}'"))
    };
    laptop.ann("mkdir victim; echo mine >victim/file").ok();
    let links = "mkdir out; ln -s /mnt/victim out/dir; ln -s /mnt/victim/file out/file";

    fetch("out", links).ok();
    assert_eq!(laptop.ann("readlink out/dir out/file").ok(), "/mnt/victim\n/mnt/victim/file\n");
    assert!(fetch("out/dir/file", "true").fails(125).contains("does not write through the symbolic link out/dir"));

    fetch("out", "mkdir -p out/dir; echo theirs | tee out/dir/file >out/file").ok();
    assert_eq!(laptop.ann("cat out/dir/file out/file victim/*").ok(), "theirs\ntheirs\nmine\n");

    // A link at the top is followed in the job, and never arrives.
    fetch("top", "ln -s plans top").ok();
    assert_eq!(laptop.ann("test ! -L top; cat top").ok(), "plans\n");
}

fn check_slurm_script_works_in_its_copy(laptop: &Laptop) {
    let line = r#"mkdir slurm; cd slurm; echo sent >input
        printf '#!/bin/sh\n#HOIST --send .\ncd $SLURM_SUBMIT_DIR && cat input\n' >job.sh
        number=$(hoist -c lab sbatch --parsable --wait job.sh)
        job cp $number:slurm-$number.out output; cat output"#;
    assert_eq!(laptop.ann(line).ok(), "sent\n");
}
