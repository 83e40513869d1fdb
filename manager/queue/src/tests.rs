#![allow(clippy::unwrap_used)]
//! Tests plans for small clusters, formatted as text.

mod arrays;
mod quotas;

use std::fmt::Write as _;

use proptest::prelude::*;

use crate::*;

const HOUR: Millis = 3_600_000;
const NOW: Millis = 1_000 * HOUR;

/// A cluster of nodes with this many GPUs each, all in one partition.
struct QueueFixture {
    lab: NodeInventory,
    partitions: Vec<(Partition, Vec<bool>)>,
    shapes: Vec<JobShape>,
    waiting: Vec<WaitingJob<String>>,
    running: Vec<RunningJob<String>>,
    usages: AccountUsages,
    quotas: Quotas,
    bookings: Vec<NodeBooking>,
    policy: QueuePolicy,
}

fn cpus(count: u32) -> ResourceAmount {
    ResourceAmount { nano_cpus: u64::from(count) * 1_000_000_000, ..ResourceAmount::default() }
}

/// The maximum number of GPUs that a job in these tests requests.
const MAX_REQUESTED_GPUS: u32 = 9;

/// Returns the requests for 1 to [`MAX_REQUESTED_GPUS`] GPUs, and what a node with this many GPUs offers for them.
fn wants() -> Vec<DeviceDemand> {
    (1..=MAX_REQUESTED_GPUS).map(|count| DeviceDemand { count, what: "gpu".into(), weight: 1.0 }).collect()
}

fn machine(gpus: u32) -> NodeDevices {
    let all: Vec<(usize, u32)> = (0..gpus as usize).map(|device| (device, 1)).collect();
    let choices = |want: DeviceDemand| {
        let enough = want.count <= gpus;
        let choice = DeviceCandidates { count: want.count as usize, shared: false, parts: all.clone() };
        enough.then_some(choice).into_iter().collect()
    };
    NodeDevices {
        shares: vec![1; gpus as usize],
        links: Vec::new(),
        offers: wants().into_iter().map(choices).collect(),
        most: vec![gpus; MAX_REQUESTED_GPUS as usize],
    }
}

fn node(name: &str, machine: usize, parts: Vec<u32>) -> Node {
    let gpus = NodeGpus { devices: (0..parts.len()).collect(), ..NodeGpus::default() }.into();
    let total = NodeCapacity { amount: ResourceAmount { nano_cpus: 64_000_000_000, memory: 1 << 40 }, parts };
    Node { name: name.into(), free: total.clone(), total, ready: true, machine, gpus }
}

/// Returns the shape of a job with one task and this many GPUs.
fn shape(count: u32) -> JobShape {
    JobShape {
        tasks: 1,
        each: cpus(count),
        wants: vec![count as usize - 1],
        spread: TaskSpread::Packed,
        all_memory: false,
        partition: 0,
        eligible: None,
        ignores_later_bookings: false,
    }
}

impl QueueFixture {
    fn new(nodes: &[u32]) -> Self {
        let made =
            nodes.iter().enumerate().map(|(place, count)| node(&format!("n{place}"), place, vec![1; *count as usize]));
        Self::of(NodeInventory::new(wants(), nodes.iter().map(|count| machine(*count)).collect(), made.collect()))
    }

    fn of(lab: NodeInventory) -> Self {
        let members = vec![true; lab.nodes().len()];
        Self {
            lab,
            partitions: vec![(Partition { name: "main".into(), ..Partition::default() }, members)],
            shapes: Vec::new(),
            waiting: Vec::new(),
            running: Vec::new(),
            usages: AccountUsages::default(),
            quotas: Quotas::default(),
            bookings: Vec::new(),
            policy: QueuePolicy::default(),
        }
    }

    fn gpus(&mut self, tasks: u32, count: u32, spread: TaskSpread) -> usize {
        self.shape(JobShape { tasks, spread, ..shape(count) })
    }

