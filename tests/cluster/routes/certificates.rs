//! Certificates from an ACME authority, and from secrets.

use std::{collections::BTreeSet, fs, os::unix::fs::PermissionsExt};

use serde_json::json;

use super::{
    Background, client, curl, leader,
    pebble::{DIRECTORY, Pebble},
    status,
};
use crate::support::{shop::ShopLab, wait_until, webhook::Webhook};

fn hello(route: &str) -> String {
    format!(
        "services: {{web: {{image: hoist/hello, command: serve, deploy: {{mode: global}}, x-hoist-route: {route}}}}}"
    )
}

/// Returns the serial number of the certificate that a machine presents for a host, if `root.crt` vouches for it.
fn serial(shop: &ShopLab, machine: usize, host: &str) -> Option<String> {
    let done = curl(shop, machine, &format!("-f --cacert root.crt -o /dev/null -w '%{{certs}}' https://{host}/"));
    done.stdout.lines().find(|line| line.starts_with("Serial Number") && done.code == 0).map(str::to_owned)
}

fn turn_on(shop: &ShopLab, flags: &str) {
    shop.m1(&format!("route acme --email ops@example.com {flags}")).ok();
}

#[test]
fn five_nodes_serve_one_certificate_after_one_order() {
    let (shop, pebble) = Pebble::with_lab(3, 2, json!({}));
    pebble.point(&shop, "shop.test", 5);
    turn_on(&shop, &format!("--directory {DIRECTORY}"));
    let up = shop.up(&hello("shop.test"));
    assert!(up.code == 0 && up.stderr.contains("https://shop.test/"), "{up:?}");
    let serials = || (1..=5).map(|machine| serial(&shop, machine, "shop.test")).collect::<BTreeSet<_>>();
    assert!(wait_until(|| serials().iter().all(Option::is_some)), "{}", shop.m1("route ls").stdout);
    assert_eq!(serials().len(), 1);
    assert_eq!(status(&shop, "'http://shop.test/a?b'"), "308 https://shop.test/a?b");

    // Neither an unknown host nor a project that comes back causes an order.
    assert_ne!(curl(&shop, 1, "-k https://unknown.test/").code, 0);
    let before = serials();
    shop.m1("down").ok();
    shop.m1("up -d --wait").ok();
    assert!(wait_until(|| serials() == before));
    assert_eq!(pebble.orders(), 1);
}

#[test]
fn an_order_by_dns_survives_the_loss_of_the_leader() {
    let key = "zWNDZM6eQGHWpSRTPal5eIUYFTu7EajVIoguysqZ9wG44nMEtx3MUAsUDkMTQ12W";
    let (shop, _pebble) = Pebble::with_lab(
        3,
        0,
        json!({ "externalAccountBindingRequired": true, "externalAccountMACKeys": { "lab": key } }),
    );
    let program = shop.path().join("set-record");
    let script = "#!/bin/sh
cd $(dirname $0); echo $1 >>calls
for i in $(seq 600); do test -e go || sleep 0.1; done
test $1 = present && verb=set-txt || verb=clear-txt
exec curl -sf -d \"{\\\"host\\\": \\\"$2\\\", \\\"value\\\": \\\"$3\\\"}\" http://10.213.0.254:8055/$verb
";
    fs::write(&program, script).unwrap();
    fs::set_permissions(&program, fs::Permissions::from_mode(0o755)).unwrap();
    shop.write("key", key);
    turn_on(&shop, &format!("--directory {DIRECTORY} --dns-command {} --eab-id lab <key", program.display()));
    shop.up(&hello("'*.shop.test'")).ok();
    let calls = || fs::read_to_string(shop.path().join("calls")).unwrap_or_default();
    assert!(wait_until(|| calls() == "present\n"), "{}", shop.m1("route ls").stdout);
    let lost = leader(&shop);
    shop.lab(&["kill", &lost]).ok();
    shop.write("go", "");
    let other = if lost == "m1" { 2 } else { 1 };
    assert!(wait_until(|| serial(&shop, other, "a.shop.test").is_some()), "{}", calls());
    assert_eq!(calls(), "present\npresent\ncleanup\n");
}

