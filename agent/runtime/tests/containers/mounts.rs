//! The mounts of a container's file system tree.

use std::fs;

use serde_json::json;

use crate::harness::TestBundle;

#[test]
fn bind_mounts_are_writable_or_read_only() {
    let mut bundle = TestBundle::new("cat /in/file /one; echo x > /in/file; echo $?; echo y > /out/new; echo $?");
    let shared = bundle.dir.path().join("shared");
    fs::create_dir(&shared).unwrap();
    fs::write(shared.join("file"), "content\n").unwrap();
    bundle.mount(json!({"destination": "/in", "type": "bind", "source": shared, "options": ["bind", "ro"]}));
    bundle.mount(json!({"destination": "/out", "type": "none", "source": "shared", "options": ["rbind", "rw"]}));
    bundle.mount(json!({"destination": "/one", "type": "bind", "source": shared.join("file"), "options": ["bind"]}));
    let done = bundle.run();
    assert_eq!(done.out, "content\ncontent\n1\n0\n", "{}", done.err);
    assert_eq!(fs::read_to_string(shared.join("new")).unwrap(), "y\n");
}

#[test]
fn mount_attributes_apply_with_and_without_recursion() {
    // A tree with a mount below it, created where only this test sees it.
    let script = "touch /a/f /a/sub/f /b/f /b/sub/f 2>&1 | wc -l; grep -E ' /(a|b)(/sub)? ' /proc/self/mountinfo | \
                  cut -d' ' -f5,6 | sort";
    let mut bundle = TestBundle::new(script);
    let tree = bundle.dir.path().join("tree");
    fs::create_dir_all(tree.join("sub")).unwrap();
    bundle.mount(json!({"destination": "/a", "source": tree, "options": ["rbind", "ro", "nosuid"]}));
    bundle.mount(json!({"destination": "/b", "source": tree, "options": ["rbind", "rro", "rnoexec", "rnoatime"]}));
    bundle.write();
    let inner = bundle.command(&["run", "--bundle", bundle.dir.path().to_str().unwrap(), &bundle.id]);
    let output = std::process::Command::new("unshare")
        .args(["--mount", "sh", "-c", "mount -t tmpfs none \"$0\" && exec \"$@\""])
        .arg(tree.join("sub"))
        .arg(inner.get_program())
        .args(inner.get_args())
        .output()
        .unwrap();
    let text = String::from_utf8_lossy(&output.stdout);
    let expected = "3\n/a ro,nosuid,relatime\n/a/sub rw,relatime\n/b ro,noexec,noatime\n/b/sub ro,noexec,noatime\n";
    assert_eq!(text, expected, "{}", String::from_utf8_lossy(&output.stderr));
}

#[test]
fn tmpfs_applies_options_and_supports_copy_up() {
    let mut bundle = TestBundle::new(
        "stat -f -c %b*%S /t | tr '*' ' ' | awk '{print $1*$2}'; stat -c %a /t; ls /etc; cat /etc/deep/x; stat -c '%u %a' /etc/deep; \
         echo 1 > /r/x; echo $?",
    );
    let etc = bundle.root().join("etc");
    fs::create_dir(etc.join("deep")).unwrap();
    fs::write(etc.join("deep/x"), "kept\n").unwrap();
    std::os::unix::fs::symlink("deep/x", etc.join("link")).unwrap();
    std::os::unix::fs::chown(etc.join("deep"), Some(12), None).unwrap();
    bundle.mount(json!({"destination": "/t", "type": "tmpfs", "source": "x", "options": ["size=128k", "mode=1770"]}));
    bundle.mount(json!({"destination": "/etc", "type": "tmpfs", "source": "x", "options": ["tmpcopyup"]}));
    bundle.mount(json!({"destination": "/r", "type": "tmpfs", "source": "x", "options": ["ro"]}));
    let done = bundle.run();
    assert_eq!(done.out, "131072\n1770\ndeep\nlink\nkept\n12 755\n1\n", "{}", done.err);
}

