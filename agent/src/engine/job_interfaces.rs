//! Derives the settings that keep the distributed programs of a job on this node's real network interfaces.
//!
//! A bridge of containers has the same address on every node. By default, MPI and NCCL offer that address to their
//! peers, which then connect to their own node, and hang. The helper binary applies the settings inside the container,
//! unless the user or the site has chosen interfaces.

use std::net::IpAddr;

use hoist_network::interfaces::{self, HostInterface, OWN_BRIDGE_PREFIXES};
use hoist_proto::{
    label,
    spec::{ContainerSpec, FileContent, FileMount, JobBatch, Mount, MountKind, NetworkMode},
};
use hoist_toolbox::{blocking, chain};

use super::EngineMachine;

/// The container's directory with the settings, in which the helper binary expects them.
const SETTINGS_DIR: &str = "/.hoist/network";
/// The name under which the helper binary applies the settings and then becomes the job's command.
const LAUNCHER: &str = "/.hoist/hoist-network";

impl EngineMachine {
    /// Adds the settings to the container of a job with several tasks on the nodes' network.
    pub(super) async fn name_interfaces(&self, spec: &mut ContainerSpec) -> Result<(), String> {
        let tasks = spec.env.iter().rev().find_map(|variable| variable.strip_prefix("HOIST_JOB_TASKS="));
        let is_distributed = spec.labels.contains_key(label::JOB) && tasks.is_some_and(|tasks| tasks != "1");
        if !is_distributed || spec.network_mode != NetworkMode::Host {
            return Ok(());
        }

        let listed = blocking(interfaces::list).await;
        let all = listed.map_err(|error| format!("cannot list the node's network interfaces: {error}"))?;
        // The queue lists the job's nodes there, after the user's entries.
        let nodes: Vec<IpAddr> = spec.extra_hosts.iter().filter_map(|(_, address)| address.parse().ok()).collect();
        let Some(node) = NodeInterfaces::new(&all, &nodes) else { return Ok(()) };

        let has_rdma = std::fs::read_dir("/sys/class/infiniband").is_ok_and(|mut cards| cards.next().is_some());
        spec.files.push(settings_file("defaults", node.variables(has_rdma)));
        spec.files.push(settings_file("ucx.conf", node.ucx_config(has_rdma)));

        let first = spec.command.iter().flatten().next();
        if first.is_some_and(|program| program.ends_with(JobBatch::HELPER_NAMES[0])) {
            return Ok(());
        }
        self.start_through_launcher(spec).await
    }

    async fn start_through_launcher(&self, spec: &mut ContainerSpec) -> Result<(), String> {
        let image = self.inner.engine.images().get(&spec.image).await.map_err(|error| chain(&error))?;
        let of_image = &image.config.config;

        // A container with an entrypoint of its own does not get the image's command.
        let has_entrypoint = of_image.entrypoint.as_ref().is_some_and(|words| !words.is_empty());
        let has_command = spec.command.as_ref().is_some_and(|words| !words.is_empty() || has_entrypoint);
        if spec.entrypoint.is_none() && !has_command {
            spec.command.clone_from(&of_image.cmd);
        }
        let entrypoint = spec.entrypoint.take().or_else(|| of_image.entrypoint.clone());
        let entrypoint = entrypoint.filter(|words| *words != [""]).unwrap_or_default();
        spec.entrypoint = Some([vec![LAUNCHER.to_owned()], entrypoint].concat());

        let helper = self.helper_path().display().to_string();
        if let Some(run_as) = &mut spec.run_as {
            run_as.trusted.push(helper.clone());
        }
        spec.mounts.push(Mount {
            kind: MountKind::Bind,
            source: Some(helper),
            target: LAUNCHER.to_owned(),
            read_only: true,
            ..Mount::default()
        });
        Ok(())
    }
}

fn settings_file(name: &str, text: String) -> FileMount {
    FileMount {
        source: name.to_owned(),
        target: format!("{SETTINGS_DIR}/{name}"),
        mode: Some(0o444),
        content: FileContent::Inline(text.into_bytes()),
        ..FileMount::default()
    }
}

/// The names of a node's interfaces, by where they lead.
struct NodeInterfaces<'a> {
    /// The one on which the cluster reaches the node.
    main: &'a str,
    /// All that lead to other machines.
    real: Vec<&'a str>,
    local: Vec<&'a str>,
}

