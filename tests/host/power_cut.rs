//! Power cuts: all processes are dead, and files that were not synced may be damaged. The next daemon must start, and
//! have each object either completely or not at all.

use std::{
    fs,
    path::{Path, PathBuf},
    process::Command,
};

use crate::support::{TestHost, run, wait_until};

/// The possible states of a file whose last writes were not synced.
#[derive(Debug, Clone, Copy, PartialEq)]
enum FileDamage {
    /// The second half is missing.
    Half,
    /// The file is empty.
    Empty,
    /// The file has its full length, but contains zeros.
    Zeros,
    /// Some bytes in the middle have changed.
    Garbled,
    /// The file is missing.
    Gone,
}

impl FileDamage {
    fn apply(self, path: &Path) {
        let mut bytes = fs::read(path).expect("the file is there");
        let middle = bytes.len() / 2;
        match self {
            Self::Half => bytes.truncate(middle),
            Self::Empty => bytes.clear(),
            Self::Zeros => bytes.fill(0),
            Self::Garbled => bytes.iter_mut().skip(middle).take(64).for_each(|byte| *byte ^= 0x55),
            Self::Gone => return fs::remove_file(path).expect("the file can be removed"),
        }
        fs::write(path, bytes).expect("the file can be written");
    }
}

/// A host with some objects of each kind at the time of the power cut, and a copy of its data root from then.
struct PowerCutHost {
    host: TestHost,
    pristine: PathBuf,
    /// The names of the containers.
    containers: Vec<String>,
}

impl PowerCutHost {
    fn new() -> Self {
        let mut host = TestHost::new();
        host.busybox();
        host.hoist(&["volume", "create", "kept"]).ok();
        host.hoist(&["network", "create", "wire"]).ok();
        let serve = "echo one; echo two; echo data >/v/file; exec sleep 600";
        host.hoist(&[
            "run",
            "-d",
            "--name",
            "server",
            "--restart",
            "always",
            "-v",
            "kept:/v",
            "--network",
            "wire",
            "busybox",
            "sh",
            "-c",
            serve,
        ])
        .ok();
        host.hoist(&["run", "-d", "--rm", "--name", "passing", "busybox", "sleep", "600"]).ok();
        host.hoist(&["run", "--name", "ended", "busybox", "sh", "-c", "echo done; exit 3"]).fails(3);
        let project = host.write(
            "compose.yaml",
            "name: p\nservices:\n  web:\n    image: busybox\n    init: true\n    restart: always\n    command: sleep 600\n    volumes: [data:/data]\nvolumes: {data: {}}\n",
        );
        host.hoist(&["up", "-d", "-f", &project.display().to_string()]).ok();
        let volume = host.data_root().join("volumes/kept/_data/file");
        assert!(wait_until(|| volume.exists()));
        let containers = host.hoist(&["ps", "-a", "--format", "{{.Names}}"]).ok().lines().map(str::to_owned).collect();
        host.power_cut();
        let pristine = host.path().join("pristine");
        fs::rename(host.data_root(), &pristine).expect("the data root can be moved");
        Self { host, pristine, containers }
    }

    /// Restores the data root to its state after the power cut.
    fn restore(&mut self) {
        if self.host.data_root().exists() {
            fs::remove_dir_all(self.host.data_root()).expect("the data root can be removed");
        }
        run(Command::new("cp").arg("-a").arg(&self.pristine).arg(self.host.data_root())).ok();
    }

    /// Returns the files of the data root whose path matches: `*` stands for any part of one component.
    fn files(&self, shape: &str) -> Vec<PathBuf> {
        let mut found = vec![self.host.data_root()];
        for part in shape.split('/') {
            let (before, after) = part.split_once('*').unwrap_or((part, ""));
            let fits = |name: &str| match part.contains('*') {
                true => name.len() >= part.len() && name.starts_with(before) && name.ends_with(after),
                false => name == part,
            };
            let inside = |dir: PathBuf| fs::read_dir(dir).into_iter().flatten().flatten();
            found = found
                .into_iter()
                .flat_map(inside)
                .filter(|entry| fits(&entry.file_name().to_string_lossy()))
                .map(|entry| entry.path())
                .collect();
        }
        assert!(!found.is_empty(), "nothing is like {shape}");
        found
    }

    /// Checks that every object that the daemon lists can be inspected, and that the daemon works.
    fn works(&self, what: &str) {
        let host = &self.host;
        for (list, inspect) in [
            (&["ps", "-aq", "--no-trunc"][..], &["inspect"][..]),
            (&["images", "-q", "--no-trunc"], &["image", "inspect"]),
            (&["volume", "ls", "-q"], &["volume", "inspect"]),
            (&["network", "ls", "-q"], &["network", "inspect"]),
        ] {
            let ids = host.hoist(list).ok();
            let ids: Vec<&str> = ids.lines().collect();
            if !ids.is_empty() {
                let done = host.hoist(&[inspect, &ids].concat());
                assert_eq!(done.code, 0, "{what}: {inspect:?}: {}", done.stderr);
            }
        }
        if host.hoist(&["images", "-q", "busybox"]).ok().is_empty() {
            host.busybox();
        }
        assert_eq!(host.hoist(&["run", "--rm", "busybox", "echo", "works"]).ok(), "works\n", "{what}");
        let ids = host.hoist(&["ps", "-aq", "--no-trunc"]).ok();
        for id in ids.lines() {
            let logs = host.hoist(&["logs", id]);
            assert_eq!(logs.code, 0, "{what}: logs: {}", logs.stderr);
        }
    }

