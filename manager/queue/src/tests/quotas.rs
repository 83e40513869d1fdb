//! Costs, quotas and lending.

use super::*;

impl QueueFixture {
    /// Gives ann and bob a quota of this many devices each.
    fn with_quota(mut self, devices: u32) -> Self {
        for user in ["ann", "bob"] {
            self.quotas.users.insert(user.into(), Quota { devices: Some(devices), ..Quota::default() });
        }
        self
    }

    /// Lets each GPU need 8 of the 64 CPUs of its node.
    fn with_needs(mut self, is_reserved: bool) -> Self {
        let nodes = self.lab.nodes().iter().map(|node| {
            let gpus = NodeGpus { devices: node.gpus.devices.clone(), needs: cpus(8), is_reserved };
            Node { gpus: gpus.into(), ..node.clone() }
        });
        self.lab = NodeInventory::new(wants(), self.lab.machines.to_vec(), nodes.collect());
        self
    }

    fn refusal(&self, shape: &JobShape, hours: u64) -> String {
        let account = Account { user: "ann".into(), project: None };
        let job = NewJob { account: &account, shape, limit: Some(hours * HOUR), preemptible: false };
        job.why_never_allowed(&self.lab, &self.partitions[0], &self.quotas).unwrap_or_default()
    }

    fn starts(&self) -> Vec<String> {
        self.plan().starts.into_iter().map(|start| start.id).collect()
    }

    fn victims(&self) -> Vec<String> {
        self.plan().preempt.into_iter().map(|(gone, _)| gone).collect()
    }
}

fn without_gpus(count: u32) -> JobShape {
    JobShape { each: cpus(count), wants: Vec::new(), ..shape(1) }
}

#[test]
fn every_way_to_block_a_node_exceeds_a_smaller_quota() {
    let bench = QueueFixture::new(&[4]).with_quota(2).with_needs(false);

    for blocking in [
        JobShape { spread: TaskSpread::WholeNodes, ..shape(1) },
        JobShape { spread: TaskSpread::WholeNodes, ..without_gpus(1) },
        JobShape { all_memory: true, ..shape(1) },
        JobShape { each: cpus(64), ..shape(1) },
        without_gpus(49),
        JobShape { tasks: 49, ..without_gpus(1) },
        shape(3),
    ] {
        assert!(bench.refusal(&blocking, 1).contains("exceeds the quota of user ann: 2 devices"), "{blocking:?}");
    }
    assert_eq!(bench.refusal(&without_gpus(48), 1), "");
}

#[test]
fn small_cpu_jobs_strand_gpus_only_within_the_quota_and_never_reserved_ones() {
    for (is_reserved, expected) in [(false, 2 * 32 + 8), (true, 2 * 32)] {
        let mut bench = QueueFixture::new(&[4, 4]).with_quota(1).with_needs(is_reserved);
        let small = bench.shape(without_gpus(1));
        for index in 0..128 {
            bench.wait_for(&index.to_string(), "ann", small, None);
        }

        assert_eq!(bench.starts().len(), expected);
        assert_eq!(bench.refusal(&without_gpus(33), 1).contains("reserve_for_gpus"), is_reserved);
    }
}

#[test]
fn slight_excess_runs_where_the_gpus_need_all_cpus() {
    let mut bench = QueueFixture::new(&[8, 8, 8]).with_quota(2).with_needs(false);
    assert_eq!(bench.refusal(&JobShape { each: cpus(20), ..shape(2) }, 1), "");
    assert_ne!(bench.refusal(&JobShape { each: cpus(24), ..shape(2) }, 1), "");

    // A workflow's driver leaves the whole quota to the jobs that it submits.
    let small = bench.shape(without_gpus(1));
    bench.wait_for("driver", "ann", small, None);
    bench.wait("training", "ann", 2, None);
    bench.wait("beyond", "ann", 1, None);
    assert_eq!(bench.starts(), ["driver", "training"]);

    bench.quotas.users.insert("ann".into(), Quota { devices: Some(0), device_hours: Some(0.0), ..Quota::default() });
    assert_eq!(bench.refusal(&JobShape { tasks: 3, spread: TaskSpread::OnePerNode, ..without_gpus(8) }, 1), "");
    assert_ne!(bench.refusal(&without_gpus(9), 1), "");

    for index in 0..20 {
        bench.wait_for(&index.to_string(), "ann", small, None);
    }
    assert_eq!(bench.starts().len(), 8);
}

#[test]
fn whole_node_job_waits_for_a_node_that_its_quota_covers() {
    let mut bench = QueueFixture::new(&[2, 8]).with_quota(2);
    bench.run("old", "bob", 0, 1, Some(2));
    let whole = bench.gpus(1, 1, TaskSpread::WholeNodes);
    bench.wait_for("whole", "ann", whole, Some(1));

    assert_eq!(bench.plan().stays[0].expected, Some(NOW + 2 * HOUR));
}

#[test]
fn budget_must_cover_the_whole_time_limit() {
    let mut bench = QueueFixture::new(&[8]);
    bench.quotas.users.insert("ann".into(), Quota { device_hours: Some(10.0), spent_hours: 3.0, ..Quota::default() });
    for (id, gpus, hours) in
        [("8", 2, Some(4)), ("6", 2, Some(3)), ("2", 2, Some(1)), ("1", 1, Some(1)), ("0", 1, None)]
    {
        bench.wait(id, "ann", gpus, hours);
    }

    assert_eq!(bench.starts(), ["6", "1"]);
    assert_eq!(bench.refusal(&shape(2), 5), "");
    assert!(bench.refusal(&shape(2), 6).contains("10 device hours; set a shorter --time"));
}

