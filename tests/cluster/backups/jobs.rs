//! Backups and restores that hang, are cancelled, or lose their daemon.

use super::{host_with_notes, host_with_project, restored_note, shell, write_note};
use crate::support::{TestHost, wait_until};

const HANGING_YAML: &str = "
name: shop
x-common: &common {image: busybox, init: true, command: sleep 1000}
services:
  db: {<<: *common, volumes: ['data:/data']}
  stuck: {<<: *common, volumes: [/data], x-hoist-backup: {to: offsite, dump: {command: sleep 777}}}
  limited: {<<: *common, volumes: [/data], x-hoist-backup: {to: offsite, dump: {command: sleep 777}, stall_timeout: 8s}}
volumes: {data: {}}
";

#[track_caller]
fn wait_for_output(host: &TestHost, script: &str, expected: &str) {
    assert!(wait_until(|| shell(host, script).stdout == expected));
}

/// Makes a command of restic wait for as long as the file `hang` exists.
fn make_restic_hang(host: &TestHost, command: &str) {
    let real = shell(host, "touch hang; command -v restic").ok();
    let path = host.path().display();
    let wait = format!("touch {path}/hangs; while test -e {path}/hang; do sleep 0.1; done");
    host.replace_program(
        "restic",
        &format!("case \" $* \" in *' {command} '*) {wait}; esac; exec {} \"$@\"", real.trim()),
    );
}

#[test]
fn a_backup_that_hangs_holds_up_nothing_else_and_can_be_cancelled() {
    let host = host_with_project(HANGING_YAML);
    let dumps = "hoist compose top | grep -q 'sleep 777' && echo some || echo none";
    shell(&host, "{ hoist backup run shop_stuck || echo $? >code; } >/dev/null 2>&1 &").ok();
    wait_for_output(&host, dumps, "some\n");

    write_note(&host, "first");
    shell(&host, "hoist backup run shop_data").ok();
    assert_eq!(restored_note(&host), "first\n");
    assert!(shell(&host, "hoist backup run shop_limited").fails(1).contains("no progress"));

    shell(&host, "hoist backup cancel $(hoist backup ps -q)").ok();
    wait_for_output(&host, "cat code; hoist backup ps -q", "1\n");
    wait_for_output(&host, dumps, "none\n");
}

#[test]
fn an_interrupted_restore_replaces_nothing() {
    let host = host_with_notes("{to: offsite}");
    shell(&host, "hoist backup run shop_data").ok();
    write_note(&host, "second");
    make_restic_hang(&host, "restore");

    let client = shell(&host, "hoist compose stop >&2; hoist backup restore shop_data >/dev/null 2>&1 & echo $!").ok();
    wait_for_output(&host, "ls hangs", "hangs\n");
    shell(&host, &format!("kill {client}")).ok();
    wait_for_output(&host, "hoist backup ps -q", "");

    assert_eq!(
        shell(&host, "rm hang; hoist up -d --wait >&2; hoist compose exec -T db cat /data/note").ok(),
        "second\n"
    );
}

#[test]
fn a_request_to_a_sleeping_service_waits_for_its_restore() {
    let web = "image: busybox, init: true, command: httpd -f -h /data, volumes: ['data:/data']";
    let sleeps = "x-hoist-route: {host: shop.test, port: 80, wait: 5m}, x-hoist-scale: {idle: 1s}";
    let host =
        host_with_project(&format!("name: shop\nservices: {{web: {{{web}, {sleeps}}}}}\nvolumes: {{data: {{}}}}"));
    let write = |text: &str| format!("hoist run --rm -v shop_data:/data busybox sh -c 'echo {text} >/data/note'");
    shell(&host, &format!("{}; hoist backup run shop_web; {}", write("first"), write("second"))).ok();
    wait_for_output(&host, "hoist ps -q", "");

    make_restic_hang(&host, "restore");
    shell(&host, "{ hoist backup restore shop_web && touch restored; } >/dev/null 2>&1 &").ok();
    wait_for_output(&host, "ls hangs", "hangs\n");

    let request = "curl -s --noproxy '*' -H 'Host: shop.test' 127.0.0.1/note";
    shell(&host, &format!("{request} >answer 2>&1 & {request} -m 3")).fails(28);
    shell(&host, "rm hang").ok();
    wait_for_output(&host, "cat answer; ls restored", "first\nrestored\n");
}

#[test]
fn a_sleeping_service_is_woken_for_its_dump() {
    let web = "image: busybox, init: true, command: httpd -f -h /data, volumes: ['data:/data']";
    let sleeps = "x-hoist-route: {host: shop.test, port: 80}, x-hoist-scale: {idle: 1s}";
    let data = "x-hoist-backup: {to: offsite, dump: {service: web, command: 'sleep 3; echo rows'}}";
    let host = host_with_project(&format!(
        "name: shop\nservices: {{web: {{{web}, {sleeps}}}}}\nvolumes: {{data: {{{data}}}}}"
    ));
    wait_for_output(&host, "hoist ps -q", "");

    shell(&host, "hoist backup run shop_data; hoist backup restore shop_data --as copy").ok();

    assert_eq!(shell(&host, "hoist run --rm -v copy:/data busybox cat /data/dump").ok(), "rows\n");
    wait_for_output(&host, "hoist ps -q", "");
}

