//! Networks of the local drivers that every node creates for itself (`--scope swarm`).

use crate::{
    overlay::{container, two},
    support::wait_until,
};

#[test]
fn macvlan_network_with_swarm_scope_uses_the_configuration_of_each_node() {
    let cluster = two();
    let (manager, worker) = (&cluster.hosts[0], &cluster.hosts[1]);
    let run = |at: usize, line: &str| cluster.hosts[at].hoist(&line.split(' ').collect::<Vec<_>>());
    for (at, range) in ["10.5.0.64/26", "10.5.0.128/26"].into_iter().enumerate() {
        run(at, &format!("network create --config-only --subnet 10.5.0.0/24 --ip-range {range} -o parent=eth0 own"))
            .ok();
    }
    for flags in ["--config-from own from", "--config-only only"] {
        let created = run(0, &format!("network create -d overlay {flags}"));
        assert!(created.stderr.contains("ignored for overlay networks"), "{created:?}");
        created.ok();
    }
    run(0, "network create -d macvlan --scope swarm --attachable --config-from own lan").ok();
    manager.write(
        "compose.yaml",
        "services: {web: {image: busybox, command: sleep 1000, stop_grace_period: 0s, networks: [lan], deploy: {mode: global}}}
networks: {lan: {external: true}}",
    );
    run(0, "stack deploy -c compose.yaml --resolve-image never --detach=false s").ok();
    let address = |at| {
        let format = "{{.NetworkSettings.Networks.lan.IPAddress}}";
        run(at, &format!("inspect -f {format} {}", container(&cluster, at, "s_web"))).ok().trim().to_owned()
    };
    let [near, far] = [0, 1].map(address);
    assert!(near.starts_with("10.5.0.6") && far.starts_with("10.5.0.1"), "{near} {far}");
    run(1, &format!("run --rm --network lan busybox ping -c1 -w10 {near}")).ok();
    let listed = run(0, "network ls -f name=lan --format {{.Driver}},{{.Scope}}").ok();
    assert_eq!(listed, "macvlan,swarm\n");

    assert!(run(0, "network rm lan").fails(1).contains("in use by service s_web"));
    run(0, "stack rm --detach=false s").ok();
    run(0, "network rm lan").ok();
    assert!(wait_until(|| [manager, worker].iter().all(|host| host.hoist(&["network", "inspect", "lan"]).code == 1)));
}
