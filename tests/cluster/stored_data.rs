//! The data roots that earlier releases wrote open whole. `tests/data/stored/README.md` describes them.

use std::{
    env, fs,
    path::{Path, PathBuf},
    process::Command,
};

use nix::sched::{CloneFlags, unshare};

use crate::support::{TestHost, run, wait_until};

/// A daemon on a copy of an earlier release's data.
struct OpenedRoot {
    host: TestHost,
    /// The path at which the data was written. Records contain it, such as that of a backup target.
    origin: PathBuf,
}

fn archive(format: u32) -> PathBuf {
    let own = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/data/stored");
    env::var_os("HOIST_STORED_ROOTS").map_or(own, PathBuf::from).join(format!("format-{format}.tar.zst"))
}

impl OpenedRoot {
    fn new(format: u32) -> Self {
        // Only this thread and its children are to see the copy at its original path.
        unshare(CloneFlags::CLONE_NEWNS).unwrap();
        run(Command::new("mount").args(["--make-rslave", "/"])).ok();

        let mut root = Self { host: TestHost::without_daemon(), origin: format!("/tmp/hoist-format-{format}").into() };
        let script = r#"
            tar --xattrs --xattrs-include='*' --strip-components 1 -xf "$0"
            cp /bin/busybox data/snapshots/l/2/bin/busybox
            mount --mkdir --bind . "$1"
            ip address add 192.0.2.2/32 dev lo"#;
        run(root.host.command("sh").args(["-ec", script]).arg(archive(format)).arg(&root.origin)).ok();

        root.host.start_daemon();
        root
    }

    /// Runs `hoist` with the words of a line, and returns its output.
    #[track_caller]
    fn hoist(&self, line: &str) -> String {
        self.host.hoist(&line.split(' ').collect::<Vec<_>>()).ok().trim().to_owned()
    }

    fn served_containers(&self) -> Vec<String> {
        self.hoist("ps -q -f label=hoist.service.name=served").lines().map(Into::into).collect()
    }

    /// Checks the objects that all formats have, also after this release has written to the data and started again.
    fn check_common_objects(&mut self, held_job: &str) {
        self.check_engine();
        self.check_cluster(held_job);

        self.hoist("start keeper");
        self.hoist("exec keeper true");
        self.hoist("stop -t 0 keeper");
        self.hoist("service update -d --label-add written=again served");
        self.host.restart_with(&[]);

        self.check_engine();
        self.check_cluster(held_job);

        self.hoist("start -a made");
        self.hoist("compose -p format start web");
        assert_eq!(self.hoist("inspect -f {{.State.Status}} format-web-1"), "running");
    }

    fn check_engine(&self) {
        assert_eq!(self.hoist("image inspect -f {{.Config.Labels.kept}} built:format"), "yes");
        assert_eq!(self.hoist("run --rm built:format cat /built"), "built");
        assert!(self.hoist("run --rm built:format busybox env").lines().any(|line| line == "A=1"));

        assert!(self.hoist("network inspect kept").contains("\"10.99.1.0/24\""));
        assert_eq!(self.hoist("network inspect -f {{.Labels.kept}} kept"), "yes");
        assert_eq!(self.hoist("volume inspect -f {{.Labels.kept}} kept"), "yes");
        let files =
            self.hoist("run --rm --network kept -v kept:/a -v format_data:/b busybox:format cat /a/file /b/seed");
        assert_eq!(files, "written\nseeded");

        assert_eq!(self.hoist("inspect -f {{.State.Status}} keeper made ended"), "exited\ncreated\nexited");
        assert_eq!(self.hoist("inspect -f {{.State.ExitCode}} ended"), "3");
        assert_eq!(self.hoist("logs ended"), "a line");
    }