impl<'a> NodeInterfaces<'a> {
    /// Returns `None` if no interface leads to other machines. `nodes` has the addresses of the job's nodes.
    fn new(all: &'a [HostInterface], nodes: &[IpAddr]) -> Option<Self> {
        let all = all.iter().filter(|one| !one.addresses.iter().any(IpAddr::is_loopback));
        let main = nodes.iter().rev().find_map(|address| all.clone().find(|one| one.addresses.contains(address)));

        let is_real = |one: &&HostInterface| Some(*one) == main || one.is_physical && one.is_running;
        let real: Vec<&str> = all.clone().filter(is_real).map(|one| one.name.as_str()).collect();
        let local = all.filter(|one| !is_real(one)).map(|one| one.name.as_str()).collect();

        Some(Self { main: main.map(|one| one.name.as_str()).or(real.first().copied())?, real, local })
    }

    /// Returns a `NAME=value` on each line. All are about TCP only.
    fn variables(&self, has_rdma: bool) -> String {
        // `mpirun` passes its variables to nodes whose cards may have other names, so Open MPI is told what to leave out.
        // It compares the start of names, which covers the bridges of services that start later.
        let mut excluded = [&self.local[..], &OWN_BRIDGE_PREFIXES].concat();
        excluded.retain(|start| !self.real.iter().any(|name| name.starts_with(start)));
        let excluded = excluded.join(",");

        // NCCL itself prefers IP over InfiniBand, and recognises it by name.
        let infiniband: Vec<&str> = self.real.iter().copied().filter(|name| name.starts_with("ib")).collect();
        let of_nccl = if infiniband.is_empty() { &self.real } else { &infiniband };
        let fastest = infiniband.first().unwrap_or(&self.main);

        let mut settings = vec![
            format!("OMPI_MCA_btl_tcp_if_exclude=lo,{excluded}"),
            format!("OMPI_MCA_oob_tcp_if_exclude={excluded}"),
            // The second `=` asks for exactly these names.
            format!("NCCL_SOCKET_IFNAME=={}", of_nccl.join(",")),
            format!("GLOO_SOCKET_IFNAME={}", self.main),
            format!("FI_TCP_IFACE={fastest}"),
            format!("FI_SOCKETS_IFACE={fastest}"),
        ];

        // UCX has one list for TCP and RDMA. Unlike names, a path is still right when `mpirun` passes it on.
        settings.extend((!has_rdma).then(|| format!("UCX_CONFIG_DIR={SETTINGS_DIR}")));
        settings.join("\n")
    }

    fn ucx_config(&self, has_rdma: bool) -> String {
        let devices = if has_rdma { "all".to_owned() } else { self.real.join(",") };
        // UCX 1.13 reads `UCX_CONFIG_DIR`, and then reports it as unused in the program's output.
        format!("UCX_NET_DEVICES={devices}\nUCX_WARN_UNUSED_ENV_VARS=n\n")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn settings_follow_the_kind_of_an_interface_and_keep_infiniband() {
        let all = [
            ("lo", "127.0.0.1", false),
            ("guests", "192.168.122.1", false),
            ("br0", "172.17.0.1", false),
            ("br01", "10.1.0.2", true),
            ("ib0", "10.2.0.2", true),
            ("wg0", "10.3.0.2", false),
        ]
        .map(|(name, address, is_physical)| HostInterface {
            name: name.to_owned(),
            addresses: vec![address.parse().unwrap()],
            is_running: true,
            is_physical,
        });

        let node = NodeInterfaces::new(&all, &all[5].addresses).unwrap();

        for line in
            ["btl_tcp_if_exclude=lo,guests,hst-,hoist\n", "NCCL_SOCKET_IFNAME==ib0\n", "GLOO_SOCKET_IFNAME=wg0\n"]
        {
            assert!(node.variables(true).contains(line), "{}", node.variables(true));
        }
        assert!(!node.variables(true).contains("UCX"));
        assert!(node.ucx_config(false).starts_with("UCX_NET_DEVICES=br01,ib0,wg0\n"));
        assert!(NodeInterfaces::new(&all[..3], &[]).is_none());
    }
}
