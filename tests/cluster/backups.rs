//! Backups with the real restic, of real databases.

mod coverage;
mod drills;
mod increments;
mod jobs;
mod keeping;

use std::{fs, path::Path};

use crate::support::lab::TestLab;
use crate::support::{
    CommandOutput, HOIST, TestHost,
    disk::TestDisk,
    postgres, run,
    shop::{DATABASE_YAML, ShopLab},
    wait_until,
    webhook::Webhook,
};

const BUSY_DATABASES_YAML: &str = r#"
name: shop
services:
  db:
    image: postgres
    stop_signal: SIGINT
    volumes: ['data:/var/lib/postgresql/data']
  load:
    image: postgres
    init: true
    environment: {PGHOST: db}
    volumes: ['data:/var/lib/postgresql/data']
    entrypoint: [sh, -c]
    command:
      - |
        until pgbench -i; do sleep 0.5; done
        pgbench -n -c 2 -R 200 -T 1000 &
        echo 'pragma journal_mode = wal; create table rows (id integer primary key, text); create index texts on rows (text);' |
          sqlite3 $$PGDATA/rows.db
        while :; do echo 'insert into rows (text) values (hex(randomblob(500)));'; sleep 0.01; done | sqlite3 $$PGDATA/rows.db
volumes: {data: {}}
"#;

/// Recovers both databases, and prints whether they are consistent.
const CHECK_DATABASES: &str = "sqlite3 $PGDATA/rows.db 'pragma integrity_check; select count(*) > 0 from rows'
rm $PGDATA/postmaster.pid; postgres -F >&2 &
for _ in $(seq 300); do pg_isready -q && break; sleep 0.1; done
psql -Atc 'select (select sum(abalance) from pgbench_accounts) = (select sum(delta) from pgbench_history)'";

/// Runs a script in which `hoist` is the program under test.
fn shell(host: &TestHost, script: &str) -> CommandOutput {
    let path = format!("{}:{}", Path::new(HOIST).parent().unwrap().display(), std::env::var("PATH").unwrap());
    run(host.command("sh").env("PATH", path).args(["-ec", script]))
}

fn busy_databases_restore(host: &TestHost) {
    host.hoist(&postgres::import_arguments(host.path(), "postgres").iter().map(String::as_str).collect::<Vec<_>>())
        .ok();
    host.write("compose.yaml", BUSY_DATABASES_YAML);
    shell(host, "hoist up -d; hoist backup target add offsite $PWD/offsite").ok();
    let is_busy = "hoist compose exec -T db sh -ec 'test -s $PGDATA/rows.db-wal; psql -Atc \"select count(*) > 20 from pgbench_history\"'";
    assert!(wait_until(|| shell(host, is_busy).stdout == "t\n"), "{}", shell(host, "hoist compose logs").stdout);
    for _ in 0..std::env::var("HOIST_BACKUP_ROUNDS").map_or(2, |rounds| rounds.parse().unwrap()) {
        shell(host, "hoist backup run shop_data; hoist backup restore shop_data --as copy").ok();
        let checked = host.hoist(&[
            "run",
            "--rm",
            "-v",
            "copy:/var/lib/postgresql/data",
            "postgres",
            "sh",
            "-ec",
            CHECK_DATABASES,
        ]);
        assert_eq!(checked.stdout, "ok\n1\nt\n", "{}", checked.stderr);
        host.hoist(&["volume", "rm", "copy"]).ok();
    }
    assert_eq!(shell(host, "hoist ps --format '{{.State}}'; hoist down -v").ok(), "running\nrunning\n");
}

#[test]
fn backups_of_busy_databases_restore() {
    busy_databases_restore(&TestHost::new());
}

#[test]
fn backups_of_busy_databases_restore_where_files_are_cloned() {
    let mut host = TestHost::new();
    host.kill_daemon();
    let _disk = TestDisk::xfs(&host.data_root().join("volumes"));
    host.start_daemon();
    busy_databases_restore(&host);
}

fn host_with_notes(backup: &str) -> TestHost {
    let host = host_without_target(backup);
    shell(&host, "hoist backup target add offsite $PWD/offsite >key").ok();
    host
}

fn host_with_project(file: &str) -> TestHost {
    let host = TestHost::new();
    host.busybox();
    host.write("compose.yaml", file);
    shell(&host, "hoist backup target add offsite $PWD/offsite >key; hoist up -d --wait").ok();
    host
}

