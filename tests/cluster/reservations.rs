//! Services that reserve CPUs or GPUs on nodes that the queue keeps full.

use crate::support::{lab::TestLab, shop::ShopLab, wait_until};

/// Returns a part of a node's CPUs.
fn cpus(shop: &ShopLab, quarters: u32) -> f64 {
    let nano_cpus: f64 =
        shop.m1("node inspect self -f {{.Description.Resources.NanoCPUs}}").ok().trim().parse().unwrap();
    nano_cpus / 4e9 * f64::from(quarters)
}

/// Returns a file whose service passes its probe if `page` is `health`.
fn web(page: &str, cpus: f64) -> String {
    format!(
        "
services:
  web:
    image: busybox
    init: true
    command: sh -c 'mkdir /site; touch /site/{page}; exec httpd -f -h /site'
    x-hoist-route: shop.test:80
    x-hoist-probe: {{ready: {{http: 80/health, interval: 1s, start_period: 4s}}}}
    deploy: {{resources: {{reservations: {{cpus: '{cpus}'}}}}}}
"
    )
}

fn running_jobs(shop: &ShopLab) -> Vec<String> {
    let jobs = shop.m1("job ls --format '{{.State}} {{.Job}}'").ok();
    jobs.lines().filter_map(|line| line.strip_prefix("running ")).map(str::to_owned).collect()
}

fn fill_queue(shop: &ShopLab, running: usize) {
    shop.m1(&format!("job submit --array 1-12 --cpus {} --grace 1s busybox sleep 900", cpus(shop, 1))).ok();
    assert!(wait_until(|| running_jobs(shop).len() == running));
}

fn end_jobs_one_by_one(shop: &ShopLab) {
    for job in running_jobs(shop) {
        shop.m1(&format!("job cancel {job}")).ok();
        assert!(wait_until(|| !running_jobs(shop).contains(&job)));
    }
}

#[test]
fn a_bad_release_with_a_smaller_reservation_leaves_room_for_its_rollback() {
    let shop = ShopLab::new(1, 0);
    shop.up(&web("health", cpus(&shop, 2))).ok();
    shop.m1("up -d --wait").ok();
    fill_queue(&shop, 2);

    assert!(shop.up(&web("broken", cpus(&shop, 1))).fails(1).contains("was rolled back"));
    shop.wait_for("m1", "compose exec -T web ls /site", "health");
    assert_eq!(running_jobs(&shop).len(), 2);

    shop.up(&web("health", cpus(&shop, 1))).ok();
    assert!(wait_until(|| running_jobs(&shop).len() == 3));
}

#[test]
fn the_task_of_a_lost_node_gets_the_cpus_of_jobs_that_end_one_by_one() {
    let shop = ShopLab::new(1, 1);
    shop.m1("node update --availability pause m1").ok();
    shop.up(&web("health", cpus(&shop, 4))).ok();
    shop.m1("node update --availability active m1").ok();
    fill_queue(&shop, 4);

    shop.lab(&["kill", "w1"]).ok();
    shop.wait_for("m1", "service ps --no-trunc shop_web", "free CPUs");
    end_jobs_one_by_one(&shop);

    assert!(wait_until(|| shop.nodes_of("shop_web").contains(&"m1".to_owned())));
}

#[test]
fn a_volume_leaves_a_drained_node_when_jobs_have_ended_one_by_one() {
    let shop = ShopLab::new(1, 1);
    let file = web("health", cpus(&shop, 4)).replace("init: true", "init: true\n    volumes: ['data:/data']");
    shop.m1("node update --availability pause m1").ok();
    shop.up(&format!("{file}volumes: {{data: {{x-hoist-move: on-drain, x-hoist-backup: {{to: disk, mode: stop}}}}}}"))
        .ok();
    shop.m1("node update --availability active m1").ok();
    fill_queue(&shop, 4);

    shop.m1("node update --availability drain w1").ok();
    shop.shell("m1", "hoist backup target add disk $PWD/backups; hoist backup run shop_data").ok();
    assert_eq!(shop.node_of("shop_web"), "w1", "a backup does not end the wait");
    end_jobs_one_by_one(&shop);

    assert!(wait_until(|| shop.nodes_of("shop_web") == ["m1"]));
}

#[test]
fn a_service_collects_the_gpus_of_jobs_that_end_one_by_one() {
    let shop = ShopLab::with_gpus(3);
    shop.m1("job submit --array 1-9 --gpus 1 --cpus 0.1 --grace 1s busybox sleep 900").ok();
    assert!(wait_until(|| running_jobs(&shop).len() == 3));

    shop.up("services: {model: {image: busybox, init: true, command: sleep 900, gpus: [{count: 2}]}}").fails(1);
    end_jobs_one_by_one(&shop);

    assert_eq!(shop.node_of("shop_model"), "m1");
    assert!(wait_until(|| running_jobs(&shop).len() == 1));
}

