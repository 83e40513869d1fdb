//! `hoist node add`

use std::{collections::BTreeSet, thread, time::Duration};

use super::{Fleet, addresses};
use crate::support::{
    CommandOutput,
    machines::{ADMIN, GUARDED, SUDO_PASSWORD, TestMachine},
};

/// Runs a command on the laptop, and collects the command lines that the processes of all machines have meanwhile.
fn watch_processes(fleet: &Fleet, line: &str, input: &str) -> (CommandOutput, BTreeSet<String>) {
    let mut command = fleet.machines.start_on_laptop(line, input);
    let mut seen = BTreeSet::new();
    while !command.has_exited() {
        seen.extend(fleet.machines.iter().flat_map(TestMachine::command_lines));
        thread::sleep(Duration::from_millis(30));
    }
    (command.finish(), seen)
}

#[track_caller]
fn assert_reported(errors: &str, machine: &str, words: &str) {
    assert!(errors.lines().any(|line| line.contains(machine) && line.contains(words)), "{machine}, {words}:\n{errors}");
}

#[test]
fn three_machines_with_only_sshd_become_a_cluster_with_two_commands() {
    let fleet = Fleet::new(&["m1", "m2", "m3", "jump"]);
    let laptop = fleet.machines.laptop();
    fleet.machine("m3").block(&format!("ip saddr {}", laptop.address()));
    laptop.write(&format!("/home/{ADMIN}/.ssh/config"), "Host m3\n  ProxyJump jump\n");

    let first = format!("hoist node add --init prod --from /mnt/one {}", addresses(&["m1"]));
    assert!(fleet.machines.on_laptop(&first).fails(1).contains("--yes"));
    fleet.machines.on_laptop(&format!("{first} --dry-run")).ok();
    assert!(!fleet.machine("m1").path("/usr/local/bin/hoist").exists());
    fleet.machines.on_laptop(&format!("{first} --yes")).ok();

    let set_rules = format!("echo 'admins: [{ADMIN}]' >rules.yaml && hoist -c prod queue rules rules.yaml");
    fleet.machines.on_laptop(&set_rules).ok();

    // Without --from, the others get the release that the first machine has stored.
    let others = format!("ssh://{GUARDED}@m2 {}", addresses(&["m3"]));
    let second = format!("hoist -c prod node add --yes --role manager --label room=a --sudo-password-stdin {others}");
    let (added, command_lines) = watch_processes(&fleet, &second, &format!("{SUDO_PASSWORD}\n"));
    let printed = format!("{}{}", added.stdout, added.stderr);
    added.ok();

    fleet.wait_for_nodes(&["m1", "m2", "m3"]);
    assert_eq!(fleet.nodes("{{.ManagerStatus}}"), ["Leader", "Reachable", "Reachable"]);
    assert!(["m1", "m2", "m3"].iter().all(|name| fleet.runs(name, "one")));
    let labels = fleet.hoist("node inspect -f '{{.Spec.Labels.room}} {{index .Spec.Labels \"hoist.ssh\"}}' m2").ok();
    assert_eq!(labels, format!("a ssh://{GUARDED}@m2\n"));

    let token = fleet.hoist("swarm join-token -q manager").ok();
    let token_secret = token.trim().rsplit('-').next().unwrap();
    assert!(command_lines.iter().any(|line| line.starts_with("sudo ")), "{command_lines:#?}");
    assert!(fleet.machine("m2").read("/var/log/sudo.log").contains("COMMAND="));

    let logs = fleet.machines.iter().map(|machine| {
        machine
            .sh("find /var/log /run /var/lib/hoist-releases -name '*.log' -exec cat {} + | tr -cd '[:print:]\\n'")
            .stdout
    });
    for text in command_lines.into_iter().chain(logs).chain([printed]) {
        assert!(!text.contains(token_secret) && !text.contains("horse"), "a secret is in: {text}");
    }
}

