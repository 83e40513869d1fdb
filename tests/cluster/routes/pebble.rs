//! A lab with Pebble, an ACME authority for tests, and a name server that it asks.

use std::{fs, process::Stdio};

use serde_json::{Value, json};

use super::{Background, client};
use crate::support::{lab::TestLab, shop::ShopLab, wait_until};

pub const DIRECTORY: &str = "https://10.213.0.254:14000/dir";
pub const BUSY_DIRECTORY: &str = "https://10.213.0.254:14001/dir";

pub struct Pebble {
    _authority: Background,
    _names: Background,
    log: std::path::PathBuf,
}

impl Pebble {
    /// Starts a cluster and the authority, with further settings. `root.crt` gets its root.
    pub fn with_lab(managers: usize, workers: usize, settings: Value) -> (ShopLab, Self) {
        let config = json!({ "insecure-registries": ["10.213.0.254/32"] });
        let flags = ["--managers", &managers.to_string(), "--workers", &workers.to_string()];
        let shop = ShopLab::in_lab(TestLab::with_config(&config, &flags));
        let key = "-newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -keyout pebble.key";
        shop.shell(
            "m1",
            &format!("openssl req -x509 {key} -out pebble.crt -subj /CN=pebble -addext subjectAltName=IP:10.213.0.254"),
        )
        .ok();
        let mut config = json!({
            "listenAddress": "10.213.0.254:14000", "managementListenAddress": "127.0.0.1:15000", "httpPort": 80, "tlsPort": 443,
            "certificate": "pebble.crt", "privateKey": "pebble.key",
        });
        config.as_object_mut().unwrap().extend(settings.as_object().cloned().unwrap_or_default());
        shop.write("pebble.json", &json!({ "pebble": config }).to_string());
        let mut names = shop.command("pebble-challtestsrv");
        names.args(["-dns01", "127.0.0.1:8053", "-management", "10.213.0.254:8055", "-defaultIPv4", "10.213.0.1"]);
        names.args(["-defaultIPv6=", "-http01=", "-https01=", "-tlsalpn01="]).stdout(Stdio::null());
        let (log, mut authority) = (shop.path().join("pebble.log"), shop.command("pebble"));
        authority
            .args(["-config", "pebble.json", "-dnsserver", "127.0.0.1:8053"])
            .stdout(fs::File::create(&log).unwrap());
        authority.envs([("PEBBLE_VA_NOSLEEP", "1"), ("PEBBLE_WFE_NONCEREJECT", "0"), ("PEBBLE_AUTHZREUSE", "0")]);
        let pebble = Self { _names: Background::start(&mut names), _authority: Background::start(&mut authority), log };
        assert!(wait_until(|| shop.shell("m1", "curl -skf -o root.crt https://127.0.0.1:15000/roots/0").code == 0));
        assert!(wait_until(|| shop.shell("m1", "curl -s http://10.213.0.254:8055/").code == 0));
        (shop, pebble)
    }

    /// Makes a host's name lead to the machine with this number.
    pub fn point(&self, shop: &ShopLab, host: &str, machine: usize) {
        let record = json!({ "host": host, "addresses": [format!("10.213.0.{machine}")] });
        let set = format!("for verb in clear-a add-a; do curl -sf -d '{record}' http://10.213.0.254:8055/$verb; done");
        shop.shell("m1", &set).ok();
    }

    pub fn orders(&self) -> usize {
        fs::read_to_string(&self.log).unwrap().matches("Added order").count()
    }
}

/// `tests/clients/busy_authority.py`, which adds refusals and renewal information to Pebble.
pub struct BusyAuthority<'a> {
    shop: &'a ShopLab,
    _process: Background,
}

impl<'a> BusyAuthority<'a> {
    pub fn start(shop: &'a ShopLab) -> Self {
        shop.write("rules.json", "[]");
        let process = Background::start(shop.command("/usr/bin/python3").arg(client("busy_authority.py")));
        assert!(wait_until(|| shop.shell("m1", &format!("curl -skf {BUSY_DIRECTORY}")).code == 0));
        Self { shop, _process: process }
    }

    pub fn set_rules(&self, rules: Value) {
        self.shop.write("rules.new", &rules.to_string());
        fs::rename(self.shop.path().join("rules.new"), self.shop.path().join("rules.json")).unwrap();
    }

    /// Turns ordering on, which also ends the pauses that Hoist has chosen itself.
    pub fn order_now(&self) {
        self.shop.m1(&format!("route acme --email ops@example.com --directory {BUSY_DIRECTORY}")).ok();
    }

    /// Counts a text in the log of the requests.
    pub fn count(&self, text: &str) -> usize {
        fs::read_to_string(self.shop.path().join("requests.log")).unwrap().matches(text).count()
    }
}