#[test]
fn a_rollback_does_not_wait_for_a_replica_that_has_lost_its_room_to_a_job() {
    let shop = ShopLab::with_gpus(2);
    let file = |page, replicas: u32| {
        web(page, 0.1).replace("deploy: {", &format!("gpus: [{{count: 1}}]\n    deploy: {{replicas: {replicas}, "))
    };
    shop.up(&file("health", 2)).ok();
    shop.m1("up -d --wait").ok();
    shop.m1("job submit --gpus 1 --cpus 0.1 --grace 1s busybox sleep 900").ok();

    shop.write("compose.yaml", &file("broken", 1));
    shop.shell("m1", "hoist up -d >/dev/null 2>&1 &").ok();
    shop.wait_for("m1", "service inspect -f {{.UpdateStatus.State}} shop_web", "rollback");

    let pages = "for id in $(hoist ps -q -f name=shop-web); do hoist exec $id ls /site; done";
    assert!(wait_until(|| shop.shell("m1", pages).stdout == "health\n"));
    assert_eq!(running_jobs(&shop).len(), 1);
}

/// A replica in the queue that appends a line to its volume at each start.
const QUEUED_YAML: &str = "
services:
  model:
    image: busybox
    init: true
    command: sh -c 'echo started >>/data/starts; exec sleep 900'
    gpus: [{count: 1}]
    volumes: ['data:/data']
    healthcheck: {test: 'true', interval: 1s}
    x-hoist-queue: {}
    x-hoist-backup: {to: offsite, mode: stop}
    x-hoist-update: {undo_data: true}
volumes: {data: {x-hoist-move: on-drain}}
";

/// Starts the queued replica on `m1`, and fills all other GPUs and the queue with jobs. Each node has two GPUs.
fn queued_replica_among_jobs(workers: usize) -> ShopLab {
    let config = serde_json::json!({ "devices": { "lab.example/gpu": { "count": 2 } } });
    let shop = ShopLab::in_lab(TestLab::with_config(&config, &["--managers", "1", "--workers", &workers.to_string()]));
    let set_workers = |availability: &str| {
        (1..=workers)
            .for_each(|number| _ = shop.m1(&format!("node update --availability {availability} w{number}")).ok());
    };
    shop.m1("backup target add offsite $PWD/offsite").ok();

    set_workers("pause");
    shop.up(QUEUED_YAML).ok();
    shop.m1("up -d --wait").ok();
    set_workers("active");

    shop.m1("job submit --array 1-30 --gpus 1 --cpus 0.1 --grace 1s busybox sleep 900").ok();
    assert!(wait_until(|| running_jobs(&shop).len() == 2 + 2 * workers));
    shop
}

#[test]
fn changes_that_cost_a_queued_replica_its_turn_are_announced() {
    let shop = ShopLab::with_gpus(2);
    let set_partition = |name: &str| {
        shop.write("rules.yaml", &format!("partitions: [{{name: main}}, {{name: {name}}}]"));
        shop.m1("queue rules rules.yaml")
    };
    let file = "services: {model: {image: busybox, init: true, command: sleep 900, gpus: [{count: 1}], x-hoist-queue: {partition: serve}}}";
    set_partition("serve").ok();
    shop.up(file).ok();
    shop.m1("up -d --wait").ok();

    for (old, new, loses_turn) in [("count: 1", "count: 2", true), ("sleep 900", "sleep 901", false)] {
        shop.write("compose.yaml", &file.replace(old, new));
        let plan = shop.m1("up -d --dry-run");
        assert_eq!(format!("{}{}", plan.stdout, plan.stderr).contains("waits for a new turn"), loses_turn, "{plan:#?}");
    }

    let renamed = set_partition("infer");
    assert!(
        renamed.code == 0 && renamed.stderr.contains("service shop_model cannot start new replicas"),
        "{renamed:#?}"
    );
    assert!(shop.m1("system check").stdout.contains("no such partition"));
    assert_eq!(set_partition("serve").stderr, "");

    set_partition("infer").ok();
    let broken = file
        .replace("partition: serve}", "partition: infer}, deploy: {update_config: {failure_action: rollback}}")
        .replace("sleep 900", "'false'");
    assert!(shop.up(&broken).stderr.contains("was rolled back"));
    shop.wait_for("m1", "compose exec -T model ps", "sleep 900");
}