#[test]
fn a_directory_is_not_restored_under_a_service_that_reads_a_part_of_it() {
    let idle = "image: busybox, init: true, command: sleep 1000";
    let app = format!("app: {{{idle}, volumes: ['./site:/data'], x-hoist-backup: {{to: offsite}}}}");
    let web = format!("web: {{{idle}, volumes: ['./site/public:/srv:ro']}}");
    let host = host_with_project(&format!("name: shop\nservices: {{{app}, {web}}}"));
    shell(&host, "echo good >site/public/page; hoist backup run shop; echo bad >site/public/page").ok();

    let refused = shell(&host, "hoist compose stop app; hoist backup restore shop_app").fails(1);
    assert!(refused.contains("is in use"), "{refused}");

    shell(&host, "hoist compose stop; hoist backup restore shop_app; hoist compose start").ok();
    assert_eq!(shell(&host, "hoist compose exec -T web cat /srv/page").ok(), "good\n");
}

#[test]
fn a_backup_is_finished_after_its_daemon_has_died() {
    let mut host = host_with_notes("{to: offsite}");
    make_restic_hang(&host, "backup");
    shell(&host, "hoist backup run shop_data >/dev/null 2>&1 &").ok();
    wait_for_output(&host, "ls hangs", "hangs\n");

    host.kill_daemon();
    host.start_daemon();
    shell(&host, "rm hang").ok();
    wait_for_output(&host, "hoist backup ps -q", "");
    assert_eq!(restored_note(&host), "first\n");
}

#[test]
fn services_stop_in_order_for_a_backup_and_all_return() {
    let host = host_with_project(
        r#"
name: shop
x-idle: &idle {image: busybox, init: true, command: sleep 1000}
x-writer: &writer
  <<: *idle
  volumes: ['data:/data']
  pre_stop: [{command: "sh -c 'sleep $$DELAY; hostname >>/data/ends'"}]
services:
  db:
    <<: *writer
    hostname: db
    environment: [DELAY=0]
    command: sh -c 'sleep 1; echo db >>/data/starts; touch /dev/shm/ready; exec sleep 1000'
    healthcheck: {test: test -e /dev/shm/ready, interval: 100ms, retries: 10000}
  migrate: {image: busybox, command: 'true', depends_on: {db: {condition: service_healthy}}}
  web:
    <<: *writer
    hostname: web
    environment: [DELAY=1]
    command: sh -c 'echo web >>/data/starts; exec sleep 1000'
    depends_on: {migrate: {condition: service_completed_successfully}, cache: {condition: service_started}}
  sidecar: {<<: *idle, command: httpd -f -h /etc, network_mode: 'service:db'}
  cache: *idle
volumes: {data: {x-hoist-backup: {to: offsite, mode: stop}}}
"#,
    );
    shell(&host, "hoist compose stop cache; hoist backup run shop_data").ok();
    wait_for_output(&host, "hoist exec shop-web-1 sh -c 'wget -qO /dev/null db/passwd && cat /data/ends'", "web\ndb\n");
    wait_for_output(&host, "hoist exec shop-web-1 cat /data/starts", "db\nweb\ndb\nweb\n");
}

#[test]
fn a_service_returns_although_its_dependency_is_stopped_during_the_backup() {
    let host = host_with_project(
        r#"
name: shop
x-writer: &writer {image: busybox, init: true, command: sleep 1000, volumes: ['data:/data', './w:/w']}
services:
  db:
    <<: *writer
    pre_stop: [{command: "sh -c 'touch /w/ending; until test -e /w/go; do sleep 0.1; done'"}]
    stop_grace_period: 2m
  web: {<<: *writer, depends_on: [db]}
volumes: {data: {x-hoist-backup: {to: offsite, mode: stop}}}
"#,
    );
    shell(&host, "hoist backup run shop_data >/dev/null 2>&1 &").ok();
    assert!(wait_until(|| host.path().join("w/ending").exists()));

    shell(&host, "hoist compose stop db >/dev/null 2>&1 &").ok();
    assert!(wait_until(|| host.daemon_log().contains("no longer awaiting a dependency")));
    host.write("w/go", "");
    wait_for_output(&host, "hoist ps --format '{{.Names}}'", "shop-web-1\n");
}

#[test]
fn a_backup_lets_a_running_migration_complete() {
    let host = host_with_project(
        r#"
name: shop
x-idle: &idle {image: busybox, init: true, command: sleep 1000}
services:
  db: {<<: *idle, volumes: ['data:/data']}
  migrate:
    <<: *idle
    command: sh -c 'echo begin >>/w/log; while test -e /w/hold; do sleep 0.1; done; echo end >>/w/log'
    volumes: ['./w:/w']
    depends_on: [db]
  web: {<<: *idle, depends_on: {migrate: {condition: service_completed_successfully}}}
volumes: {data: {x-hoist-backup: {to: offsite, mode: stop}}}
"#,
    );
    let started = "hoist inspect -f '{{.State.Status}} {{.State.StartedAt}}' shop-db-1";
    let before = shell(&host, started).ok();
    shell(&host, "rm w/log; touch w/hold; hoist up -d >/dev/null 2>&1 &").ok();
    wait_for_output(&host, "cat w/log", "begin\n");

    shell(&host, "{ hoist backup run shop_data; echo $? >code; } >/dev/null 2>&1 &").ok();
    assert!(wait_until(|| host.daemon_log().contains("the backup waits for a container to complete")));
    assert_eq!(shell(&host, started).ok(), before);

    shell(&host, "rm w/hold").ok();
    wait_for_output(&host, "cat code w/log", "0\nbegin\nend\n");
}
