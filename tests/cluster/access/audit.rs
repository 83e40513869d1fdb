//! The audit log.

use serde_json::Value;

use super::{IDLE, Team};
use crate::support::{lab::LAB_HOST, run, wait_until};

fn audit(team: &Team, node: &str, flags: &str) -> Vec<Value> {
    let lines = team.at(node, &format!("audit --format json {flags}")).stdout;
    lines.lines().map(|line| serde_json::from_str(line).unwrap()).collect()
}

#[test]
fn the_audit_log_names_users_survives_restarts_and_has_no_token() {
    let team = Team::new(3, 0);
    let ci = team.user("ci", "shop");
    let bea = team.user("bea", "billing");

    // At least one of these managers is not the leader, and forwards.
    ci.write("compose.yaml", &format!("services: {{web: {{{IDLE}}}}}"));
    ci.hoist("-H tcp://10.213.0.2 up -d").ok();
    ci.hoist("-H tcp://10.213.0.3 compose exec -T web true secret-argument").ok();
    ci.hoist("-H tcp://10.213.0.3 compose stop").ok();
    bea.is_refused("-H tcp://10.213.0.2 compose -p shop down", "projects.shop");
    ci.write("compose.yaml", &format!("services: {{web: {{{IDLE}, privileged: true}}}}"));
    ci.is_refused("up -d", "trusted");
    // A token in place of a name.
    ci.hoist("logs $HOIST_TOKEN").fails(1);
    ci.hoist("service inspect $HOIST_TOKEN").fails(1);

    let is_complete = |node: &str| {
        let entries = audit(&team, node, "--project shop --since 7d");
        let has = |user: &str, token: &str, action: &str, result: &str| {
            entries.iter().any(|entry| {
                let is_theirs = entry["User"] == user && entry["Token"] == token && entry["Address"] == LAB_HOST;
                is_theirs && entry["Action"].as_str().unwrap().contains(action) && entry["Result"] == result
            })
        };
        ["brought up", "entered", "stopped"].iter().all(|action| has("ci", ci.id(), action, "ok"))
            && has("ci", ci.id(), "", "refused")
            && has("bea", bea.id(), "", "refused")
    };
    assert!(wait_until(|| is_complete("m1")));
    assert!(audit(&team, "m1", "--user bea").iter().all(|entry| entry["User"] == "bea"));
    assert!(!team.m1("audit").ok().contains("secret-argument"));

    for node in ["m1", "m2", "m3"] {
        team.lab(&["kill", node]).ok();
    }
    team.lab(&["start", "m2"]).ok();
    team.lab(&["start", "m3"]).ok();
    assert!(wait_until(|| team.at("m2", "audit").stderr.contains("entries of m1 may be missing")));
    team.lab(&["start", "m1"]).ok();
    assert!(wait_until(|| is_complete("m2")));

    for secret in [ci.secret(), bea.secret()] {
        let found = run(team.command("grep").args(["-rlsF", "-D", "skip", "--exclude-dir=rootfs", secret, "d", "r"]));
        assert_eq!(found.stdout, "");
    }
}