#[test]
fn job_that_overlaps_a_reservation_does_not_block_shorter_ones() {
    let mut bench = QueueFixture::new(&[4]);
    let from = NOW + 24 * HOUR;
    let name = "repair".into();
    bench.bookings.push(NodeBooking {
        name,
        nodes: vec![0],
        from,
        until: from + HOUR,
        users: vec![],
        projects: vec![],
    });
    bench.wait("long", "ann", 1, Some(48));
    bench.wait("short", "ann", 1, Some(1));

    assert_eq!(bench.starts(), ["short"]);
}

#[test]
fn job_of_lower_priority_makes_room_in_a_full_quota() {
    let mut bench = QueueFixture::new(&[8]).with_quota(2);
    bench.run("early", "ann", 0, 1, None).started -= HOUR;
    bench.run("late", "ann", 0, 1, None);
    bench.run("other", "bob", 0, 1, None);
    bench.wait("server", "ann", 1, None).priority = 8;
    assert!(bench.victims().is_empty());

    bench.partitions[0].0.preemption = Preemption::Requeue;
    assert_eq!(bench.victims(), ["late"]);

    bench.running[1].leaving = true;
    assert!(bench.victims().is_empty() && bench.starts().is_empty());
}

#[test]
fn no_job_is_preempted_for_room_in_a_quota_that_goes_to_a_job_ahead() {
    // The large job waits for the node, or has reserved the quota.
    for (other, submitted) in [("bob", NOW), ("ann", NOW - HOUR)] {
        let mut bench = QueueFixture::new(&[4]).with_quota(4);
        bench.partitions[0].0.preemption = Preemption::Requeue;
        bench.run("other", other, 0, 1, Some(2)).priority = 9;
        bench.run("short", "ann", 0, 3, Some(1));
        bench.wait("long", "ann", 2, Some(5)).priority = 1;
        assert_eq!(bench.victims(), ["short"]);

        let large = bench.wait("large", "ann", 4, Some(1));
        large.priority = 2;
        large.submitted = submitted;
        assert!(bench.victims().is_empty(), "{other}");
    }
}

#[test]
fn room_goes_to_the_job_for_which_it_was_made() {
    let mut bench = QueueFixture::new(&[4]);
    bench.run("other", "bob", 0, 1, Some(2));
    bench.wait("large", "bob", 4, Some(1)).priority = 2;
    bench.wait("victim", "ann", 3, Some(1));
    bench.wait("long", "ann", 2, Some(5)).is_given_way = true;

    assert_eq!(bench.starts(), ["long"]);
}

#[test]
fn small_jobs_stop_passing_one_that_has_waited_long_for_its_quota() {
    let mut bench = QueueFixture::new(&[8]).with_quota(2);
    bench.run("old", "ann", 0, 1, Some(2));
    bench.wait("large", "ann", 2, Some(1)).submitted += 1;
    bench.wait("long", "ann", 1, Some(3));
    bench.wait("short", "ann", 1, Some(2));
    assert_eq!(bench.starts(), ["long"]);

    bench.waiting[0].submitted -= HOUR;
    assert_eq!(bench.starts(), ["short"]);
}

#[test]
fn partition_of_higher_priority_preempts_within_its_quota() {
    let mut bench = QueueFixture::new(&[2]);
    let quota = Quota { devices: Some(1), ..Quota::default() };
    bench.partitions[0].0.preemption = Preemption::Requeue;
    bench
        .partitions
        .push((Partition { name: "urgent".into(), priority: 1, quota, ..Partition::default() }, vec![true]));
    bench.run("low", "ann", 0, 2, None).priority = 9;
    let urgent = bench.shape(JobShape { partition: 1, ..shape(1) });
    bench.wait_for("first", "bob", urgent, None);
    bench.wait_for("second", "eve", urgent, None);

    assert_eq!(bench.victims(), ["low"]);
    assert!(bench.text().contains("second waits: quota of partition urgent: 1 of 1 devices are held"));
}

#[test]
fn loans_give_way_to_all_jobs_within_a_quota_but_not_to_other_loans() {
    let mut bench = QueueFixture::new(&[4]).with_quota(1);
    for number in 1..=4_u64 {
        let job = bench.run(&format!("a{number}"), "ann", 0, 1, None);
        job.preemptible = true;
        job.started += number;
    }
    bench.wait("own", "ann", 1, None);
    bench.wait("within", "bob", 1, None).preemptible = true;
    bench.wait("beyond", "bob", 1, None).preemptible = true;
    assert_eq!(bench.victims(), ["a4", "a3"]);
    assert!(bench.plan().standings.iter().all(|(_, standing)| *standing == JobStanding::OnLoan));

    bench.running[2..].iter_mut().for_each(|job| job.leaving = true);
    assert!(bench.victims().is_empty());

    bench.running.truncate(2);
    assert_eq!(bench.starts(), ["own", "within"]);
}

#[test]
fn gpus_that_are_reserved_for_later_are_lent_until_then() {
    let mut bench = QueueFixture::new(&[4]).with_quota(0);
    bench.run("old", "eve", 0, 2, Some(3));
    bench.run("lent", "ann", 0, 1, None).preemptible = true;
    bench.wait("large", "eve", 4, None);
    bench.wait("loan", "ann", 1, None).preemptible = true;

    assert_eq!(bench.starts(), ["loan"]);
    assert!(bench.victims().is_empty());
    assert_eq!(bench.plan().stays[0].expected, Some(NOW + 3 * HOUR));
}