#[test]
fn a_queued_replica_keeps_its_gpu_while_its_data_is_copied() {
    let shop = queued_replica_among_jobs(0);
    let jobs = running_jobs(&shop);

    for script in [
        "hoist backup run shop",
        "hoist backup restore shop_model --restart",
        "hoist import -c 'ENV RELEASE=2' root.tar busybox; hoist up -d --wait",
    ] {
        shop.shell("m1", script).ok();

        assert_eq!(shop.node_of("shop_model"), "m1", "{script}");
        assert_eq!(running_jobs(&shop), jobs, "{script}");
    }
}

#[test]
fn a_backup_does_not_stop_a_replica_whose_gpu_is_set_aside() {
    let shop = queued_replica_among_jobs(0);
    shop.shell("m1", "hoist gpu drain lab.example/gpu=0; hoist gpu drain lab.example/gpu=1").ok();

    let backup = shop.m1("backup run shop");

    assert!(backup.stderr.contains("mode freeze instead of stop"), "{backup:?}");
    backup.ok();
    assert_eq!(shop.m1("compose exec -T model cat /data/starts").ok(), "started\n");
}

#[test]
fn a_service_leaves_a_gpu_that_is_set_aside_when_it_crashes_and_is_not_restarted_on_it() {
    let config = serde_json::json!({ "devices": { "lab.example/gpu": { "count": 2 } } });
    let shop = ShopLab::in_lab(TestLab::with_config(&config, &["--managers", "1", "--workers", "0"]));
    let file = QUEUED_YAML.replace("    x-hoist-backup: {to: offsite, mode: stop}\n", "    restart: unless-stopped\n");
    shop.up(&file).ok();
    shop.m1("up -d --wait").ok();
    let starts = || shop.m1("compose exec -T model cat /data/starts").stdout.lines().count();
    shop.m1("gpu drain lab.example/gpu=0").ok();

    assert!(shop.m1("compose restart").fails(1).contains("keeps running"));
    assert_eq!(starts(), 1);

    shop.m1("compose exec -T model killall sleep");
    assert!(wait_until(|| starts() == 2), "{}", shop.m1("service ps shop_model").stdout);
}

#[test]
fn a_queued_replica_moves_only_when_the_target_has_a_gpu_for_it() {
    let shop = queued_replica_among_jobs(2);
    shop.write("queue.yaml", "partitions: [{name: main, constraints: [node.hostname != w2]}]");
    shop.m1("queue rules queue.yaml").ok();
    let cancel_jobs = || {
        for job in running_jobs(&shop).iter().filter(|job| job.contains('_')) {
            shop.m1(&format!("job cancel {job}")).ok();
        }
    };
    cancel_jobs();
    assert!(wait_until(|| running_jobs(&shop).len() == 4));
    assert!(shop.m1("volume move shop_data w1").fails(1).contains("could not start there"));
    assert!(shop.m1("volume move shop_data w2").fails(1).contains("not in its partition"));

    let course = "{name: course, constraints: [node.hostname == w2], users: [dan], from: 2020-01-01T00:00:00Z, until: 2999-01-01T00:00:00Z}";
    shop.write("queue.yaml", &format!("reservations: [{course}]"));
    shop.m1("queue rules queue.yaml").ok();
    assert!(shop.m1("volume move shop_data w2").fails(1).contains("reservation course"));

    for availability in ["pause", "drain"] {
        shop.shell("m1", &format!("hoist node update --availability {availability} m1; hoist backup run shop")).ok();
        assert_eq!(shop.node_of("shop_model"), "m1", "{availability}");
    }
    cancel_jobs();

    assert!(wait_until(|| shop.nodes_of("shop_model") == ["w1"]), "{}", shop.m1("queue").stdout);
    assert!(wait_until(|| shop.m1("compose exec -T model cat /data/starts").stdout == "started\n".repeat(4)));
}

#[test]
fn a_release_of_a_replica_whose_gpu_is_set_aside_starts_on_another_node() {
    let config = serde_json::json!({ "devices": { "lab.example/gpu": { "count": 1 } } });
    let shop = ShopLab::in_lab(TestLab::with_config(&config, &["--managers", "1", "--workers", "1"]));
    let file =
        "services: {model: {image: busybox, init: true, command: sleep 1000, gpus: [{count: 1}], x-hoist-queue: {}}}";
    shop.write("compose.yaml", file);
    shop.m1("up -d --wait").ok();
    let first = shop.node_of("shop_model");

    shop.m1(&format!("gpu drain --node {first} lab.example/gpu=0")).ok();
    shop.up(&file.replace("1000", "2000")).ok();

    assert_ne!(shop.node_of("shop_model"), first);
}
