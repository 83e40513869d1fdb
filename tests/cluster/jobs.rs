//! Jobs from the command line with a real daemon: queued, run, followed, ended, accounted.

use crate::support::{self, TestHost, cluster::TestCluster, processors, wait_until};

#[test]
fn job_run_follows_output_and_returns_the_exit_code() {
    let host = TestHost::new();
    host.busybox();
    let done =
        host.hoist(&["job", "run", "--cpus", "1", "busybox", "sh", "-c", "echo rank $RANK of $WORLD_SIZE; exit 3"]);
    assert_eq!((done.code, done.stdout.as_str()), (3, "rank 0 of 1\n"), "{}", done.stderr);
    assert_eq!(host.job_state("1"), "failed");
    assert_eq!(host.hoist(&["job", "run", "busybox", "true"]).code, 0);
    assert_eq!(host.hoist(&["job", "logs", "1"]).ok(), "rank 0 of 1\n", "what it wrote is kept");
    assert_eq!(host.hoist(&["job", "ls", "-q"]).ok(), "");
    assert_eq!(host.hoist(&["job", "ls", "-aq"]).ok(), "1\n2\n");
    assert_eq!(host.hoist(&["job", "rm", "1", "2"]).ok(), "1\n2\n");
    assert!(wait_until(|| host.hoist(&["ps", "-aq"]).ok().is_empty()), "their containers go with them");
}

#[test]
fn jobs_wait_for_each_other_and_survive_daemon_restart() {
    let mut host = TestHost::new();
    host.busybox();
    let all = processors();
    let first = [
        "job",
        "submit",
        "--name",
        "first",
        "--cpus",
        &all,
        "busybox",
        "sh",
        "-c",
        "until [ -e /go ]; do sleep 0.1; done",
    ];
    assert_eq!(host.hoist(&first).ok(), "1\n");
    assert_eq!(host.hoist(&["job", "submit", "--cpus", &all, "busybox", "echo", "second"]).ok(), "2\n");
    assert_eq!(host.hoist(&["job", "submit", "--after", "failure:1", "busybox", "true"]).ok(), "3\n");
    assert!(wait_until(|| host.job_state("1") == "running" && !host.hoist(&["ps", "-q"]).ok().is_empty()));
    let queue = host.hoist(&["queue", "--format", "{{.Job}} {{.Reason}}"]).ok();
    assert!(queue.contains(&format!("2 waiting for {all} CPUs: 1 node has insufficient free resources")), "{queue}");
    assert!(queue.contains("3 waiting for the failure of job 1"), "{queue}");
    host.kill_daemon();
    host.start_daemon();
    assert_eq!(host.job_state("1"), "running");
    let container = host.hoist(&["ps", "-q", "--filter", "label=hoist.job.number=1"]).ok();
    host.hoist(&["exec", container.trim(), "touch", "/go"]).ok();
    assert_eq!(host.hoist(&["job", "wait", "1", "2"]).ok(), "1 completed (0)\n2 completed (0)\n");
    assert!(wait_until(|| host.job_state("3") == "cancelled"), "{}", host.job_state("3"));
    assert_eq!(host.hoist(&["job", "logs", "2"]).ok(), "second\n");
    let used = host.hoist(&["usage", "--format", "{{.Jobs}}"]).ok();
    assert_eq!(used, "2\n");
}

#[test]
fn jobs_support_arrays_time_limits_holds_and_cancellation() {
    let host = TestHost::new();
    host.busybox();
    let script =
        host.write("sweep.sh", "#!/bin/sh\n#HOIST --image busybox --array 1-3%1\necho index $HOIST_ARRAY_INDEX\n");
    assert_eq!(host.hoist(&["job", "submit", "--script", &script.display().to_string()]).ok(), "1\n");
    assert_eq!(host.hoist(&["job", "wait", "1"]).ok(), "1_1 completed (0)\n1_2 completed (0)\n1_3 completed (0)\n");
    assert_eq!(host.hoist(&["job", "logs", "1_2"]).ok(), "index 2\n");

    host.hoist(&["job", "submit", "--time", "1s", "--grace", "1s", "busybox", "sleep", "600"]).ok();
    let done = host.hoist(&["job", "wait", "2"]);
    assert!(done.code == 1 && done.stdout.starts_with("2 timed out"), "{} {}", done.code, done.stdout);

    host.hoist(&["job", "submit", "--hold", "busybox", "true"]).ok();
    assert_eq!(host.job_state("3"), "held");
    assert_eq!(host.hoist(&["job", "release", "3"]).ok(), "3\n");
    assert_eq!(host.hoist(&["job", "wait", "3"]).ok(), "3 completed (0)\n");

    host.hoist(&["job", "submit", "--grace", "0s", "busybox", "sleep", "600"]).ok();
    assert!(wait_until(|| host.job_state("4") == "running"));
    assert_eq!(host.hoist(&["job", "cancel", "4"]).ok(), "4\n");
    assert!(host.hoist(&["job", "wait", "4"]).stdout.starts_with("4 cancelled"));
}

