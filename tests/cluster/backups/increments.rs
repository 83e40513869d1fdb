//! Later backups read only what has changed, and miss nothing.

use std::{fs, path::Path};

use super::{host_without_target, shell};
use crate::support::{TestHost, disk::TestDisk, wait_until};

/// Stores each character of `$1` in a mapped file when a file of that name appears, and removes that. It never syncs.
const MAPPER_SOURCE: &str = r#"
#include <fcntl.h>
#include <sys/mman.h>
#include <unistd.h>
int main(int count, char **arguments) {
    int file = open("/data/mapped", O_RDWR | O_CREAT, 0600);
    if (ftruncate(file, 1)) return 1;
    volatile char *mapped = mmap(0, 1, PROT_READ | PROT_WRITE, MAP_SHARED, file, 0);
    for (char *next = arguments[1]; *next; next++) {
        char name[] = {*next, 0};
        while (access(name, F_OK)) usleep(1000);
        *mapped = *next;
        unlink(name);
    }
    pause();
}
"#;

/// Notes what restic says about a backup, and the size of its copy. Runs the script `before-COMMAND` once, if there is one.
const RESTIC_SPY: &str = r#"command=$7
if [ -e DIR/before-$command ]; then (cd DIR; sh before-$command </dev/null >&2; rm before-$command); fi
[ $command = backup ] || exec RESTIC "$@"
du -sk _data | cut -f1 >DIR/copied
RESTIC "$@" >DIR/said; status=$?; cat DIR/said; exit $status"#;

/// Change times are only trusted after this.
const SETTLE: &str = "sleep 3";

struct SpiedHost(TestHost);

impl SpiedHost {
    /// The volume has the files `note`, `large`, `empty`, `linked` and `second`, and a symbolic link.
    fn new(mount: impl FnOnce(&Path) -> TestDisk) -> (Self, TestDisk) {
        let mut host = host_without_target("{to: offsite}");
        shell(&host, "hoist compose stop").ok();
        host.kill_daemon();
        let disk = mount(&host.data_root().join("volumes"));
        host.start_daemon();

        let restic = shell(&host, "command -v restic").ok();
        let spy = RESTIC_SPY.replace("DIR", &host.path().display().to_string()).replace("RESTIC", restic.trim());
        host.replace_program("restic", &spy);
        shell(&host, "hoist backup target add offsite $PWD/offsite >key; hoist up -d --wait").ok();

        let host = Self(host);
        host.in_volume(
            "head -c 4M /dev/urandom >large; touch empty; echo text >linked; ln linked second; ln -s note soft",
        );
        (host, disk)
    }

    fn data(&self) -> String {
        self.0.data_root().join("volumes/shop_data/_data").display().to_string()
    }

    fn in_volume(&self, script: &str) -> String {
        shell(&self.0, &format!("cd {}; {script}", self.data())).ok()
    }

    /// Makes a backup, and compares it with the volume. Returns how many files restic has not read.
    #[track_caller]
    fn back_up(&self) -> u64 {
        shell(&self.0, "hoist backup run shop_data").ok();
        let restore = "rm -rf out; restic -q -r offsite -p key restore latest --target out >&2";
        let differences = shell(&self.0, &format!("{restore}; rsync -aHXcniO --delete {}/ out/_data/", self.data()));
        assert_eq!(differences.ok(), "");

        let said = fs::read_to_string(self.0.path().join("said")).unwrap();
        let summary: serde_json::Value = serde_json::from_str(said.lines().last().unwrap()).unwrap();
        summary["files_unmodified"].as_u64().unwrap()
    }

    fn has_copied_large_file(&self) -> bool {
        fs::read_to_string(self.0.path().join("copied")).unwrap().trim().parse::<u64>().unwrap() >= 4096
    }

    fn start_mapper(&self, characters: &str) {
        self.0.write("mapper.c", MAPPER_SOURCE);
        let build = format!("cc -static -o {}/mapper mapper.c", self.data());
        shell(&self.0, &format!("{build}; hoist compose exec -d -w /data db /data/mapper {characters}")).ok();
    }

    /// Returns a script that has the mapper store its next character.
    fn store_script(&self, character: char) -> String {
        format!("cd {}; touch {character}; while [ -e {character} ]; do sleep 0.01; done", self.data())
    }

    fn store(&self, character: char) {
        self.in_volume(&format!("touch {character}"));
        assert!(wait_until(|| !fs::exists(format!("{}/{character}", self.data())).unwrap()));
    }
}

fn ext4(directory: &Path) -> TestDisk {
    TestDisk::with_cache(directory, "ext4")
}

fn later_backups_keep_writes_through_mmap(mount: impl FnOnce(&Path) -> TestDisk) {
    let (host, _disk) = SpiedHost::new(mount);
    host.start_mapper("abcd");
    host.store('a');
    host.in_volume(SETTLE);
    assert_eq!(host.back_up(), 0);

    // The page was dirty, and its file's times were old, when the last backup began.
    host.store('b');
    host.back_up();

    // This dirties the page between the sync and the freeze, so that the next write sets no time.
    host.0.write("before-stats", &format!("sleep 2; {}; {SETTLE}", host.store_script('c')));
    assert_eq!(host.in_volume("cat mapped"), "b");
    host.back_up();
    let times = host.in_volume("stat -c '%y %z' mapped");
    host.store('d');

    // The kernel may have written the page back meanwhile, as it does for a clone.
    let is_hidden = host.in_volume("stat -c '%y %z' mapped") == times;
    assert_eq!(host.back_up(), if is_hidden { 0 } else { 6 }, "the write has kept the times: {is_hidden}");
    assert_eq!(host.back_up(), 7);
}

#[test]
fn later_backups_keep_writes_through_mmap_on_ext4() {
    later_backups_keep_writes_through_mmap(ext4);
}

#[test]
fn later_backups_keep_writes_through_mmap_where_files_are_cloned() {
    later_backups_keep_writes_through_mmap(TestDisk::xfs);
}

#[test]
fn later_backups_keep_writes_through_mmap_on_tmpfs() {
    later_backups_keep_writes_through_mmap(|directory| TestDisk::tmpfs(directory, "64m"));
}

#[test]
fn later_backup_copies_unchanged_files_only_if_the_target_lacks_them() {
    let (host, _disk) = SpiedHost::new(ext4);
    host.in_volume(SETTLE);
    let back_up = || (host.back_up(), host.has_copied_large_file());
    assert_eq!(back_up(), (0, true));

    host.in_volume("echo second >note; chmod 600 empty");
    assert_eq!(back_up(), (4, false));

    let restic = "restic -q -r offsite -p key";
    let forget = format!("{restic} forget latest");
    shell(&host.0, &forget).ok();
    assert_eq!(back_up(), (0, true));

    shell(&host.0, &format!("find offsite/data -size +100k -delete; {restic} rebuild-index")).ok();
    assert_eq!(back_up(), (0, true));
    assert_eq!(back_up(), (5, false));

    // If the data vanishes after the check, restic reads a hole in its place.
    let snapshots = shell(&host.0, "hoist backup ls -q").ok();
    host.0.write("before-backup", &format!("find offsite/data -size +100k -delete; {restic} rebuild-index"));
    let why = shell(&host.0, "hoist backup run shop_data").fails(1);
    assert!(why.contains("files from the last backup instead of 5"), "{why}");
    assert_eq!(shell(&host.0, "hoist backup ls -q").ok(), snapshots);
    assert_eq!(back_up(), (0, true));
}
