//! What volumes and bind mounts contain, for a container and for `cp`.

use std::fs;

use crate::support::{CommandOutput, TestHost};

/// Returns a host with the image `data`, which has files in `/d`.
fn host() -> TestHost {
    let host = TestHost::new();
    host.busybox();
    host.write("image/Dockerfile", "FROM busybox\nRUN mkdir /d && echo image >/d/f && ln /d/f /d/hard\n");
    host.hoist(&["build", "-q", "-t", "data", "image"]).ok();
    host
}

/// Runs a command line without quoting, in which `$PWD` is the test's directory.
fn hoist(host: &TestHost, line: &str) -> CommandOutput {
    let line = line.replace("$PWD", host.path().to_str().unwrap());
    host.hoist(&line.split(' ').collect::<Vec<_>>())
}

fn copied_out(host: &TestHost, source: &str) -> String {
    hoist(host, &format!("cp {source} copied")).ok();
    let text = fs::read_to_string(host.path().join("copied")).unwrap();
    fs::remove_file(host.path().join("copied")).unwrap();
    text
}

#[test]
fn volume_is_filled_with_hard_links_and_only_before_the_first_start() {
    let mut host = host();
    let script = "stat -c %h /d/* 2>/dev/null; rm -f /d/*";
    assert_eq!(host.hoist(&["run", "--name", "box", "-v", "vol:/d", "data", "sh", "-c", script]).ok(), "2\n2\n");
    host.restart_with(&[]);
    assert_eq!(hoist(&host, "start -a box").ok(), "");
    assert_eq!(hoist(&host, "run --rm -v vol:/d data ls /d").ok(), "f\nhard\n");
    hoist(&host, "volume create -o type=tmpfs -o device=tmpfs memory").ok();
    assert_eq!(hoist(&host, "run --name again -v memory:/d data ls /d").ok(), "f\nhard\n");
    assert_eq!(hoist(&host, "start -a again").ok(), "f\nhard\n");
}

#[test]
fn source_that_is_mounted_read_only_stays_so() {
    let host = host();
    host.write("source/f", "kept");
    hoist(&host, "volume create -o type=none -o o=bind,ro -o device=$PWD/source vol").ok();
    assert!(hoist(&host, "run --name box -v vol:/v busybox rm /v/f").fails(1).contains("Read-only file system"));
    assert!(hoist(&host, "cp source/f box:/v/g").fails(1).contains("read only"));
    assert_eq!(copied_out(&host, "box:/v/f"), "kept");
}

#[test]
fn last_of_several_volumes_from_provides_a_path() {
    let host = host();
    hoist(&host, "create --name one -v first:/d busybox true").ok();
    hoist(&host, "create --name two -v second:/d busybox true").ok();
    hoist(&host, "create --name box --volumes-from one --volumes-from two busybox true").ok();
    assert_eq!(host.hoist(&["inspect", "-f", "{{range .Mounts}}{{.Name}}{{end}}", "box"]).ok(), "second\n");
}

#[test]
fn cp_before_the_first_start_finds_the_volume_filled_and_the_directories_created() {
    let host = host();
    host.write("new", "new\n");
    hoist(&host, "create --name box -v vol:/d -v other:/deep/down -w /work data cat /d/f /d/new /deep/new new").ok();
    assert_eq!(copied_out(&host, "box:/d/f"), "image\n");
    for directory in ["/d/", "/deep/", "/work/"] {
        hoist(&host, &format!("cp new box:{directory}")).ok();
    }
    assert_eq!(hoist(&host, "start -a box").ok(), "image\nnew\nnew\nnew\n");
}

#[test]
fn cp_sees_every_mount_of_a_stopped_container() {
    let host = host();
    host.write("bound/f", "bound");
    host.write("single", "single");
    hoist(&host, "run --rm -v vol:/v busybox mkdir /v/sub").ok();
    let mounts = "--mount src=vol,dst=/top/v,volume-subpath=sub -v $PWD/bound:/top/b -v $PWD/single:/top/b/one";
    hoist(&host, &format!("run --name box -h named --read-only {mounts} busybox touch /top/v/inside")).ok();
    assert_eq!(copied_out(&host, "box:/etc/hostname"), "named\n");
    hoist(&host, "cp box:/top out").ok();
    for (path, text) in [("v/inside", ""), ("b/f", "bound"), ("b/one", "single")] {
        assert_eq!(fs::read_to_string(host.path().join("out").join(path)).unwrap(), text, "{path}");
    }
    hoist(&host, "cp single box:/top/v/").ok();
    assert_eq!(hoist(&host, "run --rm -v vol:/v busybox ls /v/sub").ok(), "inside\nsingle\n");
    assert!(hoist(&host, "cp single box:/top/").fails(1).contains("read only"));
    let mounts = fs::read_to_string(format!("/proc/{}/mounts", host.daemon_pid())).unwrap();
    assert!(!mounts.contains("/bound"), "{mounts}");
}