    fn shape(&mut self, shape: JobShape) -> usize {
        self.shapes.iter().position(|known| *known == shape).unwrap_or_else(|| {
            self.shapes.push(shape);
            self.shapes.len() - 1
        })
    }

    fn wait(&mut self, id: &str, user: &str, count: u32, hours: Option<u64>) -> &mut WaitingJob<String> {
        let shape = self.gpus(1, count, TaskSpread::Packed);
        self.wait_for(id, user, shape, hours)
    }

    fn wait_for(&mut self, id: &str, user: &str, shape: usize, hours: Option<u64>) -> &mut WaitingJob<String> {
        self.waiting.push(WaitingJob {
            id: id.into(),
            count: 1,
            account: Account { user: user.into(), project: None },
            priority: 0,
            submitted: NOW - HOUR + self.waiting.len() as u64,
            shape,
            limit: hours.map(|hours| hours * HOUR),
            blocked: None,
            array: None,
            home: None,
            is_given_way: false,
            preemptible: false,
        });
        self.waiting.last_mut().unwrap()
    }

    fn run(&mut self, id: &str, user: &str, node: usize, count: u32, ends_in: Option<u64>) -> &mut RunningJob<String> {
        let shape = self.gpus(1, count, TaskSpread::Packed);
        // The first free devices of the node.
        let mut parts = self.lab.nodes()[node].total.parts.clone();
        for placement in self.running.iter().flat_map(|job| &job.on).filter(|placement| placement.node == node) {
            placement.takes.parts.iter().zip(&mut parts).for_each(|(taken, left)| *left -= taken);
        }
        let mut wanted = count;
        for left in &mut parts {
            *left = (*left).min(wanted);
            wanted -= *left;
        }
        let takes = NodeCapacity { amount: cpus(count), parts };
        self.running.push(RunningJob {
            id: id.into(),
            account: Account { user: user.into(), project: None },
            priority: 0,
            started: NOW - HOUR,
            limit: ends_in.map(|hours| (hours + 1) * HOUR),
            shape,
            on: vec![NodePlacement { node, tasks: 1, takes, ..NodePlacement::default() }],
            leaving: false,
            preemptible: false,
            array: None,
        });
        self.running.last_mut().unwrap()
    }

    fn input(&self) -> PassInput<'_, String> {
        PassInput {
            now: NOW,
            lab: self.lab.clone(),
            partitions: &self.partitions,
            shapes: &self.shapes,
            waiting: &self.waiting,
            running: &self.running,
            usages: &self.usages,
            quotas: &self.quotas,
            bookings: &self.bookings,
            policy: &self.policy,
        }
    }

    fn plan(&self) -> QueuePlan<String> {
        plan(&self.input())
    }

    fn text(&self) -> String {
        let plan = self.plan();
        let mut text = String::new();
        for start in &plan.starts {
            let on: Vec<_> =
                start.on.iter().map(|p| format!("{}x{}", self.lab.nodes()[p.node].name, p.tasks)).collect();
            let gap = if start.backfilled { " in a gap" } else { "" };
            writeln!(text, "start {} on {}{gap}", start.id, on.join(" ")).unwrap();
        }
        for (gone, comes) in &plan.preempt {
            writeln!(text, "{gone} gives way to {comes}").unwrap();
        }
        for stay in &plan.stays {
            let at = stay.expected.map_or(String::new(), |at| format!(", expected in {} h", (at - NOW) / HOUR));
            writeln!(text, "{} waits: {}{at}", stay.id, stay.reason).unwrap();
        }
        text
    }
}

#[test]
fn small_jobs_are_packed_to_keep_whole_nodes_free() {
    let mut bench = QueueFixture::new(&[8, 8]);
    bench.run("old", "ann", 0, 5, None);
    bench.wait("two", "ann", 2, None);
    bench.wait("eight", "bob", 8, None);
    assert_eq!(bench.text(), "start two on n0x1\nstart eight on n1x1\n");
}