#[test]
fn multi_task_job_shares_a_network_and_compose_service_runs_as_job() {
    let host = TestHost::new();
    host.busybox();
    // Keep the caller's input open: at its end, the other side may exit before it has sent anything.
    let talk = "if [ $RANK = 0 ]; then echo hello | nc -l -p 29500; \
                else mkfifo /in; until nc $MASTER_ADDR $MASTER_PORT <>/in; do sleep 0.1; done; fi";
    host.hoist(&["job", "submit", "--tasks", "2", "--name", "gang", "busybox", "sh", "-c", talk]).ok();
    assert_eq!(host.hoist(&["job", "wait", "gang"]).ok(), "1 completed (0)\n");
    assert_eq!(host.hoist(&["job", "logs", "--rank", "1", "gang"]).ok(), "hello\n");
    host.hoist(&["job", "rm", "gang"]).ok();
    // The output of all tasks is shown, each line with the task's rank, and the job fails if one task fails.
    let both = "echo here; echo there >&2; exit $RANK";
    let done = host.hoist(&["job", "run", "--tasks", "2", "--name", "both", "busybox", "sh", "-c", both]);
    let mut lines: Vec<&str> = done.stdout.lines().collect();
    lines.sort_unstable();
    assert_eq!((done.code, lines), (1, vec!["0: here", "1: here"]), "{}", done.stderr);
    assert!(done.stderr.contains("0: there\n") && done.stderr.contains("1: there\n"), "{}", done.stderr);
    let told = host.hoist(&["job", "run", "-i", "--tasks", "2", "busybox", "true"]).fails(125);
    assert!(told.contains("-i and -t cannot be used for a job with several tasks"), "{told}");
    host.hoist(&["job", "rm", "both"]).ok();
    assert!(wait_until(|| !host.hoist(&["network", "ls"]).ok().contains("job-1")), "its network goes with it");

    let file = host.write(
        "compose.yaml",
        "services:\n  train:\n    image: busybox\n    environment: {SEED: 7}\n    command: sh -c 'echo seed $$SEED'\n",
    );
    let done = host.hoist(&["job", "run", "-f", &file.display().to_string(), "--service", "train"]);
    assert_eq!((done.code, done.stdout.as_str()), (0, "seed 7\n"), "{}", done.stderr);
}