    fn check_cluster(&self, held_job: &str) {
        let node = format!("Ready,Leader,{}\n", env!("CARGO_PKG_VERSION"));
        let list = ["node", "ls", "--format", "{{.Status}},{{.ManagerStatus}},{{.EngineVersion}}"];
        assert!(wait_until(|| self.host.hoist(&list).stdout == node));

        assert!(self.hoist("compose ls -aq").lines().any(|project| project == "format"));
        assert_eq!(self.host.job_state(held_job), "held");

        assert_eq!(self.hoist("secret inspect -f {{.Spec.Name}} kept"), "kept");
        assert_eq!(self.hoist("config inspect -f {{.Spec.Name}} kept"), "kept");
        assert!(wait_until(|| self.served_containers().len() == 2));
        for container in self.served_containers() {
            assert_eq!(self.hoist(&format!("exec {container} cat /run/secrets/kept /kept")), "secretconfig");
        }
    }
}

impl Drop for OpenedRoot {
    fn drop(&mut self) {
        run(Command::new("umount").arg("-l").arg(&self.origin));
        // This fails if the directory was there before, with files in it.
        let _ = fs::remove_dir(&self.origin);
    }
}

#[test]
fn data_root_of_format_1_opens_whole() {
    OpenedRoot::new(1).check_common_objects("1");
}

#[test]
fn data_root_of_format_2_opens_whole() {
    let mut root = OpenedRoot::new(2);
    root.check_common_objects("1");
    assert!(root.hoist("buildx du --verbose").contains("/built"));
}

#[test]
fn data_root_of_format_3_opens_whole() {
    let mut root = OpenedRoot::new(3);
    root.check_common_objects("2");
    assert_eq!(root.host.job_state("3"), "completed");
    assert!(root.hoist("notify ls").contains("\nops "));

    let request = ["-sS", "--max-time", "5", "--cacert", "site/ca.pem", "https://site.localhost/"];
    assert!(wait_until(|| root.host.other("curl", &request).stdout == "routed\n"));

    // A project's unchanged file means the same to this release.
    let site = format!("compose -f {}/site/compose.yaml", root.origin.display());
    let container = root.hoist(&format!("{site} ps -q"));
    root.hoist(&format!("{site} up -d"));
    assert_eq!(root.hoist(&format!("{site} ps -q")), container);
    assert_eq!(root.hoist(&format!("{site} history")).lines().skip(1).count(), 2);

    root.hoist(&format!("{site} rollback"));
    assert_ne!(root.hoist(&format!("{site} ps -q")), container);
    assert!(wait_until(|| root.host.other("curl", &request).stdout == "routed\n"));

    root.hoist("backup restore site_data --as restored");
    assert_eq!(root.hoist("run --rm -v restored:/v busybox:format cat /v/index.html"), "routed");

    root.hoist("session start dev");
    assert_eq!(root.hoist("job exec 1 cat /note"), "noted");
}

#[test]
fn data_root_of_format_4_opens_whole() {
    let mut root = OpenedRoot::new(4);
    root.check_common_objects("2");
    let claimed = format!("compose -f {}/claimed/compose.yaml", root.origin.display());
    let kinds = root.hoist(&format!("{claimed} data --format {{{{.Kind}}}},{{{{.State}}}}"));
    assert_eq!(kinds, "anonymous volume,present\ndirectory,present\nvolume,present");

    // The service has no container, so only its claim leads to its anonymous volume.
    root.hoist("volume prune -f");
    root.hoist(&format!("{claimed} up -d"));
    let files = root.hoist(&format!("{claimed} exec -T db cat /anonymous/row /directory/row /named/row"));
    assert_eq!(files, "row\nrow\nrow");
}

#[test]
fn every_format_has_a_data_root_and_a_test() {
    for format in 1..=hoist_frozen::NEWEST_FORMAT {
        assert!(archive(format).exists(), "{} is missing", archive(format).display());
        assert!(include_str!("stored_data.rs").contains(&format!("OpenedRoot::new({format})")), "format {format}");
    }
}
