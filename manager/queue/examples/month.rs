//! Simulates a month in a lab under three sets of rules: first come, first served; the same with backfill; and Hoist's
//! defaults. Replays it with a quota for each user, with and without lending. Then measures
//! single passes over a full queue.
//!
//! `cargo run --release -p hoist-queue --example month [-- --nodes N --jobs N --users N --seed N --quota N]`;
//! with zero jobs, only the passes.
#![allow(clippy::print_stdout, clippy::unwrap_used)] // its output is what it is for

use std::{collections::BTreeMap, env, time::Instant};

use hoist_queue::{
    Account, AccountUsages, DecayingUsage, DeviceCandidates, DeviceDemand, JobShape, Millis, Node, NodeCapacity,
    NodeDevices, NodeGpus, NodeInventory, Partition, PassInput, PendingReason, QueuePolicy, Quota, Quotas,
    ResourceAmount, RunningJob, TaskSpread, WaitingJob, plan,
};

const HOUR_MILLIS: Millis = 3_600_000;
const MONTH_MILLIS: Millis = 30 * 24 * HOUR_MILLIS;
const HALF_LIFE: Millis = 7 * 24 * HOUR_MILLIS;

/// A random number generator that always gives the same sequence (xorshift).
struct XorshiftRng(u64);

impl XorshiftRng {
    fn next(&mut self) -> u64 {
        self.0 ^= self.0 << 13;
        self.0 ^= self.0 >> 7;
        self.0 ^= self.0 << 17;
        self.0
    }

    fn below(&mut self, bound: u64) -> u64 {
        self.next() % bound
    }

    fn unit(&mut self) -> f64 {
        self.below(1 << 53) as f64 / (1_u64 << 53) as f64
    }
}

struct SimulationOptions {
    nodes: usize,
    jobs: usize,
    users: u64,
    seed: u64,
    /// The GPUs that each user can hold, in the replays with a quota.
    quota: u32,
}

impl SimulationOptions {
    fn read() -> Self {
        let mut setup = Self { nodes: 100, jobs: 15_500, users: 200, seed: 7, quota: 16 };
        let mut words = env::args().skip(1);
        while let Some(word) = words.next() {
            let value: u64 = words.next().and_then(|value| value.parse().ok()).expect("every option has a number");
            match word.as_str() {
                "--nodes" => setup.nodes = value as usize,
                "--jobs" => setup.jobs = value as usize,
                "--users" => setup.users = value,
                "--seed" => setup.seed = value,
                "--quota" if value >= 16 => setup.quota = value as u32,
                "--quota" => panic!("the largest jobs need a quota of 16"),
                other => panic!("unknown option {other}; there are --nodes, --jobs, --users, --seed and --quota"),
            }
        }
        setup
    }
}

/// The GPU model of each kind of node, the number of GPUs, and the number of shares of each.
const NODE_TYPES: &[(&str, u32, u32)] = &[("a", 4, 1), ("a", 4, 2), ("b", 4, 1), ("b", 8, 1)];

/// Tasks, GPUs per task, kind of GPU (any, a specific model, half of one), and the percentage of jobs with these
/// values.
const JOB_MIX: &[(u32, u32, &str, u64)] = &[
    (1, 1, "", 30),
    (1, 1, "a", 10),
    (1, 1, "b", 7),
    (1, 1, "half", 8),
    (1, 2, "", 10),
    (1, 2, "b", 5),
    (1, 4, "", 14),
    (1, 8, "b", 6),
    (2, 4, "", 5),
    (4, 4, "a", 3),
    (2, 8, "", 2),
];

fn wants() -> Vec<DeviceDemand> {
    let want = |(_, count, which, _): &(u32, u32, &str, u64)| {
        let what = if which.is_empty() { "gpu".to_owned() } else { format!("gpu ({which})") };
        DeviceDemand { count: *count, what, weight: if *which == "half" { 0.5 } else { 1.0 } }
    };
    JOB_MIX.iter().map(want).collect()
}

