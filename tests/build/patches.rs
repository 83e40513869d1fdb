//! Rebuilds of a large context, whose layer is stored as a patch on that of an earlier build.

use std::path::{Path, PathBuf};

use crate::support::TestHost;

/// The last step records what commands see, so that equal digests also mean equal mounts. `/app` and some of the
/// context's paths exist below the copy.
const DOCKERFILE: &str = "FROM busybox
RUN mkdir -p /app/d1 && echo below > /app/d1/f100 && touch -d @1000000000 /app/d1 /app
COPY --chown=5:6 files /app
RUN cd /app && find . -type d | sort | xargs stat -c '%n %a %u %g' > /seen \\
 && find . ! -type d | sort | xargs stat -c '%N %a %u %g %s %h %Y' >> /seen \\
 && find . -type f | sort | xargs md5sum >> /seen
";

/// 600 files in six directories. Their times are before the builds' `SOURCE_DATE_EPOCH`, so that they are not clamped.
const CREATE_FILES: &str =
    "for d in 0 1 2 3 4 5; do mkdir d$d; for f in $(seq -w 0 99); do echo $d$f > d$d/f$d$f; done; done
    mkdir -p small/deep; echo 1 > small/deep/one; ln -s d0/f000 link; find . -exec touch -h -d 2020-01-01 {} +";

struct PatchedProject {
    host: TestHost,
    context: PathBuf,
}

impl PatchedProject {
    /// Creates the context, and builds it as `first`.
    fn new() -> Self {
        let host = TestHost::new();
        host.busybox();

        let context = host.path().join("context");
        std::fs::create_dir_all(context.join("files")).unwrap();
        std::fs::write(context.join("Dockerfile"), DOCKERFILE).unwrap();

        let project = Self { host, context };
        project.edit(CREATE_FILES);
        project.build("first");
        project
    }

    fn edit(&self, script: &str) {
        self.host.other("sh", &["-ec", &format!("cd context/files; {script}")]).ok();
    }

    fn build(&self, tag: &str) -> Vec<String> {
        build(&self.host, &self.context, &["-t", tag])
    }

    fn run(&self, image: &str, script: &str) -> String {
        self.host.hoist(&["run", "--rm", "--network", "none", image, "sh", "-ec", script]).ok()
    }

    /// Returns the directories of all layers of one kind: `l` for whole ones, `p` for patches.
    fn layers(&self, kind: &str) -> Vec<PathBuf> {
        let entries = std::fs::read_dir(self.host.data_root().join("snapshots").join(kind)).unwrap();
        entries.map(|entry| entry.unwrap().path()).collect()
    }

    /// Edits and builds the context, and checks the result against a daemon that uses no cache. Returns the entries of
    /// the new patch that are not directories.
    fn rebuild(&self, script: &str, reference: &TestHost) -> Option<Vec<String>> {
        let before = self.layers("p");
        self.edit(script);
        assert_eq!(self.build("app"), build(reference, &self.context, &["--no-cache"]), "{script}");

        let patch = self.layers("p").into_iter().find(|patch| !before.contains(patch))?;
        let app = patch.join("app").display().to_string();
        let found = self.host.other("find", &[&app, "!", "-type", "d", "-printf", "%P\n"]).ok();

        let mut entries: Vec<String> = found.lines().map(str::to_owned).collect();
        entries.sort();
        Some(entries)
    }
}

/// Returns the digests of the layers that `COPY` and the last `RUN` create.
fn build(host: &TestHost, context: &Path, flags: &[&str]) -> Vec<String> {
    let context = context.display().to_string();
    let command = ["build", "-q", "--network", "none", "--build-arg", "SOURCE_DATE_EPOCH=1700000000", &context];
    let image = host.hoist(&[&command, flags].concat()).ok();

    let layers = host.hoist(&["image", "inspect", "-f", "{{json .RootFS.Layers}}", image.trim()]).ok();
    let layers: Vec<String> = serde_json::from_str(&layers).unwrap();
    assert_eq!(layers.len(), 4);
    layers[2..].to_vec()
}

fn reference_host() -> TestHost {
    let host = TestHost::new();
    host.busybox();
    host
}

