//! Dockerfiles and clients that rely on details of Docker's builders.

use serde_json::Value;

use super::build;
use crate::support::{self, HOIST, TestHost};

fn with_dockerfile(text: &str) -> TestHost {
    let host = TestHost::new();
    host.busybox();
    host.write("context/Dockerfile", text);
    host
}

fn build_and_run(host: &TestHost) -> String {
    build(host, &["-t", "app", "context"]).ok();
    host.hoist(&["run", "--rm", "app"]).ok()
}

#[test]
fn comment_after_json_array_is_ignored_except_in_run() {
    let host = with_dockerfile(
        "FROM busybox\nRUN [ \"a\" ] # a shell's test\nENTRYPOINT [\"echo\", \"] # one\"] # why\nCMD [ \"two\" ]   # [\"x\"]\n",
    );
    assert_eq!(build_and_run(&host), "] # one two\n");
}

#[test]
fn several_sources_are_copied_to_a_directory_without_a_trailing_slash() {
    let host = with_dockerfile("FROM busybox\nWORKDIR /app\nCOPY a b /app\nCOPY x y /new\nCMD cat a b /new/c /new/d\n");
    for name in ["a", "b", "x/c", "y/d"] {
        host.write(&format!("context/{name}"), name);
    }
    assert_eq!(build_and_run(&host), "abx/cy/d");
}

#[test]
fn archive_entries_for_the_destination_itself_are_skipped() {
    let host = with_dockerfile("FROM busybox\nADD a.tar /tmp\nADD a.tar /new\nCMD stat -c %a /tmp /new /new/file\n");
    let mut archive = tar::Builder::new(Vec::new());
    for (name, kind) in
        [("", tar::EntryType::Regular), ("./", tar::EntryType::Directory), ("file", tar::EntryType::Regular)]
    {
        let mut header = tar::Header::new_ustar();
        header.as_old_mut().name[..name.len()].copy_from_slice(name.as_bytes());
        header.set_entry_type(kind);
        header.set_mode(0o700);
        header.set_uid(0);
        header.set_gid(0);
        header.set_mtime(0);
        header.set_size(0);
        header.set_cksum();
        archive.append(&header, std::io::empty()).unwrap();
    }
    std::fs::write(host.path().join("context/a.tar"), archive.into_inner().unwrap()).unwrap();
    let before = host.hoist(&["run", "--rm", "busybox", "stat", "-c", "%a", "/tmp"]).ok();
    assert_eq!(build_and_run(&host), format!("{before}755\n700\n"));
}

#[test]
fn source_date_epoch_from_the_environment_is_a_build_argument() {
    let host = with_dockerfile("FROM busybox\nARG SOURCE_DATE_EPOCH\nENV AT=$SOURCE_DATE_EPOCH\nCMD echo $AT\n");
    host.write("compose.yaml", "services: {app: {image: second, build: context}}");
    for (image, command) in [("first", &["build", "-t", "first", "context"][..]), ("second", &["compose", "build"])] {
        support::run(host.command(HOIST).env("SOURCE_DATE_EPOCH", "1500000000").args(command)).ok();
        assert_eq!(host.hoist(&["run", "--rm", image]).ok(), "1500000000\n");
    }
}

#[test]
fn classic_output_reports_the_cache_for_instructions_without_a_layer() {
    let host = with_dockerfile("FROM busybox\nENV A=b\nRUN touch a\nRUN touch b\n");
    let cached = || {
        let words = ["DOCKER_BUILDKIT=0", "docker", "build", "--network", "none", "context"];
        host.other("env", &words).ok().matches("Using cache").count()
    };
    assert_eq!((cached(), cached()), (0, 3));
}

#[test]
fn builder_list_has_a_driver_and_nodes() {
    let listed = TestHost::new().hoist(&["buildx", "ls", "--format", "{{json .}}"]).ok();
    let builder: Value = serde_json::from_str(&listed).unwrap();
    assert!(builder["Driver"] == "docker" && builder["Nodes"][0]["Platforms"].is_array(), "{builder}");
}

#[test]
fn stage_whose_patterns_match_nothing_can_be_copied_and_exported() {
    let host = with_dockerfile(
        "FROM scratch AS reports\nCOPY *.xml /\nFROM busybox\nCOPY --from=reports / /reports\nCMD ls -A /reports\n",
    );
    assert_eq!(build_and_run(&host), "");
    build(&host, &["--target", "reports", "--output", "out", "context"]).ok();
    assert_eq!(host.other("ls", &["-A", "out"]).ok(), "");
    build(&host, &["--target", "reports", "--output", "type=tar,dest=out.tar", "context"]).ok();
    assert_eq!(host.other("tar", &["-tf", "out.tar"]).ok(), "");
}

#[test]
fn part_before_the_pivot_of_parents_may_be_a_pattern() {
    let host = with_dockerfile("FROM busybox\nCOPY --parents app*/./lib/**/x /out/\nCMD find /out -type f | sort\n");
    for name in ["app1/lib/a/x", "app2/lib/b/x"] {
        host.write(&format!("context/{name}"), name);
    }
    assert_eq!(build_and_run(&host), "/out/lib/a/x\n/out/lib/b/x\n");
}

#[test]
fn any_user_can_write_to_a_tmpfs_mount() {
    let host =
        with_dockerfile("FROM busybox\nUSER 5\nRUN --mount=type=tmpfs,target=/work touch /work/a\nCMD echo ok\n");
    assert_eq!(build_and_run(&host), "ok\n");
}

#[test]
fn health_check_does_not_use_the_shell_of_the_build() {
    let host = with_dockerfile(
        "FROM busybox\nSHELL [\"sh\", \"-o\", \"pipefail\", \"-c\"]\nHEALTHCHECK --interval=100ms CMD false | true\n",
    );
    build(&host, &["-t", "app", "context"]).ok();
    host.hoist(&["run", "-d", "--init", "--name", "box", "app", "sleep", "1000"]).ok();
    let health = || host.hoist(&["inspect", "-f", "{{.State.Health.Status}}", "box"]).ok();
    assert!(support::wait_until(|| health() != "starting\n"));
    assert_eq!(health(), "healthy\n");
}