fn machine((model, gpus, shares): &(&str, u32, u32)) -> NodeDevices {
    let offer = |(_, count, which, _): &(u32, u32, &str, u64)| {
        let shared = *which == "half";
        let will_do = *gpus >= *count && if shared { *shares > 1 } else { which.is_empty() || which == model };
        let parts = (0..*gpus as usize).map(|gpu| (gpu, if shared { 1 } else { *shares })).collect();
        will_do.then_some(DeviceCandidates { count: *count as usize, shared, parts }).into_iter().collect()
    };
    NodeDevices {
        shares: vec![*shares; *gpus as usize],
        links: Vec::new(),
        offers: JOB_MIX.iter().map(offer).collect(),
        most: vec![*gpus; JOB_MIX.len()],
    }
}

fn lab(nodes: usize) -> NodeInventory {
    let nodes = (0..nodes)
        .map(|place| {
            // On average, a node has five GPUs.
            let machine = place % NODE_TYPES.len();
            let (_, gpus, shares) = NODE_TYPES[machine];
            let amount = ResourceAmount { nano_cpus: 64_000_000_000, memory: 512 << 30 };
            let total = NodeCapacity { amount, parts: vec![shares; gpus as usize] };
            let gpus = NodeGpus { devices: (0..total.parts.len()).collect(), ..NodeGpus::default() }.into();
            Node { name: format!("node{place}"), free: total.clone(), total, ready: true, machine, gpus }
        })
        .collect();
    NodeInventory::new(wants(), NODE_TYPES.iter().map(machine).collect(), nodes)
}

fn shapes() -> Vec<JobShape> {
    let shape = |(want, (tasks, gpus, ..)): (usize, &(u32, u32, &str, u64))| {
        let each =
            ResourceAmount { nano_cpus: u64::from(*gpus) * 6_000_000_000, memory: u64::from(*gpus) * (32 << 30) };
        JobShape {
            tasks: *tasks,
            each,
            wants: vec![want],
            spread: TaskSpread::Packed,
            all_memory: false,
            partition: 0,
            eligible: None,
            ignores_later_bookings: false,
        }
    };
    JOB_MIX.iter().enumerate().map(shape).collect()
}

#[derive(Clone)]
struct SimulatedJob {
    waiting: WaitingJob<u32>,
    runs: Millis,
}

/// Generates the jobs of a month. As in practice, some users submit far more than others.
fn month(setup: &SimulationOptions, shapes: &[JobShape]) -> Vec<SimulatedJob> {
    let mut dice = XorshiftRng(setup.seed.max(1));
    let mut jobs: Vec<SimulatedJob> = (0..setup.jobs)
        .map(|_| {
            let mut draw = dice.below(100);
            let shape = JOB_MIX
                .iter()
                .position(|(.., share)| {
                    let here = draw < *share;
                    draw = draw.saturating_sub(*share);
                    here
                })
                .unwrap_or(0);
            // From minutes to two days, mostly short.
            let runs = (0.1 * 480_f64.powf(dice.unit()) * HOUR_MILLIS as f64) as Millis;
            let limit = (runs as f64 * (1.1 + 2.0 * dice.unit())) as Millis;
            let user = (setup.users as f64 * dice.unit().powi(3)) as u64;
            SimulatedJob {
                waiting: WaitingJob {
                    id: 0,
                    count: 1,
                    account: Account { user: format!("u{user}"), project: Some(format!("p{}", user % 12)) },
                    priority: 0,
                    submitted: dice.below(MONTH_MILLIS),
                    shape,
                    limit: Some(limit),
                    blocked: None,
                    array: None,
                    home: None,
                    is_given_way: false,
                    preemptible: false,
                },
                runs,
            }
        })
        .collect();
    jobs.sort_by_key(|job| job.waiting.submitted);
    let demand: f64 = jobs.iter().map(|job| gpus(&shapes[job.waiting.shape]) * job.runs as f64).sum();
    println!(
        "{} jobs of {} users on {} nodes, {:.0} GPU hours asked for",
        jobs.len(),
        setup.users,
        setup.nodes,
        demand / HOUR_MILLIS as f64
    );
    for (id, job) in jobs.iter_mut().enumerate() {
        job.waiting.id = u32::try_from(id).unwrap();
    }
    jobs
}