fn write_note(host: &TestHost, text: &str) {
    shell(host, &format!("hoist compose exec -T db sh -c 'echo {text} >/data/note'")).ok();
}

#[track_caller]
fn restored_note(host: &TestHost) -> String {
    shell(host, "hoist backup restore shop_data --as copy").ok();
    shell(host, "hoist run --rm -v copy:/data busybox cat /data/note; hoist volume rm copy >&2").ok()
}

fn host_without_target(backup: &str) -> TestHost {
    let host = TestHost::new();
    host.busybox();
    let service = "db: {image: busybox, init: true, command: sleep 1000, volumes: ['data:/data']}";
    host.write(
        "compose.yaml",
        &format!("name: shop\nservices:\n  {service}\nvolumes:\n  data: {{x-hoist-backup: {backup}}}\n"),
    );
    let warning = shell(&host, "hoist up -d --wait; hoist compose exec -T db sh -c 'echo first >/data/note'").stderr;
    assert!(warning.contains("hoist backup target add offsite"), "{warning}");
    host
}

#[test]
fn a_restore_keeps_what_it_replaces_and_restic_alone_can_do_it() {
    let host = host_with_notes("{to: offsite, keep: {last: 2}}");
    let note = |volume: &str| shell(&host, &format!("hoist run --rm -v {volume}:/data busybox cat /data/note")).ok();
    for text in ["second", "third", "fourth"] {
        // Times are listed in whole seconds, so they only tell backups apart that begin in different ones.
        shell(&host, "hoist backup run shop_data; sleep 1").ok();
        write_note(&host, text);
    }
    let times = shell(&host, "hoist backup ls --format '{{.Time}}'").ok();
    assert_eq!(times.lines().count(), 3, "recent ones stay, whatever keep says: {times}");
    shell(&host, &format!("hoist backup restore shop_data --at {} --as older", times.lines().nth(1).unwrap())).ok();
    assert_eq!(note("older"), "second\n");
    assert!(shell(&host, "hoist backup restore shop_data --as older").fails(1).contains("older"));
    assert!(shell(&host, "hoist backup restore shop_data").fails(1).contains("is in use"));

    let said = shell(&host, "hoist compose stop; hoist backup restore shop_data").ok();
    let kept = said.split_whitespace().find(|word| word.starts_with('/')).unwrap();
    assert_eq!([note("shop_data"), fs::read_to_string(format!("{kept}/note")).unwrap()], ["third\n", "fourth\n"]);

    let alone =
        "restic -q -r offsite -p key restore latest --tag volume=shop_data --target out >&2; cat out/_data/note";
    assert_eq!(shell(&host, &format!("hoist backup check >&2; {alone}")).ok(), "third\n");
    shell(&host, "for pack in offsite/data/*/*; do printf damage | dd of=$pack conv=notrunc; done").ok();
    shell(&host, "hoist backup check").fails(1);
}

/// Backs up to an address, and restores with Hoist and with restic alone, which knows it as `repository`.
fn remote_target_works(host: &TestHost, variables: &str, address: &str, repository: &str) {
    let script = format!(
        "export {variables}; hoist backup target add offsite {address} >key
        {{ hoist backup run shop_data; hoist backup check; hoist backup restore shop_data --as copy
        restic -r {repository} -p key check --read-data
        restic -r {repository} -p key restore latest --tag volume=shop_data --target out; }} >&2
        cat out/_data/note; hoist run --rm -v copy:/data busybox cat /data/note"
    );
    assert_eq!(shell(host, &script).ok(), "first\nfirst\n");
}

#[test]
fn backups_go_to_an_ssh_server() {
    let mut host = host_without_target("{to: offsite}");
    let path = host.path().display().to_string();
    shell(&host, "ssh-keygen -q -t ed25519 -N '' -f id").ok();
    host.write("sshd", &format!("HostKey {path}/id\nAuthorizedKeysFile {path}/id.pub\nStrictModes no\nPidFile none\nUsePAM yes\nSubsystem sftp internal-sftp\n"));
    // sshd needs an empty directory in /run, which only it gets to see.
    let sshd = format!("mount -t tmpfs run /run && mkdir /run/sshd && exec /usr/sbin/sshd -D -f {path}/sshd");
    host.serve(&["unshare", "--mount", "sh", "-c", &sshd], 22);
    host.replace_program("ssh", &format!("exec /usr/bin/ssh -F none -i {path}/id -o StrictHostKeyChecking=no -o UserKnownHostsFile={path}/hosts \"$@\""));
    remote_target_works(
        &host,
        "PATH=$PWD/stand-ins:$PATH",
        &format!("ssh://root@127.0.0.1{path}/offsite"),
        &format!("sftp:root@127.0.0.1:{path}/offsite"),
    );
}

