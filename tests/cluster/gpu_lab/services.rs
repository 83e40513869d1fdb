//! Services that get their GPUs from the queue: `examples/model-server`.

use std::fs;

use super::{GpuLab, sorted};
use crate::support::wait_until;

/// Runs the example with this machine's Python.
const OVERRIDE: &str = "services:
  llm:
    image: busybox
    command: /bin/sh -c '/bin/ln -s usr/lib usr/lib64 /; exec /usr/bin/python3 /serve.py'
    volumes: ['/usr:/usr:ro']
    x-hoist-route: { host: model.localhost, port: 8000, wait: '${WAIT:-2m}' }
";
const CURL: &str = "curl -sS --resolve model.localhost:80:127.0.0.1 'http://model.localhost/?x=4'";

#[test]
fn a_request_preempts_one_job_and_the_idle_service_returns_its_gpu() {
    let lab = GpuLab::new("");
    let work = lab.site.path().join("work");
    lab.root(&format!("cp {}/examples/model-server/* .", env!("CARGO_MANIFEST_DIR"))).ok();
    fs::write(work.join("compose.override.yaml"), OVERRIDE).unwrap();
    let told = lab.root("hoist up -d").fails(1);
    assert!(told.contains("no such partition: \"day\""), "{told}");
    lab.root("hoist queue rules rules.yaml; IDLE=4s WAIT=2s hoist up -d --wait").ok();
    let replicas = || lab.root("hoist service ls --filter name=model_llm --format '{{.Replicas}}'").stdout;
    assert!(wait_until(|| replicas() == "0/0\n"));
    lab.ann("hoist job submit --name train --array 1-5 --gpus 1 --grace 1s busybox sleep 600").ok();
    let jobs = || lab.root("hoist job ls --format '{{.Name}} {{.State}} {{.Attempts}}'").stdout;
    let all_train = ["train pending 0", "train running 1", "train running 1", "train running 1", "train running 1"];
    assert!(wait_until(|| sorted(&jobs()) == all_train), "{}", jobs());

    // Jobs that have only just started are protected, and the request says when to try again.
    let answer = lab.root(&format!("{CURL} -i")).ok();
    assert!(answer.starts_with("HTTP/1.1 503") && answer.contains("retry-after: 5"), "{answer}");
    let told = lab.root("IDLE=4s hoist up -d");
    assert!(told.code == 0 && told.stderr.contains("is waiting in the queue as job"), "{told:?}");
    assert!(lab.root("hoist job cancel model_llm.1").fails(1).contains("stop the service instead"));
    lab.root("hoist down; sed -i /min_run_minutes/d rules.yaml; hoist job hold 2_5").ok();
    assert!(wait_until(|| !jobs().contains("model_llm")), "{}", jobs());

    lab.root("hoist queue rules rules.yaml; IDLE=4s hoist up -d --wait").ok();
    assert!(wait_until(|| replicas() == "0/0\n"));
    let attempts = || {
        let running = jobs()
            .lines()
            .filter_map(|line| line.strip_prefix("train running ")?.parse::<u32>().ok())
            .collect::<Vec<_>>();
        (running.len(), running.iter().sum::<u32>())
    };
    assert!(wait_until(|| attempts() == (4, 5)), "{}", jobs());

    // One request takes the GPU of exactly one job, which continues afterwards.
    let answer = lab.root(&format!("{CURL}; hoist gpu ls --format json")).ok();
    assert!(answer.starts_with("{\"y\": 14.0}\n"), "{answer}");
    assert_eq!((answer.matches("of ann").count(), answer.matches("model-llm-1").count()), (3, 1), "{answer}");
    assert!(wait_until(|| attempts() == (4, 6)), "{}", jobs());
    assert_eq!(replicas(), "0/0\n");
    assert!(lab.root("hoist usage --by project,user --format '{{.Account}}'").ok().contains("vision"));
}

#[test]
fn a_release_that_its_user_s_groups_forbid_is_refused_and_the_replica_stays() {
    let lab = GpuLab::new("projects: {vision: {members: ['@vision']}, speech: {members: ['@speech']}}\n");
    lab.root("groupadd speech; gpasswd -a ann speech").ok();
    let up = |project: &str| {
        let queue = format!("gpus: [{{count: 1}}], x-hoist-queue: {{user: ann, partition: boxed, project: {project}}}");
        let file = format!("services: {{llm: {{image: busybox, init: true, command: sleep 1000, {queue}}}}}");
        fs::write(lab.site.path().join("work/compose.yaml"), file).unwrap();
        lab.root("hoist up -d --wait")
    };
    up("speech").ok();
    up("vision").ok();
    let replica = lab.root("hoist compose ps -q").ok();
    lab.root("gpasswd -d ann speech").ok();

    for refusal in [lab.root("hoist compose rollback 1").fails(1), up("speech").fails(1)] {
        assert!(refusal.contains("x-hoist-queue") && refusal.contains("speech"), "{refusal}");
    }
    assert_eq!(lab.root("hoist compose ps -q").ok(), replica);
}
