//! A lab with Pebble, an ACME authority for tests, and a name server that it asks.

use std::{fs, process::Stdio};

use serde_json::{Value, json};

use super::Background;
use crate::support::{lab::TestLab, shop::ShopLab, wait_until};

pub const DIRECTORY: &str = "https://10.213.0.254:14000/dir";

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
