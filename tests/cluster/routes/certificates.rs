//! Certificates from an ACME authority, and from secrets.

use std::{collections::BTreeSet, fs, os::unix::fs::PermissionsExt};

use serde_json::json;

use super::{
    curl, leader,
    pebble::{BUSY_DIRECTORY, BusyAuthority, DIRECTORY, Pebble},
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

#[track_caller]
fn wait_for_certificate(shop: &ShopLab, host: &str) {
    assert!(wait_until(|| serial(shop, 1, host).is_some()), "{}", shop.m1("route ls").stdout);
}

#[track_caller]
fn wait_for_error(shop: &ShopLab, text: &str) {
    shop.wait_for("m1", "route ls --format {{.Error}}", text);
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
    let (shop, pebble) = Pebble::with_lab(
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
    shop.up(&hello("['*.shop.test', a.shop.test]")).ok();
    let calls = || fs::read_to_string(shop.path().join("calls")).unwrap_or_default();
    assert!(wait_until(|| calls() == "present\n"), "{}", shop.m1("route ls").stdout);
    let lost = leader(&shop);
    shop.lab(&["kill", &lost]).ok();
    shop.write("go", "");
    let other = if lost == "m1" { 2 } else { 1 };
    assert!(wait_until(|| serial(&shop, other, "a.shop.test").is_some()), "{}", calls());
    assert_eq!(calls(), "present\npresent\ncleanup\n");
    assert_eq!(pebble.orders(), 1);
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
    let authority = BusyAuthority::start(&shop);
    pebble.point(&shop, "shop.test", 254);
    authority.order_now();
    shop.up(&hello("shop.test")).ok();
    wait_for_error(&shop, "connection refused");
    assert_eq!(status(&shop, "http://shop.test/"), "200");

    shop.write("renew", "");
    authority.set_rules(json!([{ "match": "replaces", "status": 500, "type": "serverInternal" }]));
    pebble.point(&shop, "shop.test", 1);
    authority.order_now();
    wait_for_error(&shop, "placing the order has failed: the authority answers 500 (serverInternal)");
    let first = serial(&shop, 1, "shop.test").unwrap();

    // The repeated order names the certificate too, and goes without it only if the authority objects.
    authority.set_rules(json!([{ "match": "replaces", "status": 409, "type": "alreadyReplaced" }]));
    authority.order_now();
    assert!(wait_until(|| serial(&shop, 1, "shop.test").unwrap() != first));
    assert!(authority.count("replaces") >= 2);
}

#[test]
fn one_order_outlasts_refusals_a_slow_authority_and_a_reboot() {
    let (shop, pebble) = Pebble::with_lab(1, 0, json!({}));
    let authority = BusyAuthority::start(&shop);
    let mut rules = vec![
        json!({ "match": "^/certZ", "status": 503, "type": "rateLimited", "retry_after": 1 }),
        json!({ "match": "^/finalize", "status": 502 }),
        json!({ "match": "^/my-order", "pretend": "pending" }),
        json!({ "match": "^/chalZ", "status": 400, "type": "badNonce" }),
        json!({ "match": "^/dir", "status": 503 }),
    ];
    let mut next_obstacle = || {
        authority.set_rules(json!(rules));
        authority.order_now();
        rules.pop();
    };

    next_obstacle();
    shop.up(&hello("shop.test")).ok();
    wait_for_error(&shop, "the authority answers 503 Service Unavailable");
    next_obstacle();
    wait_for_error(&shop, "badNonce");
    next_obstacle();
    // An unfinished order is no error.
    assert!(wait_until(|| authority.count("changed /my-order") > 6));
    assert!(wait_until(|| shop.m1("route ls --format {{.Error}}").ok().trim().is_empty()));
    next_obstacle();
    wait_for_error(&shop, "finalizing the order has failed");
    next_obstacle();
    wait_for_error(&shop, "downloading the certificate has failed");

    shop.lab(&["kill", "m1"]).ok();
    authority.set_rules(json!([]));
    shop.lab(&["start", "m1"]).ok();
    wait_for_certificate(&shop, "shop.test");
    assert_eq!(pebble.orders(), 1);
}

#[test]
fn a_refusal_applies_to_its_host_or_to_the_account() {
    let (shop, _pebble) = Pebble::with_lab(1, 0, json!({}));
    let authority = BusyAuthority::start(&shop);
    authority.set_rules(json!([
        { "match": "banned.test", "status": 400, "type": "rejectedIdentifier" },
        { "match": "busy.test", "status": 429, "type": "rateLimited", "detail": "for busy.test", "retry_after": 3600 },
    ]));
    authority.order_now();
    shop.up(&hello("[banned.test, busy.test, shop.test]")).ok();
    wait_for_certificate(&shop, "shop.test");
    wait_for_error(&shop, "for busy.test; the authority asks to wait until");
    wait_for_error(&shop, "run hoist route acme --email again");

    authority.set_rules(json!([{ "match": "^/order-plz", "status": 400, "type": "accountDoesNotExist" }]));
    authority.order_now();
    wait_for_error(&shop, "accountDoesNotExist");
    authority
        .set_rules(json!([{ "match": "^/order-plz", "status": 429, "retry_after": "Fri, 01 Jan 2100 00:00:00 GMT" }]));
    authority.order_now();
    wait_for_error(&shop, "429 Too Many Requests");
    let accounts = authority.count("/sign-me-up");
    assert!(accounts > 1);

    shop.up(&hello("[banned.test, busy.test, later.test]")).ok();
    shop.m1(&format!("route acme --email new@example.com --directory {BUSY_DIRECTORY}")).ok();
    assert!(wait_until(|| authority.count("mailto:new@example.com") == 1));
    wait_for_error(&shop, "later.test: placing the order has failed: the authority answers 429");
    assert_eq!(["/sign-me-up", "busy.test", "later.test"].map(|text| authority.count(text)), [accounts, 1, 0]);
}

#[test]
fn a_host_keeps_https_from_a_wildcard_to_its_own_certificate_and_across_a_local_one() {
    let (shop, pebble) = Pebble::with_lab(1, 0, json!({}));
    let authority = BusyAuthority::start(&shop);
    let key = "-newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -keyout key";
    let request = format!(
        "openssl req -x509 {key} -days 9000 -out any.crt -subj /CN=test -addext 'subjectAltName=DNS:*.shop.test'"
    );
    shop.shell("m1", &format!("{request}; cat key any.crt >any.pem")).ok();
    let is_trusted_by = |root: &str| curl(&shop, 1, &format!("--cacert {root} https://a.shop.test/")).code == 0;
    let listed = || shop.m1("route ls --format '{{.Host}} {{.Certificate}}'").ok();

    authority.order_now();
    let routes = hello("[a.shop.test, shop.test, {host: '*.shop.test', tls: {secret: any}}]");
    shop.up(&format!("secrets: {{any: {{file: any.pem}}}}\n{routes}")).ok();
    wait_for_certificate(&shop, "shop.test");
    assert!(is_trusted_by("any.crt"));
    assert_eq!(listed(), "*.shop.test secret\na.shop.test secret\nshop.test acme\n");
    assert_eq!(authority.count("a.shop.test"), 0);

    authority.set_rules(json!([{ "match": "^/certZ", "status": 503 }]));
    shop.up(&hello("a.shop.test")).ok();
    wait_for_error(&shop, "downloading the certificate has failed");
    assert!(is_trusted_by("any.crt"));
    authority.set_rules(json!([]));
    wait_for_certificate(&shop, "a.shop.test");

    shop.up(&hello("{host: a.shop.test, tls: local}")).ok();
    shop.m1("route ca >local.crt").ok();
    assert!(wait_until(|| is_trusted_by("local.crt")));
    shop.up(&hello("a.shop.test")).ok();
    wait_for_certificate(&shop, "a.shop.test");
    assert_eq!(pebble.orders(), 2);

    let other = hello("{host: '*.shop.test', tls: {secret: any}}");
    shop.write("other.yaml", &format!("secrets: {{any: {{file: any.pem}}}}\n{other}"));
    shop.m1("compose -p other -f other.yaml up -d").ok();
    assert_eq!(listed(), "*.shop.test secret\na.shop.test acme\n");
    assert!(is_trusted_by("root.crt"));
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
