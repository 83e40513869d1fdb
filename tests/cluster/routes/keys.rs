//! The keys of routes and of the daemon that change what the proxy does with a request.

use serde_json::json;

use super::{
    client,
    edge::{Edge, service},
};
use crate::support::{TestHost, wait_until};

#[test]
fn headers_limits_compression_and_pages_apply_to_their_route() {
    let edge = Edge::new(&json!({}));
    edge.shell("echo ann:secret >users; truncate -s 1M fits; truncate -s 20M large").ok();
    let routes = [
        "'plain.test:9000'",
        "{host: shop.test, port: 9000, compress: true, max_body: 1m, error_pages: {413: sorry, maintenance: later}}",
        "{host: shop.test, path: /admin, port: 9000, basic_auth: users, error_pages: {401: sorry},
          headers: {request: {Authorization: null, X-Tier: staff, Host: inner}, response: {Server: null, X-Frame-Options: DENY}}}",
    ];
    let files = "secrets: {users: {file: users}}\nconfigs: {sorry: {content: <p>Sorry}, later: {content: <p>Later}}";
    edge.up(&service("web", &routes), files);

    for path in ["admin", "ADMIN"] {
        let seen = edge.received(&format!("-u ann:secret -H 'X_Tier: a' -H 'Connection: x-tier' shop.test/{path}"));
        assert_eq!([&seen["x-tier"], &seen["host"], &seen["x-forwarded-host"]], ["staff", "inner", "shop.test"]);
        assert!(seen.get("authorization").is_none() && seen.get("x_tier").is_none(), "{seen}");
        assert_eq!(edge.curl(&format!("shop.test/{path} -w '%{{http_code}}'")).ok(), "<p>Sorry401");
    }
    let head = edge.head("-u ann:secret shop.test/admin");
    assert!(head.contains("x-frame-options: DENY") && !head.contains("server:"), "{head}");

    assert_eq!(edge.received("-T fits shop.test/")["bytes"], 1 << 20);
    for upload in ["-T large", "-T large -H Expect:", "-T - <large", "--http2-prior-knowledge -T - <large"] {
        assert_eq!(edge.curl(&format!("{upload} -w '%{{http_code}}' shop.test/")).stdout, "<p>Sorry413", "{upload}");
    }

    let text = edge.curl("shop.test/type/text/html").ok();
    for coding in ["gzip", "zstd"] {
        let head = edge.head(&format!("-H 'Accept-Encoding: {coding}' shop.test/type/text/html"));
        assert!(head.contains("vary: accept-encoding") && head.contains("etag: W/\"1\""), "{head}");
        assert_eq!(edge.shell(&format!("{coding} -d <body")).ok(), text);
    }
    for url in ["plain.test/type/text/html", "shop.test/type/image/png", "shop.test/type/text/event-stream"] {
        assert!(!edge.head(&format!("--compressed {url}")).contains("content-encoding"), "{url}");
    }
    assert_eq!(edge.curl("--compressed shop.test/cut").code, 18, "the body is incomplete");
    assert_eq!(edge.curl("--compressed -m 8 shop.test/paused").stdout, text, "nothing is held back");

    edge.0.hoist(&["route", "maintenance", "shop.test", "on"]).ok();
    assert_eq!(edge.curl("-w '%{http_code} %{content_type}' shop.test/").ok(), "<p>Later503 text/html; charset=utf-8");
    assert!(edge.curl("-I --http2-prior-knowledge shop.test/").ok().contains("retry-after: 60"));
}

#[test]
fn forward_auth_names_the_user_and_fails_closed() {
    let edge = Edge::new(&json!({ "trusted-proxies": ["127.0.0.1/32"] }));
    let private = "{host: shop.test, path: /admin, port: 9000, forward_auth: {service: login, path: /verify, sign_in: /admin/in}}";
    edge.up(&(service("web", &["'shop.test:9000'", private]) + &service("login", &["'login.test:9000'"])), "");
    let forged = "-H 'Remote-User: root' -H 'Remote_Groups: root' -H 'X-Forwarded-Uri: /' -H 'X-Forwarded-Host: a'";

    let asked = edge.received(&format!("{forged} -d body 'shop.test/Admin?a'"));
    let original = ["method", "proto", "host", "uri"].map(|part| &asked[format!("x-forwarded-{part}")]);
    assert_eq!(original, ["POST", "http", "shop.test", "/Admin?a"]);
    assert_eq!(edge.status("shop.test/admin"), "401");
    assert_eq!(edge.status("-H 'Accept: text/html' shop.test/admin"), "302 http://shop.test/admin/in?rd=%2Fadmin");
    assert_eq!(edge.status("-H 'Accept: text/html' shop.test/admin/in"), "401");

    let seen = edge.received(&format!("{forged} -H 'Connection: remote-user' -b session=ann -d body shop.test/admin"));
    assert!(seen["remote-user"] == "ann" && seen["bytes"] == 4 && seen.get("x-other").is_none(), "{seen}");
    assert!(edge.head("-b session=ann shop.test/admin").contains("set-cookie: session=renewed"));
    for fields in [asked, seen, edge.received(&format!("{forged} shop.test/public"))] {
        assert!(!fields.to_string().contains("root"), "{fields}");
    }

    assert_eq!(edge.status("-b session=crash shop.test/admin"), "503");
    for (command, reason) in [("stop", "it is stopped"), ("down", "it does not exist")] {
        edge.0.hoist(&["compose", command, "login"]).ok();
        assert!(wait_until(|| {
            edge.status("-b session=ann shop.test/admin") == "503"
                && edge.0.hoist(&["route", "ls", "--format", "{{.Error}}"]).ok().contains(reason)
        }));
    }
}