#[test]
fn cp_writes_through_a_parent_into_mounts_and_fails_only_if_it_needs_a_missing_source() {
    let host = host();
    host.write("bound/f", "");
    host.write("gone/f", "");
    host.write("in/b/new", "new");
    let mounts = "-v $PWD/bound:/top/b --mount type=bind,src=$PWD/gone,dst=/gone";
    hoist(&host, &format!("run --name box {mounts} data true")).ok();
    fs::remove_dir_all(host.path().join("gone")).unwrap();
    hoist(&host, "cp in/. box:/top").ok();
    assert_eq!(fs::read_to_string(host.path().join("bound/new")).unwrap(), "new");
    assert_eq!(copied_out(&host, "box:/d/f"), "image\n");
    // Through a parent too, files would end up below the mount point, or be missing from the copy.
    for command in ["cp in/b/new box:/gone/", "cp in/. box:/", "cp box:/ all"] {
        assert!(hoist(&host, command).fails(1).contains("bind source path does not exist"), "{command}");
    }
}

#[test]
fn owner_of_copied_files_depends_on_the_request() {
    let host = host();
    let file = host.write("owned", "");
    std::os::unix::fs::chown(file, Some(11), Some(12)).unwrap();
    host.other("tar", &["--numeric-owner", "-cf", "owned.tar", "owned"]).ok();
    hoist(&host, "run -d --name box -u 5:6 --stop-signal KILL busybox sleep 1000").ok();
    let owner = || hoist(&host, "exec box stat -c %u:%g /owned").ok();
    for (query, expected) in [("", "11:12\n"), ("&copyUIDGID=true", "5:6\n"), ("&owner=root", "0:0\n")] {
        let url = format!("http://x/containers/box/archive?path=/{query}");
        host.other("curl", &["-fsS", "--unix-socket", host.socket().to_str().unwrap(), "-T", "owned.tar", &url]).ok();
        assert_eq!(owner(), expected, "{query}");
    }
    for (command, expected) in [("cp -a owned box:/", "11:12\n"), ("cp owned box:/", "11:12\n")] {
        hoist(&host, command).ok();
        assert_eq!(owner(), expected, "{command}");
    }
}

#[test]
fn an_empty_subpath_is_filled_from_the_image() {
    let host = host();
    hoist(&host, "run --rm -v vol:/v busybox mkdir /v/sub").ok();
    assert_eq!(hoist(&host, "run --rm --mount src=vol,dst=/d,volume-subpath=sub data cat /d/f").ok(), "image\n");
    assert_eq!(hoist(&host, "run --rm -v vol:/v busybox ls -A /v").ok(), "sub\n");
}

#[test]
fn a_subpath_of_an_image_is_resolved_across_layers() {
    let host = host();
    host.write("more/Dockerfile", "FROM data\nRUN rm /d/hard && echo new >/d/f\nRUN ln -s d /link\n");
    hoist(&host, "build -q -t more more").ok();
    let mount = "--mount type=image,src=more,dst=/m,image-subpath";
    assert_eq!(hoist(&host, &format!("run --rm {mount}=d/f busybox cat /m")).ok(), "new\n");
    assert_eq!(hoist(&host, &format!("run --name box {mount}=link busybox ls /m")).ok(), "f\n");
    assert_eq!(copied_out(&host, "box:/m/f"), "new\n");
    assert!(hoist(&host, &format!("run --rm {mount}=d/hard busybox true")).stderr.contains("cannot access path"));
}

#[test]
fn a_container_keeps_the_image_that_it_mounts() {
    let mut host = host();
    hoist(&host, "create --name box --mount type=image,src=data,dst=/m busybox cat /m/d/f").ok();
    hoist(&host, "image prune -af").ok();
    assert!(hoist(&host, "rmi data").fails(1).contains("is using its referenced image"));
    hoist(&host, "rmi -f data").ok();
    hoist(&host, "builder prune -af").ok();
    host.restart_with(&[]);
    assert_eq!(hoist(&host, "start -a box").ok(), "image\n");
}

#[test]
fn up_pulls_a_mounted_image_and_recreates_the_service_when_it_changes() {
    let mut host = host();
    let name = format!("{}/data", host.registry());
    for command in ["tag data", "push", "rmi"] {
        hoist(&host, &format!("{command} {name}")).ok();
    }
    let mount = format!("{{type: image, source: '{name}', target: /m}}");
    let service = format!("{{image: busybox, command: sleep 1000, init: true, volumes: [{mount}]}}");
    host.write("compose.yaml", &format!("name: shop\nservices:\n  web: {service}\n"));
    let up = || {
        hoist(&host, "compose up -d").ok();
        hoist(&host, "ps -q").ok()
    };
    let first = up();
    assert_eq!(hoist(&host, "exec shop-web-1 cat /m/d/f").ok(), "image\n");
    assert_eq!(up(), first);
    hoist(&host, &format!("tag busybox {name}")).ok();
    assert_ne!(up(), first);
    hoist(&host, "exec shop-web-1 test ! -e /m/d/f").ok();
}
