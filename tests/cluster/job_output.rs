//! `hoist job run` shows the output of every attempt once, or says that it cannot.

use std::{
    fs,
    io::{BufRead, BufReader, Read},
    process::{Command, Stdio},
};

use rustix::process::{Pid, Signal, kill_process};

use crate::support::{HOIST, TestHost, relay::Relay, wait_until};

/// Words of a job's script that wait until the test calls [`release`].
const WAIT_FOR_RELEASE: &str = "until [ -e /gate/$GATE ]; do sleep 0.1; done";

fn host_with_image() -> TestHost {
    let host = TestHost::new();
    host.busybox();
    fs::create_dir(host.path().join("gate")).unwrap();
    host
}

fn gate_mount(host: &TestHost) -> String {
    format!("{}:/gate", host.path().join("gate").display())
}

fn job_run(host: &TestHost, job: &str, flags: &[&str], script: &str) -> Command {
    let mut command = host.command(HOIST);
    command.args(["job", "run", "-v", &gate_mount(host), "-e", &format!("GATE={job}")]).args(flags);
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
    let run_with_failures = |job, faults| {
        let mut command = job_run(&host, job, &[], "echo said; exit 7");
        let wait_for_end = || assert!(wait_until(|| host.job_state(job) == "failed"));
        Relay { faults, ..Relay::failing("/containers/") }.run(&host, &mut command, wait_for_end)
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
fn tasks_of_a_later_attempt_are_not_taken_for_those_of_an_earlier_one() {
    let host = host_with_image();
    let script = format!("echo try $HOIST_JOB_ATTEMPT; {WAIT_FOR_RELEASE}; [ $HOIST_JOB_ATTEMPT = 2 ]");
    let mut command = job_run(&host, "1", &["--tasks", "2", "--retries", "1"], &script);

    let done = Relay::delaying("/tasks").run(&host, &mut command, || {
        release(&host, "1");
        assert!(wait_until(|| host.job_state("1") == "completed"));
    });
    assert_eq!((done.code, sorted_lines(&done.stdout)), (0, vec!["0: try 2", "1: try 2"]), "{}", done.stderr);
    assert!(done.stderr.contains("output of attempt 1 of job 1 may be missing"), "{}", done.stderr);
}

#[test]
fn stream_that_has_closed_before_the_exit_is_not_taken_for_complete() {
    let mut host = host_with_image();
    let script = format!("echo first; {WAIT_FOR_RELEASE}; echo second");
    let mut srun = host.command(HOIST);
    srun.env("HOIST_IMAGE", "busybox").env("GATE", "2");
    srun.args(["srun", &format!("--container-mounts={}", gate_mount(&host)), "sh", "-c", &script]);

    for (job, mut command) in [("1", job_run(&host, "1", &["-i"], &script)), ("2", srun)] {
        let mut child = command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
        let mut stdout = BufReader::new(child.stdout.take().unwrap());
        stdout.read_line(&mut String::new()).unwrap();

        // The command only notices the closed stream when the job has ended.
        kill_process(Pid::from_child(&child), Signal::STOP).unwrap();
        host.restart_with(&[]);
        release(&host, job);
        let has_ended = wait_until(|| host.job_state(job) == "completed");
        kill_process(Pid::from_child(&child), Signal::CONT).unwrap();

        let done = child.wait_with_output().unwrap();
        let said = String::from_utf8_lossy(&done.stderr);
        assert!(has_ended && done.status.success(), "{said}");
        assert!(said.contains(&format!("lost the streams of job {job}")), "{said}");
    }
}

#[test]
fn stream_that_breaks_alone_is_opened_again() {
    let host = host_with_image();
    let mut command = job_run(&host, "1", &["-i"], &format!("echo first; {WAIT_FOR_RELEASE}"));
    // Only the second request to attach leaves out the earlier output.
    let relay = Relay { cut_after: Some("first\n"), ..Relay::delaying("/attach?stream=1&running=1") };

    let done = relay.run(&host, &mut command, || release(&host, "1"));
    assert_eq!((done.code, done.stdout.as_str()), (0, "first\n"), "{}", done.stderr);
    assert!(done.stderr.contains("lost the streams of job 1"), "{}", done.stderr);
}

#[test]
fn detaching_says_that_the_command_still_waits() {
    let host = host_with_image();
    let detach = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/clients/detach.py");
    let script = format!("echo keys-please; {WAIT_FOR_RELEASE}; exit 3");
    let mut command = host.command("python3");
    command.args([detach, "keys-please", "\\x10\\x11", HOIST]);
    command.args(["job", "run", "-it", "-v", &gate_mount(&host), "-e", "GATE=1", "busybox", "sh", "-c", &script]);

    let done = Relay::delaying("/jobs/1/wait").run(&host, &mut command, || release(&host, "1")).ok();
    assert!(done.contains("detached from job 1, and waiting for its end"), "{done}");
    assert!(done.contains("ended with 3"), "{done}");
}

#[test]
fn job_logs_goes_on_after_a_task_whose_log_cannot_be_read() {
    let host = host_with_image();
    host.hoist(&["job", "run", "--tasks", "2", "busybox", "sh", "-c", "echo rank $RANK"]).ok();

    let done = Relay::failing("/logs?").run(&host, host.command(HOIST).args(["job", "logs", "1"]), || {});
    assert_eq!((done.code, done.stdout.as_str()), (1, "rank 1\n"), "{}", done.stderr);
    assert!(done.stderr.contains("oops"), "{}", done.stderr);
}
