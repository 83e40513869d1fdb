//! What a project may not ask for, and may not take from another.

use super::{IDLE, RULES, Team};
use crate::support::{lab::TestLab, shop::ShopLab, wait_until};

const TRUST: &str = "trusted: true in projects.shop";

/// Settings of a service, and the rule that an error must name.
const REFUSED: [(&str, &str); 22] = [
    ("privileged: true", TRUST),
    ("devices: ['/dev/null:/dev/other']", TRUST),
    ("device_cgroup_rules: ['b *:* rwm']", TRUST),
    ("network_mode: host", TRUST),
    ("pid: host", TRUST),
    ("ipc: host", TRUST),
    ("uts: host", TRUST),
    ("cgroup: host", TRUST),
    ("userns_mode: host", TRUST),
    ("cgroup_parent: other", TRUST),
    ("security_opt: ['seccomp=unconfined']", TRUST),
    ("security_opt: ['apparmor=unconfined']", TRUST),
    ("security_opt: ['systempaths=unconfined']", TRUST),
    ("use_api_socket: true", TRUST),
    ("labels: {hoist.job: '1'}", TRUST),
    ("oom_score_adj: -1000", TRUST),
    ("logging: {driver: syslog}", TRUST),
    ("post_start: [{command: 'true', privileged: true}]", TRUST),
    ("cap_add: [SYS_ADMIN]", "projects.shop.capabilities"),
    ("volumes: ['/etc:/host:ro']", "projects.shop.mounts"),
    ("ports: ['9090:80']", "projects.shop.ports"),
    ("gpus: [{count: 1}]", "gpus: 1 in projects.shop"),
];

fn web_with(setting: &str) -> String {
    format!("services: {{web: {{{IDLE}, {setting}}}}}")
}

#[test]
fn a_refused_setting_stops_nothing_and_names_its_rule() {
    let team = Team::new(1, 0);
    let ci = team.user("ci", "shop");
    ci.up(&web_with("")).ok();
    let running = team.m1("ps -aq").ok();

    for (setting, rule) in REFUSED {
        ci.write("compose.yaml", &web_with(setting));
        ci.is_refused("up -d", rule);
        ci.is_refused("compose run --rm -T --service-ports web true", rule);
    }
    for (file, rule) in [
        (web_with("x-hoist-route: {host: billing.localhost, port: 80}"), "projects.shop.hosts"),
        (web_with("volumes: ['v:/v']") + "\nvolumes: {v: {driver_opts: {type: none, o: bind, device: /}}}", TRUST),
        (web_with("") + "\nnetworks: {default: {driver: macvlan}}", TRUST),
        (web_with("pre_start: [{command: 'true', privileged: true}]"), TRUST),
    ] {
        ci.write("compose.yaml", &file);
        ci.is_refused("up -d", rule);
    }

    ci.write("compose.yaml", &web_with(""));
    ci.is_refused("compose run --rm -T -v /etc:/host web true", "projects.shop.mounts");
    ci.is_refused("compose run --rm -T --cap-add SYS_ADMIN web true", "projects.shop.capabilities");
    ci.is_refused("compose exec -T --privileged web true", TRUST);

    for (build, step) in [
        ("network: host", "RUN true"),
        ("entitlements: [security.insecure]", "RUN --security=insecure true"),
        ("entitlements: [network.host]", "RUN --network=host true"),
        ("labels: {hoist.job: '1'}", "RUN true"),
    ] {
        ci.write("Dockerfile", &format!("FROM busybox\n{step}\n"));
        ci.write(
            "compose.yaml",
            &format!("services: {{web: {{init: true, command: sleep 1000, build: {{context: ., {build}}}}}}}"),
        );
        ci.is_refused("up -d --build", TRUST);
    }
    assert_eq!(team.m1("ps -aq").ok(), running);
}

