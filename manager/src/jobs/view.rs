//! Builds the input of each pass of the queue from the tables.

mod held;
mod open_jobs;

use std::{collections::HashMap, sync::Arc};

use hoist_proto::{
    clock::Timestamp,
    id::NodeId,
    protocol::Protocol,
    spec::{
        AccountKind, AssignedDevice, DeviceRequest, Job, JobLabel, JobLayout, JobSpec, Node, PartitionSpec, Queue,
        QueueSpec, Task, VolumePolicy,
    },
};
use hoist_queue::{
    Account, AccountUsages, JobShape, NewJob, NodeBooking, NodeInventory, NodePlacement, Partition, PassInput,
    QueuePlan, QueuePolicy, Quotas, ResourceAmount, RunningJob, TaskSpread, UnsatisfiableRequest, WaitingJob,
    plan_with_arrays, why_unsatisfiable,
};
use hoist_scheduler::why_devices_unsatisfiable;
use hoist_store::{JobRun, Tables};

use super::{
    account::{duration_millis, millis},
    budget::Spending,
    capacity,
    machines::{DeviceDemandSet, NodeDeviceTable},
    owners, quotas, site,
};
use crate::{
    claims,
    placement::{
        awaited,
        inventory::{DataNodes, data_nodes},
        partitions::members,
    },
    tasks::node_name,
};

/// Returns the partition of all nodes, which is used if no partitions are configured.
fn default_partition() -> PartitionSpec {
    PartitionSpec { name: "default".into(), ..PartitionSpec::default() }
}

/// A job's requirements for a node: its constraints, the oldest protocol with which a node can run it, and the location
/// of its data.
type NodeEligibilityKey = (Vec<String>, Protocol, Option<DataNodes>);

/// The input of a pass, with the ids that lead back to the tables.
pub(crate) struct QueuePassView {
    pub(crate) now: Timestamp,
    pub(crate) nodes: Vec<Arc<Node>>,
    pub(crate) partitions: Vec<(Partition, Vec<bool>)>,
    pub(crate) specs: Vec<PartitionSpec>,
    lab: NodeInventory,
    machines: NodeDeviceTable,
    wants: DeviceDemandSet,
    shapes: Vec<JobShape>,
    known: HashMap<JobShape, usize>,
    eligible: HashMap<NodeEligibilityKey, Option<Arc<Vec<bool>>>>,
    waiting: Vec<WaitingJob<JobLabel>>,
    running: Vec<RunningJob<JobLabel>>,
    /// The first job of each entry of `waiting`.
    first_jobs: Vec<Arc<Job>>,
    usages: AccountUsages,
    quotas: Quotas,
    spending: Spending,
    bookings: Vec<NodeBooking>,
    policy: QueuePolicy,
    queue: Option<Arc<Queue>>,
}

impl QueuePassView {
    /// Builds the input of a pass.
    pub(crate) fn of(tables: &Tables, now: Timestamp) -> Self {
        Self::with_waiting(tables, now, &open_jobs::alike_waiting_jobs(tables))
    }

