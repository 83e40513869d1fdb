//! What the proxy does with requests, and what it is allowed to do itself.

use std::{
    collections::BTreeSet,
    fs,
    io::{BufRead, BufReader, Write},
    process::Stdio,
};

use serde_json::json;

use super::{Background, client, curl, proxy_of, received, site, status};
use crate::support::{TestHost, lab::TestLab, shop::ShopLab, wait_until};

/// Sends bytes to the proxy of `m1`, and returns all that it answers until it closes the connection.
fn exchange(shop: &ShopLab, request: &str) -> String {
    shop.write("request", request);
    let script = "import socket; s = socket.create_connection(('10.213.0.1', 80), 100)
try: s.sendall(open('request', 'rb').read()); print(s.makefile('r').read())
except (BrokenPipeError, ConnectionResetError): print('reset')";
    shop.shell("m1", &format!("/usr/bin/python3 -c \"{script}\"")).ok()
}

#[test]
fn one_line_gives_a_laptop_https_and_without_routes_there_is_no_proxy() {
    let mut host = TestHost::new();
    let file = format!("{}/examples/https/compose.yaml", env!("CARGO_MANIFEST_DIR"));
    let listens = |host: &TestHost| host.other("ss", &["-Hltn", "sport = 80 or sport = 443"]).ok().lines().count();
    assert_eq!(listens(&host), 0);
    let up = host.hoist(&["up", "-d", "--wait", "-f", &file]);
    assert!(up.code == 0 && up.stderr.contains("https://hello.localhost/"), "{up:?}");
    host.write("ca.crt", &host.hoist(&["route", "ca"]).ok());
    let get = |host: &TestHost| {
        host.other("curl", &["-sS", "--cacert", "ca.crt", "-w", "%{http_version}", "https://hello.localhost/"])
    };
    let page = get(&host).ok();
    assert!(page.starts_with("Hello from Hoist") && page.ends_with('2'), "{page}");
    let listed = host.hoist(&["route", "ls", "--format", "{{.URL}} {{.Service}} {{.Ready}} {{.Certificate}}"]).ok();
    assert_eq!(listed, "https://hello.localhost/ https_web 2 local\n");

    host.power_cut();
    host.start_daemon();
    assert!(wait_until(|| get(&host).stdout.starts_with("Hello")), "{:?}", get(&host));
    host.hoist(&["down", "-f", &file]).ok();
    assert!(wait_until(|| listens(&host) == 0));
    assert!(wait_until(|| host.leftovers().is_empty()), "{:?}", host.leftovers());
}

#[test]
fn labels_route_to_services_and_to_plain_containers() {
    let shop = ShopLab::new(1, 1);
    shop.m1(
        "service create -q --name far --constraint node.role==worker --label hoist.route=far.test:80 hoist/hello serve",
    )
    .ok();
    assert!(curl(&shop, 1, "http://far.test/").ok().contains("Hello"));
    shop.at("w1", "run -d --name near --label hoist.route=near.localhost:80 hoist/hello serve").ok();
    shop.write("ca.crt", &shop.m1("route ca").ok());
    assert!(wait_until(|| curl(&shop, 2, "--cacert ca.crt https://near.localhost/").stdout.contains("Hello")));
    assert_eq!(shop.m1("route ls -q").ok(), "http://far.test/\nhttps://near.localhost/\n");

    let taken = shop.m1("service create -q --name again --label hoist.route=far.test:80 hoist/hello serve").fails(1);
    assert!(taken.contains("already routed to service far"), "{taken}");
    assert!(shop.m1("service update -q --label-add hoist.route=far.test far").fails(1).contains("HOST:PORT"));
    // The label of a job, which may come from any user, routes nothing.
    shop.m1("job submit --label hoist.route=job.test:80 hoist/hello serve").ok();
    shop.m1("service update -q --label-rm hoist.route far").ok();
    shop.at("w1", "rm -f near").ok();
    assert!(wait_until(|| shop.m1("route ls -q").ok().is_empty() && proxy_of(&shop, "w1").is_none()));
}