fn gpus(shape: &JobShape) -> f64 {
    let (tasks, gpus, which, _) = JOB_MIX[shape.wants[0]];
    f64::from(tasks * gpus) * if which == "half" { 0.5 } else { 1.0 }
}

/// What users do about jobs that exceed their quota.
#[derive(Clone, Copy, PartialEq)]
enum Lending {
    Off,
    /// They submit them as preemptible, and save their work this often.
    Checkpoints(Millis),
}

#[derive(Clone, Copy)]
struct Scenario<'a> {
    policy: QueuePolicy,
    quotas: &'a Quotas,
    lending: Lending,
}

/// How long a preempted job takes to stop.
const GRACE_MILLIS: Millis = 30_000;

/// Returns whether a new job exceeds its user's quota, together with their regular jobs in the queue.
fn exceeds_quota(
    job: &WaitingJob<u32>,
    quotas: &Quotas,
    shapes: &[JobShape],
    waiting: &[WaitingJob<u32>],
    running: &[RunningJob<u32>],
) -> bool {
    let waiting =
        waiting.iter().filter(|other| !other.preemptible && other.account == job.account).map(|other| other.shape);
    let running =
        running.iter().filter(|other| !other.preemptible && other.account == job.account).map(|other| other.shape);
    let wanted: f64 = waiting.chain(running).chain([job.shape]).map(|shape| gpus(&shapes[shape])).sum();

    quotas.users[&job.account.user].devices.is_some_and(|most| wanted > f64::from(most))
}

fn replay(
    name: &str,
    Scenario { policy, quotas, lending }: Scenario<'_>,
    lab: &NodeInventory,
    shapes: &[JobShape],
    jobs: &[SimulatedJob],
) {
    let all_gpus: usize = lab.nodes().iter().map(|node| node.total.parts.len()).sum();
    let partitions = [(Partition { name: "main".into(), ..Partition::default() }, vec![true; lab.nodes().len()])];
    let (mut waiting, mut running): (Vec<WaitingJob<u32>>, Vec<RunningJob<u32>>) = (Vec::new(), Vec::new());
    let mut used: BTreeMap<Account, DecayingUsage> = BTreeMap::new();
    let mut ends: BTreeMap<(Millis, u32), ()> = BTreeMap::new();
    let mut next = 0;
    let (mut waits, mut busy, mut slowest) = (vec![0; jobs.len()], 0.0, 0.0_f64);
    let mut passes = 0;
    let mut remaining: Vec<Millis> = jobs.iter().map(|job| job.runs).collect();
    let mut preemptions = 0;
    let mut lost = 0.0;
    let began = Instant::now();
    while next < jobs.len() || !ends.is_empty() {
        let arrives = jobs.get(next).map_or(Millis::MAX, |job| job.waiting.submitted);
        let ends_at = ends.first_key_value().map_or(Millis::MAX, |((at, _), ())| *at);
        let now = arrives.min(ends_at);
        while let Some(job) = jobs.get(next).filter(|job| job.waiting.submitted <= now) {
            let preemptible =
                lending != Lending::Off && exceeds_quota(&job.waiting, quotas, shapes, &waiting, &running);
            waiting.push(WaitingJob { preemptible, ..job.waiting.clone() });
            next += 1;
        }
        while let Some(((at, id), ())) =
            ends.first_key_value().map(|(key, ())| (*key, ())).filter(|((at, _), ())| *at <= now)
        {
            ends.remove(&(at, id));
            let place = running.iter().position(|job| job.id == id).unwrap();
            let job = running.swap_remove(place);
            let hours = gpus(&shapes[job.shape]) * (at - job.started) as f64;
            used.entry(job.account).or_default().add(hours, at, HALF_LIFE);
            busy += hours.min(gpus(&shapes[job.shape]) * MONTH_MILLIS.saturating_sub(job.started) as f64);

            let original = &jobs[id as usize];
            match lending {
                Lending::Checkpoints(interval) if job.leaving => {
                    let saved = (at - job.started - GRACE_MILLIS) / interval * interval;
                    remaining[id as usize] -= saved;
                    lost += gpus(&shapes[job.shape]) * at.min(MONTH_MILLIS).saturating_sub(job.started + saved) as f64;
                    waiting.push(WaitingJob { preemptible: true, ..original.waiting.clone() });
                }
                // Work that was lost counts as waiting.
                _ => waits[id as usize] = at - original.waiting.submitted - original.runs,
            }
        }
        let mut usages = AccountUsages::default();
        for (account, usage) in &used {
            usages.add(account, usage.at(now, HALF_LIFE));
        }
        for job in &running {
            usages.add(&job.account, gpus(&shapes[job.shape]) * (now - job.started) as f64);
        }
        let input = PassInput {
            now,
            lab: lab.clone(),
            partitions: &partitions,
            shapes,
            waiting: &waiting,
            running: &running,
            usages: &usages,
            quotas,
            bookings: &[],
            policy: &policy,
        };
        let before = Instant::now();
        let plan = plan(&input);
        slowest = slowest.max(before.elapsed().as_secs_f64());
        passes += 1;

        let given_way = plan.stays.iter().filter(|stay| matches!(stay.reason, PendingReason::GivenWay(_)));
        let given_way: Vec<u32> = given_way.map(|stay| stay.id).collect();
        waiting.iter_mut().for_each(|job| job.is_given_way = given_way.contains(&job.id));

        for (id, _) in plan.preempt {
            let job = running.iter_mut().find(|job| job.id == id).unwrap();
            job.leaving = true;
            ends.remove(&(job.started + remaining[id as usize], id));
            ends.insert((now + GRACE_MILLIS, id), ());
            preemptions += 1;
        }
        for start in plan.starts {
            let job = &jobs[start.id as usize];
            ends.insert((now + remaining[start.id as usize], start.id), ());
            let WaitingJob { id, account, priority, limit, shape, array, .. } = job.waiting.clone();
            running.push(RunningJob {
                id,
                account,
                priority,
                started: now,
                limit,
                shape,
                on: start.on,
                leaving: false,
                preemptible: !start.standing.is_regular(),
                array,
            });
            waiting.retain(|other| other.id != start.id);
        }
    }
    report(name, shapes, jobs, &waits, busy / (all_gpus as f64 * MONTH_MILLIS as f64));
    if preemptions > 0 {
        let lost = 100.0 * lost / (all_gpus as f64 * MONTH_MILLIS as f64);
        println!("{preemptions:>38} preemptions, {lost:.1} % of all GPU time is lost work");
    }
    println!("{:>38} passes, slowest {:.1} ms, {:.1} s in all", passes, slowest * 1e3, began.elapsed().as_secs_f64());
}