#[test]
fn job_returns_to_its_checkpoint_node_if_it_fits() {
    let mut bench = QueueFixture::new(&[4, 8, 8]);
    bench.wait("anywhere", "ann", 2, None);
    bench.wait("home", "ann", 2, None).home = Some(1);
    bench.run("old", "ann", 2, 7, None);
    bench.wait("full", "ann", 2, None).home = Some(2);
    bench.wait("gone", "ann", 2, None).home = Some(3);
    assert_eq!(bench.text(), "start anywhere on n0x1\nstart home on n1x1\nstart full on n0x1\nstart gone on n1x1\n");
}

#[test]
fn backfill_starts_only_jobs_that_delay_no_other() {
    let mut bench = QueueFixture::new(&[4]);
    bench.run("old", "ann", 0, 2, Some(3));
    bench.wait("big", "ann", 4, Some(10)).priority = 1;
    bench.wait("short", "bob", 1, Some(3));
    bench.wait("long", "bob", 1, Some(4));
    assert_eq!(
        bench.text(),
        "start short on n0x1 in a gap\n\
         big waits: waiting for 4 gpu, 4 CPUs: 1 node has insufficient free resources, expected in 3 h\n\
         long waits: behind big: resources are in use or reserved, expected in 13 h\n"
    );
}

#[test]
fn long_jobs_backfill_resources_not_reserved_for_the_first_job() {
    let mut bench = QueueFixture::new(&[4, 2]);
    bench.run("old", "ann", 0, 2, Some(3));
    bench.run("other", "ann", 1, 1, Some(1));
    bench.wait("big", "ann", 3, None).priority = 1;
    // One GPU of node n0 remains free beside `big`, and n1 is not reserved.
    bench.wait("one", "bob", 1, None);
    bench.wait("two", "bob", 1, None);
    bench.wait("three", "bob", 1, None);
    assert_eq!(
        bench.text(),
        "start one on n1x1 in a gap\n\
         start two on n0x1 in a gap\n\
         big waits: waiting for 3 gpu, 3 CPUs: 1 node has insufficient free resources, 1 node is too small, expected in 3 h\n\
         three waits: behind big: resources are in use or reserved, expected in 3 h\n"
    );
}

#[test]
fn without_backfill_the_first_job_blocks_the_queue() {
    let mut bench = QueueFixture::new(&[4]);
    bench.policy.backfill = false;
    bench.run("old", "ann", 0, 2, Some(3));
    bench.wait("big", "ann", 4, Some(10)).priority = 1;
    bench.wait("short", "bob", 1, Some(1));
    assert!(!bench.text().contains("start"));
}

#[test]
fn fair_share_alternates_users_and_prefers_lower_usage() {
    let mut bench = QueueFixture::new(&[3]);
    bench.usages.add(&Account { user: "ann".into(), project: None }, 5.0 * HOUR as f64);
    for id in ["a1", "a2", "a3"] {
        bench.wait(id, "ann", 1, Some(1));
    }
    for id in ["b1", "b2"] {
        bench.wait(id, "bob", 1, Some(1));
    }
    assert_eq!(bench.plan().starts.iter().map(|s| s.id.as_str()).collect::<Vec<_>>(), ["b1", "b2", "a1"]);
    bench.usages = AccountUsages::default();
    assert_eq!(bench.plan().starts.iter().map(|s| s.id.as_str()).collect::<Vec<_>>(), ["a1", "b1", "a2"]);
    bench.usages.share_of_user("bob", 4);
    assert_eq!(bench.plan().starts.iter().map(|s| s.id.as_str()).collect::<Vec<_>>(), ["a1", "b1", "b2"]);
    bench.policy.fair = false;
    assert_eq!(bench.plan().starts.iter().map(|s| s.id.as_str()).collect::<Vec<_>>(), ["a1", "a2", "a3"]);
}

