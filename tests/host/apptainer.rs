//! Apptainer's commands, run by an unprivileged user.

mod original;

use std::fs;
use std::os::unix::fs::{PermissionsExt, chown};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use crate::support::{self, CommandOutput, HOIST, TestHost, busybox_tar, run, user::HIDE_INSTALLED_HOIST};

/// The uid of a user that exists only in these tests.
const TEST_UID: u32 = 61_234;

/// A user with a home directory, who has no lines in `/etc/subuid` and belongs to no group.
struct UnprivilegedUser {
    root: tempfile::TempDir,
    /// The process whose network the user shares; the machine's own if `None`.
    network: Option<u32>,
}

impl UnprivilegedUser {
    fn new() -> Self {
        let root = tempfile::Builder::new().prefix("hoist-plain-").tempdir().unwrap();
        fs::set_permissions(root.path(), PermissionsExt::from_mode(0o755)).unwrap();
        let plain = Self { root, network: None };
        for name in ["home", "home/project", "bin"] {
            fs::create_dir(plain.path(name)).unwrap();
            chown(plain.path(name), Some(TEST_UID), Some(TEST_UID)).unwrap();
        }
        for name in ["apptainer", "singularity", "run-singularity"] {
            fs::write(plain.path("bin").join(name), "").unwrap();
        }
        let home = plain.path("home").display().to_string();
        let passwd = fs::read_to_string("/etc/passwd").unwrap();
        fs::write(plain.path("passwd"), format!("{passwd}plain:x:{TEST_UID}:{TEST_UID}::{home}:/bin/sh\n")).unwrap();
        let group = fs::read_to_string("/etc/group").unwrap();
        fs::write(plain.path("group"), format!("{group}plain:x:{TEST_UID}:\n")).unwrap();
        plain
    }

    fn path(&self, name: &str) -> PathBuf {
        self.root.path().join(name)
    }

    /// Returns a shell command of the user, in the directory `project`. The accounts exist only for it.
    fn command(&self, line: &str) -> Command {
        let enter = "mount --bind $R/passwd /etc/passwd && mount --bind $R/group /etc/group
            for name in apptainer singularity run-singularity; do mount --bind $HOIST $R/bin/$name; done
            cd $R/home/project && exec setpriv --reuid plain --regid plain --clear-groups --inh-caps=-all \
            env -i PATH=$R/bin:/usr/bin:/bin HOME=$R/home USER=plain ON_HOST=yes APPTAINER_CACHEDIR=$R/home/cache sh -c \"$1\"";
        let enter = format!("{HIDE_INSTALLED_HOIST}; {enter}");

        let mut command = Command::new("unshare");
        command.args(["--mount", "sh", "-c", &enter, "sh", line]).env("R", self.root.path()).env("HOIST", HOIST);
        if let Some(process) = self.network {
            let mut outer = Command::new("nsenter");
            outer.arg(format!("--net=/proc/{process}/ns/net")).arg("--").arg("unshare").args(command.get_args());
            outer.env("R", self.root.path()).env("HOIST", HOIST);
            return outer;
        }
        command
    }

    #[track_caller]
    fn says(&self, line: &str) -> CommandOutput {
        run(&mut self.command(line))
    }

    /// Creates a directory of the user with a system that has only busybox.
    fn busybox(&self, name: &str) -> PathBuf {
        let (tar, root) = (self.path("busybox.tar"), self.path("home/project").join(name));
        busybox_tar(&tar);
        fs::create_dir(&root).unwrap();
        run(Command::new("tar").arg("-xf").arg(&tar).arg("-C").arg(&root)).ok();
        run(Command::new("chown").args(["-R", &format!("{TEST_UID}:{TEST_UID}")]).arg(&root)).ok();
        root
    }
}

