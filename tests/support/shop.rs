//! A lab with the image `busybox` and a project named `shop`.

use std::{fs, ops::Deref};

use super::{CommandOutput, busybox_tar, lab::TestLab, wait_until};

/// A database on a worker. Its first start writes the container's host name into the volume.
pub const DATABASE_YAML: &str = "
services:
  db:
    image: busybox
    init: true
    restart: always
    command: sh -c 'test -e /data/rows || hostname >/data/rows; exec sleep 1000'
    volumes: ['data:/data']
    deploy: {placement: {constraints: [node.role == worker]}}
volumes: {data: {}}
";

pub struct ShopLab(TestLab);

impl Deref for ShopLab {
    type Target = TestLab;

    fn deref(&self) -> &TestLab {
        &self.0
    }
}

impl ShopLab {
    /// Starts a cluster; only `m1` has the image.
    pub fn new(managers: usize, workers: usize) -> Self {
        Self::in_lab(TestLab::up(&["--managers", &managers.to_string(), "--workers", &workers.to_string()]))
    }

    /// Starts one manager that has this many GPUs.
    pub fn with_gpus(count: u32) -> Self {
        let config = serde_json::json!({ "devices": { "lab.example/gpu": { "count": count } } });
        Self::in_lab(TestLab::with_config(&config, &["--managers", "1", "--workers", "0"]))
    }

    pub fn in_lab(lab: TestLab) -> Self {
        let shop = Self(lab);
        busybox_tar(&shop.path().join("root.tar"));
        shop.m1("import root.tar busybox").ok();
        shop
    }

    /// Runs `hoist` with a machine's daemon; the line is split as a shell would.
    pub fn at(&self, node: &str, line: &str) -> CommandOutput {
        self.shell(node, &format!("hoist {line}"))
    }

    pub fn m1(&self, line: &str) -> CommandOutput {
        self.at("m1", line)
    }

    /// Runs a script in which `hoist` talks to a machine's daemon; it ends at the first error.
    pub fn shell(&self, node: &str, script: &str) -> CommandOutput {
        let script = format!("hoist() {{ '{}' -c lab-{node} \"$@\"; }}\n{script}", super::HOIST);
        super::run(self.command("sh").env("COMPOSE_PROJECT_NAME", "shop").args(["-ec", &script]))
    }

    pub fn write(&self, name: &str, text: &str) {
        fs::write(self.path().join(name), text).expect("the file can be written");
    }

    /// Writes the compose file and runs `up -d`.
    pub fn up(&self, file: &str) -> CommandOutput {
        self.write("compose.yaml", file);
        self.m1("up -d")
    }

    /// Returns the node of each running task of a service.
    pub fn nodes_of(&self, service: &str) -> Vec<String> {
        let tasks = self.m1(&format!("service ps --format '{{{{.Node}}}} {{{{.CurrentState}}}}' {service}")).stdout;
        tasks.lines().filter_map(|line| Some(line.split_once(" Running")?.0.to_owned())).collect()
    }

    /// Waits until one task of a service runs, and returns its node.
    #[track_caller]
    pub fn node_of(&self, service: &str) -> String {
        let mut nodes = Vec::new();
        let runs = wait_until(|| {
            nodes = self.nodes_of(service);
            nodes.len() == 1
        });
        assert!(runs, "{}", self.m1(&format!("service ps --no-trunc {service}")).stdout);
        nodes.remove(0)
    }

    /// Waits until the output of a command contains a text.
    #[track_caller]
    pub fn wait_for(&self, node: &str, line: &str, text: &str) {
        assert!(wait_until(|| self.at(node, line).stdout.contains(text)), "no {text:?} in {:#?}", self.at(node, line));
    }

    #[track_caller]
    pub fn wait_until_down(&self, node: &str) {
        self.wait_for("m1", "node ls --format '{{.Hostname}} {{.Status}}'", &format!("{node} Down"));
    }

    /// Waits until [`DATABASE_YAML`] runs, and returns its data.
    #[track_caller]
    pub fn rows(&self) -> String {
        let mut rows = String::new();
        let has_rows = wait_until(|| {
            rows = self.m1("compose exec -T db cat /data/rows").stdout;
            !rows.is_empty()
        });
        assert!(has_rows, "{}", self.m1("service ps --no-trunc shop_db").stdout);
        rows
    }

    /// Makes a machine a worker of `m1`'s cluster.
    pub fn join(&self, node: &str) {
        let token = self.m1("swarm join-token -q worker").ok();
        self.at(node, &format!("swarm join --token {} 10.213.0.1:2377", token.trim())).ok();
    }
}