    /// Checks that everything can be removed.
    fn goes(&self, what: &str) {
        let project = self.host.path().join("compose.yaml").display().to_string();
        let done = self.host.hoist(&["down", "-v", "-f", &project]);
        assert_eq!(done.code, 0, "{what}: down: {}", done.stderr);
        let ids = self.host.hoist(&["ps", "-aq", "--no-trunc"]).ok();
        let ids: Vec<&str> = ids.lines().collect();
        if !ids.is_empty() {
            let done = self.host.hoist(&[&["rm", "-f", "-v"], ids.as_slice()].concat());
            assert_eq!(done.code, 0, "{what}: rm: {}", done.stderr);
        }
        // Hoist keeps the files of containers whose records are unreadable, and says in its log what to do.
        if what.starts_with("containers/*/container.json") {
            for entry in
                fs::read_dir(self.host.data_root().join("containers")).expect("the directory is there").flatten()
            {
                let advice = format!("{}/container.json was found damaged", entry.path().display());
                assert!(self.host.daemon_log().contains(&advice), "{what}: {advice}");
                fs::remove_dir_all(entry.path()).expect("the directory can be removed");
            }
        }
        // The kernel removes a namespace's interfaces with some delay.
        wait_until(|| self.host.leftovers().is_empty());
        assert_eq!(self.host.leftovers(), [] as [String; 0], "{what}");
    }
}

/// Only running processes were lost: containers start again as their policies say. Files left by interrupted writes are
/// ignored.
#[test]
fn synced_state_survives_a_power_cut() {
    let mut cut = PowerCutHost::new();
    cut.restore();
    let half = |path: PathBuf| fs::write(path, "{\"version\":1,\"na").expect("a half-written file");
    let beside = [
        ("images/state.json", ".tmp-abcdef"),
        ("blobs/sha256", "sha256/.tmp-abcdef"),
        ("blobs/partial", "partial/.new-abcdef"),
        ("containers/*/container.json", ".tmp-abcdef"),
        ("volumes/*/volume.json", ".tmp-abcdef"),
        ("networks/*.json", ".tmp-abcdef"),
        ("agent/node-id", ".tmp-abcdef"),
        ("engine-id", ".tmp-abcdef"),
        ("cluster/key", ".tmp-abcdef"),
        // Files left by earlier versions.
        ("containers/*/state.json", "state.part"),
        ("engine-id", "engine-id.new"),
    ];
    for (shape, name) in beside {
        for file in cut.files(shape) {
            half(file.with_file_name(name));
        }
    }
    for file in cut.files("networks/*.json") {
        let name = file.file_stem().expect("a name").to_string_lossy().into_owned();
        half(file.with_file_name(format!(".{name}.tmp")));
    }
    fs::create_dir_all(cut.host.data_root().join("containers").join("ab".repeat(32))).expect("a directory");
    fs::create_dir_all(cut.host.data_root().join("snapshots/l/zz")).expect("a directory");
    fs::create_dir_all(cut.host.data_root().join("volumes/halfmade")).expect("a directory");

    cut.host.start_daemon();
    let names = || cut.host.hoist(&["ps", "-a", "--format", "{{.Names}}"]).ok();
    let lasting: Vec<&String> = cut.containers.iter().filter(|name| *name != "passing").collect();
    assert!(wait_until(|| !names().contains("passing")), "--rm holds");
    for name in lasting {
        assert!(names().lines().any(|line| line == name), "{name} is gone: {}", names());
    }
    let state = |name: &str| cut.host.hoist(&["inspect", "-f", "{{.State.Status}} {{.State.ExitCode}}", name]).ok();
    assert_eq!(state("ended"), "exited 3\n");
    assert!(wait_until(|| state("server") == "running 0\n"), "{}", state("server"));
    assert_eq!(cut.host.hoist(&["exec", "server", "cat", "/v/file"]).ok(), "data\n");
    assert!(cut.host.hoist(&["logs", "server"]).ok().starts_with("one\ntwo\n"));
    assert_eq!(cut.host.hoist(&["volume", "ls", "-q"]).ok(), "kept\np_data\n");
    let web = || cut.host.hoist(&["ps", "-q", "--filter", "label=com.docker.compose.project=p"]).ok();
    assert!(wait_until(|| web().lines().count() == 1), "the project's service runs again");
    cut.works("nothing was damaged");
    cut.goes("nothing was damaged");
}

