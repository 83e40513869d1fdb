#![allow(clippy::unwrap_used)]
//! Jobs and devices: requests, idle devices and faulty devices.

use std::time::Duration;

use hoist_proto::{
    clock::Clock,
    spec::{DeviceRequest, JobRequest, JobSpec, Node, PartitionSpec, QueueCaller, QueueSpec, TaskState},
};

use super::tests::{JobQueueFixture, caller, job};
use crate::testing::exited;

/// Returns a request for GPUs with one more option.
fn gpu_request(count: i64, key: &str, value: &str) -> DeviceRequest {
    DeviceRequest {
        count: Some(count),
        capabilities: vec![vec!["gpu".into()]],
        options: [(key.to_owned(), value.to_owned())].into(),
        ..DeviceRequest::default()
    }
}

fn asking(name: &str, requests: &[DeviceRequest]) -> JobSpec {
    let mut spec = job(name, 0);
    spec.each.requests = requests.to_vec();
    spec
}

#[tokio::test]
async fn jobs_get_the_requested_gpu_model_or_share() {
    let lab = JobQueueFixture::new(1, 3).await;
    let id = lab.world.store.view(|tables| tables.nodes().iter().next().unwrap().id.clone());
    let change = |tx: &mut hoist_store::Tx<'_>| {
        tx.modify::<Node>(&id, |node| {
            node.description.architecture = "x86_64".into();
            for (place, device) in node.description.devices[0].devices.iter_mut().enumerate() {
                device.facts.model = if place == 2 { "Lab 10".into() } else { "Lab 9".into() };
                device.facts.memory = Some(8 << 30);
            }
        })
    };
    lab.world.store.update(change).await.unwrap();
    // Any device meets the first request, but it must leave the only one of its model to the second.
    lab.submit("ann", asking("both", &[gpu_request(1, "memory", "4g"), gpu_request(1, "model", "lab 10")])).await;
    lab.submit("bob", asking("half", &[gpu_request(1, "share", "0.5")])).await;
    lab.submit("eve", asking("other half", &[gpu_request(1, "share", "0.5")])).await;
    lab.submit("zoe", asking("third", &[gpu_request(1, "share", "0.5")])).await;
    lab.submit("ann", asking("ten", &[gpu_request(1, "model", "lab 10")])).await;
    lab.run().await;
    assert_eq!(
        lab.text(),
        "1 both running\n2 half running\n3 other half running\n\
         4 third pending (waiting for 1 gpu with share=0.5: 1 node has insufficient free resources)\n\
         5 ten pending (behind 4: resources are in use or reserved)\n"
    );
    let given = |name: &str| {
        let tasks = lab.control.job_tasks(&QueueCaller::default(), name).unwrap();
        tasks[0].devices.iter().map(|one| (one.name.clone(), one.parts)).collect::<Vec<_>>()
    };
    assert_eq!(given("both"), [("0".into(), None), ("2".into(), None)]);
    assert_eq!((given("half"), given("other half")), (vec![("1".into(), Some(1))], vec![("1".into(), Some(1))]));
    let refused = |spec| async {
        let request = JobRequest { spec, ..JobRequest::default() };
        lab.control.submit(caller("ann"), request).await.unwrap_err().to_string()
    };
    let never = refused(asking("big", &[gpu_request(1, "memory", "80g")])).await;
    assert!(never.contains("matching, out of 3; the nearest that can be met is 1 gpu on"), "{never}");
    let senseless = refused(asking("odd", &[gpu_request(1, "colour", "red")])).await;
    assert!(senseless.contains("option colour is not supported"), "{senseless}");
    // A device that is set aside does not make the request invalid, and is not assigned either.
    let aside = |tx: &mut hoist_store::Tx<'_>| {
        tx.modify::<Node>(&id, |node| node.description.devices[0].devices[2].set_aside = Some("broken".into()))
    };
    lab.world.store.update(aside).await.unwrap();
    lab.finish("1", 0).await;
    assert!(lab.text().contains("4 third running\n5 ten pending (waiting for"), "{}", lab.text());
}

#[tokio::test]
async fn job_waits_for_devices_requested_by_name() {
    let lab = JobQueueFixture::new(2, 3).await;
    let these = |names: &[&str]| {
        let ids = names.iter().map(|name| (*name).to_owned()).collect();
        DeviceRequest { count: None, device_ids: ids, options: Default::default(), ..gpu_request(1, "", "") }
    };
    lab.submit("ann", asking("twice named", &[these(&["1", "1"])])).await;
    lab.submit("ann", asking("the other's", &[these(&["1"])])).await;
    lab.submit("ann", asking("waits", &[these(&["0", "1"])])).await;
    lab.run().await;
    assert_eq!(
        lab.text(),
        "1 twice named running\n2 the other's running\n\
         3 waits pending (waiting for 1 gpu (0, 1): 2 nodes have insufficient free resources)\n"
    );
    lab.finish("2", 0).await;
    let tasks = lab.control.job_tasks(&QueueCaller::default(), "waits").unwrap();
    assert_eq!(tasks[0].devices.iter().map(|one| one.name.as_str()).collect::<Vec<_>>(), ["0", "1"]);
    let refused = |request| async {
        let request = JobRequest { spec: asking("bad", &[request]), ..JobRequest::default() };
        lab.control.submit(caller("ann"), request).await.unwrap_err().to_string()
    };
    assert!(refused(these(&["all"])).await.contains("cannot request all devices"));
    assert!(refused(these(&["7"])).await.contains("no node has"), "there is none of that name");
}

