//! The kinds of data: the project that has a service for each, and a session.

use std::path::Path;

use serde_json::{Value, json};

use crate::support::lab_registry::REGISTRY;

pub struct Kind {
    pub service: &'static str,
    /// `with-volume` declares `/a/inner` as a `VOLUME`.
    image: &'static str,
    /// `LAB` stands for the lab's directory. What is in its `host` belongs to one machine.
    mounts: &'static [&'static str],
    /// Where it writes. Those in anonymous volumes are marked with a `*`.
    directories: &'static [&'static str],
    pub mode: Mode,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Mode {
    Replicas(u32),
    Global,
}

const fn kind(service: &'static str, mounts: &'static [&'static str], directories: &'static [&'static str]) -> Kind {
    Kind { service, image: "plain", mounts, directories, mode: Mode::Replicas(1) }
}

pub const KINDS: &[Kind] = &[
    kind("named", &["named:/a"], &["/a"]),
    kind("anonymous", &["/a"], &["/a*"]),
    Kind { image: "with-volume", ..kind("image", &[], &["/a/inner*"]) },
    Kind { image: "with-volume", ..kind("below", &["below:/a"], &["/a", "/a/inner*"]) },
    kind("relative", &["./host/relative:/a"], &["/a"]),
    kind("absolute", &["LAB/host/absolute:/a"], &["/a"]),
    Kind { mode: Mode::Replicas(2), ..kind("slots", &["slot:/a"], &["/a"]) },
    kind("two", &["first:/a", "second:/b"], &["/a", "/b"]),
    kind("left", &["common:/a"], &["/a"]),
    kind("right", &["common:/a"], &["/a"]),
    Kind { mode: Mode::Global, ..kind("global", &["global:/a"], &["/a"]) },
    kind("shared", &["LAB/shared:/a"], &["/a"]),
    kind("stateless", &[], &[]),
];

/// The session whose files are written to, and its trace.
pub const SESSION: &str = "notes";
pub const SESSION_TRACE: &str = "session@0";

pub fn create_session(traces: &Path) -> String {
    let traces = traces.display();
    format!("session create {SESSION} --idle 0 --cpus 0.1 -v {traces}:/trace -e NAME=session plain /bin/writer /bin=0")
}

/// What differs between the versions of the project's file.
#[derive(Debug, Clone, Default)]
pub struct Release {
    pub number: u32,
    pub starts_first: bool,
    /// What the services' names end with.
    pub suffix: &'static str,
    pub sleeps: bool,
    /// Whether the services follow their images' tags in the lab's registry.
    pub follows: bool,
    /// How often the anonymous volumes have been given up on purpose.
    pub resets: u32,
}

impl Kind {
    /// Returns whether one machine has its data, so that it has to wait for that machine.
    pub fn is_tied(&self) -> bool {
        self.mode != Mode::Global && !["shared", "stateless"].contains(&self.service)
    }

    /// Returns the name of its trace for each directory.
    fn places(&self, release: &Release) -> impl Iterator<Item = (&'static str, String)> {
        let resets = release.resets;
        self.directories.iter().enumerate().map(move |(number, directory)| match directory.strip_suffix('*') {
            Some(anonymous) => (anonymous, format!("{number}.{resets}")),
            None => (*directory, number.to_string()),
        })
    }

    /// Returns the files in which its writers on these machines acknowledge their rows.
    pub fn traces(&self, release: &Release, machines: &[&str]) -> Vec<String> {
        let writers: Vec<String> = match self.mode {
            Mode::Replicas(count) => (1..=count).map(|slot| slot.to_string()).collect(),
            Mode::Global => machines.iter().map(ToString::to_string).collect(),
        };
        let of_writer =
            |writer| self.places(release).map(move |(_, trace)| format!("{}-{writer}@{trace}", self.service));
        writers.iter().flat_map(of_writer).collect()
    }

    fn definition(&self, release: &Release, lab: &Path, traces: &Path) -> Value {
        let places = self.places(release).map(|(directory, trace)| format!("{directory}={trace}"));
        let command: Vec<String> = ["/bin/writer".to_owned()].into_iter().chain(places).collect();
        let mounts = self.mounts.iter().map(|mount| mount.replace("LAB", &lab.display().to_string()));
        let mounts: Vec<String> = mounts.chain([format!("{}:/trace", traces.display())]).collect();

        let (writer, mut deploy) = match self.mode {
            Mode::Replicas(replicas) => ("{{.Task.Slot}}", json!({"replicas": replicas})),
            Mode::Global => ("{{.Node.Hostname}}", json!({"mode": "global"})),
        };
        if release.starts_first {
            deploy["update_config"] = json!({"order": "start-first", "monitor": "1s"});
        }

        let mut service = json!({
            "image": self.image,
            "pull_policy": "never",
            "restart": "always",
            "command": command,
            "environment": {"NAME": format!("{}-{writer}", self.service), "RELEASE": release.number},
            "volumes": mounts,
            "deploy": deploy,
        });
        if self.mounts.iter().any(|mount| mount.contains("/host/")) {
            service["environment"]["DISK"] = json!("-{{.Node.Hostname}}");
        }
        if release.follows {
            service["image"] = json!(format!("{REGISTRY}/{}:1.0.0", self.image));
            service["pull_policy"] = json!("missing");
            service["x-hoist-update"] = json!({"tags": "~1.0", "action": "apply"});
        }
        if release.sleeps && self.mode != Mode::Global {
            service["x-hoist-route"] = json!(format!("{}.test:80", self.service));
            service["x-hoist-scale"] = json!({"idle": "3s"});
        }
        service
    }
}

pub fn compose_file(release: &Release, lab: &Path, traces: &Path) -> String {
    let service = |kind: &Kind| (format!("{}{}", kind.service, release.suffix), kind.definition(release, lab, traces));
    let services: serde_json::Map<String, Value> = KINDS.iter().map(service).collect();

    let volumes = json!({
        "named": {}, "below": {}, "first": {}, "second": {}, "common": {}, "global": {},
        "slot": {"name": "shop_slot{{.Task.Slot}}"},
    });
    json!({"services": services, "volumes": volumes}).to_string()
}