#[test]
fn command_line_options_override_script_and_compose_file() {
    let host = TestHost::new();
    host.busybox();
    let file = host.write(
        "compose.yaml",
        "services:\n  train:\n    image: busybox\n    hostname: of-service\n    command: sh -c 'hostname; ulimit -n'\n    mem_limit: 128m\n    x-hoist-job: {priority: 5, time: 2h, retries: 1, hold: true, signal: USR1@5m}\n",
    );
    let of_service = ["-f", &file.display().to_string(), "--service", "train"].map(str::to_owned);
    let of_service: Vec<&str> = of_service.iter().map(String::as_str).collect();
    host.hoist(&[&["job", "submit"][..], &of_service].concat()).ok();
    assert_eq!(host.job_state("1"), "held");
    let asked = |job| {
        let job: serde_json::Value =
            serde_json::from_str(&host.hoist(&["job", "show", "-f", "json", job]).ok()).unwrap();
        job[0]["spec"].clone()
    };
    let spec = asked("1");
    assert_eq!((&spec["priority"], &spec["retries"]), (&5.into(), &1.into()), "{spec}");
    assert_eq!(spec["warning"]["signal"], "USR1", "{spec}");
    // Options on the command line override values from the file, for the queue and for the container.
    let typed = ["--priority", "0", "--hostname", "typed", "--ulimit", "nofile=77", "--memory", "64m"];
    host.hoist(&[&["job", "submit"][..], &of_service, &typed].concat()).ok();
    host.hoist(&["job", "release", "2"]).ok();
    host.hoist(&["job", "wait", "2"]).ok();
    let wrote = host.hoist(&["job", "logs", "2"]).ok();
    assert_eq!(wrote, "typed\n77\n");
    assert_eq!(asked("2")["each"]["memory"], 64 << 20);
    assert_eq!((&asked("2")["priority"], &asked("2")["retries"]), (&0.into(), &1.into()));
    // The same applies to a script, whose lines are combined.
    let script = host.write(
        "train.sh",
        "#!/bin/sh\n#HOIST --image busybox --hostname of-script\n#HOIST --checkpoint-dir /shared\n#HOIST --checkpoint\nhostname; ulimit -n; echo $1\n",
    );
    let script = script.display().to_string();
    let done =
        host.hoist(&["job", "run", "--hostname", "typed", "--ulimit", "nofile=78", "--script", &script, "given"]);
    assert_eq!((done.code, done.stdout.as_str()), (0, "typed\n78\ngiven\n"), "{}", done.stderr);
    let array = host.write("array.sh", "#HOIST --image busybox --array 1-2\ntrue\n").display().to_string();
    let told = host.hoist(&["job", "run", "--script", &array]).fails(125);
    assert!(told.contains("--array is not supported by job run"), "{told}");
    let nightly = host.write("nightly.sh", "#HOIST --image busybox --cron @daily\ntrue\n").display().to_string();
    assert_eq!(host.hoist(&["job", "submit", "--script", &nightly]).ok(), "nightly\n");
    assert_eq!(host.hoist(&["job", "cron", "ls", "-q"]).ok(), "nightly\n");
    let wrong = host.write("wrong.yaml", "services:\n  a:\n    image: busybox\n    x-hoist-job: {prioriti: 1}\n");
    let told = host.hoist(&["job", "submit", "-f", &wrong.display().to_string(), "--service", "a"]).fails(125);
    assert!(
        told.contains("service \"a\": x-hoist-job: unknown key \"prioriti\"; did you mean \"priority\"?"),
        "{told}"
    );
}

#[test]
fn job_is_signalled_before_its_time_limit() {
    let host = TestHost::new();
    host.busybox();
    let save = "trap 'echo saved; exit 0' USR1; echo ready; while true; do sleep 0.1; done";
    let flags = ["job", "run", "--time", "1h", "--signal", "USR1@3598s", "busybox", "sh", "-c", save];
    let done = host.hoist(&flags);
    assert_eq!((done.code, done.stdout.as_str()), (0, "ready\nsaved\n"), "{}", done.stderr);
    let told = host.hoist(&["job", "submit", "--signal", "USR1", "busybox", "true"]).fails(125);
    assert!(told.contains("needs a time limit"), "{told}");
}

#[test]
fn recurring_job_runs_on_schedule() {
    let host = TestHost::new();
    host.busybox();
    let submit = |flags: &[&str]| host.hoist(&[&["job", "submit"], flags, &["busybox", "true"]].concat());
    assert_eq!(submit(&["--cron", "0 3 * * *", "--zone", "Europe/Berlin", "--name", "nightly"]).ok(), "nightly\n");
    let list = |format: &str| host.hoist(&["job", "cron", "ls", "--format", format]).ok();
    assert_eq!(
        list("{{.Name}} {{.Schedule}} {{.Zone}} {{.User}} {{.State}}"),
        "nightly 0 3 * * * Europe/Berlin root active\n"
    );
    assert!(!list("{{.Next}}").trim().is_empty());
    for (flags, words) in [
        (&["--cron", "0 3 * *"][..], "has 4 fields"),
        (&["--cron", "@reboot"], "@reboot"),
        (&["--cron", "@daily", "--zone", "Mars/Olympus"], "no such time zone"),
        (&["--cron", "@daily", "--name", "nightly"], "already exists"),
        (&["--cron", "@daily", "--name", "big", "--gpus", "99"], "no node has"),
    ] {
        let told = submit(flags).fails(125);
        assert!(told.contains(words), "{flags:?}: {told}");
    }
    assert_eq!(host.hoist(&["job", "cron", "pause", "nightly"]).ok(), "nightly\n");
    assert_eq!(list("{{.State}}:{{.Next}}"), "paused:\n");
    host.hoist(&["job", "cron", "resume", "nightly"]).ok();
    assert!(list("{{.State}}:{{.Next}}").starts_with("active:20"));
    host.hoist(&["job", "cron", "rm", "nightly"]).ok();
    assert_eq!(list("{{.Name}}"), "");
    assert!(host.hoist(&["job", "cron", "rm", "nightly"]).fails(1).contains("no such cron: nightly"));
    assert!(host.hoist(&["job", "run", "--cron", "@daily", "busybox", "true"]).fails(125).contains("use job submit"));
}