#[test]
fn a_load_balancer_can_check_the_proxy_and_name_its_clients() {
    let edge = Edge::new(&json!({
        "proxy-protocol": ["127.0.0.1/32"], "trusted-proxies": ["127.0.0.2/32"],
        "health-path": "/up", "idle-timeout": "5s", "default-host": "shop.localhost",
    }));
    edge.shell(
        "openssl req -x509 -newkey rsa:2048 -nodes -keyout - -subj /CN=a -addext subjectAltName=DNS:both.test >pem",
    )
    .ok();
    let routes = [
        "{host: office.test, port: 9000, allow: [192.0.2.0/24]}",
        "{host: secure.test, port: 9000, tls: off, https_redirect: true}",
        "{host: both.test, port: 9000, tls: {secret: pem}, https_redirect: false}",
        "'shop.localhost:9000'",
    ];
    let secrets = "secrets: {pem: {file: pem}}";
    edge.up(&service("web", &routes[..3]), secrets);

    for (arguments, expected) in [
        ("127.0.0.1/up", "200"),
        ("-0 -H Host: 127.0.0.1/up", "200"),
        ("-k https://127.0.0.1/up", "200"),
        ("office.test/up", "403"),
        ("--haproxy-protocol -k https://both.test/", "200"),
        ("--haproxy-protocol --interface 127.0.0.3 both.test/", "400"),
        ("--haproxy-protocol -H 'X-Forwarded-For: 192.0.2.1' office.test/", "403"),
        ("--interface 127.0.0.2 -H 'X-Forwarded-For: 192.0.2.1:5000' office.test/", "200"),
        ("--interface 127.0.0.2 -H 'X-Forwarded-Proto: https' secure.test/", "200"),
        ("-H 'X-Forwarded-Proto: https' secure.test/", "308 https://secure.test/"),
        ("both.test/", "200"),
    ] {
        assert_eq!(edge.status(arguments), expected, "{arguments}");
    }

    // For a trusted proxy, only `idle-timeout` closes the connection before the client gives up.
    let request = "GET / HTTP/1.1\r\nHost: office.test\r\nX-Forwarded-For: 192.0.2.7\r\n\r\n";
    let answer = edge.exchange(&format!("PROXY TCP4 127.0.0.2 10.0.0.1 5000 80\r\n{request}"));
    assert!(answer.contains(r#""x-forwarded-for": "192.0.2.7, 127.0.0.2""#), "{answer}");

    let certificate = || edge.shell("openssl s_client -connect 127.0.0.1:443 | openssl x509 -noout -text").stdout;
    assert!(certificate().contains("DNS:hoist.invalid"));
    edge.up(&service("web", &routes), secrets);
    assert!(wait_until(|| certificate().contains("DNS:shop.localhost")));
}

#[test]
fn tasks_may_speak_tls_and_can_be_verified() {
    let mut edge = Edge::new(&json!({}));
    edge.shell(
        "new() { openssl req -x509 -newkey rsa:2048 -nodes -subj /CN=$1 -keyout $1.key -out $1.crt ${@:2}; }
        new ca; new other
        new own -CA ca.crt -CAkey ca.key -addext subjectAltName=DNS:inner -addext basicConstraints=CA:false
        openssl req -new -key own.key -subj /CN=a | openssl x509 -req -key own.key -out version1.crt
        cat own.crt own.key >own.pem",
    )
    .ok();
    edge.0.serve(&["/usr/bin/python3", &client("backend.py"), "8443", "own.pem"], 8443);
    let http2 = "server { listen 8444 ssl http2; ssl_certificate version1.crt; ssl_certificate_key own.key; return 200 $http2; }";
    edge.serve(&edge.nginx(http2), 8444);

    let routes = [
        "{host: any.test, port: 8443, protocol: https}",
        "{host: signed.test, port: 8443, protocol: https, verify: {ca: ca, name: inner}}",
        "{host: pinned.test, port: 8443, protocol: https, verify: {ca: own, name: inner}}",
        "{host: misnamed.test, port: 8443, protocol: https, verify: {ca: ca}}",
        "{host: foreign.test, port: 8443, protocol: https, verify: {ca: other, name: inner}}",
        "{host: h2.test, port: 8444, protocol: h2}",
    ];
    edge.up(&service("web", &routes), "secrets: {ca: {file: ca.crt}, own: {file: own.crt}, other: {file: other.crt}}");

    let statuses = ["any", "signed", "pinned", "misnamed", "foreign"].map(|name| edge.status(&format!("{name}.test/")));
    assert_eq!(statuses, ["200", "200", "200", "502", "502"]);
    assert_eq!(edge.curl("h2.test/").ok(), "h2");
    assert!(wait_until(|| edge.0.hoist(&["route", "ls", "--format", "{{.Error}}"]).ok().contains("UnknownIssuer")));
}

#[test]
fn keys_that_cannot_work_together_are_refused() {
    let host = TestHost::new();
    for (keys, message) in [
        ("x-hoist-route: {host: a.test, forward_auth: {service: web}}", "own start page"),
        (
            "x-hoist-route: {host: a.test, port: 443, protocol: https}, x-hoist-probe: {ready: {http: 443/up}}",
            "use {tcp: 443}",
        ),
    ] {
        host.write("compose.yaml", &format!("services: {{web: {{image: hoist/hello, {keys}}}}}"));
        let error = host.hoist(&["up", "-d"]).fails(1);
        assert!(error.contains(message), "{error}");
    }
}
