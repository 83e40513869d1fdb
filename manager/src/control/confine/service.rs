//! The settings of services, and of the networks and volumes that a project defines.

use std::{collections::BTreeMap, path::Path};

use hoist_convert::DesiredProject;
use hoist_proto::spec::{
    BackupMode, BackupPolicy, ContainerSpec, ENCRYPTED_OPTION, IpamSpec, MountKind, NetworkSpec, OVERLAY_DRIVER,
    ResourceKind, Route, ServiceLifecycle, ServiceQueueSettings, ServiceSpec, TaskSpec, VolumeSpec,
};
use hoist_store::RecordIndex;

use super::{Review, gpus::gpus_of};
use crate::revisions;

impl<'a> Review<'a> {
    /// Checks the planned services, and what they have together with the project's others and its one-off containers.
    pub(in crate::control) fn planned_services(&mut self, one_off_gpus: u64) {
        for spec in self.planned.iter().filter(|spec| spec.lifecycle != ServiceLifecycle::Removed) {
            self.subject = format!("service {}", revisions::key(spec));
            self.service(spec);
        }

        self.subject.clear();
        if self.planned.iter().any(|spec| gpus_of(&spec.task.container) > 0) {
            self.gpus(one_off_gpus);
        }
    }

    /// Checks that what a project defines is its own, and that it may use what it calls external.
    pub(in crate::control) fn declared_names(&mut self, desired: &DesiredProject) {
        let networks =
            desired.networks.iter().filter(|one| one.external).map(|one| (ResourceKind::Network, &one.spec.name));
        let volumes =
            desired.volumes.iter().filter(|one| one.external).map(|one| (ResourceKind::Volume, &one.spec.name));
        networks.chain(volumes).for_each(|(kind, name)| self.external_object(kind, name));

        for volume in desired.volumes.iter().filter(|one| !one.external) {
            self.defined_object(ResourceKind::Volume, &volume.spec.name);
        }
        for network in desired.networks.iter().filter(|one| !one.external) {
            self.defined_object(ResourceKind::Network, &network.spec.name);
        }
        for file in &desired.files {
            if file.external {
                self.external_file(&file.name, file.secret)
            } else {
                self.defined_file(&file.name, file.secret)
            }
        }
    }

    /// Checks the settings of the networks, volumes, secrets and configs that a project defines.
    pub(in crate::control) fn declared_objects(&mut self, desired: &DesiredProject) {
        desired.networks.iter().filter(|one| !one.external).for_each(|one| self.network(&one.spec));

        // Settings change an external volume for its owner too.
        let has_settings = |spec: &VolumeSpec| spec.labels.keys().any(|label| VolumeSpec::is_setting(label));
        desired
            .volumes
            .iter()
            .filter(|one| !one.external || has_settings(&one.spec))
            .for_each(|one| self.volume(&one.spec));
        desired.files.iter().filter(|file| !file.external).for_each(|file| self.labels(&file.labels));
    }

    pub(super) fn services_before(&self) -> impl Iterator<Item = &'a ServiceSpec> + use<'a> {
        self.tables.services().by(RecordIndex::Project, &self.confinement.project).map(|service| &service.spec)
    }

    /// Returns the project's services as they are once the plan is written.
    pub(super) fn services(&self) -> impl Iterator<Item = &'a ServiceSpec> + use<'a> {
        let planned = self.planned;
        let kept: Vec<_> =
            self.services_before().filter(|spec| planned.iter().all(|new| new.name != spec.name)).collect();

        kept.into_iter().chain(planned.iter().copied()).filter(|spec| spec.lifecycle != ServiceLifecycle::Removed)
    }

    fn service(&mut self, spec: &ServiceSpec) {
        let ServiceSpec {
            // When and how often its own containers run. `gpus` counts them.
            mode: _,
            lifecycle: _,
            stop_timeout: _,
            remove_volumes: _,
            start_alone: _,
            update: _,
            rollback: _,
            endpoint_mode: _,
            autoscale: _,
            sleep_after: _,
            routes: _,
            // What may name something of others.
            name,
            labels,
            compose,
            task,
            depends_on,
            follow,
        } = spec;

        self.labels(labels);
        self.labels(&task.container.labels);
        self.images(&task.container);
        self.task(task);
        self.backup_policy(labels, &task.container);
        self.routes(spec.all_routes().unwrap_or_default());

        self.own_service(name);
        self.own_container_names(spec);
        depends_on.iter().for_each(|dependency| self.own_service(&dependency.service));
        if let Some(name) = compose.as_ref().and_then(|origin| origin.container_name.as_ref()) {
            self.unclaimed_name("container_name", name);
        }
        if let Some(Err(refusal)) = follow.as_ref().map(|policy| self.confinement.check_image_name(&policy.image)) {
            self.refuse(refusal);
        }
    }