#[test]
fn job_ports_are_forwarded_to_the_client() {
    use std::io::{BufRead as _, BufReader};

    let host = TestHost::new();
    host.busybox();
    // The server listens only on its loopback address, as notebooks do.
    let serve = "echo hello from rank $RANK > page; exec busybox httpd -f -p 127.0.0.1:8888";
    let mut job = host
        .command(support::HOIST)
        .args(["job", "run", "--grace", "1s", "-p", "0:8888", "busybox", "sh", "-c", serve])
        .stderr(std::process::Stdio::piped())
        .stdout(std::process::Stdio::null())
        .spawn()
        .unwrap();
    let mut lines = BufReader::new(job.stderr.take().unwrap()).lines();
    let told = lines.find_map(|line| line.unwrap().split_once("http://").map(|(_, rest)| rest.to_owned())).unwrap();
    let address = told.split(' ').next().unwrap().to_owned();
    assert!(told.ends_with("to port 8888 of the job"), "{told}");
    assert_eq!(host.get(&format!("http://{address}/page")), "hello from rank 0\n");
    // Nothing is published on the machine, and another port can be forwarded later.
    assert_eq!(host.hoist(&["ps", "--format", "{{.Ports}}"]).ok().trim(), "");
    assert!(host.hoist(&["job", "forward", "1", "53/udp"]).fails(125).contains("only TCP"));
    host.hoist(&["job", "cancel", "1"]).ok();
    assert_ne!(job.wait().unwrap().code(), Some(0));
}

#[test]
fn invalid_submissions_are_refused_with_the_reason() {
    let host = TestHost::new();
    host.busybox();
    let refused = |args: &[&str], words: &str| {
        let done = host.hoist(&[&["job", "submit"], args].concat());
        assert_eq!(done.code, 125, "{args:?}: {}", done.stderr);
        assert!(done.stderr.contains(words), "{args:?}: {}", done.stderr);
    };
    refused(&["--cpus", "9999", "busybox", "true"], "no node has 9999 CPUs");
    refused(&["--gpus", "999", "busybox", "true"], "no node has");
    refused(&["--partition", "fast", "busybox", "true"], "available partitions: default");
    refused(&["--after", "77", "busybox", "true"], "no such job: 77");
    refused(&["--restart", "always", "busybox", "true"], "--restart is not supported for jobs");
    refused(&["--array", "3-1", "busybox", "true"], "--array");
    refused(&["--constraint", "node.colour==red", "busybox", "true"], "node.colour");
    refused(&[], "a job needs an image");
    assert_eq!(host.hoist(&["job", "cancel", "1"]).code, 1);
    assert_eq!(host.hoist(&["job", "ls", "-aq"]).ok(), "", "what is refused leaves nothing");
    let rules = host.write("lab.yaml", "partitions:\n- name: day\n  max_time_hours: 2\n");
    host.hoist(&["queue", "rules", &rules.display().to_string()]).ok();
    refused(&["--time", "3h", "busybox", "true"], "partition day allows 2 hours at most");
    let wrong = host.write("wrong.yaml", "partition:\n- name: day\n");
    assert_eq!(host.hoist(&["queue", "rules", &wrong.display().to_string()]).code, 125);
}

#[test]
#[ignore = "needs a kernel that CRIU works with; tests/run --vm runs it"]
fn a_preempted_job_continues_from_its_checkpoint() {
    let host = TestHost::new();
    let first_line = preempt_and_resume_counter(&host);
    assert_ne!(first_line, "1");
    // The manager learns of the restore shortly after the processes have resumed.
    let show = || host.hoist(&["job", "show", "1"]).ok();
    assert!(wait_until(|| show().contains("the job resumed from the checkpoint")), "{}", show());
    host.hoist(&["job", "cancel", "1"]).ok();
    assert!(host.hoist(&["job", "wait", "1"]).stdout.starts_with("1 cancelled"));
}

