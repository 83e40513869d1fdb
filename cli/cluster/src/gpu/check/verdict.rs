//! Judges what the jobs of a check have observed. Only what was seen to work passes.

use hoist_docker::dto::device::DeviceListEntry;

use super::{
    plan::{CheckJob, Purpose},
    queue::JobOutcome,
};
use crate::gpu::probe::{Access, CudaOutcome, DeviceNodeView, ProbeReport};

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Check {
    Node,
    Devices,
    Driver,
    Network,
}

impl Check {
    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Node => "node",
            Self::Devices => "devices",
            Self::Driver => "driver",
            Self::Network => "network",
        }
    }
}

/// The later a variant, the more it matters.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Verdict {
    /// A fact for the report.
    Info,
    Passed,
    NotChecked,
    Failed,
}

impl Verdict {
    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Info => "info",
            Self::Passed => "passed",
            Self::NotChecked => "not checked",
            Self::Failed => "failed",
        }
    }
}

/// A verdict with its reason.
pub(super) type Judgement = (Verdict, String);

/// A line of the report.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Finding {
    pub node: String,
    pub check: Check,
    pub subject: String,
    pub verdict: Verdict,
    pub details: String,
}

impl Finding {
    pub(super) fn new(node: &str, check: Check, subject: &str, (verdict, details): Judgement) -> Self {
        Self { node: node.to_owned(), check, subject: subject.to_owned(), verdict, details }
    }
}

pub(super) fn has_cuda(gpu: &DeviceListEntry) -> bool {
    gpu.kind.starts_with("nvidia.com/") && !gpu.nodes.is_empty()
}

pub(super) fn judge(job: &CheckJob, outcome: JobOutcome) -> Vec<Finding> {
    let subject = job.subject();
    let reports = match outcome {
        Ok(reports) => reports,
        Err(why) => {
            let check = if matches!(job.purpose, Purpose::Network) { Check::Network } else { Check::Devices };
            return job.nodes.iter().map(|node| Finding::new(node, check, &subject, why.clone())).collect();
        }
    };

    let mut findings = Vec::new();
    for (node, report) in &reports {
        let mut add = |check, subject: &str, judgement| findings.push(Finding::new(node, check, subject, judgement));
        add(Check::Node, "", (Verdict::Info, report.versions.clone()));

        let Purpose::Gpus { own, .. } = &job.purpose else {
            add(Check::Network, &subject, network(node, &job.nodes, report));
            continue;
        };
        add(Check::Devices, &subject, devices(own, &report.device_nodes));
        if !own.is_empty() {
            add(Check::Driver, &subject, driver(own, report.cuda.as_ref()));
        }
        for gpu in own.iter().filter(|gpu| !gpu.model.is_empty()) {
            add(Check::Node, &gpu.qualified_name(), (Verdict::Info, describe(gpu)));
        }
    }
    findings
}

fn describe(gpu: &DeviceListEntry) -> String {
    let facts = [("", &gpu.model), ("driver ", &gpu.driver_version), ("PCI ", &gpu.pci), ("id ", &gpu.name)];
    let known = facts.iter().filter(|(_, value)| !value.is_empty());
    known.map(|(name, value)| format!("{name}{value}")).collect::<Vec<_>>().join(", ")
}