/// Compares the waiting times of two groups: the half of the users with the fewest GPU hours, and the tenth with the
/// most. In a fair queue, the first group waits less.
fn report(name: &str, shapes: &[JobShape], jobs: &[SimulatedJob], waits: &[Millis], used: f64) {
    let mut asked: BTreeMap<&str, f64> = BTreeMap::new();
    for job in jobs {
        *asked.entry(&job.waiting.account.user).or_default() += gpus(&shapes[job.waiting.shape]) * job.runs as f64;
    }
    let mut users: Vec<(&str, f64)> = asked.into_iter().collect();
    users.sort_by(|one, other| one.1.total_cmp(&other.1));
    let mean_of = |users: &[(&str, f64)]| {
        let of: Vec<Millis> = jobs
            .iter()
            .zip(waits)
            .filter(|(job, _)| users.iter().any(|(user, _)| *user == job.waiting.account.user))
            .map(|(_, wait)| *wait)
            .collect();
        of.iter().sum::<Millis>() as f64 / of.len().max(1) as f64 / HOUR_MILLIS as f64
    };
    let (light, heavy) = (mean_of(&users[..users.len() / 2]), mean_of(&users[users.len() - users.len() / 10..]));
    let mean = waits.iter().sum::<Millis>() as f64 / waits.len() as f64 / HOUR_MILLIS as f64;
    let mut sorted = waits.to_vec();
    sorted.sort_unstable();
    let median = sorted[sorted.len() / 2] as f64 / HOUR_MILLIS as f64;
    println!(
        "{name:<20} mean wait {mean:6.2} h, median {median:6.2} h, light users {light:6.2} h, heavy users {heavy:6.2} h, \
         used {:5.1} %",
        used * 100.0
    );
}