#[test]
fn tmpfs_inherits_mode_of_mount_point() {
    let mut bundle = TestBundle::new("stat -c %a /data /new/place /tmp");
    fs::set_permissions(bundle.root().join("data"), std::os::unix::fs::PermissionsExt::from_mode(0o2710)).unwrap();
    bundle.mount(json!({"destination": "/data", "type": "tmpfs", "source": "x"}));
    bundle.mount(json!({"destination": "/new/place", "type": "tmpfs", "source": "x", "options": ["tmpcopyup"]}));
    bundle.mount(json!({"destination": "/tmp", "type": "tmpfs", "source": "x", "options": ["mode=1500"]}));
    let done = bundle.run();
    assert_eq!(done.out, "2710\n1777\n1500\n", "{}", done.err);
}

#[test]
fn mount_source_can_be_inside_earlier_mount() {
    let mut bundle = TestBundle::new("cat /final/file /deep/file");
    let shared = bundle.dir.path().join("shared");
    fs::create_dir_all(shared.join("sub")).unwrap();
    fs::write(shared.join("file"), "one\n").unwrap();
    fs::write(shared.join("sub/file"), "two\n").unwrap();
    let root = fs::canonicalize(bundle.root()).unwrap();
    bundle.mount(json!({"destination": "/mnt", "source": shared, "options": ["bind"]}));
    bundle.mount(json!({"destination": root.join("final"), "source": root.join("mnt"), "options": ["rbind"]}));
    bundle.mount(json!({"destination": "/deep", "source": "rootfs/final/sub", "options": ["rbind"]}));
    let done = bundle.run();
    assert_eq!(done.out, "one\ntwo\n", "{}", done.err);
}

#[test]
fn mount_destination_follows_dangling_symlinks() {
    let mut bundle = TestBundle::new("cat /tmp/foo/bar/baz/hosts; ls /tmp/dir");
    let shared = bundle.dir.path().join("shared");
    fs::create_dir(&shared).unwrap();
    fs::write(shared.join("file"), "content\n").unwrap();
    let root = bundle.root();
    std::os::unix::fs::symlink("/tmp/foo/bar", root.join("jump")).unwrap();
    std::os::unix::fs::symlink("/jump/baz/hosts", root.join("etc/hosts")).unwrap();
    std::os::unix::fs::symlink("../tmp/dir", root.join("etc/dir")).unwrap();
    bundle.mount(json!({"destination": "/etc/hosts", "source": shared.join("file"), "options": ["bind"]}));
    bundle.mount(json!({"destination": "/etc/dir", "source": shared, "options": ["bind"]}));
    let done = bundle.run();
    assert_eq!(done.out, "content\nfile\n", "{}", done.err);
}

#[test]
fn mounting_directory_on_file_or_file_on_directory_fails() {
    for (source, target, words) in [
        ("shared", "/etc/passwd", "shared is a directory, and /etc/passwd is a file"),
        ("shared/file", "/data", "file is a file, and /data is a directory"),
    ] {
        let mut bundle = TestBundle::new("true");
        let shared = bundle.dir.path().join("shared");
        fs::create_dir(&shared).unwrap();
        fs::write(shared.join("file"), "").unwrap();
        fs::write(bundle.root().join("etc/passwd"), "").unwrap();
        bundle.mount(json!({"destination": target, "source": source, "options": ["bind"]}));
        let done = bundle.run();
        assert!(done.code == 1 && done.err.contains("not a directory") && done.err.contains(words), "{}", done.err);
    }
}

#[test]
fn mount_points_are_created_in_read_only_rootfs() {
    let mut bundle = TestBundle::new("touch /x; echo $?; touch /new/place/x; echo $?");
    bundle.spec["root"]["readonly"] = json!(true);
    bundle.mount(json!({"destination": "/new/place", "type": "tmpfs", "source": "tmpfs"}));
    assert_eq!(bundle.run().out, "1\n0\n");
}