#[test]
fn routes_have_paths_redirects_networks_passwords_and_sticky_clients() {
    let config = json!({ "routes": { "trusted-proxies": ["10.213.0.2/32"] }, "metrics-addr": "0.0.0.0:9323" });
    let shop = ShopLab::in_lab(TestLab::with_config(&config, &["--managers", "1", "--workers", "1"]));
    shop.shell("m1", "htpasswd -nbB ann secret >users; echo bob:plain >>users").ok();
    let routes = "x-hoist-route:
      - {host: shop.test, port: 8000, redirect_from: www.shop.test}
      - {host: shop.test, path: /api, port: 8000, strip: true, sticky: true}
      - {host: shop.test, path: /admin, port: 8000, basic_auth: users}
      - {host: '*.office.test', port: 8000, allow: [192.0.2.0/24]}";
    let file =
        format!("secrets: {{users: {{file: users}}}}\nservices:\n{}", site("web", &[routes, "deploy: {replicas: 2}"]));
    shop.write("compose.yaml", &file);
    shop.m1("up -d --wait").ok();

    let plain = received(
        &shop,
        2,
        "-H 'X-Forwarded-For: 1.2.3.4' -H 'X_Forwarded_Host: a' -H 'Connection: x-forwarded-for' 'http://SHOP.test/a%20b?c'",
    );
    assert_eq!(
        [&plain["path"], &plain["x-forwarded-for"], &plain["x-forwarded-proto"]],
        ["/a%20b?c", "10.213.0.254", "http"]
    );
    assert!(plain.get("x_forwarded_host").is_none(), "{plain}");
    assert_eq!(received(&shop, 1, "'http://shop.test/api/a?b'")["path"], "/a?b");
    assert_eq!(
        received(&shop, 1, "--http2-prior-knowledge -H 'cookie: a=1' -H 'cookie: b=2' http://shop.test/")["cookie"],
        "a=1; b=2"
    );
    assert_eq!(status(&shop, "'http://www.shop.test/a?b'"), "308 http://shop.test/a?b");
    assert_eq!(status(&shop, "'http://shop.test/api?b'"), "308 http://shop.test/api/?b");
    assert_eq!(status(&shop, "http://other.test/"), "404");

    let tasks = |arguments: &str| {
        (0..6).map(|_| received(&shop, 1, arguments)["task"].to_string()).collect::<BTreeSet<_>>().len()
    };
    assert_eq!((tasks("http://shop.test/"), tasks("-b jar -c jar http://shop.test/api/")), (2, 1));

    for (arguments, expected) in [
        ("http://shop.test/admin", "401"),
        ("-u ann:secret http://shop.test/admin", "200"),
        ("-u ann:wrong http://shop.test/admin", "401"),
        ("-u bob:plain http://shop.test/admin/x", "200"),
        ("http://shop.test//%61dmin", "401"),
        ("--path-as-is http://shop.test/x/../admin", "400"),
        ("-H 'X-Forwarded-For: 192.0.2.1' http://a.office.test/", "403"),
    ] {
        assert_eq!(status(&shop, arguments), expected, "{arguments}");
    }
    let behind = |client: &str| {
        let forwarded = format!("X-Forwarded-For: {client}");
        shop.lab(&[
            "exec",
            "w1",
            "--",
            "curl",
            "-sf",
            "-H",
            "Host: a.office.test",
            "-H",
            &forwarded,
            "http://10.213.0.1/",
        ])
        .code
    };
    assert_eq!([behind("192.0.2.1"), behind("192.0.2.1, 198.51.100.1")], [0, 22]);

    let counted = r#"hoist_route_requests_total{service="shop_web",code="4xx"} 5"#;
    assert!(
        wait_until(|| curl(&shop, 1, "http://m1:9323/metrics").stdout.contains(counted)),
        "{:?}",
        curl(&shop, 1, "http://m1:9323/metrics")
    );
    shop.write("compose.yaml", &file);
    let taken = shop.m1("compose -p other up -d").fails(1);
    assert!(taken.contains("shop.test is already routed to service shop_web"), "{taken}");
    shop.write("users", "ann:$apr1$x$y\n");
    assert!(shop.m1("up -d").fails(1).contains("htpasswd -B"));
}