#[test]
fn a_program_runs_as_if_it_were_on_the_host() {
    let plain = UnprivilegedUser::new();
    plain.busybox("image");
    plain.says("apptainer -q build image.sif image").ok();
    for image in ["image", "image.sif"] {
        for code in [0, 1, 42, 127, 143] {
            plain.says(&format!("apptainer exec {image} sh -c 'exit {code}'")).fails(code);
        }
        let missing = plain.says(&format!("apptainer exec {image} no-such-program")).fails(127);
        assert!(missing.contains("executable file not found in $PATH"), "{missing}");
        // The program replaces the command's process, and so receives its signals.
        plain.says(&format!("apptainer exec {image} sh -c 'kill -TERM $$'")).fails(143);
        let here = "id -un; id -u; pwd; echo $HOME; cat; echo x > made";
        let outside = plain.says(&format!("echo input | sh -c '{here}'")).ok();
        let inside =
            plain.says(&format!("rm made; echo input | apptainer exec {image} sh -c '{here}'; stat -c %U made")).ok();
        assert_eq!(inside, format!("{outside}plain\n"));
        // The image is never changed, whoever owns it.
        plain.says(&format!("apptainer exec {image} sh -c 'echo x > /bin/new'")).fails(1);
        plain.says(&format!("apptainer exec --writable-tmpfs {image} sh -c 'echo x > /bin/new && rm /bin/ls'")).ok();
        assert_eq!(plain.says(&format!("apptainer exec {image} ls /bin/ls")).ok(), "/bin/ls\n");
    }
    // The jobs of an array start at the same moment, when the image has not been unpacked yet.
    let many = "rm -r ../cache; for i in $(seq 50); do apptainer -q exec image.sif sh -c \"echo $i\" & done; wait";
    let mut numbers: Vec<u32> = plain.says(many).ok().lines().map(|line| line.parse().unwrap()).collect();
    numbers.sort_unstable();
    assert_eq!(numbers, (1..=50).collect::<Vec<_>>());
    plain.says("apptainer cache clean --force && chmod -R u+w . && rm -r image && rm -r ../cache").ok();
}

#[test]
fn requested_mounts_and_variables_are_applied() {
    let plain = UnprivilegedUser::new();
    let image = plain.busybox("image");
    let own = image.join(".singularity.d/env");
    fs::create_dir_all(&own).unwrap();
    fs::write(
        own.join("10-docker2singularity.sh"),
        "export PATH=\"/opt/x:/bin\"\nexport LEVEL=\"${LEVEL:-\"image\"}\"\n",
    )
    .unwrap();
    fs::write(own.join("90-environment.sh"), "if true; then export FOUND=$(echo by a shell); fi; echo noise\n")
        .unwrap();
    fs::create_dir(plain.path("data")).unwrap();
    fs::write(plain.path("data/file"), "content").unwrap();
    let data = plain.path("data").display().to_string();
    let says = |flags: &str, line: &str| plain.says(&format!("{flags} image sh -c '{line}'")).ok();

    assert_eq!(
        says("LEVEL=host apptainer exec", "echo $LEVEL $FOUND $ON_HOST $PATH"),
        "image by a shell yes /opt/x:/bin:/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin\n"
    );
    let asked = "APPTAINERENV_LEVEL=asked SINGULARITYENV_B=old apptainer exec -e --env C=1,D=2";
    assert_eq!(says(asked, "echo $LEVEL $B $C $D .$ON_HOST. $APPTAINER_NAME"), "asked old 1 2 .. image\n");
    // Mount points that the image lacks are created, in directories with few and with many files.
    let bind = format!(
        "apptainer exec -B {data}:/new/place,{data}/file:/bin/file:ro --mount type=bind,src={data},dst=/etc/data"
    );
    assert_eq!(
        says(&bind, "cat /new/place/file /bin/file /etc/data/file; ls /bin/busybox"),
        "contentcontentcontent/bin/busybox\n"
    );
    assert_eq!(says(&format!("SINGULARITY_BIND={data}:/x apptainer exec"), "cat /x/file"), "content");
    assert_eq!(says(&format!("apptainer exec -B {data}:$HOME/none"), "cat ~/none/file"), "content");
    let inner = format!("apptainer exec -B {data}:/x,{data}:/x/none image true");
    assert!(plain.says(&inner).fails(255).contains("create it there first"));

    let contained = "ls -A ~ /tmp; ls /dev; ls /proc | grep -c \"^[0-9]\"; echo $ON_HOST; touch ~/x /tmp/x; pwd";
    let seen = says("apptainer exec -C", contained);
    assert!(
        seen.contains("urandom") && !seen.contains("kmsg") && !seen.contains("project") && !seen.contains("yes"),
        "{seen}"
    );
    assert!(!plain.path("home/x").exists());
    assert_eq!(
        says("apptainer exec --no-home --no-mount cwd", "ls -A $HOME; touch $HOME/x && echo $HOME"),
        format!("{}\n", plain.path("home").display())
    );
    assert_eq!(
        says(
            "apptainer exec --net --network none --hostname box",
            "hostname; ls /sys/class/net; cat /proc/net/dev | grep -c :; true"
        )
        .lines()
        .next(),
        Some("box")
    );
    // Changes are kept next to the image, and are still there the next time.
    let keep = "mkdir -p changes; apptainer exec --overlay changes";
    says(keep, "echo kept > /etc/new; rm /bin/ls");
    assert_eq!(says(keep, "cat /etc/new; test -e /bin/ls || echo gone"), "kept\ngone\n");
    for (flags, wanted) in [
        ("--fusemount x", "--bind"),
        ("--cpus 2", "batch job"),
        ("--net", "--network none"),
        ("--no-such", "--no-such"),
    ] {
        let refused = plain.says(&format!("apptainer exec {flags} image true")).fails(1);
        assert!(refused.starts_with("FATAL:") && refused.contains(wanted), "{refused}");
    }
    assert!(plain.says("apptainer exec busybox true").fails(255).contains("docker://busybox"));
}