#[test]
fn masked_and_read_only_paths_are_applied() {
    let script = "cat /proc/kcore | wc -c; ls /sys/firmware | wc -l; echo 0 > /proc/sys/kernel/core_uses_pid; echo $?; \
                  cat /etc/secret | wc -c; ls -A /data | wc -l; touch /data/x; echo $?; touch /tmp/x; echo $?";
    let mut bundle = TestBundle::new(script);
    fs::write(bundle.root().join("etc/secret"), "secret").unwrap();
    fs::write(bundle.root().join("data/secret"), "secret").unwrap();
    let linux = &mut bundle.spec["linux"];
    linux["maskedPaths"].as_array_mut().unwrap().extend([json!("/etc/secret"), json!("/data")]);
    linux["readonlyPaths"].as_array_mut().unwrap().push(json!("/tmp"));
    assert_eq!(bundle.run().out, "0\n0\n1\n0\n0\n1\n1\n");
}

#[test]
fn device_nodes_and_symlinks_are_created() {
    let mut bundle = TestBundle::new(
        "stat -c '%n %t:%T %a' /dev/null /dev/zero /dev/full /dev/random /dev/urandom /dev/tty /dev/mine; \
         for l in fd stdin stdout stderr ptmx; do readlink /dev/$l; done; head -c 3 /dev/zero | wc -c; stat -c %F /dev/pipe",
    );
    bundle.spec["linux"]["devices"] = json!([
        {"path": "/dev/mine", "type": "c", "major": 1, "minor": 5, "fileMode": 0o640, "uid": 3, "gid": 4},
        {"path": "/dev/pipe", "type": "p"},
    ]);
    let expected = "/dev/null 1:3 666\n/dev/zero 1:5 666\n/dev/full 1:7 666\n/dev/random 1:8 666\n/dev/urandom 1:9 666\n\
                    /dev/tty 5:0 666\n/dev/mine 1:5 640\n/proc/self/fd\n/proc/self/fd/0\n/proc/self/fd/1\n/proc/self/fd/2\n\
                    pts/ptmx\n3\nfifo\n";
    let done = bundle.run();
    assert_eq!(done.out, expected, "{}", done.err);
}

#[test]
fn conflicting_device_path_is_an_error() {
    let mut bundle = TestBundle::new("true");
    fs::write(bundle.root().join("data/dev"), "").unwrap();
    bundle.spec["linux"]["devices"] = json!([{"path": "/data/dev", "type": "c", "major": 1, "minor": 5}]);
    let done = bundle.run();
    assert_eq!(done.code, 1);
    assert!(done.err.contains("create device /data/dev: File exists"), "{}", done.err);
}

#[test]
fn ids_of_a_bind_mount_are_mapped() {
    let mut bundle = TestBundle::new("stat -c '%u %g' /data/f; touch /data/new");
    let shared = bundle.dir.path().join("shared");
    fs::create_dir(&shared).unwrap();
    fs::write(shared.join("f"), "").unwrap();
    std::os::unix::fs::chown(shared.join("f"), Some(0), Some(0)).unwrap();
    let map = json!([{"containerID": 0, "hostID": 5000, "size": 1000}]);
    bundle.mount(json!({"destination": "/data", "type": "bind", "source": shared, "options": ["bind", "idmap"],
        "uidMappings": map, "gidMappings": map}));
    let done = bundle.run();
    // The file system's user 0 appears as 5000; the container's user 0 does not exist in the file system.
    assert_eq!(done.out, "5000 5000\n", "{}", done.err);
    assert!(done.err.contains("Value too large"), "{}", done.err);
}