#[test]
fn malformed_and_slow_requests_are_refused() {
    let shop = ShopLab::new(1, 0);
    shop.write("compose.yaml", &format!("services:\n{}", site("web", &["x-hoist-route: shop.test:8000"])));
    shop.m1("up -d --wait").ok();
    let second = "GET /second HTTP/1.1\r\nHost: shop.test\r\n\r\n";
    let whole = second.len() + 5;
    for headers in [
        format!("Content-Length: {whole}\r\nTransfer-Encoding: chunked"),
        format!("Transfer-Encoding: chunked\r\nContent-Length: {whole}"),
        format!("Content-Length: 5\r\nContent-Length: {whole}"),
        "Transfer-Encoding: gzip, chunked".to_owned(),
        "Transfer-Encoding : chunked\r\nContent-Length: 5".to_owned(),
    ] {
        let answer =
            exchange(&shop, &format!("POST / HTTP/1.1\r\nHost: shop.test\r\n{headers}\r\n\r\n0\r\n\r\n{second}"));
        assert!(answer.matches("HTTP/1.1 ").count() <= 1, "{headers}: {answer}");
    }
    assert!(!shop.m1("compose logs").ok().contains("/second"));
    for (request, expected) in [
        ("GET / HTTP/1.0\r\n\r\n", " 400 "),
        ("GET / HTTP/1.0\r\nHost: shop.test\r\nHost: other\r\n\r\n", " 400 "),
        ("CONNECT shop.test:22 HTTP/1.0\r\n\r\n", " 405 "),
        ("\u{16}\u{3}\u{1} nonsense\r\n\r\n", " 400 "),
    ] {
        let answer = exchange(&shop, request);
        assert!(answer.contains(expected), "{request:?}: {answer}");
    }
    let huge = exchange(&shop, &format!("GET / HTTP/1.1\r\nHost: shop.test\r\nA: {}\r\n\r\n", "a".repeat(200_000)));
    assert!(huge.contains(" 431 ") || huge == "reset\n", "{huge}");
    assert_eq!(exchange(&shop, "GET / HTTP/1.1\r\nHost: sho").trim(), "", "the connection is closed in the end");
    assert_ne!(curl(&shop, 1, "-k https://unknown.test/").code, 0);
    assert_eq!(status(&shop, "http://shop.test/"), "200");
}

#[test]
fn the_proxy_has_no_privileges_and_streams_large_uploads() {
    let shop = ShopLab::new(1, 0);
    shop.write("compose.yaml", &format!("services:\n{}", site("web", &["x-hoist-route: shop.test:8000"])));
    shop.m1("up -d --wait").ok();
    let pid = proxy_of(&shop, "m1").unwrap();
    let field = |name: &str| {
        let status = fs::read_to_string(format!("/proc/{pid}/status")).unwrap();
        status.lines().find_map(|line| Some(line.strip_prefix(name)?.split_whitespace().next()?.to_owned())).unwrap()
    };
    assert_eq!(["Uid:", "CapPrm:", "NoNewPrivs:"].map(field), ["65534", "0000000000000000", "1"]);
    assert_eq!(fs::read_dir(format!("/proc/{pid}/root")).unwrap().count(), 0);

    let peak_kib = || field("VmHWM:").parse::<u64>().unwrap();
    let before = peak_kib();
    shop.shell("m1", "truncate -s 2G upload").ok();
    assert_eq!(received(&shop, 1, "-m 200 -T upload http://shop.test/")["bytes"], 2_u64 << 30);
    assert!(peak_kib() - before < 20 << 10, "from {before} to {} KiB", peak_kib());

    shop.shell("m1", &format!("kill -9 {pid}")).ok();
    assert!(wait_until(|| status(&shop, "http://shop.test/") == "200"));
}

#[test]
fn websockets_survive_changes_of_routes_and_the_death_of_the_daemon() {
    let shop = ShopLab::new(1, 1);
    let file = |number: usize| {
        let routes = format!("x-hoist-route: [shop.test:8000, shop.test:8001/socket, other{number}.test:8000]");
        format!("services:\n{}", site("web", &[&routes, "deploy: {placement: {constraints: [node.role == worker]}}"]))
    };
    shop.write("compose.yaml", &file(0));
    shop.m1("up -d --wait").ok();
    let mut python = shop.command("/usr/bin/python3");
    let mut sockets =
        Background::start(python.args([&client("sockets.py"), "100"]).stdin(Stdio::piped()).stdout(Stdio::piped()));
    let mut answers = BufReader::new(sockets.0.stdout.take().unwrap()).lines();
    let mut check = || {
        writeln!(sockets.0.stdin.as_mut().unwrap(), "ping").unwrap();
        assert_eq!(answers.next().unwrap().unwrap(), "100 work");
    };
    check();
    (1..=50).for_each(|number| drop(shop.up(&file(number)).ok()));
    assert_eq!([49, 50].map(|number| status(&shop, &format!("http://other{number}.test/"))), ["404", "200"]);
    check();

    let proxy = proxy_of(&shop, "m1");
    shop.shell("m1", "kill -9 $(cat r/lab/lab/m1/daemon.lock)").ok();
    check();
    assert_eq!(status(&shop, "http://shop.test/"), "200");
    assert!(wait_until(|| shop.lab(&["start", "m1"]).code == 0));
    shop.up(&file(51)).ok();
    check();
    assert_eq!(proxy_of(&shop, "m1"), proxy);
}

