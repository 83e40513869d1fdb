//! `hoist backup drill`

use super::{host_with_notes, host_with_project, shell, write_note};
use crate::support::{
    lab::TestLab,
    shop::{DATABASE_YAML, ShopLab},
    wait_until,
    webhook::Webhook,
};

const CHECKED_YAML: &str = "
name: shop
services:
  db:
    image: busybox
    init: true
    command: sh -c 'echo started >>/data/starts; exec sleep 1000'
    ports: ['8080:80']
    configs: [setting]
    volumes: ['data:/data', './uploads:/uploads']
    healthcheck: {test: '! grep bad /data/note', interval: 1s, retries: 2}
volumes: {data: {x-hoist-backup: {to: offsite}}}
configs: {setting: {content: value}}
";

#[test]
fn a_drill_runs_apart_from_everything_and_leaves_nothing() {
    let host = host_with_project(CHECKED_YAML);
    write_note(&host, "good");
    let state =
        || shell(&host, "hoist ps -aq; hoist volume ls -q; ls uploads; hoist compose exec -T db cat /data/starts").ok();
    let before = state();
    shell(&host, "hoist backup drill shop_db").fails(1);

    shell(&host, "hoist backup run shop_db; hoist backup drill shop_db").ok();
    let command = "! touch /uploads/file && ! ip route | grep . && echo $(cat /data/note /setting)";
    let said = shell(&host, &format!("hoist backup drill db --command '{command}'")).ok();
    assert!(said.contains("good value"), "{said}");

    write_note(&host, "bad");
    shell(&host, "hoist backup run shop_db; hoist backup drill shop_db --timeout 5s").fails(1);
    assert_eq!(shell(&host, "hoist backup ls --format '{{.State}}'").ok(), "drill passed\ndrill failed\n");
    assert_eq!(state(), before);
}

#[test]
fn the_drill_of_a_project_leaves_out_its_pre_start_steps() {
    let host = host_with_project(&CHECKED_YAML.replace("init: true", "init: true\n    pre_start: [{command: 'true'}]"));
    write_note(&host, "good");

    shell(&host, "hoist backup run shop; hoist backup drill shop").ok();
}

#[test]
fn the_drill_of_a_dump_needs_a_command_that_loads_it() {
    let host = host_with_notes("{to: offsite, dump: {service: db, command: cat /data/note}}");
    assert!(shell(&host, "hoist backup run shop_db; hoist backup drill shop_db").fails(1).contains("/backup/dump"));
    shell(&host, "hoist backup drill shop_db --command 'grep first /backup/dump && test ! -e /data/note'").ok();
}

#[test]
fn a_scheduled_drill_that_fails_is_reported() {
    let config = serde_json::json!({"metrics-addr": "0.0.0.0:9323"});
    let shop = ShopLab::in_lab(TestLab::with_config(&config, &["--managers", "1", "--workers", "1"]));
    let webhook = Webhook::start(&shop);
    shop.m1(&format!("notify add ops {}/ops --on backup", webhook.url)).ok();
    shop.up(DATABASE_YAML).ok();
    shop.rows();
    shop.shell("m1", "hoist backup target add offsite $PWD/offsite; hoist backup run shop_db").ok();

    let task = shop.m1("service ps -q shop_db").ok();
    let policy = "x-hoist-backup: {to: offsite, drill: {cron: '* * * * *', command: 'false', timeout: 2s}}";
    shop.up(&format!("{DATABASE_YAML}{policy}")).ok();
    assert_eq!(shop.m1("service ps -q shop_db").ok(), task, "a new policy restarts nothing");

    // It may take a minute until the schedule is due.
    assert!((0..2).any(|_| wait_until(|| !webhook.titles("/ops").is_empty())));
    assert!(webhook.titles("/ops")[0].contains("drill of service shop_db"), "{:?}", webhook.titles("/ops"));
    let metrics = shop.shell("m1", "curl -s http://10.213.0.1:9323/metrics").ok();
    assert!(metrics.contains("hoist_backup_drill_problem{service=\"shop_db\"} 1"), "{metrics}");
}