#[test]
fn a_preempted_job_starts_again_if_criu_is_unusable() {
    let host = TestHost::new();
    host.break_criu();
    assert_eq!(preempt_and_resume_counter(&host), "1");
    let shown = host.hoist(&["job", "show", "1"]).ok();
    assert!(shown.contains("not created, so the job starts from the beginning: "), "{shown}");
    assert!(shown.contains("criu does not work with this kernel"), "{shown}");
    host.hoist(&["job", "cancel", "1"]).ok();
    assert!(host.hoist(&["job", "wait", "1"]).stdout.starts_with("1 cancelled"));
    for (args, words) in [
        (&["--tasks", "2"][..], "can only have one task"),
        (&["-t"], "without -t"),
        (&["--checkpoint-dir", "here"], "not an absolute path"),
    ] {
        let args = [&["job", "submit", "--checkpoint"], args, &["busybox", "true"]].concat();
        let said = host.hoist(&args);
        assert!(said.code != 0 && said.stderr.contains(words), "{args:?}: {}", said.stderr);
    }
}

/// Preempts a counting job with another one and lets it run again. Returns the first line of its second run.
fn preempt_and_resume_counter(host: &TestHost) -> String {
    host.busybox();
    let all = processors();
    let rules = host.write("rules.yaml", "partitions:\n  - {name: all, preempt: true}\n");
    host.hoist(&["queue", "rules", &rules.display().to_string()]).ok();
    let count = "echo began >>/begun; cp /begun /tmp; i=0; while true; do i=$((i+1)); echo $i; sleep 0.1; done";
    host.hoist(&[
        "job",
        "submit",
        "--name",
        "low",
        "--checkpoint",
        "--grace",
        "0s",
        "--cpus",
        &all,
        "busybox",
        "sh",
        "-c",
        count,
    ])
    .ok();
    assert!(wait_until(|| host.hoist(&["job", "logs", "1"]).stdout.lines().count() > 2));
    assert!(host.hoist(&["job", "show", "1"]).ok().contains("Checkpoint: "));
    host.hoist(&[
        "job",
        "submit",
        "--name",
        "high",
        "--priority",
        "9",
        "--grace",
        "0s",
        "--cpus",
        &all,
        "busybox",
        "sleep",
        "600",
    ])
    .ok();
    assert!(wait_until(|| host.job_state("2") == "running"), "{}", host.job_state("2"));
    host.hoist(&["job", "cancel", "2"]).ok();
    assert!(wait_until(|| host.job_state("1") == "running"), "{}", host.job_state("1"));
    assert!(wait_until(|| host.hoist(&["job", "logs", "1"]).stdout.lines().count() > 2));
    let container = host.hoist(&["ps", "-q", "--filter", "label=hoist.job.number=1"]).ok();
    let begun = host.hoist(&["exec", container.trim(), "cat", "/begun", "/tmp/begun"]).ok();
    let first = host.hoist(&["job", "logs", "1"]).ok().lines().next().unwrap().to_owned();
    assert_eq!(begun, "began\nbegan\n", "a file of its own came along, or is not there yet");
    first
}

#[test]
fn short_job_with_stdin_keeps_its_output_and_exit_code() {
    let host = TestHost::new();
    host.busybox();
    for round in 0..12 {
        let done = host.hoist(&["job", "run", "-i", "busybox", "sh", "-c", "echo said; echo told >&2; exit 7"]);
        assert_eq!((done.code, done.stdout.as_str()), (7, "said\n"), "round {round}: {}", done.stderr);
        assert!(done.stderr.contains("told\n"), "round {round}: {}", done.stderr);
    }
    // The input reaches the job, including its end.
    let mut counting = host
        .command(support::HOIST)
        .args(["job", "run", "-i", "busybox", "wc", "-l"])
        .stdin(std::process::Stdio::piped())
        .stdout(std::process::Stdio::piped())
        .spawn()
        .unwrap();
    std::io::Write::write_all(&mut counting.stdin.take().unwrap(), b"one\ntwo\n").unwrap();
    let counted = counting.wait_with_output().unwrap();
    assert_eq!((counted.status.code(), String::from_utf8_lossy(&counted.stdout).trim()), (Some(0), "2"));
}