#[test]
fn an_upgrade_hands_the_ports_to_a_new_proxy() {
    let mut host = TestHost::new();
    host.hoist(&["run", "-d", "--label", "hoist.route=shop.test:80", "hoist/hello", "serve"]).ok();
    let get = "curl -sf -o /dev/null -H 'Host: shop.test' http://127.0.0.1/";
    assert!(wait_until(|| host.other("sh", &["-c", get]).code == 0));
    let pattern = format!("^hoist-proxy {}/", host.run_root().display());
    let proxies = |host: &TestHost| host.other("pgrep", &["-f", &pattern]).stdout;
    let before = proxies(&host);
    let asking = format!("for i in $(seq 20000); do test ! -e stop || exit 0; {get} || exit 1; done");
    let mut asking = Background::start(host.command("sh").args(["-c", &asking]));

    let newer = host.path().join("newer");
    fs::copy(crate::support::HOIST, &newer).unwrap();
    host.replace_daemon(newer.to_str().unwrap(), &[]);
    assert!(wait_until(|| proxies(&host).lines().count() == 1 && proxies(&host) != before));
    host.write("stop", "");
    assert!(asking.0.wait().unwrap().success());
}

#[test]
fn grpc_calls_keep_their_trailers_and_streams_are_not_buffered() {
    let shop = ShopLab::new(1, 0);
    shop.shell(
        "m1",
        "tar ch /usr/bin/etcd $(ldd /usr/bin/etcd | grep -o '/[^ ]*') | hoist import -c 'EXPOSE 2379' - etcd",
    )
    .ok();
    shop.write(
        "compose.yaml",
        "services:
  store:
    image: etcd
    command: /usr/bin/etcd --listen-client-urls http://0.0.0.0:2379 --advertise-client-urls http://store:2379
    x-hoist-route: {host: grpc.localhost, protocol: h2c}",
    );
    shop.m1("up -d --wait").ok();
    shop.write("empty", "\0\0\0\0\0");
    let call = |method: &str, more: &str| {
        let grpc = "-kN -H 'content-type: application/grpc' -H 'te: trailers' --data-binary @empty -o answer -D -";
        curl(&shop, 1, &format!("{grpc} {more} https://grpc.localhost/grpc.health.v1.Health/{method}"))
    };
    let serving = || assert_eq!(fs::read(shop.path().join("answer")).unwrap(), [0, 0, 0, 0, 2, 8, 1]);
    let head = call("Check", "").ok();
    assert!(head.split_once("\r\n\r\n").unwrap().1.contains("grpc-status: 0"), "{head}");
    serving();
    fs::remove_file(shop.path().join("answer")).unwrap();
    assert_eq!(call("Watch", "-m 5").code, 28, "the stream stays open");
    serving();
}

#[test]
fn a_port_that_is_in_use_is_named_with_its_program() {
    let host = TestHost::new();
    let other = Background::start(host.command("/bin/busybox").args(["httpd", "-f", "-p", "80"]));
    assert!(wait_until(|| host.other("curl", &["-s", "http://127.0.0.1/"]).code == 0));
    host.write("compose.yaml", "services: {web: {image: hoist/hello, command: serve, x-hoist-route: shop.localhost}}");
    let error = host.hoist(&["up", "-d"]).fails(1);
    assert!(error.contains(&format!("port 80: it is in use by process busybox (pid {})", other.0.id())), "{error}");
    drop(other);
    assert!(wait_until(|| host.other("curl", &["-s", "http://shop.localhost/"]).stdout.contains("Hello")));
    assert!(wait_until(|| host.hoist(&["route", "ls", "--format", "{{.Error}}"]).ok() == "\n"));
}
