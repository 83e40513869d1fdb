//! Flags, labels and output that scripts for Docker Compose rely on.

use super::as_docker::project;
use crate::support::HOIST;

#[test]
fn tty_flags_work_with_piped_input() {
    let host = project("services: {app: {IDLE}}");
    host.hoist(&["up", "-d"]).ok();

    let piped =
        |command: &str| host.other("sh", &["-c", &format!("printf text | \"$0\" compose {command}"), HOIST]).ok();
    assert_eq!(piped("exec -it app cat"), "text");
    assert!(piped("run --rm -it app cat").ends_with("text"));
}

#[test]
fn up_shows_unlogged_output_and_ends_with_the_attached_services() {
    let host = project(
        "services: {job: {image: busybox, command: echo done, logging: {driver: none}}, db: {IDLE, attach: false}}",
    );
    for flags in [&[][..], &[], &["--force-recreate"]] {
        assert_eq!(host.hoist(&[&["up", "--no-log-prefix"], flags].concat()).ok(), "done\n");
    }
    assert_eq!(host.hoist(&["compose", "ps", "--services"]).ok(), "db\n");
}

#[test]
fn containers_are_described_as_by_docker() {
    let host = project("services: {app: {IDLE, expose: [1000, 90], volumes: ['data:/data/']}}\nvolumes: {data: {}}");
    let env_file = host.write("prod.env", "");
    host.hoist(&["compose", "--env-file", "prod.env", "up", "-d"]).ok();

    let format =
        r#"{{index .Config.Labels "com.docker.compose.project.environment_file"}} {{(index .Mounts 0).Destination}}"#;
    assert_eq!(host.hoist(&["inspect", "-f", format, "p-app-1"]).ok(), format!("{} /data\n", env_file.display()));
    host.hoist(&["compose", "run", "--rm", "-v", "other:/data", "app", "true"]).ok();

    let table = |columns: &str| host.hoist(&["compose", "ps", "--format", &format!("table {columns}")]).ok();
    assert!(table("{{.Ports}} {{.Publishers}}").contains("90/tcp, 1000/tcp"));
    assert!(table("{{range .Publishers}}{{.TargetPort}},{{end}}").contains("90,1000,"));
}

#[test]
fn build_logs_to_standard_output_and_obsolete_flags_are_accepted() {
    let host = project("services: {app: {build: .}}");
    host.write("Dockerfile", "FROM busybox\nRUN echo $((6 * 7))nd\n");

    assert!(host.hoist(&["compose", "--workdir", ".", "build", "--compress", "--no-rm"]).ok().contains("42nd"));
    assert_eq!(host.hoist(&["compose", "run", "--rm", "--build", "app", "true"]).ok(), "");
    host.hoist(&["compose", "create"]).ok();
    host.hoist(&["compose", "rm", "--all", "-f"]).ok();
}