#[test]
fn what_an_admin_has_allowed_once_is_no_way_in() {
    let team = Team::new(1, 0);
    let ci = team.user("ci", "shop");
    team.up(&web_with("privileged: true")).ok();

    ci.is_refused("compose -p shop exec -T web true", TRUST);
    ci.is_refused("cp shop-web-1:/etc/passwd .", TRUST);
    ci.is_refused("compose -p shop scale web=2", TRUST);

    ci.up(&web_with("")).ok();
    let running = team.m1("ps -aq").ok();
    ci.is_refused("compose rollback", TRUST);
    assert_eq!(team.m1("ps -aq").ok(), running);

    team.set_rules(&RULES.replace("shop: {", "shop: {trusted: true, "));
    assert!(ci.hoist("access show").ok().contains("equal to root"));
    ci.sh("hoist compose rollback; hoist compose exec -T web true").ok();
}

#[test]
fn a_listed_path_is_no_way_to_the_rest_of_the_node() {
    let team = Team::new(1, 0);
    let listed = team.traces().display();
    team.set_rules(&RULES.replace("shop: {", &format!("shop: {{mounts: ['{listed}'], capabilities: [NET_ADMIN], ")));
    let ci = team.user("ci", "shop");

    ci.up(&web_with(&format!("cap_add: [NET_ADMIN], volumes: ['{listed}:/listed']"))).ok();
    ci.hoist("compose exec -T web ln -s /etc /listed/link").ok();
    assert!(team.traces().join("link").is_symlink());

    ci.is_refused(&format!("compose run --rm -T -v {listed}/link:/host web cat /host/passwd"), "link");
    ci.is_refused(&format!("compose run --rm -T -v {listed}/..:/host web true"), "projects.shop.mounts");
}