    /// Builds the input with an entry for each of these runs, which are sorted by their labels.
    pub(crate) fn with_waiting(tables: &Tables, now: Timestamp, waiting: &[JobRun<'_>]) -> Self {
        let jobs = tables.job_index().running().chain(waiting.iter().map(|run| run.first));
        let stand_ins = awaited::placed(tables, |task, node| super::replicas::may_use(tables, task, node, now));
        let mut view = Self::without_jobs(tables, now, jobs.map(|job| &*job.spec), &stand_ins);

        view.add_past_usage();
        view.add_jobs(tables, waiting);
        view
    }

    /// Builds what it takes to check a job that is not in the tables yet.
    pub(crate) fn for_request(tables: &Tables, now: Timestamp, spec: &JobSpec) -> Self {
        Self::without_jobs(tables, now, [spec].into_iter(), &[])
    }

    /// Describes the nodes and the rules, with the devices that these jobs request.
    fn without_jobs<'a>(
        tables: &Tables,
        now: Timestamp,
        requests: impl Iterator<Item = &'a JobSpec>,
        stand_ins: &[Task],
    ) -> Self {
        let empty = QueueSpec::default();
        let queue = tables.queue();
        let spec = queue.map_or(&empty, |queue| &queue.spec);
        let nodes: Vec<Arc<Node>> = tables.nodes().iter().cloned().collect();
        let mut specs = spec.partitions.clone();
        if specs.is_empty() {
            specs.push(default_partition());
        }
        let partitions: Vec<_> =
            specs.iter().map(|spec| (quotas::partition(spec), members(&nodes, &spec.constraints))).collect();
        let mut wants = DeviceDemandSet::default();
        requests.for_each(|spec| wants.add(&spec.each));
        let machines = NodeDeviceTable::of(&nodes, &wants);
        let partitions_of = |node: usize| {
            specs.iter().zip(&partitions).filter(|(_, (_, members))| members[node]).map(|(spec, _)| spec).collect()
        };
        let lab = capacity::inventory(tables, &nodes, &machines, &wants, stand_ins, partitions_of);
        Self {
            now,
            partitions,
            specs,
            lab,
            machines,
            wants,
            shapes: Vec::new(),
            known: HashMap::new(),
            eligible: HashMap::new(),
            waiting: Vec::new(),
            running: Vec::new(),
            first_jobs: Vec::new(),
            usages: AccountUsages::default(),
            quotas: Quotas::default(),
            spending: Spending::of(tables, now),
            bookings: bookings(tables, spec, &nodes),
            policy: QueuePolicy { aging: spec.aging_hours.millis(), ..QueuePolicy::default() },
            queue: queue.cloned(),
            nodes,
        }
    }

    /// Plans the pass. The tables must not have changed since the view was built.
    pub(crate) fn plan(&self, tables: &Tables) -> QueuePlan<JobLabel> {
        let label_at = |place: usize, offset| JobLabel::of(tables.job_index().job_at(&self.first_jobs[place], offset));
        plan_with_arrays(&self.input(), &label_at)
    }

    /// Keeps the waiting jobs from starting for which there is a reason, unless they already have one.
    pub(crate) fn block(&mut self, mut why: impl FnMut(&Arc<Job>) -> Option<String>) {
        let entries = self.waiting.iter_mut().zip(&self.first_jobs);
        for (waiting, job) in entries.filter(|(waiting, _)| waiting.blocked.is_none()) {
            waiting.blocked = why(job);
        }
    }

    /// Returns the devices of each task of a placement, by their names on the node.
    pub(crate) fn assigned(&self, placement: &NodePlacement) -> Vec<Vec<AssignedDevice>> {
        let node = &self.nodes[placement.node];
        let of = |task: u32| {
            let picks = placement.picks.iter().filter(|pick| pick.task == task);
            picks.filter_map(|pick| self.machines.assigned(node, placement.node, pick)).collect()
        };
        (0..placement.tasks).map(of).collect()
    }

