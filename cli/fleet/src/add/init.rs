//! `hoist node add --init`: makes a machine the first manager of a cluster, and creates a context for it.

use hoist_args::node::NodeRole;
use hoist_cli_base::{
    Context,
    client::{Client, DaemonHost, SshHost},
    contexts::{self, ContextEndpoint, ContextMeta, ContextStore},
    failure::Failure,
};
use hoist_docker::dto::swarm::SwarmInitRequest;
use hoist_proto::spec::QueueSpec;

use super::{
    AddError,
    candidate::{Candidate, Membership},
    join::{self, AddedNode},
    options::AddOptions,
};
use crate::{
    cluster::{Cluster, with_machine_socket},
    machine::{Machine, MachineError},
    progress::ProgressLine,
};

const QUEUE_PATH: &str = "/hoist/v1/queue";

#[derive(Debug)]
pub(super) struct NewCluster {
    pub(super) context: String,
    /// The context is created before the cluster. If it exists, the machine's cluster is this one and not another.
    pub(super) has_context: bool,
}

impl NewCluster {
    pub(super) fn check(cx: &Context, name: &str, addresses: &[SshHost]) -> Result<Self, Failure> {
        contexts::check_name(name)?;
        let [address] = addresses else {
            return Err(Failure::usage("--init takes one machine")
                .hint(format!("add the others afterwards, with hoist -c {name} node add")));
        };

        let store = ContextStore::in_config_dir(&cx.config_dir);
        let has_context = store.has(name);
        if has_context {
            let host = store.get(name)?.docker().host;
            if host != address.to_string() && host != with_machine_socket(address).to_string() {
                return Err(Failure::new(format!("context {name:?} already exists, for {host}"))
                    .hint(format!("choose another name, or remove it with hoist context rm {name}")));
            }
        }
        Ok(Self { context: name.to_owned(), has_context })
    }

    pub(super) async fn create(
        &self,
        cx: &Context,
        mut candidate: Candidate,
        options: &AddOptions,
        line: &ProgressLine<'_>,
    ) -> Result<AddedNode, AddError> {
        line.working("creating the cluster");
        candidate.machine.admit_user().await?;

        let is_root = candidate.machine.login.is_root();
        let address = if is_root { candidate.address.clone() } else { with_machine_socket(&candidate.address) };
        if !self.has_context {
            self.create_context(cx, &address)?;
        }
        if candidate.membership == Membership::Outside {
            initialize(&mut candidate, options).await?;
        }

        if !is_root {
            appoint_queue_admin(&mut candidate.machine).await?;
        }

        // This also shows that the context works.
        let client = Client::new(DaemonHost::Ssh(address));
        let cluster = Cluster::open(&Context { client, name: self.context.clone(), ..cx.clone() }).await?;
        let id = cluster.own_node().to_owned();
        join::record(&cluster, &id, &candidate.address, options, false).await?;

        if !cluster.await_node(&id, join::READY_TIMEOUT, crate::cluster::is_reachable_manager).await? {
            return Err(AddError::NotReady);
        }
        Ok(AddedNode {
            id,
            role: NodeRole::Manager,
            is_new: !self.has_context || candidate.membership == Membership::Outside,
        })
    }

    fn create_context(&self, cx: &Context, address: &SshHost) -> Result<(), Failure> {
        let endpoint = ContextEndpoint { host: address.to_string(), skip_tls_verify: false };
        let meta = ContextMeta {
            name: self.context.clone(),
            endpoints: [("docker".to_owned(), endpoint)].into(),
            ..ContextMeta::default()
        };
        ContextStore::in_config_dir(&cx.config_dir).put(&meta, None)
    }
}

/// The group `hoist` is not enough to set the queue's rules, and the context has no other way to become root.
async fn appoint_queue_admin(machine: &mut Machine) -> Result<(), MachineError> {
    let mut rules: QueueSpec = machine.get(QUEUE_PATH).await?;
    if !rules.admins.is_empty() {
        return Ok(());
    }

    rules.admins.push(machine.login.user.clone());
    machine.put(QUEUE_PATH, &rules).await
}

async fn initialize(candidate: &mut Candidate, options: &AddOptions) -> Result<(), MachineError> {
    let mut request = SwarmInitRequest {
        listen_addr: join::LISTEN_ADDRESS.to_owned(),
        advertise_addr: options.advertise_address.clone().unwrap_or_default(),
        ..SwarmInitRequest::default()
    };
    let result = candidate.machine.post("/swarm/init", &request).await;

    // A daemon cannot choose among several addresses without a default route. The one that SSH has reached is known to
    // work.
    let reached = candidate.machine.login.local_address.filter(|address| !address.is_loopback());
    match (&result, reached) {
        (Err(MachineError::Refused { status: 400, .. }), Some(address)) if options.advertise_address.is_none() => {
            request.advertise_addr = address.to_string();
            candidate.machine.post("/swarm/init", &request).await
        }
        _ => result,
    }
}