#[test]
fn images_are_pulled_from_registries_and_readable_by_other_tools() {
    let mut host = TestHost::new();
    let registry = host.registry();
    host.busybox();
    let file = "FROM busybox\nENV WORD='a $HOME \"b\"'\nLABEL who=me\nRUN mkdir /gone && touch /gone/x && chown 33 /bin/busybox\n\
                RUN rm -r /gone\nENTRYPOINT [\"printf\", \"%s|\"]\nCMD [\"it's\"]\n";
    let name = format!("{registry}/tool:1");
    fs::create_dir(host.path().join("context")).unwrap();
    fs::write(host.path().join("context/Dockerfile"), file).unwrap();
    let context = host.path().join("context").display().to_string();
    host.hoist(&["build", "-q", "-t", &name, &context]).ok();
    host.hoist(&["push", "-q", &name]).ok();
    let bare = format!("{registry}/bare:1");
    fs::write(
        host.path().join("context/Dockerfile"),
        "FROM scratch\nCOPY echo /echo\nENV A=b\nENTRYPOINT [\"/echo\"]\nCMD [\"it's\", \"$A\"]\n",
    )
    .unwrap();
    fs::copy("/bin/busybox", host.path().join("context/echo")).unwrap();
    host.hoist(&["build", "-q", "-t", &bare, &context]).ok();
    host.hoist(&["push", "-q", &bare]).ok();
    let plain = UnprivilegedUser { network: Some(host.namespace.id()), ..UnprivilegedUser::new() };
    // An image without a shell has the same default command.
    assert_eq!(
        plain.says(&format!("apptainer run docker://{bare}; apptainer run docker://{bare} x")).ok(),
        "it's $A\nx\n"
    );

    plain.says(&format!("apptainer pull docker://{name}")).ok();
    // Use the command lines that Nextflow, Snakemake and cwltool generate.
    plain
        .says(&format!(
            "APPTAINER_PULLFOLDER=.. singularity pull --name named.img docker://{name}; test -f ../named.img"
        ))
        .ok();
    plain.says(&format!("apptainer pull --sandbox --tmpdir .. box docker://{name}; test -x box/bin/busybox")).ok();
    assert!(plain.says(&format!("apptainer pull docker://{name}")).fails(255).contains("--force"));
    assert_eq!(plain.says("apptainer run tool_1.sif; ./tool_1.sif a 'b c'").ok(), "it's|a|b c|");
    assert_eq!(plain.says(&format!("singularity run docker://{name}")).ok(), "it's|");
    assert_eq!(plain.says("apptainer exec tool_1.sif sh -c 'echo $WORD; ls -d /gone'").stdout, "a $HOME \"b\"\n");
    assert!(plain.says("apptainer inspect tool_1.sif").ok().contains("who: me\n"));
    let listed = plain.says("apptainer sif list tool_1.sif").ok();
    let position = listed.lines().find(|line| line.contains("*System")).unwrap().split('|').nth(3).unwrap();
    let offset = position.split('-').next().unwrap().to_owned();
    let others = plain.says(&format!("unsquashfs -o {offset} -lln tool_1.sif")).ok();
    assert!(
        others.contains("0/0") && others.contains("squashfs-root/bin/busybox") && !others.contains("gone"),
        "{others}"
    );

    // An image that Hoist did not create: the same layout, with a file system from squashfs-tools.
    let image = fs::read(plain.path("home/project/tool_1.sif")).unwrap();
    let start: usize = offset.parse().unwrap();
    for compression in ["gzip", "xz", "zstd", "lz4"] {
        plain.busybox(compression);
        let squashfs = plain.path(compression);
        run(Command::new("mksquashfs").arg(plain.path("home/project").join(compression)).arg(&squashfs).args([
            "-all-root",
            "-quiet",
            "-no-progress",
            "-comp",
            compression,
        ]))
        .ok();
        let theirs = [&image[..start], &fs::read(&squashfs).unwrap()].concat();
        fs::write(plain.path("home/project/theirs.sif"), theirs).unwrap();
        assert_eq!(plain.says("apptainer exec theirs.sif ls /bin/busybox").ok(), "/bin/busybox\n", "{compression}");
    }
}

