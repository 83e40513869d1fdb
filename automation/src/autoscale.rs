//! Adjusts the number of a service's replicas to their load: up at once, and down after five minutes.

use std::{
    collections::{BTreeMap, HashMap, VecDeque},
    sync::Arc,
    time::Duration,
};

use futures_util::future::join_all;
use hoist_manager::chronicle::about_service;
use hoist_proto::{
    id::{NodeId, ServiceId},
    spec::{CpuReading, Service, ServiceLifecycle, ServiceMode, Task, TaskState},
};
use hoist_timeline::{Entry, EntryKind};
use tokio::time::Instant;

use crate::Leader;

const SAMPLE_INTERVAL: Duration = Duration::from_secs(2);
/// A service has as many replicas as it has needed at any time in this period.
const SCALE_DOWN_DELAY: Duration = Duration::from_mins(5);
/// A load within this fraction of the target changes nothing.
const TOLERANCE: f64 = 0.1;
/// Replicas that use this fraction of their limit may need any number of CPUs more.
const SATURATION: f64 = 0.9;
const NANOS_PER_CPU: f64 = 1e9;

fn is_autoscaled(service: &Service) -> bool {
    service.spec.autoscale.is_some() && service.spec.lifecycle == ServiceLifecycle::Running && !service.spec.is_asleep()
}

pub(crate) async fn run(leader: &Leader) {
    let mut before: BTreeMap<String, CpuReading> = BTreeMap::new();
    let mut scalers: HashMap<ServiceId, Scaler> = HashMap::new();
    loop {
        leader.wait_for(is_autoscaled).await;
        let services: Vec<(Arc<Service>, Vec<Arc<Task>>)> = leader.view(|tables| {
            let is_serving = |task: &&Arc<Task>| task.desired == TaskState::Running && task.status.is_serving();
            let services = tables.services().iter().filter(|service| is_autoscaled(service));
            services
                .map(|service| (service.clone(), tables.tasks_of(&service.id).filter(is_serving).cloned().collect()))
                .collect()
        });
        let by_cpu =
            services.iter().filter(|(service, _)| service.spec.autoscale.is_some_and(|policy| policy.cpu.is_some()));
        let tasks: Vec<&Arc<Task>> = by_cpu.flat_map(|(_, tasks)| tasks).collect();
        let readings = read_cpu(leader, tasks.into_iter()).await;
        scalers.retain(|id, _| services.iter().any(|(service, _)| service.id == *id));
        for (service, tasks) in &services {
            let (Some(policy), ServiceMode::Replicated { replicas }) = (service.spec.autoscale, service.spec.mode)
            else {
                continue;
            };
            let containers = tasks.iter().filter_map(|task| task.status.container_id.as_ref());
            let used: Vec<f64> = containers.filter_map(|id| cpus_between(before.get(id)?, readings.get(id)?)).collect();
            let for_cpu = policy.cpu.map(|target| needed_replicas(target, ReplicaSize::of(service), replicas, &used));
            let for_requests = policy.requests.map(|target| {
                needed_for_requests(target, replicas, leader.control.service_load(&service.spec.name).open)
            });
            let needed = for_cpu.max(for_requests).unwrap_or(replicas);
            let wanted = scalers.entry(service.id.clone()).or_default().decide(Instant::now(), replicas, needed);
            let wanted = wanted.min(policy.max).max(policy.min);
            if wanted != replicas {
                match leader.control.autoscale(&service.id, wanted).await {
                    Ok(()) => {
                        let measure = if for_cpu >= for_requests { "CPU load" } else { "open requests" };
                        record_scaling(leader, service, [replicas, wanted], measure);
                    }
                    Err(error) => tracing::warn!(service = service.spec.name, %error, "cannot scale the service"),
                }
            }
        }
        before = readings;
        tokio::time::sleep(SAMPLE_INTERVAL).await;
    }
}

fn record_scaling(leader: &Leader, service: &Service, [from, to]: [u32; 2], measure: &str) {
    let what = format!("was scaled from {from} to {to}");
    let entry = Entry::new(leader.now(), EntryKind::Scale, format!("service {}", service.spec.name), what);
    about_service(service, entry).because(format!("x-hoist-scale follows its {measure}")).record();
}

async fn read_cpu(leader: &Leader, tasks: impl Iterator<Item = &Arc<Task>>) -> BTreeMap<String, CpuReading> {
    let mut containers: BTreeMap<NodeId, Vec<String>> = BTreeMap::new();
    for (node, id) in tasks.filter_map(|task| task.node.clone().zip(task.status.container_id.clone())) {
        containers.entry(node).or_default().push(id);
    }
    let nodes = leader.control.nodes();
    let requests =
        nodes.iter().filter_map(|node| Some(hoist_api::cpu_of(&leader.state, node, containers.remove(&node.id)?)));
    join_all(requests).await.into_iter().flatten().collect()
}