#[test]
fn gang_job_starts_all_tasks_or_none() {
    let mut bench = QueueFixture::new(&[4, 4, 4]);
    bench.run("old", "ann", 0, 1, Some(2));
    let gang = bench.gpus(5, 2, TaskSpread::Packed);
    let more = bench.gpus(6, 2, TaskSpread::Packed);
    bench.wait_for("six", "ann", more, Some(1)).priority = 1;
    bench.wait_for("five", "bob", gang, Some(1));
    assert_eq!(
        bench.text(),
        "start five on n1x2 n2x2 n0x1 in a gap\n\
         six waits: waiting for 6 tasks with 2 gpu, 2 CPUs each: too few nodes have enough free resources at once, expected in 2 h\n"
    );
}

#[test]
fn whole_node_jobs_get_exclusive_nodes() {
    let mut bench = QueueFixture::new(&[4, 4]);
    bench.run("old", "ann", 0, 1, Some(2));
    let whole = bench.gpus(1, 1, TaskSpread::WholeNodes);
    bench.wait_for("alone", "ann", whole, Some(1));
    bench.wait_for("also", "bob", whole, Some(1));
    bench.wait("one", "bob", 1, Some(1));
    assert_eq!(
        bench.text(),
        "start alone on n1x1\nstart one on n0x1 in a gap\n\
         also waits: waiting for 1 gpu, 1 CPU: 2 nodes have insufficient free resources, expected in 1 h\n"
    );
}

#[test]
fn lowest_priority_and_newest_jobs_are_preempted_first() {
    let mut bench = QueueFixture::new(&[4]);
    bench.partitions[0].0.preemption = Preemption::Requeue;
    bench.run("early", "ann", 0, 2, None).started -= HOUR;
    bench.run("late", "ann", 0, 1, None);
    bench.run("worthy", "ann", 0, 1, None).priority = 1;
    bench.wait("urgent", "bob", 2, None).priority = 5;
    bench.wait("small", "bob", 1, None);
    assert_eq!(
        bench.text(),
        "early gives way to urgent\n\
         urgent waits: lower-priority jobs are being preempted for it, expected in 0 h\n\
         small waits: behind urgent: resources are in use or reserved\n"
    );
    bench.running[0].leaving = true;
    assert!(!bench.text().contains("gives way"), "nobody else has to go: {}", bench.text());
}

#[test]
fn quotas_array_limits_and_holds_do_not_block_other_jobs() {
    let mut bench = QueueFixture::new(&[8]);
    bench.quotas.users.insert("ann".into(), Quota { devices: Some(2), ..Quota::default() });
    bench.wait("a1", "ann", 2, None);
    bench.wait("a2", "ann", 1, None);
    bench.wait("held", "bob", 1, None).blocked = Some("held".into());
    for id in ["x1", "x2"] {
        bench.wait(id, "eve", 1, None).array = Some(ArrayLimit { of: "x".into(), at_once: 1 });
    }
    assert_eq!(
        bench.text(),
        "start a1 on n0x1\nstart x1 on n0x1\n\
         held waits: held\n\
         x2 waits: its array runs at most 1 at once\n\
         a2 waits: quota of user ann: 2 of 2 devices are held\n"
    );
}

#[test]
fn jobs_on_reserved_nodes_must_end_before_the_reservation() {
    let mut bench = QueueFixture::new(&[4]);
    let class = NodeBooking {
        name: "class".into(),
        nodes: vec![0],
        from: NOW + 2 * HOUR,
        until: NOW + 4 * HOUR,
        users: vec!["eve".into()],
        projects: Vec::new(),
    };
    bench.bookings.push(class);
    bench.wait("short", "ann", 1, Some(2));
    bench.wait("long", "bob", 1, Some(3));
    bench.wait("hers", "eve", 1, Some(3));
    assert_eq!(
        bench.text(),
        "start short on n0x1\nstart hers on n0x1\n\
         long waits: waiting for 1 gpu, 1 CPU: 1 node is reserved for others\n"
    );
}