#[test]
fn images_are_built_from_definitions() {
    let plain = UnprivilegedUser::new();
    plain.busybox("base");
    fs::write(plain.path("home/project/note.txt"), "a note\n").unwrap();
    let definition = "Bootstrap: localimage\nFrom: base\nStage: first\n%post\n    echo made > /made; chmod 555 /made\n\n\
        Bootstrap: localimage\nFrom: base\n\
        %arguments\n    WHO=nobody\n%files from first\n    /made /opt/\n%files\n    *.txt /opt/\n\
        %post\n    chown 33:33 /opt/note.txt\n    chown -R www-data /opt || chown -R 33 /opt\n    mkdir -m 555 /closed\n    id -u > /opt/id\n\
        \x20   echo 'export LATE=yes' >> $APPTAINER_ENVIRONMENT\n    echo built here > /tmp/rest\n\
        %environment\n    export WHO='{{ WHO }}'\n%labels\n    Author {{ WHO }}\n%runscript\n    echo \"$WHO $LATE $*\"\n    cat /opt/*\n\
        %test\n    test \"$(cat /opt/made)\" = made\n%help\n    Read this.\n";
    fs::write(plain.path("home/project/x.def"), definition).unwrap();
    // The directory of an earlier build that was killed.
    plain.says("d=../cache/cache/tmp/.apptainer-build-x; mkdir -p $d/rootfs && touch -d '1 hour ago' $d").ok();
    plain.says("apptainer build --build-arg WHO=me x.sif x.def").ok();
    assert_eq!(plain.says("apptainer run x.sif 1 2").ok(), "me yes 1 2\n0\nmade\na note\n");
    assert_eq!(plain.says("apptainer inspect -H x.sif").ok(), "    Read this.\n");
    assert_eq!(plain.says("apptainer run-help x.sif").ok(), "    Read this.\n");
    let labels = plain.says("apptainer inspect x.sif").ok();
    assert!(labels.contains("Author: me\n") && labels.contains("deffile.bootstrap: localimage\n"), "{labels}");
    plain.says("apptainer exec --no-mount tmp x.sif test ! -e /tmp/rest").ok();
    // A sandbox directory can be changed, also as root inside the container.
    plain.says("apptainer build --sandbox box x.sif && apptainer exec -f -w box sh -c 'chown 5 /opt/id; echo $HOME > /opt/new'").ok();
    assert_eq!(plain.says("apptainer exec box cat /opt/new").ok(), "/root\n");
    assert!(plain.says("apptainer exec -w x.sif true").fails(255).contains("--sandbox"));
    let failed = plain
        .says("printf 'Bootstrap: localimage\\nFrom: base\\n%%post\\n false\\n' > y.def; apptainer build y.sif y.def")
        .fails(255);
    assert!(failed.contains("%post failed with exit code 1"), "{failed}");
    assert!(!plain.path("home/project/y.sif").exists());
    let left = plain.says("ls -A ../cache/cache/tmp").ok();
    assert_eq!(left, "", "temporary files of builds are removed");
}

