//! Clients of `shop.test` that run beside a test.

use std::{io::Read, process::Stdio};

use super::Background;
use crate::support::{shop::ShopLab, wait_until};

pub fn start_wrk(shop: &ShopLab, connections: &str, path: &str) -> Background {
    let mut wrk = shop.command("wrk");
    wrk.args(["-t1", "-c", connections, "-d450s", "--timeout", "60s", "-H", "Host: shop.test"]);
    Background::start(wrk.arg(format!("http://10.213.0.1{path}")).stdout(Stdio::piped()))
}

/// Ends the load, which must have had answers.
#[track_caller]
pub fn assert_no_request_failed(shop: &ShopLab, mut wrk: Background) {
    shop.shell("m1", &format!("kill -INT {}", wrk.0.id())).ok();
    let mut report = String::new();
    wrk.0.stdout.take().unwrap().read_to_string(&mut report).unwrap();

    let is_clean = !report.contains("Non-2xx") && !report.contains("Socket errors");
    let has_answers = report.contains(" requests in ") && !report.contains(" 0 requests in ");
    assert!(is_clean && has_answers, "{report}\n{}", shop.m1("route ls").stdout);
}

/// Opens an event stream through the machine with this number, and waits for its first event.
pub fn open_stream(shop: &ShopLab, machine: usize) -> Background {
    shop.write("events", "");
    let mut curl = shop.command("curl");
    curl.args(["-sN", "-m450", "-o", "events", "-H", "Host: shop.test", &format!("http://10.213.0.{machine}/events")]);
    let stream = Background::start(&mut curl);

    assert!(wait_until(|| std::fs::read_to_string(shop.path().join("events")).unwrap().contains("data:")));
    stream
}