#[test]
fn rebuild_writes_only_the_changes_and_gives_the_same_layers() {
    let (project, reference) = (PatchedProject::new(), reference_host());

    // Each patch is made on the first layer, so it also has the changes before it.
    let edits: [(&str, &[&str]); 9] = [
        ("echo more >> d2/f200", &["d2/f200"]),
        ("echo 999 > d2/f201; touch -d 2020-01-01 d2/f201", &["d2/f201"]),
        ("mkdir -p new/empty; echo new > new/file; rm d3/f300", &["new/file", "d3/f300"]),
        ("mv d3/f301 d4/moved", &["d3/f301", "d4/moved"]),
        ("chmod 4755 d4/f400; chmod 700 d5; touch -d 2021-01-01 d4/f401", &["d4/f400", "d4/f401"]),
        ("ln -sfn d0/f001 link; ln -s /missing dangling", &["link", "dangling"]),
        ("ln d0/f002 d0/hard", &["d0/hard"]),
        ("rm -r small; echo file > small", &["small"]),
        ("rm d5/f500; mkdir d5/f500; echo inner > d5/f500/inner", &["d5/f500/inner"]),
    ];
    let mut expected: Vec<&str> = Vec::new();
    for (script, written) in edits {
        expected.extend(written);
        expected.sort_unstable();
        assert_eq!(project.rebuild(script, &reference).unwrap(), expected, "{script}");
    }
}

#[test]
fn rebuild_copies_everything_where_a_patch_would_be_wrong_or_large() {
    let (project, reference) = (PatchedProject::new(), reference_host());

    // The file of the layer below must show again.
    assert_eq!(project.rebuild("rm d1/f100", &reference), None);
    assert_eq!(project.run("app", "cat /app/d1/f100"), "below\n");

    assert_eq!(project.rebuild("for f in d2/* d3/*; do echo more >> $f; done", &reference), None);
    assert_eq!(project.rebuild("rm -r small", &reference).unwrap(), ["small"]);

    let listings = project.host.data_root().join("build/listings");
    for listing in std::fs::read_dir(listings).unwrap() {
        std::fs::write(listing.unwrap().path(), "damaged").unwrap();
    }
    assert_eq!(project.rebuild("echo more >> d0/f000", &reference), None);
}

#[test]
fn patch_keeps_the_time_of_a_destination_that_a_whole_copy_would_not_change() {
    let (project, reference) = (PatchedProject::new(), reference_host());
    assert_eq!(project.rebuild("mv d0 d2 d3 d4 d5 small d1/", &reference), None);

    assert_eq!(project.rebuild("rm link", &reference).unwrap(), ["link"]);
    assert_eq!(project.run("app", "date -r /app +%Y"), "2001\n");
}

#[test]
fn writes_to_a_patched_image_reach_no_other_image() {
    let project = PatchedProject::new();
    project.edit("echo more >> d2/f200");
    project.build("second");
    assert_eq!(project.layers("p").len(), 1);

    // gzip refuses a file with several links.
    let damage =
        "cd /app; test $(stat -c %h d0/f000) = 1; echo x >> d0/f000; echo x >> d2/f200; chmod 0 d0/f001; rm -r d3";
    project.run("second", damage);

    std::fs::write(project.context.join("Dockerfile"), format!("{DOCKERFILE}RUN {damage}\n")).unwrap();
    project
        .host
        .hoist(&["build", "-q", "--network", "none", "--build-arg", "SOURCE_DATE_EPOCH=1700000000", "context"])
        .ok();

    let show = "cd /app; cat d0/f000 d2/f200 d3/f300; stat -c %a d0/f001";
    assert_eq!(project.run("first", show), "000\n200\n300\n644\n");
    assert_eq!(project.run("second", show), "000\n200\nmore\n300\n644\n");
}

#[test]
fn base_of_a_patch_stays_until_its_last_image_is_removed() {
    let mut project = PatchedProject::new();
    // The build has added three layers.
    let layers_before = project.layers("l").len() - 3;

    project.edit("echo more >> d2/f200; rm d3/f300");
    project.build("second");

    project.host.hoist(&["rmi", "first"]).ok();
    project.host.hoist(&["builder", "prune", "-af"]).ok();
    project.host.restart_with(&[]);
    let show = "cd /app; cat d0/f000 d2/f200; ls d3 | wc -l";
    assert_eq!(project.run("second", show), "000\n200\nmore\n99\n");

    // Saving checks the archive against the layer's digest.
    project.host.hoist(&["save", "-o", "second.tar", "second"]).ok();
    project.host.hoist(&["rmi", "second"]).ok();
    assert_eq!((project.layers("l").len(), project.layers("p").len()), (layers_before, 0));
    assert_eq!(std::fs::read_dir(project.host.data_root().join("build/listings")).unwrap().count(), 0);

    project.host.hoist(&["load", "-i", "second.tar"]).ok();
    assert_eq!(project.run("second", show), "000\n200\nmore\n99\n");
}
