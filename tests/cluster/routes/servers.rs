//! What works without the proxy works through it.

use std::{io::Read, process::Stdio};

use serde_json::json;

use super::{
    Background, client,
    edge::{Edge, service},
    site,
};
use crate::support::{shop::ShopLab, wait_until};

const WSGI_APP: &str = "
def application(environ, start):
    environ['wsgi.input'].read()
    start('200 OK', [('Content-Length', '2')])
    return [b'ok']
";

/// Replaces its worker at SIGHUP, as process managers do.
const NODE_APP: &str = "
const cluster = require('cluster');
cluster.schedulingPolicy = cluster.SCHED_NONE;
if (cluster.isPrimary) {
  let serving;
  cluster.on('listening', worker => { serving?.disconnect(); serving = worker; }).fork();
  process.on('SIGHUP', () => cluster.fork());
} else require('http').createServer((request, response) => response.end('ok')).listen(8003);
";

#[test]
fn hoist_agrees_with_nginx_and_caddy_on_generated_messages() {
    let mut edge = Edge::new(&json!({}));
    edge.up(&service("web", &["'ready.test:9000'", "'shop.test:8000'"]), "");
    let nginx = "server { listen 1080; location / {
        proxy_pass http://127.0.0.1:8000; proxy_http_version 1.1; proxy_buffer_size 8k; } }";
    edge.serve(&edge.nginx(nginx), 1080);
    edge.0.write("Caddyfile", "{\nadmin off\nauto_https off\n}\n:2080 {\nreverse_proxy 127.0.0.1:8000\n}\n");
    edge.0.serve(&["caddy", "run"], 2080);

    let seed = std::env::var("HOIST_FUZZ_SEED").unwrap_or_else(|_| "1".to_owned());
    edge.0.other("/usr/bin/python3", &[&client("proxies.py"), &seed, "250"]).ok();
}

#[test]
fn other_protocols_early_answers_and_paused_streams_pass() {
    let edge = Edge::new(&json!({}));
    edge.up(&service("web", &["'shop.test:9000'", "{host: grpc.test, port: 8000, protocol: h2c}"]), "");

    let answer =
        edge.exchange("POST / HTTP/1.1\r\nHost: shop.test\r\nConnection: upgrade\r\nUpgrade: own\r\n\r\nGET /<\n");
    assert!(answer.starts_with("HTTP/1.1 101") && answer.ends_with("\r\n\r\nGET /<\n"), "{answer}");
    assert!(edge.received("--http2 shop.test/").get("upgrade").is_none());

    let on_one_connection = edge.curl("-d 'a /<' 'shop.test/?q={\"a\":1}' 'shop.test/?q=a<b'").ok();
    assert!(on_one_connection.contains("/?q={%22a%22:1}") && on_one_connection.contains("/?q=a%3Cb"));

    let upload = "x".repeat(10 << 20);
    let request =
        format!("PUT /refuse HTTP/1.0\r\nHost: shop.test\r\nContent-Length: {}\r\n\r\n{upload}", upload.len());
    for _ in 0..20 {
        let answer = edge.exchange(&request);
        assert!(answer.contains(" 413 ") && answer.ends_with("no"), "{answer}");
    }

    assert_eq!(edge.0.other("/usr/bin/python3", &[&client("paused_grpc.py")]).ok(), "1048576\n");
}

#[test]
fn servers_that_reload_lose_no_request() {
    check_reloads(1, 1500);
}

#[test]
#[ignore = "takes minutes; tests/soak runs it"]
fn servers_that_reload_lose_none_of_ten_thousand_requests() {
    check_reloads(4, 2500);
}

fn check_reloads(reloads: usize, requests_for_each: usize) {
    let mut edge = Edge::new(&json!({}));
    edge.0.write("app.py", WSGI_APP);
    edge.0.write("app.js", NODE_APP);
    let nginx = edge.nginx("server { listen 8004; return 200 ok; }");
    let servers = [
        (8001, "uwsgi --plugin python3 --master --processes 2 --disable-logging --http-socket :8001 --module app"),
        (8002, "/usr/bin/gunicorn --workers 2 --bind :8002 app"),
        (8003, "node app.js"),
        (8004, &nginx),
    ];
    let routes = servers.map(|(port, _)| format!("'{port}.test:{port}'")).join(", ");
    edge.up(&service("web", &["'ready.test:9000'", &routes]), "");

    for (port, line) in servers {
        let reloading = format!("for i in $(seq 1000); do sleep 0.2; rm reload{port} && kill -HUP $!; done");
        edge.serve(&format!("{line} & {reloading}"), port);
        let load = |count: usize, more: &str| {
            let report = edge
                .shell(&format!("h2load --h1 -c6 -n{count} {more} -H ':authority: {port}.test' http://127.0.0.1/"))
                .ok();
            assert!(report.contains(&format!("status codes: {count} 2xx")), "{line}: {report}");
        };

        load(300, "-d app.py");
        for _ in 0..reloads {
            let signal = edge.0.write(&format!("reload{port}"), "");
            load(requests_for_each, "");
            assert!(wait_until(|| !signal.exists()));
        }
    }
}

#[test]
fn a_request_to_a_lost_machine_gets_502() {
    let shop = ShopLab::new(1, 1);
    let lines = ["x-hoist-route: shop.test:8000", "deploy: {placement: {constraints: [node.role == worker]}}"];
    shop.up(&format!("services:\n{}", site("web", &lines))).ok();

    let mut curl = shop.command("curl");
    curl.args(["-si", "-m100", "-H", "Host: shop.test", "http://10.213.0.1/sleep/200"]);
    let mut waiting = Background::start(curl.stdout(Stdio::piped()));
    shop.wait_for("m1", "compose logs", "/sleep/200");
    shop.lab(&["cut", "w1"]).ok();

    let mut answer = String::new();
    waiting.0.stdout.take().unwrap().read_to_string(&mut answer).unwrap();
    assert!(answer.starts_with("HTTP/1.1 502"), "{answer}");
}
