//! Decides what a machine needs to become a node, or why it cannot. Nothing here changes it.

use std::{collections::BTreeMap, net::SocketAddr};

use hoist_cli_base::{client::SshHost, failure::Failure};
use hoist_docker::dto::{node::Node, swarm::Swarm, system::SystemInfoResponse};
use hoist_proto::spec::ProjectSummary;

use super::{AddError, init::NewCluster, options::AddOptions, source::ReleaseSource};
use crate::{
    cluster::{self, Cluster},
    machine::{DaemonProcess, Machine, MachineError, Survey},
    release::FileKind,
};

/// Certificates are valid from a few minutes before they are issued.
const MAX_CLOCK_DIFFERENCE_SECONDS: u64 = 60;

/// The cluster that the machines are for.
#[derive(Debug)]
pub(super) enum Destination {
    New(NewCluster),
    Existing(Box<ExistingCluster>),
}

#[derive(Debug)]
pub(super) struct ExistingCluster {
    pub(super) cluster: Cluster,
    pub(super) swarm: Swarm,
    /// The nodes when the command began.
    pub(super) nodes: Vec<Node>,
    pub(super) managers: Vec<SocketAddr>,
}

impl Destination {
    pub(super) async fn existing(cluster: Cluster) -> Result<Self, Failure> {
        let swarm = cluster.swarm().await?;
        let nodes = cluster.nodes().await?;

        let managers = cluster::manager_addresses(&nodes);
        if managers.is_empty() {
            return Err(Failure::new("no manager of the cluster is reachable").hint("see hoist node ls"));
        }
        Ok(Self::Existing(Box::new(ExistingCluster { cluster, swarm, nodes, managers })))
    }

    pub(super) fn as_existing(&self) -> Option<&ExistingCluster> {
        match self {
            Self::New(_) => None,
            Self::Existing(existing) => Some(existing),
        }
    }
}

/// What happens to the installation of Hoist.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Software {
    Keep,
    Install,
    /// The installed release is too old for the cluster.
    Replace,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Membership {
    /// No daemon runs that could be asked.
    Unknown,
    Outside,
    /// It is this node of the cluster already.
    Member(String),
}

#[derive(Debug)]
pub(super) struct Candidate {
    pub(super) address: SshHost,
    pub(super) machine: Machine,
    pub(super) survey: Survey,
    pub(super) software: Software,
    pub(super) membership: Membership,
}

impl Candidate {
    pub(super) async fn examine(
        address: &SshHost,
        mut machine: Machine,
        options: &AddOptions,
        destination: &Destination,
        source: &ReleaseSource,
    ) -> Result<Self, AddError> {
        let survey = machine.survey().await?;
        let is_running = survey.installation.as_ref().is_some_and(|found| found.daemon != DaemonProcess::Stopped);
        let mut candidate = Self {
            address: address.clone(),
            machine,
            survey,
            software: Software::Keep,
            membership: Membership::Unknown,
        };

        if is_running {
            candidate.check_membership(destination).await?;
        } else if candidate.survey.installation.is_none() {
            candidate.check_hostname(destination)?;
        }

        candidate.check_advertised_address(options).await?;

        if let Some((given, present)) = options.settings.as_ref().zip(candidate.survey.settings_digest.as_ref())
            && given.digest() != *present
        {
            return Err(AddError::OtherSettings);
        }

        candidate.software = candidate.choose_software(destination).await?;
        if candidate.software != Software::Keep {
            source.manifest().ok_or(AddError::NoRelease)?.file(FileKind::Archive, &candidate.survey.architecture)?;
        }

        if let Some(existing) = destination.as_existing() {
            candidate.check_surroundings(existing).await?;
        }
        Ok(candidate)
    }

    /// Asks the machine's daemon, and refuses a machine that would lose something by joining.
    pub(super) async fn check_membership(&mut self, destination: &Destination) -> Result<(), AddError> {
        let swarm = self.machine.get::<SystemInfoResponse>("/info").await?.swarm;

        self.membership = match (swarm.local_node_state.as_str(), destination) {
            ("locked", _) => return Err(AddError::Locked),
            ("inactive", Destination::New(_)) => Membership::Outside,
            ("inactive", Destination::Existing(_)) => {
                self.check_hostname(destination)?;
                self.check_own_state().await?;
                Membership::Outside
            }
            (_, Destination::New(new)) if new.has_context && swarm.control_available => {
                Membership::Member(swarm.node_id)
            }
            // The join of an interrupted command may have ended after this one began.
            (_, Destination::Existing(existing))
                if existing.cluster.nodes().await?.iter().any(|node| node.id == swarm.node_id) =>
            {
                Membership::Member(swarm.node_id)
            }
            _ => return Err(AddError::OtherCluster),
        };
        Ok(())
    }

    /// A node keeps the address with which it has joined.
    async fn check_advertised_address(&mut self, options: &AddOptions) -> Result<(), AddError> {
        let (Some(wanted), Membership::Member(_)) = (options.advertised_ip(), &self.membership) else { return Ok(()) };

        let current = self.machine.get::<SystemInfoResponse>("/info").await?.swarm.node_addr;
        if current.parse() == Ok(wanted) { Ok(()) } else { Err(AddError::OtherAddress(current)) }
    }

    fn check_hostname(&self, destination: &Destination) -> Result<(), AddError> {
        let hostname = &self.survey.hostname;
        let mut nodes = destination.as_existing().into_iter().flat_map(|existing| &existing.nodes);

        if nodes.any(|node| node.description.hostname == *hostname) {
            return Err(AddError::HostnameTaken(hostname.clone()));
        }
        Ok(())
    }

    async fn check_own_state(&mut self) -> Result<(), AddError> {
        let projects: Vec<ProjectSummary> = self.machine.get("/hoist/v1/projects").await?;
        if !projects.is_empty() {
            return Err(AddError::HasProjects(projects.into_iter().map(|project| project.name).collect()));
        }

        let mut targets: BTreeMap<String, String> = match self.machine.get("/hoist/v1/backup-targets").await {
            Err(MachineError::Refused { status: 404, .. }) => BTreeMap::new(),
            other => other?,
        };
        targets.pop_first().map_or(Ok(()), |(name, _)| Err(AddError::HasBackupTarget(name)))
    }

    async fn choose_software(&mut self, destination: &Destination) -> Result<Software, AddError> {
        let Some(installation) = &self.survey.installation else { return Ok(Software::Install) };
        // A node's release is only changed by an upgrade.
        if matches!(self.membership, Membership::Member(_)) {
            return Ok(Software::Keep);
        }
        if !installation.is_complete {
            return Ok(Software::Replace);
        }

        let Some(existing) = destination.as_existing() else { return Ok(Software::Keep) };
        let is_compatible = self.machine.supports_protocol(&installation.binary, existing.swarm.protocol).await?;
        Ok(if is_compatible { Software::Keep } else { Software::Replace })
    }

    async fn check_surroundings(&mut self, existing: &ExistingCluster) -> Result<(), AddError> {
        let difference = (self.machine.clock_offset().await? - existing.cluster.clock_offset).unsigned_abs().as_secs();
        if difference > MAX_CLOCK_DIFFERENCE_SECONDS {
            return Err(AddError::Clock(difference));
        }

        // Any of them can become the leader.
        for manager in &existing.managers {
            if !self.machine.reaches(*manager).await? {
                return Err(AddError::ManagerUnreachable(*manager));
            }
        }
        Ok(())
    }
}
