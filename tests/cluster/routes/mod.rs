//! Routes: host names, HTTPS, and updates that drop no request.

mod certificates;
mod commands;
mod edge;
mod keys;
mod load;
mod mesh;
mod pebble;
mod protection;
mod release_pairs;
mod releases;
mod requests;
mod servers;
mod updates;

use std::process::{Child, Command};

use serde_json::Value;

use crate::support::{CommandOutput, shop::ShopLab, wait_until};

/// Returns a service that runs `tests/clients/site.py` with this machine's Python, with further lines.
fn site(name: &str, lines: &[&str]) -> String {
    let more: String = lines.iter().map(|line| format!("    {line}\n")).collect();
    format!(
        "  {name}:
    image: busybox
    init: true
    command: /bin/sh -c '/bin/ln -s usr/lib usr/lib64 /; exec /usr/bin/python3 /site.py'
    volumes: ['/usr:/usr:ro', '{}:/site.py:ro']
{more}",
        client("site.py")
    )
}

fn client(name: &str) -> String {
    format!("{}/tests/clients/{name}", env!("CARGO_MANIFEST_DIR"))
}

/// Runs curl, which reaches every host at the machine with this number, counted from 1.
fn curl(shop: &ShopLab, machine: usize, arguments: &str) -> CommandOutput {
    shop.shell("m1", &format!("curl -sS -m 40 --connect-to ::10.213.0.{machine}: {arguments}"))
}

fn status(shop: &ShopLab, arguments: &str) -> String {
    curl(shop, 1, &format!("-o /dev/null -w '%{{http_code}} %{{redirect_url}}' {arguments}")).stdout.trim().to_owned()
}

/// Returns what `site.py` has received.
#[track_caller]
fn received(shop: &ShopLab, machine: usize, arguments: &str) -> Value {
    let text = curl(shop, machine, arguments).ok();
    serde_json::from_str(&text).unwrap_or_else(|_| panic!("{arguments}: {text}"))
}

/// Returns the process id of a machine's proxy.
fn proxy_of(shop: &ShopLab, node: &str) -> Option<String> {
    let pattern = format!("^hoist-proxy {}/r/lab/lab/{node}/", shop.path().display());
    shop.shell("m1", &format!("pgrep -nf '{pattern}'")).stdout.lines().next().map(str::to_owned)
}

fn leader(shop: &ShopLab) -> String {
    let mut found = None;
    wait_until(|| {
        let managers = shop.m1("node ls --format '{{.Hostname}} {{.ManagerStatus}}'").stdout;
        found = managers.lines().find_map(|line| Some(line.strip_suffix(" Leader")?.to_owned()));
        found.is_some()
    });
    found.expect("there is a leader")
}

/// A process that is killed when this is dropped.
struct Background(Child);

impl Background {
    fn start(command: &mut Command) -> Self {
        Self(command.spawn().unwrap())
    }
}

impl Drop for Background {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}