/// Files that are written without a sync, because they can be created again or describe processes that are dead anyway.
#[test]
fn daemon_tolerates_any_damage_to_unsynced_files() {
    let mut cut = PowerCutHost::new();
    let unsynced = [
        "containers/*/state.json",
        "containers/*/hosts",
        "containers/*/hostname",
        "containers/*/resolv.conf",
        "containers/*/*-json.log",
    ];
    for damage in [FileDamage::Half, FileDamage::Empty, FileDamage::Zeros, FileDamage::Garbled, FileDamage::Gone] {
        cut.restore();
        for file in unsynced.iter().flat_map(|shape| cut.files(shape)) {
            damage.apply(&file);
        }
        cut.host.start_daemon();
        let what = format!("{damage:?}");
        for name in cut.containers.iter().filter(|name| *name != "passing") {
            assert_eq!(cut.host.hoist(&["inspect", "-f", "{{.Name}}", name]).ok(), format!("/{name}\n"), "{what}");
        }
        cut.works(&what);
        cut.goes(&what);
        cut.host.power_cut();
    }
}

/// Records that are synced before anything relies on them, so a power cut can at most leave them out. A disk may still
/// damage them: then the daemon works without them, or names the file that it needs.
#[test]
fn damaged_engine_records_are_never_trusted() {
    let shapes = [
        "containers/*/container.json",
        "volumes/*/volume.json",
        "networks/*.json",
        "images/state.json",
        "blobs/sha256/*",
    ];
    assert_eq!(refused(&shapes), [""; 0]);
}

#[test]
fn damaged_cluster_records_are_never_trusted() {
    let shapes = ["engine-id", "agent/node-id", "agent/assignments.json", "cluster/key", "cluster/log.redb"];
    assert_eq!(refused(&shapes), ["cluster/key Half", "cluster/key Gone", "cluster/log.redb Half"]);
}

/// Damages the files of each shape in turn; returns the cases in which the daemon refuses to start.
fn refused(shapes: &[&str]) -> Vec<String> {
    let mut cut = PowerCutHost::new();
    let mut refused = Vec::new();
    for shape in shapes {
        for damage in [FileDamage::Half, FileDamage::Gone] {
            if (*shape, damage) == ("agent/node-id", FileDamage::Gone) {
                // Skip this case: the machine would become a new node, and its tasks would wait for the lost node for
                // as long as nodes may be away.
                continue;
            }
            cut.restore();
            let files = cut.files(shape);
            files.iter().for_each(|file| damage.apply(file));
            let what = format!("{shape} {damage:?}");
            match cut.host.try_start_daemon() {
                Ok(()) => {
                    cut.works(&what);
                    cut.goes(&what);
                    let kept = cut.host.data_root().join("volumes/kept/_data/file");
                    assert!(kept.exists(), "{what}: a volume's files are never thrown away");
                    cut.host.power_cut();
                }
                Err(reason) => {
                    assert!(!reason.contains("panicked"), "{what}: {reason}");
                    let path = files[0].display().to_string();
                    assert!(reason.contains(&path), "{what}: {reason} does not name {path}");
                    refused.push(what);
                }
            }
        }
    }
    refused
}

/// Builds write their cache in the background. Whatever a power cut leaves of it, the next daemon builds correctly, and
/// uses only correct results from the cache.
#[test]
fn damaged_build_cache_only_causes_steps_to_rerun() {
    let mut host = TestHost::new();
    host.busybox();
    host.write(
        "context/Dockerfile",
        "FROM busybox\nRUN echo one > /one\nCOPY file /file\nRUN cat /one /file > /both\n",
    );
    host.write("context/file", "two\n");
    let build = |host: &TestHost| host.hoist(&["build", "--network", "none", "-q", "-t", "app", "context"]);
    build(&host).ok();
    host.power_cut();
    let pristine = host.path().join("pristine");
    fs::rename(host.data_root(), &pristine).expect("the data root can be moved");
    let journal = pristine.join("build/cache.journal");
    if !journal.exists() {
        // The journal has already been written into the database; a new one may appear at any time.
        fs::write(&journal, format!("\n{} [\"step\",\"{{}}\"]\n", "0".repeat(64))).expect("a journal");
    }
    for damage in [FileDamage::Half, FileDamage::Empty, FileDamage::Zeros, FileDamage::Garbled, FileDamage::Gone] {
        for file in ["cache.redb", "cache.journal"] {
            if (file, damage) == ("cache.redb", FileDamage::Garbled) {
                // The database checks its pages only if it was not closed. Damage to a closed one is not the result of
                // a power cut.
                continue;
            }
            run(Command::new("cp").arg("-a").arg(&pristine).arg(host.data_root())).ok();
            damage.apply(&host.data_root().join("build").join(file));
            host.start_daemon();
            let what = format!("{file} {damage:?}");
            let done = build(&host);
            assert_eq!(done.code, 0, "{what}: {}", done.stderr);
            assert_eq!(
                host.hoist(&["run", "--rm", "--network", "none", "app", "cat", "/both"]).ok(),
                "one\ntwo\n",
                "{what}"
            );
            host.power_cut();
            fs::remove_dir_all(host.data_root()).expect("the data root can be removed");
        }
    }
}
