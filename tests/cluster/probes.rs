//! `x-hoist-probe`: health checks that need nothing in the image.

use crate::support::{shop::ShopLab, wait_until};

#[test]
fn an_image_without_a_shell_is_probed_by_http_tcp_and_grpc() {
    let shop = ShopLab::new(1, 0);
    let import = "tar ch /usr/bin/etcd $(ldd /usr/bin/etcd | grep -o '/[^ ]*') | hoist import -c 'CMD [\"/usr/bin/etcd\"]' - etcd";
    shop.shell("m1", import).ok();
    let service =
        |name: &str, probe: &str| format!("  {name}: {{image: etcd, x-hoist-probe: {{ready: {{{probe}}}}}}}\n");
    let good = [("http", "http: 2379/health"), ("tcp", "tcp: 2379"), ("grpc", "grpc: 2379")];
    let services: String = good.iter().map(|(name, probe)| service(name, probe)).collect();
    let after =
        "  after: {image: busybox, init: true, command: sleep 1000, depends_on: {grpc: {condition: service_healthy}}}";
    shop.write("compose.yaml", &format!("services:\n{services}{after}"));
    shop.m1("up -d --wait").ok();
    assert_eq!(shop.m1("ps").ok().matches("(healthy)").count(), 3);

    let bad =
        [("http", "http: 2379/none", "404"), ("tcp", "tcp: 1", "refused"), ("grpc", "grpc: 2379/none", "status 5")];
    let quickly = |probe: &str| format!("{probe}, interval: 100ms, start_period: 0s");
    let services: String = bad.iter().map(|(name, probe, _)| service(name, &quickly(probe))).collect();
    shop.m1("down").ok();
    shop.up(&format!("services:\n{services}"));
    for (name, _, error) in bad {
        let health = format!("inspect -f '{{{{json .State.Health}}}}' $(hoist compose ps -aq {name})");
        shop.wait_for("m1", &health, error);
        shop.wait_for("m1", &health, "unhealthy");
    }
}

/// A web server that answers `/ready`, `/live` and `/started` while these files exist.
fn server(probes: &str, start: &str) -> String {
    format!(
        "services:
  web:
    image: busybox
    init: true
    command: sh -c 'mkdir -p /www; cd /www; echo >>starts; hostname >name; {start}; exec httpd -f -p 80'
    ports: ['8080:80']
    x-hoist-probe: {probes}
"
    )
}

#[test]
fn a_replica_that_is_not_ready_gets_no_traffic_and_keeps_running() {
    let shop = ShopLab::new(1, 1);
    let probes = "{ready: {http: 80/ready, interval: 100ms}}";
    shop.write("compose.yaml", &(server(probes, "touch ready") + "    deploy: {replicas: 2}"));
    shop.m1("up -d --wait").ok();
    let names = || {
        let ask = "for i in 1 2 3 4 5 6; do curl -s -m 2 http://10.213.0.1:8080/name || echo failed; done | sort -u";
        shop.shell("m1", ask).ok()
    };
    assert!(wait_until(|| names().lines().count() == 2 && !names().contains("failed")), "{}", names());
    let first = shop.m1("compose exec -T --index 1 web cat /www/name").ok();
    shop.m1("compose exec -T --index 2 web rm /www/ready").ok();
    assert!(wait_until(|| names() == first), "{}", names());
    assert_eq!(shop.m1("compose exec -T --index 2 web sh -c 'touch /www/ready; wc -l </www/starts'").ok(), "1\n");
    assert!(wait_until(|| names().lines().count() == 2), "{}", names());
}

#[test]
fn live_restarts_a_container_but_not_before_startup_has_succeeded() {
    let shop = ShopLab::new(1, 0);
    let probes = "{startup: {http: 80/started}, live: {http: 80/live, interval: 20ms, retries: 2}}";
    shop.write("compose.yaml", &server(probes, "test $(wc -l <starts) = 1 || touch live"));
    shop.m1("up -d").ok();
    // Probes are taken up again after a restart of the daemon.
    shop.lab(&["stop", "m1"]).ok();
    shop.lab(&["start", "m1"]).ok();
    let starts = "exec $(hoist ps -q) sh -c 'wc -l </www/starts'";
    assert_eq!(shop.m1(starts).ok(), "1\n");
    // A one-off container has another command, and no probes.
    shop.wait_for("m1", "compose run --rm -T web sh -c 'sleep 0.3; echo done'", "done");
    shop.m1("compose exec -T web touch /www/started").ok();
    shop.wait_for("m1", starts, "2\n");
}
