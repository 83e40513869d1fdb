//! The containers of replaced tasks stay to be looked at. No command makes them a second writer.

use crate::support::{
    lab::TestLab,
    shop::{DATABASE_YAML, ShopLab},
    wait_until,
};

#[test]
fn a_container_that_a_drain_has_left_behind_does_not_start_again() {
    let shop = ShopLab::new(1, 2);
    shop.up(&DATABASE_YAML.replace("deploy: {", "deploy: {labels: {hoist.volumes: anywhere}, ")).ok();
    let old = shop.node_of("shop_db");
    let new = if old == "w1" { "w2" } else { "w1" };

    shop.m1(&format!("node update --availability drain {old}")).ok();
    assert!(wait_until(|| shop.nodes_of("shop_db") == [new]));
    let rows = shop.rows();

    for script in ["hoist compose restart", "hoist compose stop; hoist compose restart"] {
        shop.shell("m1", script).ok();
        for verb in ["start", "restart"] {
            let error = shop.at(&old, &format!("{verb} shop-db-1")).fails(1);
            assert!(error.contains(&format!("replaced by shop-db-1 on node {new}")), "{error}");
        }

        assert_eq!(shop.at(&old, "ps -q").ok(), "", "{script}");
        assert_eq!(shop.node_of("shop_db"), new, "{script}");
        assert_eq!(shop.rows(), rows);
        assert_eq!(shop.shell("m1", "hoist compose cp db:/data/rows copy >&2; cat copy").ok(), rows);
    }
    assert_ne!(shop.shell(&old, "hoist cp shop-db-1:/data/rows copy >&2; cat copy").ok(), rows);
}

#[test]
fn the_failed_container_of_a_stack_does_not_start_beside_its_successor() {
    let shop = ShopLab::in_lab(TestLab::up(&["--managers", "1", "--workers", "0"]));
    let file = DATABASE_YAML.replace("node.role == worker", "").replace("    restart: always\n", "");
    shop.write("compose.yaml", &file.replace("deploy: {", "deploy: {restart_policy: {delay: 10ms}, "));
    shop.m1("stack deploy -c compose.yaml shop").ok();
    shop.rows();

    let running = || shop.m1("ps -q").ok().trim().to_owned();
    let old = running();
    shop.m1(&format!("kill {old}")).ok();
    assert!(wait_until(|| !["", &old].contains(&running().as_str())));

    let new = running();
    assert!(shop.m1(&format!("start {old}")).fails(1).contains("was replaced by shop_db.1."));
    assert_eq!(running(), new);
    assert_eq!(shop.m1("compose --dry-run restart 2>&1").ok().lines().count(), 1);
}