#[test]
fn unsatisfiable_request_is_reported_with_the_nearest_alternative() {
    let bench = QueueFixture::new(&[4, 8]);
    let ask = |tasks, count, spread| {
        why_unsatisfiable(&bench.lab, &JobShape { tasks, spread, ..shape(count) }, &[true, true])
    };
    assert_eq!(ask(1, 8, TaskSpread::Packed), None);
    let one = ask(1, 9, TaskSpread::Packed).unwrap();
    assert_eq!(
        (one.reason.as_str(), one.nearest.as_deref()),
        ("no node has 9 gpu, 9 CPUs", Some("8 gpu, 9 CPUs on node n1"))
    );
    let gang = ask(7, 2, TaskSpread::Packed).unwrap();
    assert_eq!(gang.nearest.as_deref(), Some("6 such tasks"));
    assert!(ask(2, 4, TaskSpread::WholeNodes).is_none());
    assert!(ask(5, 2, TaskSpread::OneNode).is_some());
}

#[test]
fn past_usage_decays_over_time() {
    let mut usage = DecayingUsage::default();
    usage.add(100.0, NOW, HOUR);
    assert!((usage.at(NOW + 2 * HOUR, HOUR) - 25.0).abs() < 1e-9);
    usage.add(0.0, NOW - HOUR, HOUR);
    assert_eq!(usage.at, NOW, "a clock that went back adds nothing and moves nothing");
}

#[test]
fn forecast_predicts_start_times_of_queued_jobs() {
    let mut bench = QueueFixture::new(&[4]);
    bench.run("old", "ann", 0, 4, Some(2));
    for (id, gpus, hours) in [("a", 4, Some(3)), ("b", 2, Some(1)), ("c", 2, None), ("d", 4, Some(1))] {
        bench.wait(id, "ann", gpus, hours);
    }
    let plan = bench.plan();
    let told: Vec<_> =
        plan.stays.iter().map(|stay| (stay.id.as_str(), stay.expected.map(|at| (at - NOW) / HOUR))).collect();
    // `c` has no time limit, so it is unknown when all four GPUs will be free again.
    assert_eq!(told, [("a", Some(2)), ("b", Some(5)), ("c", Some(5)), ("d", None)]);
}

/// Returns a cluster with two models of devices. Those of the second model have four shares.
fn typed(nodes: &[(u32, u32)]) -> QueueFixture {
    let wants =
        [("any", 1, 1.0), ("any", 2, 1.0), ("one", 1, 1.0), ("two", 2, 1.0), ("half", 1, 0.5), ("quarter", 2, 0.25)];
    let machine = |(ones, twos): &(u32, u32)| {
        let all = (0..*ones + twos).map(|device| (device as usize, if device < *ones { 1 } else { 4 }));
        let offer = |(what, count, _): &(&str, u32, f64)| {
            let parts: Vec<_> = all
                .clone()
                .filter(|(device, _)| match *what {
                    "any" => true,
                    "one" => *device < *ones as usize,
                    _ => *device >= *ones as usize,
                })
                .map(|(device, shares)| {
                    (
                        device,
                        match *what {
                            "half" => 2,
                            "quarter" => 1,
                            _ => shares,
                        },
                    )
                })
                .collect();
            let shared = matches!(*what, "half" | "quarter");
            let choice = DeviceCandidates { count: *count as usize, shared, parts };
            (choice.parts.len() >= choice.count).then_some(choice).into_iter().collect()
        };
        let shares = all.clone().map(|(_, shares)| shares).collect();
        NodeDevices { shares, links: Vec::new(), offers: wants.iter().map(offer).collect(), most: Vec::new() }
    };
    let machines: Vec<NodeDevices> = nodes.iter().map(machine).collect();
    let made =
        machines.iter().enumerate().map(|(place, machine)| node(&format!("n{place}"), place, machine.shares.clone()));
    let made = made.collect();
    let wants = wants.map(|(what, count, weight)| DeviceDemand { count, what: what.into(), weight });
    QueueFixture::of(NodeInventory::new(wants.to_vec(), machines, made))
}

