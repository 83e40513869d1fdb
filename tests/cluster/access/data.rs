//! Rights apply to what a project has left behind: backups, deleted volumes, kept logs and the requests to its routes.

use super::{IDLE, Team};
use crate::support::{run, wait_until};

fn database(project: &str) -> String {
    format!(
        "
services:
  db:
    image: busybox
    init: true
    command: sh -c 'test -e /data/rows || echo rows of {project} | tee /data/rows; exec httpd -f -h /data'
    volumes: ['data:/data']
    x-hoist-route: {{host: {project}.localhost, port: 80}}
volumes: {{data: {{}}}}"
    )
}

#[test]
fn backups_deleted_volumes_and_logs_stay_with_their_project() {
    let team = Team::new(1, 0);
    team.m1("backup target add offsite $PWD/offsite").ok();
    let ci = team.user("ci", "shop");
    let bea = team.user("bea", "billing");

    for (user, project) in [(&ci, "shop"), (&bea, "billing")] {
        user.up(&database(project)).ok();
        let (host, url) = (format!("{project}.localhost:443:10.213.0.1"), format!("https://{project}.localhost/rows"));
        assert!(wait_until(|| run(team.command("curl").args(["-fsk", "--resolve", &host, &url])).code == 0));
        user.hoist(&format!("backup run {project}_data")).ok();
    }
    for line in ["backup ls", "route logs", "route ls", "timeline", "volume ls", "network ls"] {
        ci.wait_for(line, "shop");
        assert!(!ci.hoist(line).ok().contains("billing"), "{line}");
    }
    for line in [
        "backup run billing_data",
        "backup restore billing_data --as shop_stolen",
        "backup restore shop_data --as billing_data",
        "backup drill billing_db --command true",
        "backup target key offsite",
    ] {
        assert_ne!(ci.hoist(line).code, 0, "{line}");
    }

    ci.hoist("backup drill shop_db --command 'test -s /data/rows'").ok();
    ci.hoist("backup restore shop_data --as shop_copy").ok();
    assert_eq!(ci.hoist("compose run --rm -T -v shop_copy:/copy db cat /copy/rows").ok(), "rows of shop\n");
    bea.is_refused("compose run --rm -T -v shop_copy:/copy db cat /copy/rows", "shop_copy");

    bea.hoist("down").ok();
    bea.wait_for("compose logs --all", "rows of billing");
    ci.is_refused("compose -p billing logs --all", "projects.billing.view");

    bea.hoist("down -v").ok();
    assert!(!ci.hoist("volume ls --deleted").ok().contains("billing"));
    assert_ne!(ci.hoist("volume undelete billing_data --as shop_stolen").code, 0);
    bea.sh("hoist volume undelete billing_data; hoist up -d").ok();
    assert_eq!(bea.hoist("compose exec -T db cat /data/rows").ok(), "rows of billing\n");
}

#[test]
fn a_restore_with_restart_stops_no_service_of_another_project() {
    let team = Team::new(1, 0);
    team.m1("backup target add offsite $PWD/offsite").ok();
    let ci = team.user("ci", "shop");
    ci.up(&database("shop")).ok();
    ci.wait_for("compose logs", "rows of shop");
    ci.hoist("backup run shop_data").ok();

    team.m1("service create --name reader --init --mount src=shop_data,dst=/data,ro busybox sleep 1000").ok();
    ci.is_refused("backup restore shop_data --restart", "each project that uses the data");

    team.m1("service rm reader").ok();
    assert!(wait_until(|| !team.m1("ps").stdout.contains("reader")));
    ci.hoist("backup restore shop_data --restart").ok();
    ci.wait_for("compose exec -T db cat /data/rows", "rows of shop");
}

#[test]
fn a_deployer_undoes_a_restore() {
    let team = Team::new(1, 0);
    team.m1("backup target add offsite $PWD/offsite").ok();
    let ci = team.user("ci", "shop");
    ci.up(&database("shop")).ok();
    ci.wait_for("compose logs", "rows of shop");
    ci.sh("hoist backup run shop_data; hoist compose exec -T db sh -c 'echo later > /data/newest'").ok();
    ci.hoist("backup restore shop_data --restart").ok();

    ci.sh("hoist down; hoist volume rm shop_data; hoist volume undelete shop_data; hoist up -d").ok();

    assert_eq!(ci.hoist("compose exec -T db cat /data/newest").ok(), "later\n");
    assert!(ci.hoist("volume ls").ok().contains("shop_data"), "the volume is still the project's");

    ci.hoist("backup restore shop_data --restart").ok();
    ci.sh("hoist compose stop; hoist volume undelete shop_data --replace; hoist compose start").ok();
    assert_eq!(ci.hoist("compose exec -T db cat /data/newest").ok(), "later\n");
}

#[test]
fn undelete_does_not_pass_over_a_later_volume_that_the_deployer_cannot_see() {
    let team = Team::new(1, 0);
    team.m1("backup target add offsite $PWD/offsite").ok();
    let ci = team.user("ci", "shop");
    ci.up(&database("shop")).ok();
    ci.hoist("down -v").ok();

    team.write(
        "other.yaml",
        &format!("services: {{db: {{{IDLE}, volumes: [data:/data]}}}}\nvolumes: {{data: {{name: shop_data}}}}"),
    );
    team.shell("m1", "hoist compose -p other -f other.yaml up -d; hoist compose -p other -f other.yaml down -v").ok();

    ci.is_refused("volume undelete shop_data", "only an admin can bring back");

    team.m1("volume undelete shop_data").ok();
    ci.is_refused("volume undelete shop_data --replace", "belongs to another project");
}
