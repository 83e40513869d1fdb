//! `hoist job run` shows the output of every attempt once, or says that it cannot.

use std::{
    fs,
    io::{BufRead, BufReader, Read},
    process::{Command, Stdio},
};

use crate::support::{HOIST, TestHost, relay::Relay, wait_until};

/// Words of a job's script that wait until the test calls [`release`].
const WAIT_FOR_RELEASE: &str = "until [ -e /gate/$GATE ]; do sleep 0.1; done";

fn host_with_image() -> TestHost {
    let host = TestHost::new();
    host.busybox();
    fs::create_dir(host.path().join("gate")).unwrap();
    host
}

fn job_run(host: &TestHost, job: &str, flags: &[&str], script: &str) -> Command {
    let mount = format!("{}:/gate", host.path().join("gate").display());
    let mut command = host.command(HOIST);
    command.args(["job", "run", "-v", &mount, "-e", &format!("GATE={job}")]).args(flags);
    command.args(["busybox", "sh", "-c", script]);
    command
}

fn release(host: &TestHost, job: &str) {
    host.write(&format!("gate/{job}"), "");
}

fn wait_for_log(host: &TestHost, job: &str, expected: &str) {
    assert!(wait_until(|| host.hoist(&["job", "logs", job]).stdout == expected));
}

/// The order of lines is only fixed within a task.
fn sorted_lines(output: &str) -> Vec<&str> {
    let mut lines: Vec<&str> = output.lines().collect();
    lines.sort_unstable();
    lines
}

#[test]
fn output_is_complete_if_its_streams_cannot_be_opened_at_once() {
    let host = host_with_image();

    for (job, flags, request) in [("1", &["-i"][..], "/attach?"), ("2", &[], "/logs?")] {
        let mut command = job_run(&host, job, flags, "echo said; cat; exit 7");

        let done = Relay::failing(request).run(&host, &mut command, || wait_for_log(&host, job, "said\n"));
        assert_eq!((done.code, done.stdout.as_str()), (7, "said\n"), "{request}: {}", done.stderr);
        assert!(!done.stderr.contains("lost the streams"), "{request}: {}", done.stderr);
    }
}

#[test]
fn output_of_several_tasks_is_complete_if_a_request_for_it_fails() {
    let host = host_with_image();

    for (job, request) in [("1", "/tasks"), ("2", "/logs?")] {
        let mut command = job_run(&host, job, &["--tasks", "2"], "echo said");

        let done = Relay::failing(request).run(&host, &mut command, || wait_for_log(&host, job, "said\nsaid\n"));
        assert_eq!((done.code, sorted_lines(&done.stdout)), (0, vec!["0: said", "1: said"]), "{}", done.stderr);
    }
}

#[test]
fn log_that_could_not_reconnect_continues_with_its_next_line() {
    let host = host_with_image();
    let script = format!("echo first; {WAIT_FOR_RELEASE}; echo second");
    let one_task = ["first", "second"];
    let two_tasks = ["0: first", "0: second", "1: first", "1: second"];

    for (job, expected) in [("1", &one_task[..]), ("2", &two_tasks)] {
        let tasks = expected.len() / 2;
        let mut command = job_run(&host, job, &["--tasks", &tasks.to_string()], &script);
        let relay = Relay { cut_after: Some("first\n"), ..Relay::failing("since=") };

        let done = relay.run(&host, &mut command, || {
            release(&host, job);
            wait_for_log(&host, job, &"first\nsecond\n".repeat(tasks));
        });
        assert_eq!((done.code, &sorted_lines(&done.stdout)[..]), (0, expected), "{}", done.stderr);
    }
}

#[test]
fn output_of_an_ended_job_is_asked_for_again_and_is_not_left_out_silently() {
    let host = host_with_image();
    let run_with_failures = |job, failures| {
        let mut command = job_run(&host, job, &[], "echo said; exit 7");
        let wait_for_end = || assert!(wait_until(|| host.job_state(job) == "failed"));
        Relay { failures, ..Relay::failing("/containers/") }.run(&host, &mut command, wait_for_end)
    };

    // The first request fails before the command knows of the end, and the second one after it.
    let done = run_with_failures("1", 2);
    assert_eq!((done.code, done.stdout.as_str()), (7, "said\n"), "{}", done.stderr);

    let done = run_with_failures("2", usize::MAX);
    assert_eq!((done.code, done.stdout.as_str()), (7, ""), "{}", done.stderr);
    assert!(done.stderr.contains("cannot show the output of job 2: oops"), "{}", done.stderr);
}

#[test]
fn last_attempt_is_shown_however_short_it_is() {
    let host = host_with_image();
    let script = format!("echo try $HOIST_JOB_ATTEMPT; {WAIT_FOR_RELEASE}; [ $HOIST_JOB_ATTEMPT = 2 ]");
    let one_task = ["try 1", "try 2"];
    let two_tasks = ["0: try 1", "0: try 2", "1: try 1", "1: try 2"];

    for (job, flags, expected) in
        [("1", &[][..], &one_task[..]), ("2", &["-i"], &one_task), ("3", &["--tasks", "2"], &two_tasks)]
    {
        let mut command = job_run(&host, job, &[&["--retries", "1"], flags].concat(), &script);
        let mut child = command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
        let mut stdout = BufReader::new(child.stdout.take().unwrap());

        let mut shown = String::new();
        for _ in 0..expected.len() / 2 {
            stdout.read_line(&mut shown).unwrap();
        }
        release(&host, job);
        stdout.read_to_string(&mut shown).unwrap();

        let done = child.wait_with_output().unwrap();
        let said = String::from_utf8_lossy(&done.stderr);
        assert_eq!((done.status.code(), &sorted_lines(&shown)[..]), (Some(0), expected), "{said}");
        assert!(said.contains(&format!("job {job} has started again\n")), "{said}");
    }
}

#[test]
fn attempts_whose_output_is_gone_are_named() {
    let host = host_with_image();
    let mut command = job_run(&host, "1", &["--retries", "2"], "echo try $HOIST_JOB_ATTEMPT; exit 5");
    let wait_for_end = || assert!(wait_until(|| host.job_state("1") == "failed"));

    let done = Relay::failing("/containers/").run(&host, &mut command, wait_for_end);
    assert_eq!((done.code, done.stdout.as_str()), (5, "try 3\n"), "{}", done.stderr);
    assert!(done.stderr.contains("output of attempts 1, 2 of job 1 may be missing"), "{}", done.stderr);
}

#[test]
fn job_logs_goes_on_after_a_task_whose_log_cannot_be_read() {
    let host = host_with_image();
    host.hoist(&["job", "run", "--tasks", "2", "busybox", "sh", "-c", "echo rank $RANK"]).ok();

    let done = Relay::failing("/logs?").run(&host, host.command(HOIST).args(["job", "logs", "1"]), || {});
    assert_eq!((done.code, done.stdout.as_str()), (1, "rank 1\n"), "{}", done.stderr);
    assert!(done.stderr.contains("oops"), "{}", done.stderr);
}
