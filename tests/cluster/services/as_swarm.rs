//! Behaviour of Swarm that stacks and scripts rely on.

use super::{cluster, wait_for_output};
use crate::support::{HOIST, TestHost, wait_until};

const IDLE: &str = "image: busybox, command: sleep 1000, stop_grace_period: 0s";

fn deploy(host: &TestHost, file: &str) {
    host.write("compose.yaml", &file.replace("IDLE", IDLE));
    host.hoist(&["stack", "deploy", "-c", "compose.yaml", "--resolve-image", "never", "--detach=false", "s"]).ok();
}

/// Returns the ids of the running containers that match a filter.
fn running(host: &TestHost, filter: &str) -> String {
    host.hoist(&["ps", "-q", "--filter", filter]).ok().trim().to_owned()
}

#[test]
fn stack_containers_have_the_names_and_labels_of_swarm() {
    let host = cluster();
    deploy(&host, "services: {web: {IDLE, pid: 'service:base'}, base: {IDLE}}");
    let task = host.hoist(&["service", "ps", "-q", "--no-trunc", "s_web"]).ok();
    let web = running(&host, &format!("name=s_web.1.{}", task.trim()));
    assert_ne!(web, "");
    assert_eq!(running(&host, "label=com.docker.swarm.service.name=s_web"), web);
    assert_eq!(running(&host, "label=com.docker.stack.namespace=s").lines().count(), 2);
    assert_ne!(running(&host, "name=s-base-1"), "", "web refers to it by this name");
    deploy(&host, "services: {web: {IDLE, hostname: other}, base: {IDLE}}");
    assert!(wait_until(|| host.hoist(&["ps", "-aq", "--filter", "name=s_web"]).ok().lines().count() == 1));
    assert_ne!(running(&host, "name=s_web.1"), web);
    host.hoist(&["stack", "rm", "--detach=false", "s"]).ok();
    assert!(wait_until(|| host.hoist(&["ps", "-aq"]).ok().is_empty()));
}

#[test]
fn external_network_host_is_the_network_of_the_machine() {
    let host = cluster();
    deploy(&host, "services: {web: {IDLE, networks: [out]}}\nnetworks: {out: {external: true, name: host}}");
    let inside = host.hoist(&["exec", &running(&host, "name=s_web"), "readlink", "/proc/self/ns/net"]).ok();
    assert_eq!(inside, host.other("readlink", &["/proc/self/ns/net"]).ok());
}

#[test]
fn global_task_on_a_paused_node_is_updated_when_the_node_is_active_again() {
    let host = cluster();
    let file = |value: &str| format!("services: {{web: {{IDLE, environment: [A={value}], deploy: {{mode: global}}}}}}");
    let node = host.hoist(&["node", "ls", "-q"]).ok();
    let value = || host.hoist(&["exec", &running(&host, "name=s_web"), "sh", "-c", "echo $A"]).stdout;
    deploy(&host, &file("old"));
    host.hoist(&["node", "update", "--availability", "pause", node.trim()]).ok();
    deploy(&host, &file("new"));
    wait_for_output(&host, &["service", "inspect", "-f", "{{.UpdateStatus.State}}", "s_web"], "completed");
    assert_eq!(value(), "old\n");
    host.hoist(&["node", "update", "--availability", "active", node.trim()]).ok();
    assert!(wait_until(|| value() == "new\n"));
}