#[test]
fn certificates_are_renewed_under_load_and_kept_while_the_authority_is_down() {
    let (shop, pebble) = Pebble::with_lab(1, 0, json!({ "certificateValidityPeriod": 24 }));
    let hook = Webhook::start(&shop);
    shop.m1(&format!("notify add ops {}/ops --on certificate", hook.url)).ok();
    turn_on(&shop, &format!("--directory {DIRECTORY}"));
    shop.up(&hello("shop.test")).ok();
    assert!(wait_until(|| serial(&shop, 1, "shop.test").is_some()), "{}", shop.m1("route ls").stdout);
    let mut serials = BTreeSet::new();
    assert!(wait_until(|| {
        serials.insert(serial(&shop, 1, "shop.test").expect("every handshake succeeds"));
        serials.len() == 3
    }));

    drop(pebble);
    shop.wait_for("m1", "route ls --format {{.Error}}", "cannot get a certificate for shop.test");
    assert!(curl(&shop, 1, "-k https://shop.test/").ok().contains("Hello"));
    let link = shop.m1("dashboard").ok().trim().to_owned();
    let open = |url: &str| shop.lab(&["exec", "m1", "--", "curl", "-sS", "-b", "jar", "-c", "jar", url]).ok();
    open(&link);
    for page in ["/", "/routes"] {
        let page = open(&format!("{}{page}", link.split_once("/enter").unwrap().0));
        assert!(page.contains("cannot get a certificate for shop.test"), "{page}");
    }
    hook.wait_for("/ops", &["the certificate of shop.test needs to be renewed"]);
}

#[test]
fn the_authority_can_ask_for_an_early_renewal_and_its_refusal_is_shown() {
    let (shop, pebble) = Pebble::with_lab(1, 0, json!({}));
    let _renewal_info = Background::start(shop.command("/usr/bin/python3").arg(client("renewal_info.py")));
    assert!(wait_until(|| shop.shell("m1", "curl -skf https://10.213.0.254:14001/dir").code == 0));
    let flags = "--directory https://10.213.0.254:14001/dir";
    pebble.point(&shop, "shop.test", 254);
    turn_on(&shop, flags);
    shop.up(&hello("shop.test")).ok();
    shop.wait_for("m1", "route ls --format {{.Error}}", "connection refused");
    assert_eq!(status(&shop, "http://shop.test/"), "200");

    pebble.point(&shop, "shop.test", 1);
    turn_on(&shop, flags);
    let mut serials = BTreeSet::new();
    assert!(
        wait_until(|| {
            serials.extend(serial(&shop, 1, "shop.test"));
            serials.len() == 2
        }),
        "{}",
        shop.m1("route ls").stdout
    );
}

#[test]
fn a_certificate_from_a_secret_is_checked_and_replaced_without_a_restart() {
    let shop = ShopLab::new(1, 0);
    let issue = |host: &str, days: u32| {
        let key = "-newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -keyout key";
        let request = format!(
            "openssl req -x509 {key} -out root.crt -days {days} -subj /CN=test -addext subjectAltName=DNS:{host}"
        );
        shop.shell("m1", &format!("{request}; cat key root.crt | sed 's/$/\\r/' >site.pem")).ok();
    };
    let file = format!("secrets: {{site: {{file: site.pem}}}}\n{}", hello("{host: shop.test, tls: {secret: site}}"));
    shop.write("site.pem", "nonsense");
    assert!(shop.up(&file).fails(1).contains("expected a certificate and its unencrypted key"));
    issue("other.test", 90);
    assert!(shop.up(&file).fails(1).contains("not valid for shop.test"));

    issue("shop.test", 3);
    let up = shop.up(&file);
    assert!(up.code == 0 && up.stderr.contains("is only valid until"), "{up:?}");
    assert!(serial(&shop, 1, "shop.test").is_some());
    let container = shop.m1("ps -q").ok();
    issue("shop.test", 90);
    shop.up(&file).ok();
    assert!(serial(&shop, 1, "shop.test").is_some());
    assert_eq!(shop.m1("ps -q").ok(), container);
    assert_eq!(shop.m1("route ls --format '{{.Certificate}} {{.Error}}'").ok(), "secret \n");
}
