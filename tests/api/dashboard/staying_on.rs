//! The dashboard that `daemon.json` opens.

use super::{browser::Browser, link};
use crate::support::{HOIST, TestHost, wait_until};

fn host_with(settings: &str) -> TestHost {
    let mut host = TestHost::with_empty_disk();
    let file = host.write("daemon.json", &format!(r#"{{"dashboard": {settings}}}"#));
    host.restart_with(&["--config-file", file.to_str().unwrap()]);
    host
}

#[test]
fn it_is_served_through_a_route_and_guesses_lock_out_no_other_address() {
    let mut host = host_with(r#"{"address": "127.0.0.1:8080", "route": "hoist.localhost"}"#);
    host.other("sh", &["-c", &format!("echo 'a long password' | {HOIST} dashboard user add --password-stdin anna")])
        .ok();
    host.kill_daemon();
    host.start_daemon();
    let enter = |from: &str, origin: &str, password: &str| {
        format!(
            "curl -sk -o /dev/null -w '%{{http_code}}\\n' -c jar-{from} --interface {from} --resolve hoist.localhost:443:127.0.0.1 \
             -H 'Origin: {origin}' -H \"X-Forwarded-For: 192.0.2.$n\" -d 'name=anna&password={password}' https://hoist.localhost/enter"
        )
    };
    let (own, shell) = ("https://hoist.localhost", |script: &str| host.other("sh", &["-c", script]).stdout);
    assert!(wait_until(|| shell(&enter("127.0.0.2", "https://other.example", "a+long+password")) == "403\n"));
    let (guess, right) = (enter("127.0.0.3", own, "wrong"), enter("127.0.0.2", own, "a+long+password"));
    let codes = shell(&format!("for n in $(seq 25); do {guess} >>guesses & done; {right}; wait; sort -u guesses"));
    assert_eq!(codes, "200\n401\n429\n");
    assert!(shell("curl -sk -b jar-127.0.0.2 https://hoist.localhost/").contains("Nothing needs attention"));
}

#[test]
fn an_open_page_says_when_it_has_lost_the_daemon() {
    let host = host_with(r#"{"port": 9000}"#);
    assert!(host.other("curl", &["-s", "http://127.0.0.1:9000/"]).ok().contains("Not signed in"));
    let browser = Browser::new(&host, true);
    browser.open(&link(&host));
    browser.shows("Nothing needs attention");
    host.hoist(&["dashboard", "--stop"]).ok();
    browser.shows("Not connected since");
    host.hoist(&["dashboard", "--port", "9000"]).ok();
    browser.shows("Not signed in");
}