#[test]
#[ignore = "needs SeaweedFS: tests/run --s3"]
fn backups_go_to_an_object_store() {
    let mut host = host_without_target("{to: offsite}");
    let identity = serde_json::json!({"name": "lab", "credentials": [{"accessKey": "lab", "secretKey": "secret"}], "actions": ["Admin", "Read", "Write", "List"]});
    host.write("s3.json", &serde_json::json!({ "identities": [identity] }).to_string());
    host.serve(
        &[
            "weed",
            "server",
            "-dir=.",
            "-ip=127.0.0.1",
            "-master.telemetry=false",
            "-master.volumeSizeLimitMB=16",
            "-s3",
            "-s3.config=s3.json",
        ],
        8333,
    );
    let address = "s3+http://127.0.0.1:8333/backups";
    shell(
        &host,
        &format!("AWS_ACCESS_KEY_ID=lab AWS_SECRET_ACCESS_KEY=wrong hoist backup target add offsite {address}"),
    )
    .fails(1);
    remote_target_works(
        &host,
        "AWS_ACCESS_KEY_ID=lab AWS_SECRET_ACCESS_KEY=secret",
        address,
        "s3:http://127.0.0.1:8333/backups",
    );
}

#[test]
fn a_service_can_be_stopped_for_its_backup() {
    let host = TestHost::new();
    host.busybox();
    let command = "sh -c 'trap \"echo closed >/data/note; exit\" TERM; echo open >/data/note; sleep 1000 & wait'";
    let service = format!("db:\n    image: busybox\n    command: {command}\n    volumes: ['data:/data']");
    host.write(
        "compose.yaml",
        &format!(
            "name: shop\nservices:\n  {service}\nvolumes:\n  data: {{x-hoist-backup: {{to: offsite, mode: stop}}}}\n"
        ),
    );
    let is_open = || shell(&host, "hoist compose exec -T db cat /data/note").stdout == "open\n";
    shell(&host, "hoist backup target add offsite $PWD/offsite; hoist up -d --wait").ok();
    assert!(wait_until(is_open));
    shell(&host, "hoist backup run shop_data; hoist backup restore shop_data --as copy").ok();
    assert_eq!(shell(&host, "hoist run --rm -v copy:/data busybox cat /data/note").ok(), "closed\n");
    assert!(wait_until(is_open));
}

#[test]
fn labels_of_a_plain_volume_choose_its_target() {
    let host = TestHost::new();
    assert!(
        shell(&host, "hoist volume create --label hoist.backup.keep.daily=7 plain").fails(1).contains("to is required")
    );
    shell(&host, "for name in near far; do hoist backup target add $name $PWD/$name; done").ok();
    shell(&host, "hoist volume create --label hoist.backup.to=far plain").ok();
    assert!(wait_until(|| shell(&host, "hoist backup run plain").code == 0));
    assert_eq!(shell(&host, "hoist backup ls --format '{{.Volume}} {{.Target}}'").ok(), "plain far\n");
}

#[test]
fn containers_thaw_if_the_daemon_dies_during_a_backup() {
    let mut host = host_with_notes("{to: offsite}");
    // Files that have just changed are read again while the container is frozen.
    shell(&host, "hoist compose exec -T db dd if=/dev/urandom of=/data/large bs=1M count=64").ok();
    shell(&host, "hoist compose exec -d db sh -c 'while :; do echo >>/data/large; sleep 0.01; done'").ok();
    let size = |host: &TestHost| {
        crate::support::observed(fs::metadata(host.data_root().join("volumes/shop_data/_data/large")).unwrap().len())
    };
    let daemon = host.daemon_pid();
    let script = format!(
        "timeout 100 sh -c 'while hoist backup run shop_data; do :; done' >/dev/null 2>&1 &
        timeout 100 sh -c 'until pgrep -P {daemon} -f ^hoist-thaw; do :; done'; kill -KILL {daemon}"
    );
    shell(&host, &script).ok();
    let before = size(&host);
    assert!(wait_until(|| size(&host) > before + 5));
    host.kill_daemon();
    host.start_daemon();
}