    /// Returns the input of [`plan_with_arrays`].
    pub(crate) fn input(&self) -> PassInput<'_, JobLabel> {
        PassInput {
            now: millis(self.now),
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

    /// Returns why a job like this can never start, no matter which jobs end.
    pub(crate) fn why_unsatisfiable(
        &mut self,
        tables: &Tables,
        spec: &JobSpec,
        user: &str,
    ) -> Option<UnsatisfiableRequest> {
        let data = data_nodes(tables, spec);
        let never = self.never_with(tables, spec, data.clone(), user)?;
        let Some(data) = data.filter(|_| self.never_with(tables, spec, None, user).is_none()) else {
            return Some(never);
        };
        let reason = format!(
            "{}, where it cannot run: {}; to start elsewhere with an empty volume, add the label {}=anywhere",
            describe_data(tables, &data),
            never.reason,
            VolumePolicy::VOLUMES_LABEL
        );
        Some(UnsatisfiableRequest { reason, nearest: None })
    }

    /// Returns why the rules would never let a job like this start.
    pub(super) fn why_never_allowed(
        &mut self,
        tables: &Tables,
        spec: &JobSpec,
        user: &str,
    ) -> Option<UnsatisfiableRequest> {
        let shape = self.shape(spec, None).ok()?;
        self.refusal(tables, spec, shape, user)
    }

    fn refusal(&mut self, tables: &Tables, spec: &JobSpec, shape: usize, user: &str) -> Option<UnsatisfiableRequest> {
        let account = Account { user: user.to_owned(), project: spec.project.clone() };
        self.add_account(tables, &account);

        let shape = &self.shapes[shape];
        let preemptible = quotas::is_preemptible(&self.specs[shape.partition], spec);
        let job = NewJob { account: &account, shape, limit: spec.time_limit.map(duration_millis), preemptible };
        let reason = job.why_never_allowed(&self.lab, &self.partitions[shape.partition], &self.quotas)?;
        Some(UnsatisfiableRequest { reason, nearest: None })
    }

    fn never_with(
        &mut self,
        tables: &Tables,
        spec: &JobSpec,
        data: Option<DataNodes>,
        user: &str,
    ) -> Option<UnsatisfiableRequest> {
        let shape = match self.shape(spec, data) {
            Ok(shape) => shape,
            Err(reason) => return Some(UnsatisfiableRequest { reason, nearest: None }),
        };
        if let Some(refusal) = self.refusal(tables, spec, shape, user) {
            return Some(refusal);
        }

        let shape = &self.shapes[shape];
        let members = &self.partitions[shape.partition].1;
        let reason = why_unsatisfiable(&self.lab, shape, members)?;
        if spec.each.requests.is_empty() || !members.contains(&true) {
            return Some(reason);
        }
        // For requests with more than a number of devices, the scheduler can give a better reason.
        let nodes = self.nodes.iter().zip(members).filter(|(_, member)| **member).map(|(node, _)| &**node);
        let why = why_devices_unsatisfiable(&spec.each.all_requests(), &nodes.collect::<Vec<_>>());
        Some(why.map_or(reason, |reason| UnsatisfiableRequest { reason, nearest: None }))
    }

    /// Returns the index of the partition with this name; without a name, that of the first one.
    pub(crate) fn partition(&self, name: Option<&str>) -> Result<usize, String> {
        let Some(name) = name else { return Ok(0) };
        self.specs.iter().position(|spec| spec.name == name).ok_or_else(|| {
            let names: Vec<_> = self.specs.iter().map(|spec| spec.name.as_str()).collect();
            format!("no such partition: {name:?}; available partitions: {}", names.join(", "))
        })
    }

    fn shape(&mut self, spec: &JobSpec, data: Option<DataNodes>) -> Result<usize, String> {
        let wants = self.wants.of(&spec.each)?;
        let plain = |request: &&DeviceRequest| request.options.is_empty() && request.device_ids.is_empty();
        let none = wants
            .iter()
            .filter(|want| self.machines.is_unsatisfiable(**want))
            .filter_map(|want| self.wants.request(*want));
        if let Some(unknown) = none.into_iter().find(plain) {
            return Err(format!("no node has a device of the kind {:?}", unknown.describe()));
        }
        let each = ResourceAmount { nano_cpus: spec.each.nano_cpus, memory: spec.each.memory };
        let partition = self.partition(spec.partition.as_deref())?;
        let nodes = &self.nodes;
        let is_separate = site::needs_separate_nodes(&self.specs[partition], spec);
        let oldest = match &spec.container.run_as {
            _ if spec.code.is_some() => Protocol::SENT_CODE,
            _ if super::health::has_scripts(&self.specs[partition]) => Protocol::SHARED_LAB,
            _ if spec.session.is_some() => Protocol::SESSIONS,
            _ if is_separate || site::has_node_files(&spec.container) => Protocol::LAB_RULES,
            Some(_) => Protocol::RUN_AS,
            None => Protocol::OLDEST,
        };
        let eligible = self.eligible.entry((spec.constraints.clone(), oldest, data.clone())).or_insert_with(|| {
            let is_old = |node: &Arc<Node>| node.description.protocol < oldest;
            if spec.constraints.is_empty() && data.is_none() && !nodes.iter().any(is_old) {
                return None;
            }
            let mut members = members(nodes, &spec.constraints);
            members.iter_mut().zip(nodes).for_each(|(member, node)| *member &= !is_old(node));
            if let Some(data) = &data {
                members.iter_mut().zip(nodes).for_each(|(member, node)| *member &= data.nodes.contains(&node.id));
            }
            Some(Arc::new(members))
        });
        let spread = match spec.layout {
            JobLayout::Packed if is_separate => TaskSpread::OnePerNode,
            JobLayout::Packed => TaskSpread::Packed,
            JobLayout::OneNode => TaskSpread::OneNode,
            JobLayout::WholeNodes => TaskSpread::WholeNodes,
        };
        let shape = JobShape {
            tasks: spec.tasks.max(1),
            each,
            wants,
            spread,
            all_memory: spec.all_memory,
            partition,
            eligible: eligible.clone(),
            ignores_later_bookings: spec.replica.is_some() && data.is_some_and(|data| !data.volumes.is_empty()),
        };
        Ok(*self.known.entry(shape.clone()).or_insert_with(|| {
            self.shapes.push(shape);
            self.shapes.len() - 1
        }))
    }

    /// Looks up the shares and quotas of an account's user and project, once for each.
    fn add_account(&mut self, tables: &Tables, account: &Account) {
        let Some(rules) = self.queue.as_ref().map(|queue| &queue.spec) else { return };
        if !self.quotas.users.contains_key(&account.user) {
            let settings = owners::account_of(tables, &account.user);
            let spent = self.spending.hours(AccountKind::User, &account.user);
            self.usages.share_of_user(&account.user, settings.share.unwrap_or(1));
            self.quotas.users.insert(account.user.clone(), quotas::of_account(&settings, spent));
        }
        if let Some(project) = account.project.as_ref().filter(|project| !self.quotas.projects.contains_key(*project)) {
            let settings = rules.project(project);
            let spent = self.spending.hours(AccountKind::Project, project);
            self.usages.share_of_project(project, settings.share.unwrap_or(1));
            self.quotas.projects.insert(project.clone(), quotas::of_account(&settings, spent));
        }
    }

    fn add_past_usage(&mut self) {
        let Some(queue) = &self.queue else { return };
        let half_life = queue.spec.half_life_hours.millis();
        for row in &queue.fading {
            let account = Account { user: row.user.clone(), project: row.project.clone() };
            let used = hoist_queue::DecayingUsage { amount: row.amount, at: row.at }.at(millis(self.now), half_life);
            self.usages.add(&account, used);
        }
    }

    fn place_of(&self, id: &NodeId) -> Option<usize> {
        self.nodes.iter().position(|node| node.id == *id)
    }
}

fn describe_data(tables: &Tables, data: &DataNodes) -> String {
    if let Some(lost) = data.volumes.iter().find_map(|name| claims::lost_volume(tables, name)) {
        return format!("its {lost}");
    }

    let nodes: Vec<String> = data.nodes.iter().map(|node| node_name(tables, node)).collect();
    let place = if nodes.is_empty() { "different nodes".to_owned() } else { format!("node {}", nodes.join(", ")) };
    format!("the data of volume {} is on {place}", data.volumes.join(", "))
}

fn bookings(tables: &Tables, spec: &QueueSpec, nodes: &[Arc<Node>]) -> Vec<NodeBooking> {
    spec.reservations
        .iter()
        .map(|reservation| NodeBooking {
            name: reservation.name.clone(),
            nodes: members(nodes, &reservation.constraints)
                .iter()
                .enumerate()
                .filter_map(|(place, member)| member.then_some(place))
                .collect(),
            from: millis(reservation.from),
            until: millis(reservation.until),
            users: owners::with_members(tables, &reservation.users),
            projects: reservation.projects.clone(),
        })
        .collect()
}
