//! Secrets and configs from files on the daemon's own machine.

use std::{fs, os::unix::fs::PermissionsExt, path::PathBuf};

use super::{as_docker::project, files::leave_legacy_volume};
use crate::support::{TestHost, wait_until};

fn write_with_mode(host: &TestHost, name: &str, text: &str, mode: u32) -> PathBuf {
    let path = host.write(name, text);
    fs::set_permissions(&path, fs::Permissions::from_mode(mode)).unwrap();
    path
}

#[test]
fn private_secret_stays_private_and_its_service_reads_every_edit() {
    let host = project(
        "services:
  root: {IDLE, secrets: [key]}
  user: {IDLE, secrets: [key], user: '33'}
  weak: {IDLE, secrets: [key], cap_drop: [ALL]}
  open: {IDLE, secrets: [{source: key, mode: 0444}]}
  drop: {IDLE, secrets: [key], entrypoint: /entry, build: .}
secrets: {key: {file: key}}",
    );
    write_with_mode(&host, "entry", "#!/bin/sh\nif false; then\nexec gosu 44 \"$0\" \"$@\"\nfi\nexec \"$@\"\n", 0o755);
    host.write("Dockerfile", "FROM busybox\nCOPY entry /\n");
    let key = write_with_mode(&host, "key", "first\n", 0o600);
    std::os::unix::fs::chown(&key, Some(1000), Some(1000)).unwrap();
    host.hoist(&["up", "-d", "--build"]).ok();

    fs::write(&key, "new\n").unwrap();
    let script = "stat -c '%a %u' /run/secrets/key; cat /run/secrets/key";
    let seen = |service| host.hoist(&["compose", "exec", service, "sh", "-c", script]).ok();
    for (service, expected) in
        [("root", "600 1000"), ("user", "600 33"), ("weak", "600 0"), ("open", "444 0"), ("drop", "600 44")]
    {
        assert_eq!(seen(service), format!("{expected}\nnew\n"), "{service}");
    }
    assert_eq!(host.hoist(&["compose", "run", "--rm", "user", "sh", "-c", script]).ok(), "600 33\nnew\n");

    let bound = host.hoist(&["inspect", "-f", "{{range .HostConfig.Mounts}}{{.Source}}{{end}}", "p-root-1"]).ok();
    assert_eq!(bound.trim(), key.to_str().unwrap());

    let pid = host.hoist(&["inspect", "-f", "{{.State.Pid}}", "p-user-1"]).ok();
    let mounted = format!("/proc/{}/root/run/secrets/key", pid.trim());
    fs::write(&key, "unprompted\n").unwrap();
    assert!(wait_until(|| fs::read_to_string(&mounted).unwrap() == "unprompted\n"));

    let other = host.write("other", "not for the container\n");
    fs::remove_file(&key).unwrap();
    std::os::unix::fs::symlink(other, &key).unwrap();
    assert_eq!(seen("user"), "600 33\nunprompted\n");
}

#[test]
fn secret_of_a_legacy_project_stays_readable_by_all() {
    let host = project("services: {app: {IDLE, secrets: [key]}}\nsecrets: {key: {file: key}}");
    write_with_mode(&host, "key", "private\n", 0o600);
    leave_legacy_volume(&host, "p");

    let script = "stat -c %a /run/secrets/key";
    assert_eq!(host.hoist(&["compose", "run", "--rm", "app", "sh", "-c", script]).ok(), "444\n");
}

#[test]
fn directories_large_files_and_passwd_are_mounted() {
    let host = project(
        "services: {app: {IDLE, user: '33', secrets: [certs], configs: [large, {source: users, target: /etc/passwd}]}}
secrets: {certs: {file: certs}}
configs: {large: {file: large}, users: {content: 'web:x:33:33::/srv:/bin/sh'}}",
    );
    host.write("certs/one", "certificate\n");
    host.write("large", &"x".repeat(2_000_000));
    host.hoist(&["up", "-d"]).ok();

    let script = "cat /run/secrets/certs/one; wc -c </large; echo $HOME";
    for command in ["exec", "run"] {
        assert_eq!(host.hoist(&["compose", command, "app", "sh", "-c", script]).ok(), "certificate\n2000000\n/srv\n");
    }
}
