//! Unix accounts have the roles that the rules give their names and groups, on a manager and over SSH.

use std::{fs, os::unix::fs::PermissionsExt};

use super::IDLE;
use crate::support::{
    HOIST, busybox_tar,
    machines::{ADMIN, GUARDED, TestMachines},
    wait_until,
};

const RULES: &str = "
projects:
  shop: {deploy: ['@web'], view: [fleet-guarded]}
";

#[test]
fn accounts_have_roles_on_managers_and_none_on_workers() {
    let shared = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).unwrap();
    fs::set_permissions(shared.path(), PermissionsExt::from_mode(0o755)).unwrap();
    fs::hard_link(HOIST, shared.path().join("hoist")).unwrap();
    busybox_tar(&shared.path().join("root.tar"));

    let machines = TestMachines::new(&["m1", "w1"], shared.path());
    let (manager, worker) = (machines.get("m1"), machines.get("w1"));
    for machine in [manager, worker] {
        machine
            .sh(&format!("ln -s /mnt/hoist /usr/local/bin; groupadd web; usermod -aG web {ADMIN}; hoist version"))
            .ok();
    }
    manager.hoist(&format!("swarm init --advertise-addr {}", manager.address())).ok();
    manager.hoist("import /mnt/root.tar busybox").ok();
    let join = manager.hoist("swarm join-token -q worker").ok();
    worker.hoist(&format!("swarm join --token {} m1:2377", join.trim())).ok();

    manager.write("/root/access.yaml", RULES);
    manager.write("/root/queue.yaml", "{unprivileged: true, workers: true}");
    manager.sh("hoist access rules /root/access.yaml; hoist queue rules /root/queue.yaml").ok();

    let write = |setting: &str| format!("echo 'services: {{web: {{{IDLE}, {setting}}}}}' >compose.yaml");
    let over_ssh =
        |user: &str, node: &str, line: &str| machines.on_laptop(&format!("hoist -H ssh://{user}@{node} {line}"));
    machines.on_laptop(&write("")).ok();
    over_ssh(ADMIN, "m1", "compose -p shop up -d").ok();
    over_ssh(ADMIN, "m1", "compose -p shop exec -T web true").ok();
    assert!(over_ssh(GUARDED, "m1", "compose -p shop ps").ok().contains("shop-web-1"));
    assert!(over_ssh(GUARDED, "m1", "compose -p shop stop").fails(1).contains("projects.shop.deploy"));
    assert!(manager.hoist(&format!("audit --user {ADMIN}")).ok().contains("shop"));

    // The queue is no way to a project's images.
    let image = "hoist.invalid/project-shop/web";
    manager.hoist(&format!("tag busybox {image}")).ok();
    let id = manager.hoist("inspect -f {{.Id}} busybox").ok();
    let submit = |user: &str, arguments: &str| over_ssh(user, "m1", &format!("job submit --hold {arguments} true"));
    submit(ADMIN, image).ok();
    submit(GUARDED, "busybox").ok();
    for arguments in [image.to_owned(), format!("--mount type=image,source={image},target=/web busybox")] {
        let refused = submit(GUARDED, &arguments);
        assert!(refused.code != 0 && refused.stderr.contains("projects.shop.run_images"), "{}", refused.stderr);
    }
    assert!(submit(GUARDED, id.trim()).stderr.contains("use the name of the image"));

    manager.write("/root/access.yaml", &RULES.replace("view:", "run_images: [fleet-guarded], view:"));
    manager.hoist("access rules /root/access.yaml").ok();
    submit(GUARDED, image).ok();

    // The rules are checked again at the start.
    manager.write("/root/access.yaml", RULES);
    manager.sh("hoist access rules /root/access.yaml; hoist job release 3").ok();
    assert!(wait_until(|| manager.hoist("job ls").ok().contains("projects.shop.run_images")));
    manager.hoist("job cancel 1 2 3").ok();

    machines.on_laptop(&write("privileged: true")).ok();
    assert!(over_ssh(ADMIN, "m1", "compose -p shop up -d").fails(1).contains("trusted"));

    // The root of a worker can claim any name.
    let as_user = |line: &str| {
        format!("cd /; setpriv --reuid {ADMIN} --regid {ADMIN} --init-groups env HOME=/home/{ADMIN} {line}")
    };
    let project = "curl -s --unix-socket /run/hoist/jobs.sock http://x/hoist/v1/projects/shop";
    assert!(manager.sh(&as_user(project)).ok().contains("shop_web"));
    assert!(!worker.sh(&as_user(project)).ok().contains("shop_web"));

    // The queue works as before, and a token uses it as the account of its name.
    let token = manager.hoist(&format!("token create {ADMIN}")).ok();
    assert!(wait_until(|| worker.sh(&as_user("hoist job submit --hold busybox true")).code == 0));
    manager.sh(&format!("HOIST_TOKEN={} hoist job submit --hold busybox true", token.trim())).ok();
    assert_eq!(manager.hoist("job ls --format {{.User}}").ok(), format!("{ADMIN}\n{ADMIN}\n"));

    manager.sh(&format!("gpasswd -d {ADMIN} web")).ok();
    assert!(wait_until(|| manager.sh(&as_user("hoist access show")).stdout.contains("none")));
}