/// Returns how many CPUs a container has kept busy; `None` if it was restarted, or was not read recently.
fn cpus_between(before: &CpuReading, after: &CpuReading) -> Option<f64> {
    let passed = Duration::try_from(after.at.duration_since(before.at)).ok()?;
    let is_usable = (SAMPLE_INTERVAL / 2..SAMPLE_INTERVAL * 5).contains(&passed);
    after.nanos.checked_sub(before.nanos).filter(|_| is_usable).map(|nanos| nanos as f64 / passed.as_nanos() as f64)
}

/// The CPUs of a replica.
#[derive(Debug, Clone, Copy)]
struct ReplicaSize {
    /// What the target is a percentage of.
    basis: f64,
    limit: Option<f64>,
}

impl ReplicaSize {
    fn of(service: &Service) -> Self {
        let resources = &service.spec.task.container.resources;
        let cpus = |nanos: Option<u64>| nanos.filter(|nanos| *nanos > 0).map(|nanos| nanos as f64 / NANOS_PER_CPU);
        let limit = cpus(resources.nano_cpus);
        Self { basis: cpus(resources.reserved_nano_cpus).or(limit).unwrap_or(1.0), limit }
    }
}

/// Returns how many replicas the present load needs. `used` has the CPUs of each replica that was measured.
fn needed_replicas(percent: u32, size: ReplicaSize, replicas: u32, used: &[f64]) -> u32 {
    let (total, measured) = (used.iter().sum::<f64>(), used.len() as f64);
    let exact = total / (size.basis * f64::from(percent) / 100.0);
    // A replica that was not measured may be idle because it is starting, or as busy as the others.
    let is_partial = measured < f64::from(replicas);
    if exact <= f64::from(replicas) * (1.0 + TOLERANCE)
        && (is_partial || exact >= f64::from(replicas) * (1.0 - TOLERANCE))
    {
        return replicas;
    }
    let is_saturated =
        exact > f64::from(replicas) && size.limit.is_some_and(|limit| total >= measured * limit * SATURATION);
    (if is_saturated { exact.max(2.0 * measured) } else { exact }).ceil() as u32
}

fn needed_for_requests(target: u32, replicas: u32, open: u64) -> u32 {
    let exact = open as f64 / f64::from(target);
    if (exact / f64::from(replicas) - 1.0).abs() <= TOLERANCE { replicas } else { exact.ceil() as u32 }
}

/// What one service has needed recently.
#[derive(Debug, Default)]
struct Scaler {
    needs: VecDeque<(Instant, u32)>,
}

impl Scaler {
    fn decide(&mut self, now: Instant, replicas: u32, needed: u32) -> u32 {
        if self.needs.is_empty() {
            // A new leader does not know the last minutes.
            self.needs.push_back((now, replicas));
        }
        self.needs.retain(|(at, _)| now.duration_since(*at) < SCALE_DOWN_DELAY);
        self.needs.push_back((now, needed));
        let recent = self.needs.iter().map(|(_, count)| *count).max().unwrap_or(needed);
        needed.max(recent.min(replicas))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TARGET: u32 = 70;
    const SIZE: ReplicaSize = ReplicaSize { basis: 1.0, limit: Some(1.0) };

    /// Returns the number of replicas after each sample of a load in CPUs, which they share.
    fn simulate(mut replicas: u32, loads: impl IntoIterator<Item = f64>) -> Vec<u32> {
        let (mut scaler, mut now) = (Scaler::default(), Instant::now());
        let sample = |load: f64| {
            now += SAMPLE_INTERVAL;
            let used = vec![(load / f64::from(replicas)).min(1.0); replicas as usize];
            replicas = scaler.decide(now, replicas, needed_replicas(TARGET, SIZE, replicas, &used)).max(1);
            replicas
        };
        loads.into_iter().map(sample).collect()
    }

    #[test]
    fn tenfold_load_is_met_within_three_samples() {
        assert_eq!(simulate(1, [0.55, 5.5, 5.5, 5.5, 5.5]), [1, 2, 4, 8, 8]);
    }

    #[test]
    fn steady_load_with_noise_changes_nothing_for_ten_minutes() {
        let loads = (0..300).map(|sample| 2.8 + f64::from(sample % 7 - 3) * 0.07);
        assert_eq!(simulate(4, loads), [4; 300]);
    }

    #[test]
    fn replicas_are_removed_after_five_minutes() {
        let counts = simulate(8, std::iter::repeat_n(1.0, 200));
        assert_eq!((counts[149], counts[150], counts[199]), (8, 2, 2));
    }

    #[test]
    fn open_requests_are_shared_among_replicas() {
        assert_eq!([0, 20, 42, 45, 200].map(|open| needed_for_requests(20, 2, open)), [0, 1, 2, 3, 10]);
    }

    #[test]
    fn replicas_that_were_not_measured_cause_no_change() {
        assert_eq!(needed_replicas(TARGET, SIZE, 4, &[]), 4);
        assert_eq!(needed_replicas(TARGET, SIZE, 4, &[1.0, 1.0]), 4);
        assert_eq!(needed_replicas(TARGET, SIZE, 4, &[0.1, 0.1, 0.1]), 4);
    }
}
