//! What an engine has.

use std::path::Path;

use hoist_cli_base::{
    client::{Client, path_segment},
    failure::Failure,
};
use hoist_docker::dto::{
    container::{ContainerInspectResponse, ContainerListEntry},
    image::ImageListEntry,
    mount::MountPoint,
    network::Network,
    system::SystemInfoResponse,
    volume::{Volume, VolumeList},
};

pub type Container = ContainerInspectResponse;

#[derive(Debug)]
pub struct Inventory {
    pub containers: Vec<ContainerListEntry>,
    pub images: Vec<ImageListEntry>,
    pub volumes: Vec<Volume>,
    pub networks: Vec<Network>,
    security_options: Vec<String>,
}

impl Inventory {
    pub async fn read(client: &Client) -> Result<Self, Failure> {
        let mut volumes = client.get("/volumes").answer::<VolumeList>().await?.volumes;
        volumes.sort_by(|a, b| a.name.cmp(&b.name));
        let mut networks: Vec<Network> = client.get("/networks").answer().await?;
        networks.sort_by(|a, b| a.name.cmp(&b.name));
        Ok(Self {
            containers: client.get("/containers/json").flag("all", true).answer().await?,
            images: client.get("/images/json").flag("all", true).answer().await?,
            volumes,
            networks,
            security_options: client.get("/info").answer::<SystemInfoResponse>().await?.security_options,
        })
    }

    /// Returns the details of all containers, the oldest first: a container is younger than those that it refers to.
    pub async fn inspect_containers(&self, client: &Client) -> Result<Vec<Container>, Failure> {
        let mut containers: Vec<Container> = Vec::new();
        for entry in &self.containers {
            match client.get(format!("/containers/{}/json", path_segment(&entry.id))).answer().await {
                Err(error) if error.status() == Some(404) => {}
                container => containers.push(container?),
            }
        }
        containers.sort_by_cached_key(|container| container.created.parse::<jiff::Timestamp>().ok());
        Ok(containers)
    }

    pub fn volume(&self, name: &str) -> Option<&Volume> {
        self.volumes.iter().find(|volume| volume.name == name)
    }

    /// Returns whether files have the same owners in the containers of both engines.
    pub fn has_same_user_ids(&self, other: &Self) -> bool {
        let has = |engine: &Self, option: &str| engine.security_options.iter().any(|found| found == option);
        ["name=rootless", "name=userns"].into_iter().all(|option| has(self, option) == has(other, option))
    }
}

pub fn name_of(container: &Container) -> &str {
    container.name.trim_start_matches('/')
}

pub fn label_of<'a>(container: &'a Container, key: &str) -> Option<&'a str> {
    container.config.labels.get(key).map(String::as_str)
}

/// Podman does not count a paused container as running.
pub fn is_active(container: &Container) -> bool {
    container.state.running || container.state.paused || container.state.restarting
}

pub fn volume_mounts(container: &Container) -> impl Iterator<Item = &MountPoint> {
    container.mounts.iter().filter(|mount| mount.kind == "volume")
}

/// Returns whether one of these mounts can change a volume, by its name or by the path of its files.
pub fn writes_to(mounts: &[MountPoint], volume: &Volume) -> bool {
    let is_inside = |path: &str| !volume.mountpoint.is_empty() && Path::new(path).starts_with(&volume.mountpoint);
    mounts.iter().any(|mount| mount.rw && (mount.name == volume.name || is_inside(&mount.source)))
}

/// Returns whether an engine has generated this name for a volume.
pub fn is_anonymous(volume: &str) -> bool {
    volume.len() == 64 && volume.bytes().all(|byte| byte.is_ascii_hexdigit())
}