#[tokio::test]
async fn a_job_that_does_not_use_its_devices_is_warned_then_ended() {
    let lab = JobQueueFixture::new(1, 2).await;
    let partition = PartitionSpec {
        name: "main".into(),
        idle_percent: Some(10),
        idle_minutes: Some(hoist_proto::spec::Minutes::new(30)),
        idle_grace_minutes: Some(hoist_proto::spec::Minutes::new(5)),
        ..PartitionSpec::default()
    };
    let rules = QueueSpec { partitions: vec![partition], ..QueueSpec::default() };
    let half = QueueSpec {
        partitions: vec![PartitionSpec { idle_minutes: None, ..rules.partitions[0].clone() }],
        ..rules.clone()
    };
    assert!(lab.control.set_queue_spec(caller("root"), half).await.is_err());
    lab.control.set_queue_spec(caller("root"), rules).await.unwrap();
    lab.submit("ann", job("lazy", 1)).await;
    lab.submit("ann", job("busy", 1)).await;
    lab.run().await;
    let task = |name: &str| lab.control.job_tasks(&QueueCaller::default(), name).unwrap()[0].id.clone();
    let (lazy, busy) = (task("lazy"), task("busy"));
    let mut told = 0_u64;
    let mut tell = |lazy_percent: u64| {
        told += 60_000;
        let used = |percent: u64| hoist_proto::spec::DeviceUsageTotals {
            measured_millis: told,
            busy_millis: told * percent / 100,
            energy_millijoules: told,
        };
        let said = vec![(lazy.clone(), used(lazy_percent)), (busy.clone(), used(80))];
        lab.uses.record_report(&serde_json::to_vec(&said).unwrap(), tokio::time::Instant::now());
    };
    let minutes = |minutes: u64| lab.world.clock.advance(Duration::from_secs(60 * minutes));
    tell(1);
    lab.run().await;
    assert!(lab.get("1").status.idle_since.is_some() && lab.get("2").status.idle_since.is_none());
    minutes(29);
    tell(1);
    lab.run().await;
    assert_eq!(lab.get("1").status.reason, "");
    minutes(1);
    tell(1);
    lab.run().await;
    let reason = lab.get("1").status.reason;
    assert!(reason.contains("less than 10 % of the time for 30 minutes: it will be ended in 5 minutes"), "{reason}");
    // The job uses its devices again in time, and later stops for good.
    tell(90);
    lab.run().await;
    assert_eq!((lab.get("1").status.reason.as_str(), lab.get("1").status.idle_since), ("", None));
    for wait in [0, 30, 5] {
        minutes(wait);
        tell(50);
        tell(0);
        lab.run().await;
    }
    assert_eq!(lab.get("1").status.state, hoist_proto::spec::JobState::Cancelled, "{}", lab.text());
    assert!(lab.get("1").status.used.measured_millis > 0);
    lab.finish("2", 0).await;
    let rows = lab.control.usage(&QueueCaller::default());
    assert!(rows[0].used.energy_millijoules > 0 && rows[0].used.busy_millis > 0, "{rows:?}");
}

#[tokio::test]
async fn job_is_moved_off_a_faulty_device() {
    let lab = JobQueueFixture::new(2, 1).await;
    lab.submit("ann", job("train", 1)).await;
    lab.run().await;
    let first = lab.get("1").status.nodes[0].clone();
    let break_it = |tx: &mut hoist_store::Tx<'_>| {
        tx.modify::<Node>(&first, |node| {
            let device = &mut node.description.devices[0].devices[0];
            (device.faulty, device.set_aside) = (true, Some("XID 79".into()));
        })
    };
    lab.world.store.update(break_it).await.unwrap();
    lab.run().await;
    let job = lab.get("1");
    assert_eq!((job.status.state, job.status.attempts), (hoist_proto::spec::JobState::Running, 2), "{}", lab.text());
    assert_ne!(job.status.nodes[0], first);
}

#[tokio::test]
async fn job_is_requeued_if_its_node_cannot_provide_the_device() {
    let lab = JobQueueFixture::new(1, 1).await;
    lab.submit("ann", job("train", 1)).await;
    lab.run().await;
    let reject = |task: &hoist_proto::spec::Task| {
        let mut status = exited(task, 125, lab.world.clock.now());
        (status.state, status.lacks_devices) = (TaskState::Rejected, true);
        (task.status.state == TaskState::Running).then_some(status)
    };
    lab.world.agent(reject).await;
    lab.run().await;
    let job = lab.get("1");
    assert_eq!((job.status.state, job.status.attempts), (hoist_proto::spec::JobState::Running, 2), "{}", lab.text());
}