#[test]
fn unfit_machines_get_specific_errors_while_the_others_are_added() {
    let joining = ["good", "walled", "foreign", "reinstalled", "muted", "member"];
    let fleet = Fleet::new(&[&["m1"][..], &joining].concat());
    fleet.form_cluster("one", &["m1"], &[]);

    fleet.machine("m1").block(&format!("ip saddr {} tcp dport 2377", fleet.machine("walled").address()));
    fleet.machine("muted").block("udp dport 4789");

    let foreign = fleet.machine("foreign");
    foreign.write("/usr/local/bin/uname", "#!/bin/sh\n[ \"$1\" != -m ] || exec echo riscv64\nexec /bin/uname \"$@\"\n");
    foreign.sh("chmod 755 /usr/local/bin/uname").ok();

    // sshd reads its key again for each connection.
    let new_key = "rm /etc/ssh/host_key && ssh-keygen -q -t ed25519 -N '' -f /etc/ssh/host_key";
    fleet.machine("reinstalled").sh(new_key).ok();

    let other_cluster = format!("hoist node add --init other --yes --from /mnt/one {}", addresses(&["member"]));
    fleet.machines.on_laptop(&other_cluster).ok();
    let membership = || fleet.machine("member").hoist("info -f '{{.Swarm.NodeID}} {{.Swarm.Cluster.ID}}'").ok();
    let membership_before = membership();

    let format = "--format '{{.Hostname}} {{.Result}}'";
    let adding = fleet.hoist(&format!("node add --yes --from /mnt/one {format} {}", addresses(&joining)));
    assert!(adding.stdout.contains("good added\n") && adding.stdout.contains("muted failed\n"), "{adding:?}");

    let errors = adding.fails(1);
    assert_reported(&errors, "walled", "2377");
    assert_reported(&errors, "foreign", "riscv64");
    assert_reported(&errors, "reinstalled", "host key has changed");
    assert_reported(&errors, "muted", "4789");
    assert_reported(&errors, "member", "another cluster");

    assert_eq!(fleet.nodes("{{.Hostname}} {{.Availability}}"), ["good Active", "m1 Active", "muted Pause"]);
    assert_eq!(membership(), membership_before);
    for name in ["walled", "foreign", "reinstalled"] {
        let found = fleet.machine(name).sh("ls -d /usr/local/bin/hoist /var/lib/hoist* /etc/systemd/system/hoist.*");
        assert_eq!(found.stdout, "", "on {name}");
    }

    let moved = fleet.hoist(&format!("node add --yes --advertise-addr 10.78.0.99 {}", addresses(&["muted"]))).fails(1);
    assert_reported(&moved, "muted", "hoist swarm leave");

    fleet.machine("m1").open_firewall();
    fleet.machine("muted").open_firewall();
    fleet.hoist(&format!("node add --yes {}", addresses(&["good", "walled", "muted"]))).ok();
    fleet.wait_for_nodes(&["m1", "good", "walled", "muted"]);
}

#[test]
fn add_that_is_interrupted_at_each_step_ends_with_one_node() {
    let fleet = Fleet::new(&["m1", "m2", "w1"]);
    fleet.form_cluster("one", &["m1"], &[]);

    // Each of these is the first request after a step that has changed something.
    let steps = [
        r"^unpack \d",
        r"^start_step \d",
        r"^await_step \d",
        "^/swarm/join$",
        r"^POST \S*/nodes/\S+/update",
        r"^GET \S*/tunnels",
    ];
    for (name, role) in [("w1", "worker"), ("m2", "manager")] {
        let add = format!("node add --yes --from /mnt/one --role {role} --label room=a {}", addresses(&[name]));
        for step in steps {
            fleet.interrupt(&add, step);
        }
        fleet.interrupt(&add, r#""Availability":"active""#);

        fleet.hoist(&add).ok();
        assert_eq!(
            fleet.hoist(&format!("node inspect -f '{{{{.Spec.Role}}}} {{{{.Spec.Labels.room}}}}' {name}")).ok(),
            format!("{role} a\n")
        );
    }
    fleet.wait_for_nodes(&["m1", "m2", "w1"]);

    // The command neither restarts a node that is complete, nor activates one that its administrator has paused.
    let daemon = fleet.daemon_process("w1");
    fleet.hoist("node update --availability pause w1").ok();
    fleet.hoist(&format!("node add --yes --from /mnt/one {}", addresses(&["w1"]))).ok();
    assert_eq!(fleet.daemon_process("w1"), daemon);
    assert_eq!(fleet.nodes("{{.Hostname}} {{.Availability}}"), ["m1 Active", "m2 Active", "w1 Pause"]);
}
