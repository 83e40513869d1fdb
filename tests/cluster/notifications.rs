//! `hoist notify`: one message when a problem begins, and one when it ends.

use std::{fs, os::unix::fs::PermissionsExt};

use crate::support::{TestHost, shop::ShopLab, wait_until, webhook::Webhook};

#[test]
fn a_crash_loop_sends_two_messages_and_a_change_of_leader_loses_none() {
    let shop = ShopLab::new(3, 1);
    let hook = Webhook::start(&shop);
    shop.m1(&format!("notify add ops {}/ops --on failed", hook.url)).ok();
    shop.m1(&format!("notify add nodes {}/nodes --on node", hook.url)).ok();
    fs::create_dir(shop.path().join("state")).unwrap();
    hook.refuse(true);
    let mount = format!("type=bind,src={}/state,dst=/state", shop.path().display());
    shop.m1(&format!(
        "service create -d --name web --constraint node.role==worker --restart-delay 500ms --init --mount {mount} \
         busybox sh -c 'test -e /state/fixed && exec sleep 1000'"
    ))
    .ok();
    shop.wait_for(
        "m1",
        "notify ls --format '{{.Name}} {{.Undelivered}} {{.Error}}'",
        "ops 1 the server has answered 503",
    );

    let managers = shop.m1("node ls --format '{{.Hostname}} {{.ManagerStatus}}'").ok();
    let leader = managers.lines().find_map(|line| line.strip_suffix(" Leader")).unwrap();
    shop.lab(&["kill", leader]).ok();
    hook.refuse(false);
    hook.wait_for("/ops", &["service web keeps failing"]);
    let down = format!("node {leader} is down");
    hook.wait_for("/nodes", &[&down]);

    shop.write("state/fixed", "");
    shop.lab(&["start", leader]).ok();
    hook.wait_for("/ops", &["service web keeps failing", "Resolved: service web keeps failing"]);
    hook.wait_for("/nodes", &[&down, &format!("Resolved: {down}")]);
}

#[test]
fn each_format_is_delivered_and_addresses_stay_secret() {
    let shop = ShopLab::new(1, 0);
    let hook = Webhook::start(&shop);
    for format in ["json", "slack", "ntfy"] {
        let flags = format!("--format {format} --on failed --heartbeat {}/beat", hook.url);
        shop.m1(&format!("notify add {format} {}/{format}-hunter2 {flags}", hook.url)).ok();
    }
    shop.m1("notify test json slack ntfy").ok();
    assert!(wait_until(|| !hook.bodies("/beat").is_empty()));
    assert!(hook.bodies("/slack-hunter2")[0].contains("\"mrkdwn\":false"));
    assert!(hook.bodies("/ntfy-hunter2")[0].starts_with(&hook.titles("/json-hunter2")[0].replace("json", "ntfy")));

    hook.refuse(true);
    let shown = shop.m1("notify test json").fails(1) + &shop.m1("notify ls --format json").ok();
    assert!(shown.contains("503") && !shown.contains("hunter2"), "{shown}");
    assert_eq!(shop.shell("m1", "grep -rl hunter2 d r/lab/lab/m1/daemon.log").stdout, "");
    for address in ["ftp://host/", "mailto:-oX", "nonsense"] {
        assert_ne!(shop.m1(&format!("notify add bad {address}")).code, 0, "{address}");
    }
    shop.m1("notify rm json slack ntfy").ok();
    assert_eq!(shop.m1("notify ls -q").ok(), "");
}

#[test]
fn a_blocked_port_and_dropped_large_packets_are_found() {
    let shop = ShopLab::new(1, 1);
    let hook = Webhook::start(&shop);
    shop.m1(&format!("notify add ops {}/ops --on node", hook.url)).ok();
    let file = "services: {web: {image: busybox, init: true, command: sleep 1000, deploy: {mode: global}}}";
    shop.up(file).ok();
    let drop_on_worker = |packets: &str| {
        let rules = format!(
            "table inet faults {{}}; delete table inet faults; \
             table inet faults {{ chain in {{ type filter hook input priority 0; {packets}; }}; }}"
        );
        shop.lab(&["exec", "w1", "--", "nft", &rules]).ok();
    };
    shop.wait_for("m1", "system check", "containers can reach those on the other nodes");
    drop_on_worker("udp dport 4789 drop");
    shop.wait_for("m1", "system check", "allow UDP port 4789");
    hook.wait_for("/ops", &["the network between containers is broken"]);

    // With a published port, the machines test the routing mesh.
    shop.up(&file.replace("init:", "ports: ['8080:80'], init:")).ok();
    drop_on_worker("udp dport 4789 udp length gt 1300 drop");
    shop.wait_for("w1", "system check", "large packets to containers on 10.213.0.1 are dropped");
    drop_on_worker("udp dport 4789 accept");
    assert!(wait_until(|| hook.titles("/ops").last().is_some_and(|title| title.starts_with("Resolved: the network"))));
}

#[test]
fn jobs_send_the_mail_that_their_script_asks_for() {
    let host = TestHost::new();
    host.busybox();
    let outbox = host.path().join("outbox");
    let sendmail =
        host.write("stand-ins/sendmail", &format!("#!/bin/sh\ngrep -E '^(To|Subject):' >>{}\n", outbox.display()));
    fs::set_permissions(sendmail, fs::Permissions::from_mode(0o755)).unwrap();
    for (name, types, code) in [("quiet", "FAIL", 0), ("broken", "FAIL", 1), ("whole", "BEGIN,END", 0)] {
        let header = format!("#SBATCH -J {name} --mail-type={types} --mail-user=ann@example.com -o /dev/null");
        host.write("job.sh", &format!("#!/bin/sh\n{header}\n#HOIST --image busybox\nexit {code}\n"));
        host.hoist(&["sbatch", "--wait", "job.sh"]);
    }
    let expected =
        ["2 (broken) of root has failed", "3 (whole) of root has started", "3 (whole) of root has completed"];
    let expected: String = expected.map(|text| format!("To: ann@example.com\nSubject: [hoist] job {text}\n")).concat();
    let sent = || fs::read_to_string(&outbox).unwrap_or_default();
    assert!(wait_until(|| sent() == expected), "{}", sent());
}