#[test]
fn jobs_get_the_requested_device_model_and_shares() {
    let mut bench = typed(&[(1, 1)]);
    for (id, wants) in [("any+one", vec![0, 2]), ("half", vec![4]), ("one", vec![2])] {
        let shape = bench.shape(JobShape { wants, each: ResourceAmount::default(), ..shape(1) });
        bench.wait_for(id, "ann", shape, Some(1));
    }
    let plan = bench.plan();
    assert_eq!(plan.starts.len(), 1, "{}", bench.text());
    // Only the first device is suitable for the second request, so the first request gets another one.
    let picks: Vec<_> = plan.starts[0].on[0].picks.iter().map(|pick| (pick.want, pick.device, pick.parts)).collect();
    assert_eq!(picks, [(1, 0, 1), (0, 1, 4)]);
    assert!(
        bench
            .text()
            .contains("half waits: waiting for 1 half: 1 node has insufficient free resources, expected in 1 h")
    );
}

proptest! {
    /// With random models and shares, no device is assigned more than it has, or to an unsuitable request; jobs never
    /// start partially; and a job with an expected start fits at that time.
    #[test]
    fn random_plans_never_overcommit_or_mismatch_devices(
        nodes in prop::collection::vec((0_u32..4, 0_u32..3), 1..5),
        jobs in prop::collection::vec((prop::collection::vec(0_usize..6, 1..3), 1_u32..4, 0_u64..5, 0_i32..3), 1..30),
        later in prop::collection::vec((prop::collection::vec(0_usize..6, 1..3), 1_u32..3, 0_u64..5, 0_i32..3), 1..20),
        requeue: bool,
    ) {
        let mut bench = typed(&nodes);
        if requeue {
            bench.partitions[0].0.preemption = Preemption::Requeue;
        }
        let mut taken: Vec<Vec<u32>> = bench.lab.nodes().iter().map(|node| vec![0; node.total.parts.len()]).collect();
        for (round, jobs) in [jobs, later].into_iter().enumerate() {
            for (index, (wants, tasks, hours, priority)) in jobs.iter().enumerate() {
                let shape = bench.shape(JobShape { tasks: *tasks, wants: wants.clone(), each: cpus(1), ..shape(1) });
                let limit = (*hours > 0).then_some(*hours);
                bench.wait_for(&format!("{round}.{index}"), "u", shape, limit).priority = *priority;
            }
            let plan = bench.plan();
            for start in &plan.starts {
                let place = bench.waiting.iter().position(|job| job.id == start.id).unwrap();
                let job = bench.waiting.remove(place);
                let shape = bench.shapes[job.shape].clone();
                prop_assert_eq!(start.on.iter().map(|p| p.tasks).sum::<u32>(), shape.tasks);
                for placement in &start.on {
                    let machine = &bench.lab.machines[bench.lab.nodes()[placement.node].machine];
                    for task in 0..placement.tasks {
                        for (place, want) in shape.wants.iter().enumerate() {
                            let has: Vec<_> = placement.picks.iter().filter(|p| (p.task, p.want) == (task, place)).collect();
                            let choice = &machine.offers[*want][0];
                            prop_assert_eq!(has.len(), choice.count);
                            for (index, pick) in has.iter().enumerate() {
                                prop_assert!(choice.parts.contains(&(pick.device, pick.parts)));
                                prop_assert!(has[..index].iter().all(|other| other.device != pick.device));
                            }
                        }
                    }
                    for pick in &placement.picks {
                        taken[placement.node][pick.device] += pick.parts;
                        prop_assert!(taken[placement.node][pick.device] <= machine.shares[pick.device]);
                    }
                }
                bench.running.push(RunningJob {
                    id: job.id, account: job.account, priority: job.priority, started: NOW, limit: job.limit,
                    shape: job.shape, on: start.on.clone(), leaving: false, preemptible: false, array: None,
                });
            }
            let first = plan.stays.iter().find_map(|stay| match stay.reason {
                PendingReason::First(_) => Some((stay.id.clone(), stay.expected?)),
                _ => None,
            });
            if let Some((id, at)) = first {
                let waiting = vec![bench.waiting.iter().find(|job| job.id == id).unwrap().clone()];
                let running = bench.running.iter().filter(|job| job.end() > at).cloned().collect();
                let (lab, partitions, shapes) = (bench.lab.clone(), bench.partitions.clone(), bench.shapes.clone());
                let then = QueueFixture { lab, partitions, shapes, waiting, running, ..typed(&[]) };
                prop_assert_eq!(plan_at(&then, at).starts.len(), 1, "{} was promised", id);
            }
        }
    }

    /// With random jobs, nothing is assigned twice, jobs never start partially, and the first job is not delayed.
    #[test]
    fn random_plans_satisfy_scheduling_invariants(
        nodes in prop::collection::vec(1_u32..9, 1..6),
        jobs in prop::collection::vec((1_u32..9, 1_u32..4, 0_u64..6, 0_i32..3, 0_u8..3), 1..40),
        busy in prop::collection::vec((0_usize..6, 1_u32..5, 0_u64..6), 0..8),
        requeue: bool,
    ) {
        let mut bench = QueueFixture::new(&nodes);
        if requeue {
            bench.partitions[0].0.preemption = Preemption::Requeue;
        }
        let mut free = nodes.clone();
        for (index, (node, count, hours)) in busy.iter().enumerate() {
            let node = node % nodes.len();
            if free[node] >= *count {
                free[node] -= count;
                bench.run(&format!("r{index}"), "old", node, *count, (*hours > 0).then_some(*hours));
            }
        }
        for (index, (count, tasks, hours, priority, user)) in jobs.iter().enumerate() {
            let shape = bench.gpus(*tasks, *count, TaskSpread::Packed);
            let limit = (*hours > 0).then_some(*hours);
            bench.wait_for(&format!("w{index}"), &format!("u{user}"), shape, limit).priority = *priority;
        }
        let plan = bench.plan();
        prop_assert_eq!(plan.starts.len() + plan.stays.len(), jobs.len());
        let expected_first = plan.stays.iter().find_map(|stay| match stay.reason {
            PendingReason::First(_) => Some((stay.id.clone(), stay.expected?)),
            _ => None,
        });
        let mut running = bench.running.clone();
        for start in &plan.starts {
            let job = bench.waiting.iter().find(|job| job.id == start.id).unwrap();
            let shape = &bench.shapes[job.shape];
            prop_assert_eq!(start.on.iter().map(|p| p.tasks).sum::<u32>(), shape.tasks);
            for placement in &start.on {
                let taken = placement.takes.parts.iter().sum::<u32>();
                prop_assert_eq!(taken, (shape.wants[0] as u32 + 1) * placement.tasks);
                prop_assert!(free[placement.node] >= taken, "{} of {} are free", free[placement.node], taken);
                free[placement.node] -= taken;
            }
            running.push(RunningJob {
                id: job.id.clone(), account: job.account.clone(), priority: job.priority, started: NOW,
                limit: job.limit, shape: job.shape, on: start.on.clone(), leaving: false, preemptible: false, array: None,
            });
        }
        // At the expected start, when all jobs whose time is up have ended, the first job fits.
        if let Some((id, at)) = expected_first {
            let job = bench.waiting.iter().find(|job| job.id == id).unwrap().clone();
            running.retain(|other| other.end() > at);
            let then = QueueFixture { running, waiting: vec![job], ..QueueFixture { lab: bench.lab.clone(), ..bench } };
            let plan = plan_at(&then, at);
            prop_assert_eq!(plan.starts.len(), 1, "{} was promised", id);
        }
    }
}

fn plan_at(bench: &QueueFixture, now: Millis) -> QueuePlan<String> {
    plan(&PassInput { now, ..bench.input() })
}