#[test]
fn jobs_fetch_images_from_other_nodes_and_workers_submit_if_allowed() {
    let mut cluster = TestCluster::new(0);
    cluster.add().busybox();
    cluster.add();
    cluster.init(&[]);
    cluster.join(1, "worker");
    cluster.wait_for(0, 2, 1);
    let (manager, worker) = (&cluster.hosts[0], &cluster.hosts[1]);
    let there = ["job", "run", "--constraint", "node.role==worker", "busybox", "echo", "made elsewhere"];
    assert_eq!(manager.hoist(&there).ok(), "made elsewhere\n");

    let told = worker.hoist(&["job", "ls"]).fails(1);
    assert!(told.contains("workers: true in hoist queue rules"), "{told}");
    let rules = manager.write("rules.yaml", "workers: true\n");
    manager.hoist(&["queue", "rules", &rules.display().to_string()]).ok();
    // An image that exists only on the worker runs on the manager, and the job's container can be followed from the
    // worker.
    worker.hoist(&["tag", "busybox", "own"]).ok();
    let run = ["job", "run", "--constraint", "node.role==manager", "own", "sh", "-c", "echo far; exit 3"];
    let ended = worker.hoist(&run);
    assert_eq!((ended.code, ended.stdout.as_str()), (3, "far\n"), "{}", ended.stderr);
    assert_eq!(worker.hoist(&["job", "logs", "2"]).ok(), "far\n");
    assert_eq!(
        worker.hoist(&["job", "ls", "-a", "--me", "--format", "{{.Job}} {{.State}}"]).ok(),
        "1 completed\n2 failed\n"
    );
    worker.hoist(&["job", "submit", "--grace", "0s", "--constraint", "node.role==manager", "own", "sleep", "600"]).ok();
    assert!(wait_until(|| worker.hoist(&["job", "exec", "3", "cat", "/proc/1/comm"]).stdout == "sleep\n"));
    worker.hoist(&["job", "cancel", "--me"]).ok();
    // The worker can see nothing else of the cluster.
    assert!(worker.hoist(&["node", "ls"]).fails(1).contains("not a swarm manager"));
}

#[test]
fn job_ports_on_another_node_are_forwarded_to_the_client() {
    use std::io::{BufRead as _, BufReader};

    let mut cluster = TestCluster::new(0);
    for _ in 0..2 {
        cluster.add().busybox();
    }
    cluster.init(&[]);
    cluster.join(1, "worker");
    cluster.wait_for(0, 2, 1);
    let (caller, worker) = (&cluster.hosts[0], &cluster.hosts[1]);
    let forwarded = |words: &[&str]| {
        let mut child = caller
            .command(support::HOIST)
            .args(words)
            .stderr(std::process::Stdio::piped())
            .stdout(std::process::Stdio::null())
            .spawn()
            .unwrap();
        let mut lines = BufReader::new(child.stderr.take().unwrap()).lines();
        let told = lines.find_map(|line| line.unwrap().split_once("http://").map(|(_, rest)| rest.to_owned())).unwrap();
        let address = told.split(' ').next().unwrap().to_owned();
        (child, caller.get(&format!("http://{address}/page")))
    };
    let serve = "echo hello from $(hostname) > page; exec busybox httpd -f -p 127.0.0.1:8888";
    let there = ["--constraint", "node.role==worker", "--grace", "1s"];
    let command = ["-h", "notebook", "busybox", "sh", "-c", serve];
    let (mut run, page) = forwarded(&[&["job", "run", "-p", "0:8888"], &there[..], &command[..]].concat());
    assert_eq!(page, "hello from notebook\n");
    let on = |host: &TestHost| host.hoist(&["ps", "-q", "--filter", "label=hoist.job.number=1"]).ok().lines().count();
    assert_eq!((on(caller), on(worker)), (0, 1), "it runs there");
    // Open another connection to the job later.
    let (mut forward, page) = forwarded(&["job", "forward", "1", "0:8888"]);
    assert_eq!(page, "hello from notebook\n");
    caller.hoist(&["job", "cancel", "1"]).ok();
    assert_ne!(run.wait().unwrap().code(), Some(0));
    assert_eq!(forward.wait().unwrap().code(), Some(0), "it ends with the job");
}
