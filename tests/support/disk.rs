//! File systems of a test's own.

use std::{
    path::{Path, PathBuf},
    process::Command,
};

use super::run;

/// A file system in place of a directory, with its files. It is mounted as long as this value exists.
pub struct TestDisk(PathBuf);

impl TestDisk {
    pub fn tmpfs(directory: &Path, size: &str) -> Self {
        Self::mount(directory, &format!("mount -t tmpfs -o size={size} tmpfs $0"))
    }

    /// XFS can clone files.
    pub fn xfs(directory: &Path) -> Self {
        Self::mount(directory, "truncate -s 4G $0.xfs; mkfs.xfs -q $0.xfs; mount -o loop $0.xfs $0; rm $0.xfs")
    }

    /// A loop device with `ext4` or `xfs`, which can lose what has not been synced.
    pub fn with_cache(directory: &Path, file_system: &str) -> Self {
        let make = format!("truncate -s 4G $0.disk; mkfs.{file_system} -q $0.disk; mount -o loop $0.disk $0");
        let disk = Self::mount(directory, &make);
        disk.shell("sync -f $0");
        disk
    }

    /// Lets nothing reach the device any more, not even the journal. This works for ext4 too.
    pub fn cut_power(&self) {
        self.shell("xfs_io -x -c shutdown $0");
    }

    /// Mounts what had reached the device. That takes a copy, since other tests' namespaces may still hold the device.
    pub fn restore_power(&self) {
        self.shell(
            "options=loop$(findmnt -no FSTYPE $0 | sed -n s/xfs/,nouuid/p)
            cp --sparse=always $0.disk $0.copy; mv $0.copy $0.disk; umount -cl $0; mount -o $options $0.disk $0",
        );
    }

    fn shell(&self, script: &str) {
        run(Command::new("sh").args(["-ec", script]).arg(&self.0)).ok();
    }

    /// Hoist takes an unknown FUSE for a file system that other machines can mount too.
    pub fn fuse(directory: &Path) -> Self {
        Self::mount(directory, "mkdir $0.files; bindfs $0.files $0")
    }

    /// A FUSE that calls itself mergerfs, with which home servers pool their disks.
    pub fn pool(directory: &Path) -> Self {
        Self::mount(directory, "mkdir $0.files; bindfs -o subtype=mergerfs $0.files $0")
    }

    fn mount(directory: &Path, command: &str) -> Self {
        let script = format!("mv $0 $0.kept; mkdir $0; {command}; cp -a $0.kept/. $0; rm -r $0.kept");
        let disk = Self(directory.to_owned());
        disk.shell(&script);
        disk
    }

    /// Returns the block device that has the file system.
    pub fn device(&self) -> String {
        run(Command::new("findmnt").args(["--noheadings", "--output", "SOURCE"]).arg(&self.0)).ok().trim().to_owned()
    }

    pub fn grow(&self, size: &str) {
        run(Command::new("mount").args(["-o", &format!("remount,size={size}")]).arg(&self.0)).ok();
    }
}

impl Drop for TestDisk {
    fn drop(&mut self) {
        let _ = Command::new("umount").arg("-l").arg(&self.0).status();
    }
}