#[test]
fn a_project_cannot_take_what_is_anothers() {
    let team = Team::new(1, 1);
    let rules = RULES.replace("billing: {deploy: [bea], hosts: [", "shop_a: {deploy: [bea], hosts: [shop.localhost, ");
    team.set_rules(&rules.replace("ports: [9090]", "ports: [8080]"));
    let bea = team.user("bea", "shop_a");
    bea.write(
        "Dockerfile",
        "FROM busybox\nRUN --mount=type=cache,target=/cache echo theirs >/cache/left; echo theirs >/built\n",
    );
    bea.write("key", "theirs");
    bea.up("
services:
  db:
    build: .
    init: true
    command: sleep 1000
    volumes: ['db:/db']
    secrets: [key]
    ports: ['8080:80']
    x-hoist-route: {host: shop.localhost, port: 80}
    deploy: {placement: {constraints: [node.role == worker]}}
secrets: {key: {file: ./key}}
volumes: {db: {}}")
        .ok();
    let theirs = team.m1("service inspect -f '{{json .Spec}}' shop_a_db").ok();

    let ci = team.user("ci", "shop");
    ci.write("key", "mine");
    let with_image = |name: &str| format!("services: {{web: {{image: '{name}', command: 'true'}}}}");
    for (file, named) in [
        (web_with("volumes: ['a_db:/db']") + "\nvolumes: {a_db: {}}", "shop_a_db"),
        (web_with("volumes: ['v:/db']") + "\nvolumes: {v: {name: shop_a_db}}", "shop_a_db"),
        (
            web_with("volumes: ['v:/db']") + "\nvolumes: {v: {name: shop_a_db, external: true}}",
            "projects.shop.external",
        ),
        (web_with("secrets: [a_key]") + "\nsecrets: {a_key: {file: ./key}}", "shop_a_key"),
        (web_with("secrets: [k]") + "\nsecrets: {k: {name: shop_a_key, external: true}}", "projects.shop.external"),
        (web_with("networks: [a_default]") + "\nnetworks: {a_default: {}}", "shop_a_default"),
        (web_with("") + "\nnetworks: {default: {name: shop_a_default, external: true}}", "projects.shop.external"),
        (format!("services: {{a_db: {{{IDLE}}}}}"), "shop_a_db"),
        (web_with("volumes_from: ['container:shop_a-db-1']"), "shop_a-db-1"),
        (web_with("network_mode: 'container:shop_a-db-1'"), "shop_a-db-1"),
        (web_with("container_name: shop_a-db-1"), "shop_a-db-1"),
        (web_with("x-hoist-route: {host: shop.localhost, path: /login, port: 80}"), "shop.localhost"),
        (web_with("ports: ['8080:80']"), "8080"),
        (with_image("hoist.invalid/project-shop_a/shop_a-db"), "projects.shop.external"),
    ] {
        ci.write("compose.yaml", &file);
        ci.is_refused("up -d", named);
    }
    assert_eq!(team.m1("service ls --format {{.Name}}").ok(), "shop_a_db\n");

    // Its own `busybox`, built with the same cache mount.
    let shared = team.m1("image inspect -f {{.Id}} busybox").ok();
    ci.write("Dockerfile", "FROM busybox\nRUN --mount=type=cache,target=/cache ls /cache >/built\n");
    ci.write("compose.yaml", &web_with("build: ."));
    ci.hoist("up -d --build").ok();
    assert_eq!(ci.hoist("compose exec -T web cat /built").ok(), "");
    assert_eq!(team.m1("image inspect -f {{.Id}} busybox").ok(), shared);

    ci.write("Dockerfile", "FROM hoist.invalid/project-shop_a/shop_a-db\n");
    ci.is_refused("compose build", "projects.shop.external");
    ci.hoist("down -v --rmi all").ok();
    assert_eq!(team.m1("service inspect -f '{{json .Spec}}' shop_a_db").ok(), theirs);
    assert_eq!(team.m1("image inspect -f {{.Id}} busybox").ok(), shared);
    assert!(wait_until(|| bea.hoist("compose exec -T db cat /built /run/secrets/key").stdout == "theirs\ntheirs"));
}

#[test]
fn queued_gpus_are_only_for_services_that_the_queue_charges() {
    let team = Team::new(1, 0);
    team.set_rules(&RULES.replace("ports: [8080]", "queued_gpus: 1"));
    let ci = team.user("ci", "shop");
    let plan = |settings: &str| {
        ci.write("compose.yaml", &format!("services: {{llm: {{{IDLE}, gpus: [{{count: 1}}], {settings}}}}}"));
        ci.hoist("up --dry-run").stderr
    };
    let charged = "x-hoist-queue: {user: ci}";

    for settings in ["", "x-hoist-queue: {}", &format!("{charged}, deploy: {{replicas: 2}}")] {
        assert!(plan(settings).contains("queued_gpus and gpus in projects.shop"), "{settings}");
    }

    assert!(!plan(charged).contains("of the access rules"));
    ci.is_refused("compose run llm true", "queued_gpus and gpus in projects.shop");
}

#[test]
fn a_deployer_enters_a_container_with_queued_gpus_as_long_as_the_rule_grants_them() {
    let team = Team::in_lab(ShopLab::with_gpus(1), 1);
    team.set_rules(&RULES.replace("ports: [8080]", "queued_gpus: 1"));
    let ci = team.user("ci", "shop");
    ci.up(&format!("services: {{llm: {{{IDLE}, gpus: [{{count: 1}}], x-hoist-queue: {{user: ci}}}}}}")).ok();

    ci.wait_for("compose exec -T llm echo inside", "inside");

    team.set_rules(RULES);
    ci.is_refused("compose exec -T llm true", "queued_gpus");
}

#[test]
fn starting_a_container_by_hand_gives_no_gpu_outside_the_queue() {
    let team = Team::in_lab(ShopLab::with_gpus(1), 1);
    team.set_rules(&RULES.replace("ports: [8080]", "queued_gpus: 1"));
    let ci = team.user("ci", "shop");
    ci.up(&format!("services: {{llm: {{{IDLE}, gpus: [{{count: 1}}], x-hoist-queue: {{user: ci}}}}}}")).ok();
    ci.wait_for("compose exec -T llm echo inside", "inside");
    ci.sh("hoist compose restart; hoist compose stop").ok();

    ci.is_refused("start shop-llm-1", "turn in the queue");
    ci.is_refused("restart shop-llm-1", "turn in the queue");

    ci.hoist("compose start").ok();
    ci.wait_for("compose exec -T llm echo inside", "inside");
}

#[test]
fn starting_containers_by_hand_keeps_within_the_rule_s_gpus() {
    let team = Team::in_lab(ShopLab::with_gpus(3), 1);
    team.set_rules(&RULES.replace("ports: [8080]", "gpus: 2"));
    let ci = team.user("ci", "shop");
    ci.up(&format!("services: {{llm: {{{IDLE}, gpus: [{{count: 1}}]}}}}")).ok();
    ci.sh("hoist compose run -d --name shop-one llm; hoist stop shop-one; hoist compose run -d --name shop-two llm")
        .ok();

    ci.is_refused("start shop-one", "may have 2 GPUs, and asks for 3");

    ci.sh("hoist restart shop-two; hoist stop shop-two; hoist start shop-one").ok();
    ci.sh("hoist compose stop llm; hoist start shop-llm-1").ok();
}

#[test]
fn a_rule_with_a_wildcard_keeps_the_names_of_its_projects_free() {
    let team = Team::new(1, 0);
    team.set_rules(&format!("{RULES}  '*': {{view: [support]}}\n"));
    let bea = team.user("bea", "billing");
    let file = |name: &str| {
        format!("services: {{db: {{{IDLE}, volumes: [data:/data]}}}}\nvolumes: {{data: {{name: {name}}}}}")
    };

    bea.write("compose.yaml", &file("pr-8_data"));
    bea.is_refused("up -d", "which has a name of another project");

    bea.up(&file("old-invoices_data")).ok();
}

#[test]
fn a_lowered_rule_keeps_a_deployer_from_starting_their_service_with_its_gpus() {
    let team = Team::in_lab(ShopLab::with_gpus(2), 1);
    team.set_rules(&RULES.replace("ports: [8080]", "gpus: 2"));
    let ci = team.user("ci", "shop");
    ci.up(&format!("services: {{web: {{{IDLE}}}, llm: {{{IDLE}, gpus: [{{count: 2}}]}}}}")).ok();

    team.set_rules(&RULES.replace("ports: [8080]", "gpus: 1"));
    ci.sh("hoist compose start; hoist compose restart llm; hoist compose stop").ok();

    for command in ["compose start", "start shop-llm-1", "restart shop-llm-1", "compose restart llm"] {
        ci.is_refused(command, "may have 1 GPUs, and asks for 2");
    }
    ci.hoist("compose start web").ok();
}

#[test]
fn a_deployer_starts_a_service_to_which_an_admin_has_given_gpus() {
    let team = Team::in_lab(ShopLab::with_gpus(1), 1);
    team.set_rules(RULES);
    team.up(&format!("services: {{llm: {{{IDLE}, gpus: [{{count: 1}}]}}}}")).ok();
    let ci = team.user("ci", "shop");

    ci.sh("for command in stop start restart; do hoist compose -p shop $command; done").ok();

    ci.wait_for("ps --format {{.Names}}", "shop-llm-1");
}

#[test]
fn gpus_that_a_rollback_could_take_back_go_to_no_other_service() {
    let team = Team::in_lab(ShopLab::with_gpus(2), 1);
    team.set_rules(&RULES.replace("ports: [8080]", "gpus: 1"));
    let ci = team.user("ci", "shop");
    let up = |first: &str, second: &str| {
        let update = "deploy: {update_config: {failure_action: rollback, monitor: 1s}}";
        ci.up(&format!("services: {{first: {{{IDLE}, {update}, {first}}}, second: {{{IDLE}, {second}}}}}"))
    };
    let gpu = "gpus: [{count: 1}]";
    up(gpu, "").ok();

    assert!(up("", gpu).fails(1).contains("would have 2 GPUs"));

    up("", "").ok();
    up("", gpu).ok();
}

#[test]
fn the_gpus_of_a_one_off_container_count_when_services_start() {
    let team = Team::in_lab(ShopLab::with_gpus(2), 1);
    team.set_rules(&RULES.replace("ports: [8080]", "gpus: 1"));
    let ci = team.user("ci", "shop");
    ci.up(&format!("services: {{llm: {{{IDLE}, gpus: [{{count: 1}}]}}}}")).ok();
    ci.sh("hoist compose scale llm=0; hoist compose run -d --name shop-one llm").ok();

    for command in ["up -d", "compose scale llm=1", "compose rollback 1"] {
        ci.is_refused(command, "may have 1 GPUs, and asks for 2");
    }

    ci.sh("hoist stop shop-one; hoist up -d").ok();
}

#[test]
fn the_gpus_of_a_one_off_container_count_on_other_managers() {
    let config = serde_json::json!({ "devices": { "lab.example/gpu": { "count": 2 } } });
    let team = Team::in_lab(ShopLab::in_lab(TestLab::with_config(&config, &["--managers", "2", "--workers", "0"])), 2);
    team.set_rules(&RULES.replace("ports: [8080]", "gpus: 1"));
    let ci = team.user("ci", "shop");
    ci.up(&format!("services: {{llm: {{{IDLE}, gpus: [{{count: 1}}]}}}}")).ok();
    ci.sh("hoist compose scale llm=0; hoist -H tcp://10.213.0.2 compose run -d --name shop-one llm").ok();
    team.wait_for("m1", "node inspect m2", "shop-one");

    for command in ["compose run -d llm", "up -d", "compose scale llm=1"] {
        ci.is_refused(command, "may have 1 GPUs, and asks for 2");
    }
    ci.is_refused("up -d", "container shop-one on node m2");

    team.at("m2", "stop shop-one").ok();
    assert!(wait_until(|| !team.m1("node inspect m2").ok().contains("shop-one")));
    ci.hoist("up -d").ok();
}

#[test]
fn an_admin_is_told_of_a_volume_that_another_project_has_made_under_its_name() {
    let team = Team::new(1, 0);
    let ci = team.user("ci", "shop");
    ci.up(&format!("services: {{web: {{{IDLE}}}}}")).ok();
    ci.hoist("compose run --rm -T -v wiki_data:/data web touch /data/planted").ok();
    team.write("wiki.yaml", &format!("services: {{db: {{{IDLE}, volumes: ['data:/data']}}}}\nvolumes: {{data: {{}}}}"));

    let said = team.m1("compose -p wiki -f wiki.yaml up -d").stderr;

    assert!(said.contains(r#"volume "wiki_data" already exists, and has files of project "shop""#), "{said}");
}

#[test]
fn one_off_containers_that_start_at_once_stay_within_the_gpus_of_the_rule() {
    let team = Team::in_lab(ShopLab::with_gpus(4), 1);
    team.set_rules(&RULES.replace("ports: [8080]", "gpus: 2"));
    let ci = team.user("ci", "shop");
    ci.up(&format!("services: {{web: {{{IDLE}}}, eval: {{{IDLE}, profiles: [eval], gpus: [{{count: 1}}]}}}}")).ok();

    ci.sh("for run in 1 2 3 4; do hoist compose run -d eval & done; wait").ok();

    assert_eq!(team.m1("ps -q -f name=eval").ok().lines().count(), 2);
}

#[test]
fn a_volume_stays_its_project_s_through_an_admin_s_restore_and_a_new_name() {
    let team = Team::new(1, 0);
    team.shell("m1", "hoist backup target add offsite $PWD/offsite").ok();
    let ci = team.user("ci", "shop");
    let db = format!("db: {{{IDLE}, volumes: ['data:/data'], x-hoist-backup: {{to: offsite}}}}");
    let file = format!("services: {{{db}}}\nvolumes: {{data: {{}}}}");
    ci.up(&file).ok();
    ci.sh("hoist compose exec -T db sh -c 'echo one >/data/rows'; hoist backup run shop; hoist down -v").ok();

    team.shell("m1", "hoist volume prune -f; hoist backup restore shop_data").ok();
    ci.up(&file).ok();
    ci.sh("hoist down -v; hoist volume undelete shop_data --as shop_before").ok();

    assert_eq!(ci.hoist("compose run --rm -T -v shop_before:/before db cat /before/rows").ok(), "one\n");
}