fn devices(own: &[DeviceListEntry], views: &[DeviceNodeView]) -> Judgement {
    let is_own = |view: &DeviceNodeView| own.iter().any(|gpu| gpu.nodes.contains(&view.path));
    let problem = |view: &DeviceNodeView| {
        let path = &view.path;
        Some(match (is_own(view), view.is_visible, &view.access) {
            (true, true, Access::Allowed) | (false, false, Access::Denied) => return None,
            (true, false, _) => (Verdict::Failed, format!("the job lacks {path}")),
            (true, _, Access::Denied) => (Verdict::Failed, format!("the job may not open its {path}")),
            (true, _, Access::Unknown(why)) => (Verdict::Failed, format!("the job cannot open its {path}: {why}")),
            (false, true, _) => (Verdict::Failed, format!("the job sees {path}, which it was not given")),
            (false, _, Access::Allowed) => {
                (Verdict::Failed, format!("the job can open {path}, which it was not given"))
            }
            (false, _, Access::Unknown(why)) => (Verdict::NotChecked, format!("cannot try to open {path}: {why}")),
        })
    };

    if let Some(worst) = views.iter().filter_map(problem).max() {
        return worst;
    }
    if views.is_empty() || own.iter().any(|gpu| gpu.nodes.is_empty()) {
        return (Verdict::NotChecked, "the job ran, but the GPUs are only counted and have no device nodes".to_owned());
    }

    let given = views.iter().filter(|view| is_own(view)).count();
    (Verdict::Passed, format!("device nodes: {given} given, {} hidden and denied", views.len() - given))
}

fn driver(own: &[DeviceListEntry], outcome: Option<&CudaOutcome>) -> Judgement {
    let (version, seen) = match outcome {
        None => return (Verdict::NotChecked, "only NVIDIA's driver can be tested".to_owned()),
        Some(CudaOutcome::Unavailable(why)) => return (Verdict::NotChecked, why.clone()),
        Some(CudaOutcome::Failed(why)) => return (Verdict::Failed, why.clone()),
        Some(CudaOutcome::Passed { version, uuids }) => (version, uuids),
    };

    if seen.len() != own.len() {
        return (Verdict::Failed, format!("CUDA finds {} GPUs, but the job was given {}", seen.len(), own.len()));
    }
    for name in own.iter().flat_map(DeviceListEntry::names) {
        let uuid = name.strip_prefix("GPU-").or(name.strip_prefix("MIG-")).map(|uuid| uuid.replace('-', ""));
        if uuid.is_some_and(|uuid| uuid.len() == 32 && !seen.contains(&uuid)) {
            return (Verdict::Failed, format!("the job was given {name}, but CUDA finds {}", seen.join(", ")));
        }
    }
    (Verdict::Passed, format!("CUDA {version} copied memory there and back"))
}

fn network(node: &str, nodes: &[String], report: &ProbeReport) -> Judgement {
    let others = nodes.iter().filter(|other| *other != node);
    let problems: Vec<String> = others
        .filter_map(|other| match report.peers.get(other) {
            Some(Ok(())) => None,
            Some(Err(why)) => Some(format!("cannot reach {other}: {why}")),
            None => Some(format!("did not try {other}")),
        })
        .collect();

    if problems.is_empty() {
        return (Verdict::Passed, format!("reaches all other nodes ({})", report.interfaces));
    }
    let remedy = "allow TCP between the nodes, or choose interfaces in the partition's environment";
    (Verdict::Failed, format!("{}; {remedy} (here {})", problems.join("; "), report.interfaces))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn another_gpu_must_be_both_hidden_and_denied() {
        for (is_visible, access, expected) in [
            (false, Access::Denied, Verdict::Passed),
            (true, Access::Denied, Verdict::Failed),
            (false, Access::Allowed, Verdict::Failed),
            (false, Access::Unknown(String::new()), Verdict::NotChecked),
        ] {
            let view = DeviceNodeView { path: "/dev/nvidia1".into(), is_visible, access };
            assert_eq!(devices(&[], &[view]).0, expected);
        }
        assert_eq!(devices(&[], &[]).0, Verdict::NotChecked);
    }

    #[test]
    fn cuda_must_find_exactly_the_jobs_gpus() {
        let own = [DeviceListEntry { name: format!("GPU-{:032x}", 1), ..DeviceListEntry::default() }];
        let verdict = |found: &[u8]| {
            let uuids = found.iter().map(|number| format!("{number:032x}")).collect();
            driver(&own, Some(&CudaOutcome::Passed { version: String::new(), uuids })).0
        };

        assert_eq!(verdict(&[1]), Verdict::Passed);
        assert_eq!([verdict(&[]), verdict(&[2]), verdict(&[1, 2])], [Verdict::Failed; 3]);
    }
}