#[test]
fn a_dump_is_stored_only_if_its_command_succeeds() {
    let host = host_with_notes("{to: offsite, keep: {last: 1}, dump: {service: db, command: cat /data/note}}");
    shell(&host, "hoist backup run shop_data; hoist compose exec -T db rm /data/note").ok();
    let why = shell(&host, "hoist backup run shop_data").fails(1);
    assert!(why.contains("exited with 1") && why.contains("/data/note"), "{why}");
    assert!(shell(&host, "hoist backup restore shop_data").fails(1).contains("--as"));
    let restore = "hoist backup restore shop_data --as dump >&2; hoist run --rm -v dump:/data busybox cat /data/dump";
    assert_eq!(shell(&host, restore).ok(), "first\n");
}

#[test]
fn a_scheduled_backup_that_fails_is_reported_and_removes_nothing() {
    let lab = TestLab::with_config(
        &serde_json::json!({"metrics-addr": "0.0.0.0:9323"}),
        &["--managers", "1", "--workers", "1"],
    );
    let shop = ShopLab::in_lab(lab);
    let (webhook, metrics) =
        (Webhook::start(&shop), || shop.shell("m1", "curl -s http://10.213.0.1:9323/metrics").ok());
    shop.shell(
        "m1",
        &format!(
            "hoist notify add ops {}/ops --on backup; hoist backup target add offsite $PWD/offsite >key",
            webhook.url
        ),
    )
    .ok();
    let scheduled = |cron: &str| {
        DATABASE_YAML.replace(
            "{data: {}}",
            &format!("{{data: {{x-hoist-backup: {{to: offsite, cron: '{cron}', keep: {{last: 1}}}}}}}}"),
        )
    };
    shop.up(&scheduled("@yearly")).ok();
    let (rows, task) = (shop.rows(), shop.m1("service ps -q shop_db").ok());
    shop.m1("backup run shop_data").ok();
    let first = shop.m1("backup ls -q").ok();

    shop.shell("m1", "mv offsite unplugged").ok();
    shop.up(&scheduled("* * * * *")).ok();
    assert_eq!(shop.m1("service ps -q shop_db").ok(), task, "a new schedule restarts nothing");
    // It may take a minute until the schedule is due.
    assert!((0..2).any(|_| wait_until(|| !webhook.titles("/ops").is_empty())));
    assert!(
        webhook.titles("/ops")[0].contains("backup of volume shop_data has failed"),
        "{:?}",
        webhook.titles("/ops")
    );
    assert!(metrics().contains("hoist_backup_problem{volume=\"shop_data\"} 1"), "{}", metrics());

    shop.up(&scheduled("@yearly")).ok();
    shop.shell("m1", "mv unplugged offsite").ok();
    let why = shop.shell("m1", "echo wrong | hoist backup target add other $PWD/offsite --key-stdin").fails(1);
    assert!(why.contains("wrong password"), "{why}");
    assert_eq!(shop.m1("backup ls -q").ok(), first);
    shop.m1("backup run shop_data").ok();
    assert!(wait_until(|| webhook.titles("/ops").len() == 2));
    assert!(metrics().contains("hoist_backup_problem{volume=\"shop_data\"} 0"));
    assert_eq!(shop.rows(), rows);
}

#[test]
fn an_archive_is_imported_whole_or_not_at_all() {
    let host = TestHost::new();
    host.busybox();
    let fill = "head -c 300000 /dev/urandom >a; ln a b; ln -s /etc c; mkdir d; chown 7:8 a .; chmod 750 .; touch /tmp/filled; exec sleep 1000";
    shell(&host, &format!("hoist run -d --init --name user -v data:/data -w /data busybox sh -c '{fill}'")).ok();
    assert!(wait_until(|| host.hoist(&["exec", "user", "test", "-e", "/tmp/filled"]).code == 0));
    shell(&host, "hoist volume export data >data.tar; gzip <data.tar | hoist volume import copy").ok();
    let describe = |volume: &str| {
        shell(
            &host,
            &format!(
                "hoist run --rm -v {volume}:/data -w /data busybox sh -c 'md5sum a; stat -c \"%N %a %u %g %h\" . *'"
            ),
        )
        .ok()
    };
    assert_eq!(describe("copy"), describe("data"));

    shell(&host, "hoist volume import copy <data.tar").fails(1);
    for broken in ["head -c 100000 data.tar", "true", "echo text"] {
        assert!(shell(&host, &format!("{broken} | hoist volume import broken")).fails(1).contains("cannot import"));
    }
    shell(&host, "hoist volume export missing -o missing.tar").fails(1);
    assert_eq!(shell(&host, "hoist volume ls -q; test ! -e missing.tar").ok(), "copy\ndata\n");
}