#[test]
fn templates_read_service_labels_and_secrets_by_target() {
    let host = cluster();
    host.write("pw", "sesame");
    host.write("conf", r#"{{env "TEAM"}} {{secret "pass"}}"#);
    host.hoist(&["secret", "create", "pw", "pw"]).ok();
    host.hoist(&["config", "create", "--template-driver", "golang", "conf", "conf"]).ok();
    let words = "service create -q --no-resolve-image --name web --label team=red --stop-grace-period 0s --restart-condition on-failure --restart-delay 0s --secret src=pw,target=pass --config conf";
    let mut words: Vec<&str> = words.split(' ').collect();
    words.extend(["-e", r#"TEAM={{index .Service.Labels "team"}}"#, "busybox", "sleep", "1000"]);
    host.hoist(&words).ok();
    let container = running(&host, "name=web.1");
    assert_eq!(host.hoist(&["exec", &container, "cat", "/conf"]).ok(), "red sesame");

    host.hoist(&["kill", &container]).ok();
    let names = || host.hoist(&["service", "ps", "-f", "node=self", "--format", "{{.Name}}", "web"]).ok();
    assert!(wait_until(|| names() == "web.1\nweb.1\n"), "{}", names());
}

#[test]
fn secrets_and_configs_of_a_stack_have_their_declared_names() {
    let host = cluster();
    let owner = "services: {web: {IDLE, secrets: [key], configs: [conf]}}\n\
                 secrets: {key: {file: content}}\nconfigs: {conf: {file: content}}";
    for content in ["one", "two", "one"] {
        host.write("content", content);
        deploy(&host, owner);
        let shown = host.hoist(&["config", "inspect", "-f", r#"{{.Spec.Name}} {{printf "%s" .Spec.Data}}"#, "s_conf"]);
        assert_eq!(shown.ok().trim(), format!("s_conf {content}"));
    }
    let create =
        "service create -d --no-resolve-image --name plain --secret s_key --stop-grace-period 0s busybox sleep 1000";
    host.other("docker", &create.split(' ').collect::<Vec<_>>()).ok();
    let user = "services: {app: {IDLE, configs: [shared]}}\nconfigs: {shared: {external: true, name: s_conf}}";
    host.write("user.yaml", &user.replace("IDLE", IDLE));
    host.hoist(&["stack", "deploy", "-c", "user.yaml", "--resolve-image", "never", "--detach=false", "user"]).ok();

    // What others use outlives its stack.
    host.hoist(&["stack", "rm", "--detach=false", "s"]).ok();
    let names = |kind| host.hoist(&[kind, "ls", "--format", "{{.Name}}"]).ok();
    assert!(wait_until(|| names("secret") == "s_key\n" && names("config") == "s_conf\n"));
    host.hoist(&["service", "update", "-q", "--force", "--update-monitor", "100ms", "plain"]).ok();
    assert_eq!(host.hoist(&["exec", &running(&host, "name=plain"), "cat", "/run/secrets/s_key"]).ok(), "one");
    assert_eq!(host.hoist(&["exec", &running(&host, "name=user_app"), "cat", "/shared"]).ok(), "one");
    host.hoist(&["service", "rm", "plain"]).ok();
    host.hoist(&["stack", "rm", "user"]).ok();
    assert!(wait_until(|| names("secret").is_empty() && names("config").is_empty()));
}

#[test]
fn objects_of_a_stack_have_its_label() {
    let host = cluster();
    host.write("text", "content");
    let listed =
        |kind| host.hoist(&[kind, "ls", "-f", "label=com.docker.stack.namespace=s", "--format", "{{.Name}}"]).ok();
    for client in [HOIST, "docker"] {
        deploy(
            &host,
            "services: {web: {IDLE, volumes: ['data:/data'], secrets: [key], configs: [file]}}
volumes: {data: {}}\nsecrets: {key: {file: text}}\nconfigs: {file: {file: text}}",
        );
        assert_eq!(
            ["network", "volume", "secret", "config"].map(listed),
            ["s_default\n", "s_data\n", "s_key\n", "s_file\n"]
        );
        let image = ["service", "inspect", "-f", r#"{{index .Spec.Labels "com.docker.stack.image"}}"#, "s_web"];
        assert_eq!(host.hoist(&image).ok(), "busybox\n");
        host.other(client, &["stack", "rm", "s"]).ok();
        let are_gone = || ["network", "secret", "config"].map(listed) == [""; 3];
        assert!(wait_until(|| are_gone() && running(&host, "name=s_web").is_empty()), "{client}");
        assert_eq!(listed("volume"), "s_data\n");
    }
}

#[test]
fn missing_objects_give_the_exit_codes_and_output_of_docker() {
    let host = cluster();
    let removed = host.hoist(&["stack", "rm", "none"]);
    assert!(removed.code == 0 && removed.stderr.contains("nothing found in stack: none"), "{removed:?}");
    let listed = host.hoist(&["stack", "ps", "none"]);
    assert_eq!((listed.code, listed.stdout.as_str()), (1, ""));
    for kind in ["secret", "config"] {
        let refused = host.hoist(&["service", "create", &format!("--{kind}=none"), "busybox"]).fails(1);
        assert!(refused.contains(&format!("{kind} not found: none")), "{refused}");
    }
}

#[test]
fn secrets_and_configs_of_a_stack_have_their_listed_names() {
    let host = cluster();
    host.write("token", "t");
    deploy(
        &host,
        "services: {web: {IDLE, secrets: [a, b], configs: [c]}}
secrets: {a: {file: token}, b: {file: token}}
configs: {c: {file: token}}",
    );
    let format = "{{with .Spec.TaskTemplate.ContainerSpec}}{{range .Secrets}}{{.SecretName}} {{end}}\
                  {{range .Configs}}{{.ConfigName}}{{end}}{{end}}";
    let names = || host.hoist(&["service", "inspect", "--format", format, "s_web"]).ok();
    assert_eq!(names(), "s_a s_b s_c\n");
    let before = running(&host, "name=s_web");
    host.hoist(&["service", "update", "--label-add", "a=b", "s_web"]).ok();
    assert_eq!(running(&host, "name=s_web"), before);
    host.hoist(&["service", "update", "--secret-rm", "s_a", "s_web"]).ok();
    assert_eq!(names(), "s_b s_c\n");
    assert_eq!(host.hoist(&["exec", &running(&host, "name=s_web"), "ls", "/run/secrets"]).ok(), "b\n");
}

#[test]
fn deploy_waits_for_health_and_keeps_anonymous_volumes() {
    let host = cluster();
    for (release, expected) in [(1, "1\n"), (2, "1\n2\n"), (3, "1\n2\n3\n")] {
        let service = format!(
            "image: busybox, stop_grace_period: 0s, volumes: [/data],
             command: [sh, -c, 'sleep 1; echo {release} >>/data/log; touch /ready; sleep 1000'],
             healthcheck: {{test: test -e /ready, interval: 100ms, start_period: 5m, start_interval: 100ms}}"
        );
        deploy(&host, &format!("services: {{web: {{{service}}}}}"));
        assert_eq!(host.hoist(&["exec", &running(&host, "name=s_web"), "cat", "/data/log"]).ok(), expected);
    }
}