#[test]
fn killed_build_leaves_no_leftovers() {
    let plain = UnprivilegedUser::new();
    plain.busybox("base");
    let is_running = |number: &str| {
        run(Command::new("pgrep").args(["-u", &TEST_UID.to_string(), "-f", &format!("^sleep {number}")])).code == 0
    };
    // A script on the host and one in the image, each with a process of its own session. The last one ignores signals.
    for (number, section, signal) in [("61236", "setup", "KILL"), ("61237", "post", "KILL"), ("61238", "post", "INT")] {
        let text = format!(
            "Bootstrap: localimage\nFrom: base\n%{section}\n    trap '' TERM INT\n    setsid sleep {number} &\n    \
             while true; do sleep {number}; done\n"
        );
        fs::write(plain.path("home/project/killed.def"), text).unwrap();
        let mut build = plain.command("exec apptainer build killed.sif killed.def").spawn().unwrap();
        assert!(support::wait_until(|| is_running(number)));
        run(Command::new("kill").args([&format!("-{signal}"), &build.id().to_string()])).ok();
        build.wait().unwrap();
        assert!(support::wait_until(|| !is_running(number)), "%{section} runs on after SIG{signal}");
        let left = || plain.says("ls -A ../cache/cache/tmp; ls -A | grep killed.sif; true").ok();
        assert!(support::wait_until(|| left().is_empty()), "{}", left());
    }
    // Processes that a script leaves running are killed when it exits.
    let text = "Bootstrap: localimage\nFrom: base\n%post\n    setsid sleep 61239 &\n";
    fs::write(plain.path("home/project/kept.def"), text).unwrap();
    plain.says("apptainer build kept.sif kept.def").ok();
    assert!(!is_running("61239"));
}

#[test]
fn image_apps_are_built_and_run() {
    let plain = UnprivilegedUser::new();
    plain.busybox("base");
    fs::write(plain.path("home/project/plot.sh"), "#!/bin/sh\necho plotting \"$@\" in $COLOUR\n").unwrap();
    let definition = "Bootstrap: localimage\nFrom: base\n%post\n    MADE=post\n\
        %appinstall plot\n    chmod 755 bin/plot.sh\n    echo $MADE $SCIF_APPNAME > installed\n\
        %appfiles plot\n    plot.sh bin/\n%appenv plot\n    export COLOUR=blue\n%apphelp plot\n    Plots.\n\
        %applabels plot\n    Kind chart\n%apprun plot\n    exec plot.sh \"$@\"\n%apptest plot\n    test -e $SCIF_APPROOT/installed\n\
        %apprun other-one\n    echo other $COLOUR $SCIF_APPDATA_plot\n%runscript\n    echo none\n";
    fs::write(plain.path("home/project/apps.def"), definition).unwrap();
    plain.says("apptainer build apps.sif apps.def").ok();
    let cases = [
        ("run --app plot apps.sif a 'b c'", "plotting a b c in blue\n"),
        ("run --app other-one apps.sif", "other /scif/data/plot\n"),
        ("run apps.sif", "none\n"),
        ("exec --app plot apps.sif sh -c 'cat $SCIF_APPROOT/installed; plot.sh'", "post plot\nplotting in blue\n"),
        ("test --app plot apps.sif", ""),
        ("inspect --list-apps apps.sif", "other-one\nplot\n"),
        ("inspect --app plot apps.sif", "Kind: chart\nSCIF_APP_NAME: plot\n"),
        ("run-help --app plot apps.sif", "    Plots.\n"),
    ];
    for (line, wanted) in cases {
        assert_eq!(plain.says(&format!("apptainer {line}")).ok(), wanted, "{line}");
    }
    // A definition file saved on Windows, for an image without a shell.
    let text = "\u{feff}Bootstrap: scratch\r\n%apprun plot\r\n    exec /plot\r\n";
    fs::write(plain.path("home/project/bare.def"), text).unwrap();
    plain.says("apptainer build bare.sif bare.def").ok();
    assert_eq!(plain.says("apptainer inspect --list-apps bare.sif").ok(), "plot\n");
    let missing = plain.says("apptainer run --app plto apps.sif").fails(1);
    assert!(missing.contains("no app \"plto\": available apps: other-one, plot"), "{missing}");
    let all: serde_json::Value = serde_json::from_str(&plain.says("apptainer inspect --all apps.sif").ok()).unwrap();
    assert_eq!(all["data"]["attributes"]["apps"]["plot"]["labels"]["Kind"], "chart");
}

