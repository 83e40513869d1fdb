//! A lab with a registry that logs its requests.
#![allow(clippy::unwrap_used)] // a failure in a helper must fail the test

use std::{
    fs,
    process::{Child, Stdio},
};

use serde_json::json;

use super::{busybox_tar, lab::TestLab, run, shop::ShopLab, wait_until};

pub const REGISTRY: &str = "10.213.0.254:5000";

/// The registry, which is stopped when this is dropped.
pub struct LabRegistry {
    server: Child,
    log: std::path::PathBuf,
}

impl LabRegistry {
    /// Starts a cluster and its empty registry.
    pub fn with_lab(managers: usize, workers: usize) -> (ShopLab, Self) {
        let flags = ["--managers", &managers.to_string(), "--workers", &workers.to_string()];
        let shop = ShopLab::in_lab(TestLab::with_config(&Self::daemon_config(), &flags));
        let registry = Self::start(&shop);
        (shop, registry)
    }

    pub fn daemon_config() -> serde_json::Value {
        json!({ "insecure-registries": [REGISTRY] })
    }

    pub fn start(shop: &ShopLab) -> Self {
        Self::with_auth(shop, &json!({}))
    }

    /// Starts it again with the same images, which only `ann` with the password `secret` can read from now on.
    pub fn into_private(self, shop: &ShopLab) -> Self {
        drop(self);
        run(shop.command("htpasswd").args(["-Bbc", "htpasswd", "ann", "secret"])).ok();
        Self::with_auth(shop, &json!({ "htpasswd": { "realm": "lab", "path": "htpasswd" } }))
    }

    fn with_auth(shop: &ShopLab, auth: &serde_json::Value) -> Self {
        let config = json!({
            "auth": auth,
            "version": "0.1", "log": { "level": "error" }, "http": { "addr": REGISTRY },
            "storage": { "filesystem": { "rootdirectory": shop.path().join("registry") } },
        });
        shop.write("registry.yml", &config.to_string());
        let (log, mut serve) = (shop.path().join("registry.log"), shop.command("docker-registry"));
        serve.args(["serve", "registry.yml"]).env("OTEL_TRACES_EXPORTER", "none").stderr(Stdio::null());
        let registry = Self { server: serve.stdout(fs::File::create(&log).unwrap()).spawn().unwrap(), log };
        assert!(wait_until(|| run(shop.command("curl").args(["-s", &format!("http://{REGISTRY}/v2/")])).code == 0));
        registry
    }

    /// Publishes busybox with this many random bytes in `/data` and a text in `/release`, without the help of a node.
    pub fn publish(&self, lab: &TestLab, name: &str, release: &str, bytes: usize) {
        busybox_tar(&lab.path().join("layer.tar"));
        let script = format!(
            "head -c {bytes} /dev/urandom >data; printf %s '{release}' >release; tar rf layer.tar data release; rm release
             skopeo copy -q --dest-tls-verify=false tarball:layer.tar docker://{REGISTRY}/{name}"
        );
        run(lab.command("sh").args(["-ec", &script])).ok();
    }

    /// Returns the size of each answer that it has given to a `GET` request for `blobs` or `manifests`.
    pub fn downloads(&self, kind: &str) -> Vec<usize> {
        let log = fs::read_to_string(&self.log).unwrap();
        let lines = log.lines().filter(|line| line.contains("\"GET /v2/") && line.contains(&format!("/{kind}/")));
        lines.filter_map(|line| line.split('"').nth(2)?.split_whitespace().nth(1)?.parse().ok()).collect()
    }

    /// Returns how many requests contain a text.
    pub fn count(&self, text: &str) -> usize {
        fs::read_to_string(&self.log).unwrap().matches(text).count()
    }
}

impl Drop for LabRegistry {
    fn drop(&mut self) {
        let _ = self.server.kill();
        let _ = self.server.wait();
    }
}