#[test]
fn mapping_ids_on_a_file_system_without_support_names_the_mount() {
    let mut bundle = TestBundle::new("true");
    let map = json!([{"containerID": 0, "hostID": 5000, "size": 1000}]);
    bundle.mount(json!({"destination": "/data", "type": "bind", "source": "/sys/class", "options": ["bind", "idmap"],
        "uidMappings": map, "gidMappings": map}));
    let done = bundle.run();
    assert_ne!(done.code, 0);
    for part in ["map the ids of mount", "Invalid argument", "/data"] {
        assert!(done.err.contains(part), "{}", done.err);
    }
}

#[test]
fn mount_propagation_is_applied() {
    let mut bundle =
        TestBundle::new("grep -E ' (/|/a|/b|/c) ' /proc/self/mountinfo | cut -d' ' -f5,7 | sed 's/:[0-9]*//'");
    let shared = bundle.dir.path().join("shared");
    fs::create_dir(&shared).unwrap();
    for (target, word) in [("/a", "rprivate"), ("/b", "rshared"), ("/c", "runbindable")] {
        bundle.mount(json!({"destination": target, "source": shared, "options": ["rbind", word]}));
    }
    bundle.spec["linux"]["rootfsPropagation"] = json!("shared");
    let done = bundle.run();
    let lines: Vec<&str> = done.out.lines().collect();
    assert!(lines.contains(&"/a -") && lines.contains(&"/c unbindable"), "{}\n{}", done.out, done.err);
    assert!(lines.contains(&"/b shared") && lines.contains(&"/ shared"), "{}", done.out);
}

#[test]
fn invalid_mounts_are_rejected() {
    for (mount, word) in [
        (json!({"destination": "/x"}), "neither a type nor bind"),
        (json!({"destination": "/x", "type": "nosuchfs", "source": "none"}), "nosuchfs"),
        (json!({"destination": "/x", "source": "/tmp", "options": ["bind", "size=5"]}), "unknown option \"size\""),
        (json!({"destination": "/x", "source": "/tmp", "options": ["bind", "sync"]}), "sync"),
        (json!({"destination": "/x", "source": "/tmp", "options": ["bind", "idmap"]}), "idmap"),
        (json!({"destination": "/x", "type": "tmpfs", "source": "x", "options": ["nonsense=1"]}), "nonsense"),
        (json!({"destination": "/proc/self/attr", "type": "tmpfs", "source": "x"}), "proc file system"),
    ] {
        let mut bundle = TestBundle::new("true");
        bundle.mount(mount);
        let done = bundle.run();
        assert_eq!(done.code, 1);
        assert!(done.err.contains(word), "{word}: {}", done.err);
    }
}

#[test]
fn remount_changes_existing_mount() {
    let mut bundle = TestBundle::new("touch /t/x; echo $?; stat -f -c %b*%S /t | tr '*' ' ' | awk '{print $1*$2}'");
    bundle.mount(json!({"destination": "/t", "type": "tmpfs", "source": "x", "options": ["size=64k"]}));
    bundle
        .mount(json!({"destination": "/t", "type": "tmpfs", "source": "x", "options": ["remount", "ro", "size=128k"]}));
    let done = bundle.run();
    assert_eq!(done.out, "1\n131072\n", "{}", done.err);
}

#[test]
fn cgroup_mount_mirrors_host_layout() {
    let mut bundle =
        TestBundle::new("ls /sys/fs/cgroup; cat /proc/self/cgroup; mkdir /sys/fs/cgroup/pids/x /sys/fs/cgroup/x");
    bundle.spec["root"]["readonly"] = json!(true);
    let done = bundle.run();
    assert!(done.out.contains("cgroup.procs") || done.out.contains("memory"), "{}\n{}", done.out, done.err);
    // In its own namespace, the container's cgroup is the root.
    for line in done.out.lines().filter(|line| line.contains(":pids:") || line.starts_with("0::")) {
        assert!(line.ends_with(":/"), "{line}");
    }
    assert!(done.err.contains("Read-only") || done.err.contains("No such file"), "{}", done.err);
}
