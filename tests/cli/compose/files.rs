//! Where a project's files and its name come from.

use super::as_docker::project;
use crate::support::{self, HOIST, TestHost};

/// Creates what remains of a project that an earlier release has taken down.
pub(super) fn leave_legacy_volume(host: &TestHost, project: &str) {
    let owner = format!("--label=com.docker.compose.project={project}");
    let version = "--label=com.docker.compose.version=0.7.0";
    host.hoist(&["volume", "create", &owner, version, &format!("{project}_data")]).ok();
}

#[test]
fn project_is_named_after_its_link_unless_it_exists() {
    let host = TestHost::new();
    let file = host.write("releases/one/compose.yaml", "services: {app: {image: busybox, volumes: ['../data:/data']}}");
    let link = file.ancestors().nth(3).unwrap().join("current");
    std::os::unix::fs::symlink("releases/one", &link).unwrap();
    let name = || {
        let config = support::run(host.command(HOIST).current_dir(&link).env("PWD", &link).args(["compose", "config"]));
        config.ok().lines().next().unwrap().to_owned()
    };
    assert_eq!(name(), "name: current");

    let data = host.write("releases/data", "");
    assert_eq!(name(), "name: one");

    std::fs::remove_file(data).unwrap();
    leave_legacy_volume(&host, "one");
    assert_eq!(name(), "name: one");
}

#[test]
fn yml_counts_before_yaml_except_in_a_legacy_project() {
    let host = TestHost::new();
    for extension in ["yml", "yaml"] {
        host.write(
            &format!("docker-compose.{extension}"),
            &format!("name: p\nservices: {{{extension}: {{image: a}}}}"),
        );
    }
    assert_eq!(host.hoist(&["compose", "config", "--services"]).ok(), "yml\n");

    leave_legacy_volume(&host, "p");
    assert_eq!(host.hoist(&["compose", "config", "--services"]).ok(), "yaml\n");
}

#[test]
fn files_are_fetched_from_git() {
    let host = project("include: ['git://127.0.0.1/shop#main:deploy']");
    host.write("shop/deploy/compose.yaml", "services: {remote: {image: 'busybox:$TAG'}}");
    host.write("here/.env", "TAG=local");
    let script = r#"
        git init -qb main shop; git -C shop add .; git -C shop -c user.name=a -c user.email=a@b commit -qm first
        printf '#!/bin/sh\nexec git daemon --inetd --export-all --base-path=%s\n' "$PWD" >serve; chmod +x serve
        export GIT_PROXY_COMMAND=$PWD/serve XDG_CACHE_HOME=$PWD/cache
        "$0" compose config --services
        cd here
        "$0" compose -f git://127.0.0.1/shop#main:deploy/compose.yaml config | grep -e ^name -e image
        "$0" compose -f git://127.0.0.1/shop#main:../../../.. config 2>&1 | grep -o 'no compose file'
    "#;

    let output = host.other("sh", &["-ec", script, HOIST]).ok();
    assert_eq!(output, "remote\nname: here\n    image: busybox:local\nno compose file\n");
}

#[test]
fn applications_whose_links_have_one_name_keep_their_volumes_apart() {
    let host = TestHost::new();
    host.busybox();
    for application in ["a", "b"] {
        let file = "{services: {db: {image: busybox, volumes: ['data:/data']}}, volumes: {data: }}";
        host.write(&format!("{application}/one/compose.yaml"), file);
        std::os::unix::fs::symlink("one", host.path().join(application).join("current")).unwrap();
    }

    for (application, command) in [("a", "up -d"), ("a", "down"), ("b", "down -v"), ("a", "down")] {
        let link = host.path().join(application).join("current");
        support::run(host.command(HOIST).current_dir(&link).env("PWD", &link).args(command.split(' '))).ok();
    }
    assert_eq!(host.hoist(&["volume", "ls", "-q"]).ok(), "current_data\n");
}
