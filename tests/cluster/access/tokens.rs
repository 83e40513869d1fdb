//! When a token counts, and when no longer.

use std::{
    fs,
    process::{Child, Stdio},
    time::Duration,
};

use super::{ENDPOINT, Holder, IDLE, RULES, Team};
use crate::support::{run, shop::ShopLab, wait::poll, wait_until};

/// Starts a command, and waits until it prints something.
fn start_stream(holder: &Holder<'_>, name: &str, line: &str) -> Child {
    let mut command = holder.command(&format!("exec hoist {line} >{name}"));
    let child = command.stdin(Stdio::null()).spawn().unwrap();

    assert!(wait_until(|| fs::metadata(holder.directory.join(name)).is_ok_and(|file| file.len() > 0)), "{line}");
    child
}

#[track_caller]
fn wait_for_end(mut stream: Child) {
    assert!(wait_until(|| stream.try_wait().unwrap().is_some()), "the stream goes on");
}

#[test]
fn streams_end_with_the_token_or_the_role() {
    let team = Team::new(2, 1);
    let ci = team.user("ci", "shop");
    let support = team.user("support", "shop");
    let on_worker = "deploy: {placement: {constraints: [node.role == worker]}}";
    ci.up(&format!(
        "services: {{web: {{image: busybox, init: true, command: sh -c 'echo up; exec sleep 1000', {on_worker}}}}}"
    ))
    .ok();

    let of_ci = [
        start_stream(&ci, "logs", "compose logs -f"),
        start_stream(&ci, "exec", "-H tcp://10.213.0.2 compose exec -T web sh -c 'echo in; sleep 1000'"),
    ];
    let mut of_support = start_stream(&support, "logs", "-H tcp://10.213.0.2 compose -p shop logs -f");

    assert_eq!(team.m1(&format!("token rm {}", ci.token)).ok().trim(), ci.id());
    of_ci.into_iter().for_each(wait_for_end);
    ci.is_refused("compose ps", "token");
    assert!(of_support.try_wait().unwrap().is_none());

    team.set_rules(&RULES.replace("view: [support], ", ""));
    wait_for_end(of_support);
}

#[test]
fn a_manager_without_a_leader_stops_taking_tokens() {
    let team = Team::new(3, 0);
    let ci = team.user("ci", "shop");
    assert_eq!(ci.status("GET", "/version"), "200");

    team.lab(&["kill", "m2"]).ok();
    team.lab(&["kill", "m3"]).ok();
    poll(Duration::from_mins(3), || ci.status("GET", "/version") == "503").unwrap();
    ci.is_refused("ps", "no leader");
    team.m1("ps").ok();

    team.lab(&["start", "m2"]).ok();
    assert!(wait_until(|| ci.status("GET", "/version") == "200"));
}

#[test]
fn tokens_survive_a_rotation_and_a_restore() {
    let team = Team::new(1, 1);
    let ci = team.user("ci", "shop");
    let removed = team.user("bea", "billing");
    team.m1("token rm bea").ok();

    team.m1("swarm ca --rotate").ok();
    ci.up(&format!("services: {{web: {{{IDLE}}}}}")).ok();

    team.m1("swarm snapshot save --quiet snapshot >key").ok();
    team.at("w1", "swarm leave --force; hoist access rules access.yaml").ok();
    ci.is_refused("-H tcp://10.213.0.2 ps", "is not the cluster of this token");

    team.lab(&["kill", "m1"]).ok();
    team.at("w1", "swarm snapshot restore --advertise-addr 10.213.0.2 snapshot <key").ok();
    ci.wait_for("-H tcp://10.213.0.2 compose history", "web: added");
    removed.is_refused("-H tcp://10.213.0.2 ps", "the token is not valid");
}

#[test]
fn the_port_is_only_open_with_an_endpoint_and_limits_wrong_tokens() {
    let shop = ShopLab::new(1, 1);
    let listens = |node: &str| shop.lab(&["exec", node, "--", "ss", "-Hltn", "sport = 2378"]).ok().contains("2378");
    let set_rules = |rules: &str| {
        shop.write("access.yaml", rules);
        shop.m1("access rules access.yaml").ok();
    };
    assert!(!listens("m1"));
    assert!(shop.m1("token create ci").fails(1).contains("access rules"));

    set_rules(RULES);
    assert!(listens("m1") && !listens("w1"));
    let token = shop.m1("token create ci").ok().trim().to_owned();
    let status = |token: &str| {
        let flags = ["-sk", "-o", "/dev/null", "-w", "%{http_code}", "--oauth2-bearer", token];
        run(shop.command("curl").args(flags).arg(format!("https://{ENDPOINT}/version"))).stdout
    };

    assert_eq!(status("wrong"), "401");
    assert!(wait_until(|| status("wrong") == "429"));
    assert_eq!(status(&token), "200");

    shop.m1("node promote w1").ok();
    assert!(wait_until(|| listens("w1")));
    set_rules("{}");
    assert!(wait_until(|| !listens("m1") && !listens("w1")));
}
