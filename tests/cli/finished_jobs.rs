//! The engine keeps the containers of finished jobs on the disk, and commands for containers do not notice.

use std::fs;

use crate::support::{TestHost, wait_until};

const SCRIPT: &str = "echo hello; echo result > /result; echo shared > /out/file";

/// Returns a machine on which a job has finished, and the id of its container, which the engine has written out.
fn host_with_finished_job() -> (TestHost, String) {
    let host = TestHost::new();
    host.busybox();
    host.hoist(&["volume", "create", "out"]).ok();
    host.hoist(&["job", "run", "-v", "out:/out", "busybox", "sh", "-c", SCRIPT]).ok();

    let id = host.hoist(&["ps", "-aq", "--no-trunc"]).ok().trim().to_owned();
    (host, id)
}

fn wait_until_written_out(host: &TestHost, id: &str) {
    assert!(wait_until(|| !host.run_root().join("states").join(id).exists()));
}

/// Returns the output of commands that change nothing.
fn describe(host: &TestHost, id: &str) -> Vec<String> {
    let format = "{{.ID}} {{.Names}} {{.Image}} {{.State}} {{.Mounts}} {{.CreatedAt}}";
    let ps = |filter: &str| host.hoist(&["ps", "-a", "--filter", filter, "--format", format]).ok();
    let job = host.hoist(&["inspect", "-f", r#"{{index .Config.Labels "hoist.job.id"}}"#, id]).ok();
    let of_job = format!("label=hoist.job.id={}", job.trim());
    let filters = [of_job.as_str(), "label=hoist.job.id=other", "status=exited", "ancestor=busybox", "volume=out"];

    let commands: [&[&str]; 6] = [
        &["inspect", &id[..8]],
        &["logs", id],
        &["diff", id],
        &["info", "--format", "{{.Containers}} {{.ContainersStopped}}"],
        &["system", "df", "--format", "{{.Type}} {{.TotalCount}} {{.Active}}"],
        &["ps", "-lq"],
    ];
    filters.into_iter().map(ps).chain(commands.map(|words| host.hoist(words).ok())).collect()
}

#[test]
fn a_finished_job_has_the_same_container_after_a_power_cut() {
    let (mut host, id) = host_with_finished_job();
    let before = describe(&host, &id);
    assert_eq!(before[..5].iter().map(|listed| listed.lines().count()).collect::<Vec<_>>(), [1, 0, 1, 1, 1]);

    wait_until_written_out(&host, &id);
    assert_eq!(describe(&host, &id), before);

    host.power_cut();
    host.start_daemon();
    assert!(host.hoist(&["rmi", "busybox"]).fails(1).contains(&id[..12]));
    assert!(host.hoist(&["volume", "rm", "out"]).fails(1).contains(&id[..12]));
    assert_eq!(describe(&host, &id), before);

    let output = |words: &[&str]| host.hoist(words).ok();
    let copy = host.path().join("copy");
    output(&["cp", &format!("{id}:/result"), &copy.display().to_string()]);
    assert_eq!(fs::read_to_string(copy).unwrap(), "result\n");
    output(&["export", "-o", &host.path().join("files.tar").display().to_string(), &id]);
    output(&["commit", &id, "saved"]);
    assert_eq!(
        output(&["run", "--rm", "--volumes-from", &id, "saved", "cat", "/result", "/out/file"]),
        "result\nshared\n"
    );

    assert!(!output(&["container", "prune", "-f"]).contains(&id));
    assert!(!output(&["system", "prune", "-af"]).contains(&id));
    assert_eq!(output(&["job", "logs", "1"]), "hello\n");

    assert!(output(&["container", "prune", "-f", "--filter", "label=hoist.job.id"]).contains(&id));
    output(&["volume", "rm", "out"]);
}

#[test]
fn a_finished_job_has_a_container_that_can_be_renamed_and_started() {
    let (mut host, id) = host_with_finished_job();
    host.restart_with(&[]);

    host.hoist(&["rename", &id, "again"]).ok();
    host.hoist(&["start", "again"]).ok();
    assert_eq!(host.hoist(&["wait", "again"]).ok(), "0\n");

    wait_until_written_out(&host, &id);
    assert_eq!(host.hoist(&["logs", "again"]).ok(), "hello\nhello\n");
    host.hoist(&["rm", "again"]).ok();
    assert_eq!(host.hoist(&["ps", "-aq"]).ok(), "");
}

#[test]
fn a_finished_job_with_a_damaged_record_only_affects_commands_that_need_it() {
    let (host, id) = host_with_finished_job();
    let dir = host.data_root().join("containers").join(&id);
    fs::write(dir.join("container.json"), "{").unwrap();
    assert!(wait_until(|| host.hoist(&["container", "inspect", &id]).code != 0));

    let error = host.hoist(&["logs", &id]).fails(1);
    assert!(error.contains("container.json") && error.contains(&format!("hoist rm {}", &id[..12])), "{error}");

    // A list warns of each record that it cannot read.
    let failed_reads = || host.daemon_log().matches("a container is not listed").count();
    assert_eq!(host.hoist(&["info", "--format", "{{.ContainersStopped}}"]).ok(), "1\n");
    host.hoist(&["job", "run", "-v", "out:/out", "busybox", "true"]).ok();
    for words in [&["ps"][..], &["ps", "-a", "--filter", "label=other"], &["images"], &["compose", "ls"]] {
        host.hoist(words).ok();
    }
    // Its exit code depends on the machine.
    host.hoist(&["system", "check"]);
    assert_eq!(failed_reads(), 0);
    assert_eq!(host.hoist(&["ps", "-aq"]).ok().lines().count(), 1);
    assert_eq!(failed_reads(), 1);

    host.hoist(&["rm", &id]).ok();
    assert!(!dir.exists());
    assert!(!host.hoist(&["volume", "rm", "out"]).fails(1).contains(&id[..12]));
}
