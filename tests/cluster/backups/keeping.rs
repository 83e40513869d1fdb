//! Which backups stay, and that one readable copy is enough.

use super::{host_with_notes, host_without_target, restored_note, shell, write_note};
use crate::support::{TestHost, disk::TestDisk};

/// Makes a backup, and gives it a day of January 2020.
fn back_up_long_ago(host: &TestHost, day: u32) {
    let script = format!(
        "id=$(hoist backup run shop_data | grep -o 'Stored as [0-9a-f]*' | cut -d' ' -f3)
        moment=$(restic -r offsite -p key snapshots --json $id | grep -o 'moment=[^\"]*')
        restic -r offsite -p key tag --remove $moment --add moment=2020-01-0{day}T03:00:00Z $id"
    );
    shell(host, &script).ok();
}

fn old_days(host: &TestHost) -> String {
    shell(host, "hoist backup ls --format '{{.Time}}' | sed -n 's/^2020-01-0\\(.\\).*/\\1/p' | sort | xargs").ok()
}

#[test]
fn only_a_good_backup_removes_others_and_only_old_ones_of_its_own_cluster() {
    let host = host_with_notes("{to: offsite, keep: {last: 1}}");
    back_up_long_ago(&host, 1);

    let spare = host_without_target("{to: offsite, keep: {last: 1}}");
    let there = host.path().display();
    shell(&spare, &format!("hoist backup target add offsite {there}/offsite --key-stdin <{there}/key")).ok();
    write_note(&spare, "rehearsal");
    shell(&spare, "hoist backup run shop_data").ok();
    assert_eq!(old_days(&host), "1\n");

    let emptied = shell(&host, "hoist compose exec -T db rm /data/note; hoist backup run shop_data");
    assert!(emptied.stderr.contains("--accept"), "{emptied:?}");
    assert_eq!(old_days(&host), "1\n");
    assert_eq!(restored_note(&host), "first\n");

    write_note(&host, "second");
    shell(&host, "hoist backup run shop_data").ok();
    assert_eq!(old_days(&host), "\n");
    assert_eq!(shell(&host, "hoist backup ls --format '{{.State}}'").ok(), "stored\nsuspect\nstored\n");
}

#[test]
fn a_backup_of_an_earlier_release_is_restored_and_never_removed() {
    let host = host_with_notes("{to: offsite, keep: {last: 1}}");
    let store =
        "restic -r offsite -p key backup --host hoist --time '2020-01-02 03:00:00' --tag volume=shop_data _data";
    shell(&host, &format!("mkdir _data; echo early >_data/note; {store}")).ok();
    assert_eq!(restored_note(&host), "early\n");

    shell(&host, "hoist backup run shop_data").ok();
    assert_eq!(old_days(&host), "2\n");
}

#[test]
fn a_restore_needs_no_space_in_its_target_and_no_other_target() {
    let host = host_with_notes("{to: offsite}");
    let _disk = TestDisk::tmpfs(&host.path().join("offsite"), "4m");
    shell(&host, "hoist backup run shop_data; hoist backup target add gone $PWD/gone; rm -r gone").ok();

    shell(&host, "! cat /dev/zero >offsite/filler").ok();
    assert_eq!(restored_note(&host), "first\n");

    shell(&host, "mount -o remount,ro offsite; hoist backup target rm offsite").ok();
    shell(&host, "hoist backup target add offsite $PWD/offsite --key-stdin <key").ok();
    assert_eq!(restored_note(&host), "first\n");
    assert_eq!(shell(&host, "hoist backup target key offsite").ok(), shell(&host, "cat key").ok());
}

#[test]
fn a_dump_that_fails_in_a_pipe_is_no_backup() {
    let host = host_with_notes("{to: offsite, dump: {service: db, command: 'cat /data/missing | gzip'}}");
    assert!(shell(&host, "hoist backup run shop_data").fails(1).contains("/data/missing"));
    assert_eq!(shell(&host, "hoist backup ls -q").ok(), "");
}