#[test]
fn instances_run_in_the_background_until_they_are_stopped() {
    let plain = UnprivilegedUser::new();
    let image = plain.busybox("image");
    fs::create_dir_all(image.join(".singularity.d")).unwrap();
    let script = image.join(".singularity.d/startscript");
    fs::write(&script, "#!/bin/sh\necho started with \"$@\"\nsleep 61234 &\n").unwrap();
    fs::set_permissions(&script, PermissionsExt::from_mode(0o755)).unwrap();
    plain.says("apptainer instance start image web one 'two three'").ok();
    let again = plain.says("apptainer instance start image web").fails(255);
    assert!(again.contains("already an instance"), "{again}");
    let listed = plain.says("apptainer instance list --json").ok();
    let listed: serde_json::Value = serde_json::from_str(&listed).unwrap();
    let entry = &listed["instances"][0];
    assert_eq!(entry["instance"], "web");
    let pid = entry["pid"].as_u64().unwrap().to_string();
    let log = fs::read_to_string(entry["logOutPath"].as_str().unwrap()).unwrap();
    assert_eq!(log, "started with one two three\n");
    let seen = plain.says("apptainer exec instance://web sh -c 'id -un; pwd; ps | grep -c \"[s]leep 61234\"; exit 7'");
    assert_eq!(seen.stdout, format!("plain\n{}\n1\n", plain.path("home/project").display()));
    assert_eq!(seen.code, 7);
    // A program in an instance ends with the command that has started it.
    let mut joined = plain.command("exec apptainer exec instance://web sleep 61233").spawn().unwrap();
    let is_running = || run(Command::new("pgrep").args(["-u", &TEST_UID.to_string(), "-f", "^sleep 61233"])).code == 0;
    assert!(support::wait_until(is_running));
    joined.kill().unwrap();
    joined.wait().unwrap();
    assert!(support::wait_until(|| !is_running()));
    plain.says("apptainer instance stop 'w*'").ok();
    // The process that adopts orphans may leave them as zombies, which have no command line.
    assert!(support::wait_until(|| fs::read(format!("/proc/{pid}/cmdline")).is_ok_and(|line| line.is_empty())
        || !Path::new("/proc").join(&pid).exists()));
    assert_eq!(plain.says("apptainer instance list").ok().lines().count(), 1);

    // With a separate PID namespace, the container ends with the command that waits for it.
    let mut child = plain
        .command("exec apptainer exec --pid image sh -c 'echo $$; sleep 61235'")
        .stdout(Stdio::piped())
        .spawn()
        .unwrap();
    let mut line = String::new();
    std::io::BufRead::read_line(&mut std::io::BufReader::new(child.stdout.take().unwrap()), &mut line).unwrap();
    assert!(line.trim().parse::<u32>().unwrap() < 5, "{line}");
    child.kill().unwrap();
    child.wait().unwrap();
    assert!(support::wait_until(|| run(Command::new("pgrep").args([
        "-u",
        &TEST_UID.to_string(),
        "-f",
        "sleep 61235"
    ]))
    .code
        != 0));
}

#[test]
fn disabled_user_namespaces_are_explained() {
    let plain = UnprivilegedUser::new();
    plain.busybox("image");
    // The limit only applies to the namespace in which it is set.
    let line = "unshare --user --map-root-user sh -c 'echo 0 > /proc/sys/user/max_user_namespaces; exec apptainer exec image true'";
    let refused = plain.says(line);
    assert_eq!(refused.code, 0, "root in a namespace needs no other one: {}", refused.stderr);
    let line = "unshare --user --map-root-user sh -c 'echo 0 > /proc/sys/user/max_user_namespaces; \
        exec setpriv --bounding-set=-all --inh-caps=-all apptainer exec image true'";
    assert!(plain.says(line).fails(255).contains("user.max_user_namespaces is 0"));
}