    fn task(&mut self, task: &TaskSpec) {
        let TaskSpec {
            // What the plan derives from the container, and where and when it runs.
            restart: _,
            placement: _,
            force_update: _,
            networks: _,
            volumes: _,
            bound_to: _,
            renew_anon_volumes: _,
            stop_timeout: _,
            remove_volumes: _,
            registry_auth: _,
            files_on: _,
            image: _,
            mount_images: _,
            route_port: _,
            replace_unhealthy: _,
            service_labels: _,
            claim_scope: _,
            shared_paths: _,
            // Only the revision of an admin has these paths.
            file_sources: _,
            container,
            checkpoint,
            queue,
            job,
        } = task;

        self.container(container);
        self.needs_trust_if(checkpoint.is_some() || job.is_some(), "a setting of the queue's jobs");

        if let Some(ServiceQueueSettings { user, project, partition, priority }) = queue.as_deref() {
            let is_own = user.as_ref() == Some(&self.confinement.rights.user);
            let is_default = user.is_none() && project.is_none() && partition.is_none();
            self.needs_trust_if(!is_own && !is_default, "x-hoist-queue for another user than yourself");
            self.needs_trust_if(*priority > 0, "a positive priority in x-hoist-queue");
        }
    }

    pub(super) fn routes(&mut self, routes: Vec<Route>) {
        for route in routes {
            let Route {
                path: _,
                port: _,
                protocol: _,
                strip: _,
                allow: _,
                sticky: _,
                wait: _,
                https_redirect: _,
                headers: _,
                max_body: _,
                compress: _,
                // `secrets` returns these.
                basic_auth: _,
                tls: _,
                verify: _,
                host,
                redirect_from,
                forward_auth,
                error_pages,
            } = &route;

            std::iter::once(host).chain(redirect_from).for_each(|host| self.host(host));
            route.secrets().chain(error_pages.values()).for_each(|id| self.stored_file(id));
            if let Some(auth) =
                forward_auth.as_ref().filter(|auth| !self.confinement.limits.lists_external(&auth.service))
            {
                self.own_service(&auth.service);
            }
        }
    }

    pub(crate) fn network(&mut self, spec: &NetworkSpec) {
        let NetworkSpec {
            internal: _,
            attachable: _,
            enable_ipv4: _,
            enable_ipv6: _,
            name,
            driver,
            options,
            labels,
            ingress,
            config_only,
            config_from,
            ipam: IpamSpec { driver: ipam_driver, options: ipam_options, pools },
        } = spec;
        self.subject = format!("network {name}");

        self.needs_trust_if(
            !["", "bridge", OVERLAY_DRIVER].contains(&driver.as_str()),
            &format!("the driver {driver}"),
        );
        self.needs_trust_if(options.keys().any(|option| option != ENCRYPTED_OPTION), "driver_opts");
        self.needs_trust_if(*ingress || *config_only || config_from.is_some(), "a network of this kind");
        // A subnet would take the node's traffic to those addresses.
        let has_ipam =
            !["", "default"].contains(&ipam_driver.as_str()) || !ipam_options.is_empty() || !pools.is_empty();
        self.needs_trust_if(has_ipam, "ipam");
        self.labels(labels);

        self.subject.clear();
        self.defined_object(ResourceKind::Network, name);
    }

    pub(super) fn volume(&mut self, VolumeSpec { name, driver, driver_options, labels }: &VolumeSpec) {
        self.subject = format!("volume {name}");

        self.needs_trust_if(!["", "local"].contains(&driver.as_str()), &format!("the driver {driver}"));
        self.needs_trust_if(!driver_options.is_empty(), "driver_opts");
        self.labels(labels);
        self.backup_policy(labels, &ContainerSpec::default());

        self.subject.clear();
        self.defined_object(ResourceKind::Volume, name);
    }

    fn backup_policy(&mut self, labels: &BTreeMap<String, String>, container: &ContainerSpec) {
        if !labels.keys().any(|label| label.starts_with(BackupPolicy::LABEL_PREFIX)) {
            return;
        }

        // A backup reads by path, and a container that has the directory above could put a link there.
        let binds = container.mounts.iter().filter(|mount| mount.kind == MountKind::Bind && !mount.read_only);
        for source in binds.filter_map(|mount| mount.source.as_deref()) {
            if !self.confinement.limits.mountable().any(|(path, _)| Path::new(path) == Path::new(source)) {
                self.needs_listing(&format!("a backup of the node's path {source}"), "mounts", source);
            }
        }

        // A dump is a command in that service's container.
        if let Ok(BackupPolicy { mode: BackupMode::Dump { service, .. }, .. }) = BackupPolicy::of_labels(labels) {
            let dumped = self.services().filter(|spec| revisions::key(spec) == service || spec.name == service);
            dumped.for_each(|spec| self.container(&spec.task.container));
        }
    }
}
