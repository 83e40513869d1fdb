//! Decides which jobs a check runs, and notes what no job can check.

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
};

use hoist_docker::dto::device::DeviceListEntry;
use hoist_proto::spec::QueueNode;

use super::verdict::{Check, Finding, Verdict};

/// A job with one task on each of its nodes.
#[derive(Debug)]
pub(super) struct CheckJob {
    pub nodes: Vec<String>,
    /// The first of these that accepts the job runs it.
    pub partitions: Vec<String>,
    pub purpose: Purpose,
}

#[derive(Debug)]
pub(super) enum Purpose {
    /// The job gets the GPUs in `own`. `device_nodes` are those of all GPUs of its node.
    Gpus {
        own: Vec<DeviceListEntry>,
        device_nodes: Vec<String>,
    },
    Network,
}

impl CheckJob {
    pub(super) fn subject(&self) -> String {
        match &self.purpose {
            Purpose::Gpus { own, .. } if own.is_empty() => "no GPU".to_owned(),
            Purpose::Gpus { own, .. } => own.iter().map(DeviceListEntry::qualified_name).collect::<Vec<_>>().join(","),
            Purpose::Network => format!("partition {}", self.partitions.join(",")),
        }
    }
}

impl fmt::Display for CheckJob {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.purpose {
            Purpose::Gpus { .. } => write!(f, "{} on {}", self.subject(), self.nodes.join(",")),
            Purpose::Network => write!(f, "network of {}", self.subject()),
        }
    }
}

#[derive(Default)]
pub(super) struct CheckPlan {
    pub jobs: Vec<CheckJob>,
    pub findings: Vec<Finding>,
}

impl CheckPlan {
    pub(super) fn new(nodes: &[QueueNode], devices: &[DeviceListEntry]) -> Self {
        let mut gpus: BTreeMap<&str, Vec<&DeviceListEntry>> = BTreeMap::new();
        for gpu in devices.iter().filter(|device| device.is_gpu()) {
            gpus.entry(&gpu.node).or_default().push(gpu);
        }
        let has_gpus = nodes.iter().any(|node| gpus.contains_key(node.name.as_str()));

        let mut plan = Self::default();
        let mut partitions: BTreeMap<&String, Vec<String>> = BTreeMap::new();
        for node in nodes {
            let mut note = |check, verdict, details: &str| {
                plan.findings.push(Finding::new(&node.name, check, "", (verdict, details.to_owned())));
            };
            let gpus = gpus.get(node.name.as_str());

            // A node that neither has GPUs nor runs jobs, such as one for logins, leaves nothing unchecked.
            if let Some(why) = why_unusable(node) {
                let is_idle = has_gpus && gpus.is_none() && node.gres.is_empty() && (node.ready || node.drained);
                note(Check::Node, if is_idle { Verdict::Info } else { Verdict::NotChecked }, &why);
                continue;
            }

            match gpus {
                Some(gpus) => plan.add_gpus(node, gpus),
                None if node.gres.keys().any(|name| name.starts_with("gpu")) => {
                    note(Check::Devices, Verdict::NotChecked, "the node did not list its GPUs; see its daemon's log");
                }
                None if has_gpus => note(Check::Devices, Verdict::Info, "the node has no GPUs"),
                None => note(Check::Devices, Verdict::NotChecked, "no GPUs were found; see \"hoist device ls\""),
            }
            for partition in &node.partitions {
                partitions.entry(partition).or_default().push(node.name.clone());
            }
        }

        // A job stays within a partition, and each partition can choose other interfaces.
        for (partition, nodes) in partitions.into_iter().filter(|(_, nodes)| nodes.len() > 1) {
            plan.jobs.push(CheckJob { nodes, partitions: vec![partition.clone()], purpose: Purpose::Network });
        }
        plan
    }

    /// Adds jobs with no GPU, with each one alone, and with two. Larger ones would wait long, or exceed a quota.
    fn add_gpus(&mut self, node: &QueueNode, gpus: &[&DeviceListEntry]) {
        let mut usable = Vec::new();
        for gpu in gpus {
            let result = match &gpu.set_aside {
                Some(reason) if gpu.faulty => (Verdict::Failed, format!("faulty: {reason}")),
                Some(reason) => (Verdict::NotChecked, format!("set aside: {reason}")),
                None => {
                    usable.push((*gpu).clone());
                    continue;
                }
            };
            self.findings.push(Finding::new(&node.name, Check::Devices, &gpu.qualified_name(), result));
        }

        // CUDA shows a process only one part of a MIG device.
        let is_pair = |two: &&[DeviceListEntry]| two.iter().all(|gpu| gpu.kind == two[0].kind && gpu.parent.is_empty());
        let pair = usable.windows(2).find(is_pair);
        let device_nodes: BTreeSet<&String> = gpus.iter().flat_map(|gpu| &gpu.nodes).collect();

        for own in std::iter::once(&[][..]).chain(usable.chunks(1)).chain(pair) {
            let device_nodes = device_nodes.iter().copied().cloned().collect();
            self.jobs.push(CheckJob {
                nodes: vec![node.name.clone()],
                partitions: node.partitions.clone(),
                purpose: Purpose::Gpus { own: own.to_vec(), device_nodes },
            });
        }
    }
}

fn why_unusable(node: &QueueNode) -> Option<String> {
    match node {
        QueueNode { drained: true, reason, .. } if reason.is_empty() => Some("the node is drained".to_owned()),
        QueueNode { drained: true, reason, .. } => Some(format!("the node is drained: {reason}")),
        QueueNode { ready: false, .. } => Some("the node is down".to_owned()),
        _ => node.partitions.is_empty().then(|| "the node is in none of the partitions".to_owned()),
    }
}