/// Measures one pass over 100,000 waiting jobs on 2,000 nodes with 10,000 GPUs.
fn full_queue(shapes: &[JobShape]) {
    let setup = SimulationOptions { nodes: 2_000, jobs: 100_000, users: 200, seed: 11, quota: 0 };
    let lab = lab(setup.nodes);
    let partitions = [(Partition { name: "main".into(), ..Partition::default() }, vec![true; setup.nodes])];
    let mut waiting: Vec<_> = month(&setup, shapes).into_iter().map(|job| job.waiting).collect();
    let mut running: Vec<RunningJob<u32>> = Vec::new();
    let mut started_all = 0.0;
    for pass in ["first, an empty lab", "second, a full lab", "third, a hundredth of it free"] {
        if pass.starts_with("third") {
            let keep = running.len() - running.len() / 100;
            running.truncate(keep);
        }
        let input = PassInput {
            now: MONTH_MILLIS,
            lab: lab.clone(),
            partitions: &partitions,
            shapes,
            waiting: &waiting,
            running: &running,
            usages: &AccountUsages::default(),
            quotas: &Quotas::default(),
            bookings: &[],
            policy: &QueuePolicy::default(),
        };
        let before = Instant::now();
        let without =
            plan(&PassInput { policy: &QueuePolicy { forecast: false, ..QueuePolicy::default() }, ..input.clone() });
        let bare = before.elapsed().as_secs_f64();
        let before = Instant::now();
        let plan = plan(&input);
        let took = before.elapsed().as_secs_f64();
        assert_eq!(without.starts, plan.starts);
        println!(
            "pass ({pass}): {:.1} ms, {:.1} ms without forecasts, {} start, {} wait",
            took * 1e3,
            bare * 1e3,
            plan.starts.len(),
            plan.stays.len()
        );
        started_all += plan.starts.len() as f64 / took;
        let starts: BTreeMap<u32, Vec<_>> = plan.starts.into_iter().map(|start| (start.id, start.on)).collect();
        for job in waiting.extract_if(.., |job| starts.contains_key(&job.id)) {
            let WaitingJob { id, account, priority, limit, shape, array, .. } = job;
            let on = starts[&id].clone();
            running.push(RunningJob {
                id,
                account,
                priority,
                started: MONTH_MILLIS,
                limit,
                shape,
                on,
                leaving: false,
                preemptible: false,
                array,
            });
        }
    }
    println!("starts a second of passes: {:.0} on average", started_all / 3.0);
}

fn main() {
    let setup = SimulationOptions::read();
    let shapes = shapes();
    if setup.jobs > 0 {
        let jobs = month(&setup, &shapes);
        let lab = lab(setup.nodes);
        // The forecasts are not needed here.
        let hoist = QueuePolicy { forecast: false, ..QueuePolicy::default() };
        let fifo = QueuePolicy { fair: false, backfill: false, aging: 0, ..hoist };
        let none = Quotas::default();
        let unlimited = |policy| Scenario { policy, quotas: &none, lending: Lending::Off };

        let quota = Quota { devices: Some(setup.quota), ..Quota::default() };
        let users = jobs.iter().map(|job| (job.waiting.account.user.clone(), quota.clone()));
        let quotas = Quotas { users: users.collect(), ..Quotas::default() };
        let limited = |lending| Scenario { policy: hoist, quotas: &quotas, lending };

        for (name, scenario) in [
            ("first come", unlimited(fifo)),
            ("first come, filled", unlimited(QueuePolicy { backfill: true, ..fifo })),
            ("hoist", unlimited(hoist)),
            ("quota", limited(Lending::Off)),
            ("lent, saved hourly", limited(Lending::Checkpoints(HOUR_MILLIS))),
            ("lent, never saved", limited(Lending::Checkpoints(Millis::MAX))),
        ] {
            replay(name, scenario, &lab, &shapes, &jobs);
        }
    }
    full_queue(&shapes);
}
