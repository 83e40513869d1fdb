//! The digests by which Docker Compose 5 decides whether to recreate a container, a network or a volume.
//!
//! Each is the SHA-256 of a definition as Go's `encoding/json` writes it, so the order of fields, the values that are left
//! out and the escapes all count. Hoist only puts them in labels; [`Project::config_hash`] decides about its containers.

use std::path::{Path, PathBuf};

use hoist_toolbox::json;
use serde::Serialize;
use serde_json::Value;
use sha2::{Digest, Sha256};

use super::{Network, Project, Service, Volume, is_default};

/// A definition whose objects have the label `com.docker.compose.config-hash`.
pub trait DockerHash {
    /// Returns the value that Docker Compose expects in that label.
    fn docker_hash(&self) -> String;
}

impl DockerHash for Network {
    fn docker_hash(&self) -> String {
        digest("network_definition", self)
    }
}

impl DockerHash for Volume {
    fn docker_hash(&self) -> String {
        let driver = self.driver.as_deref().filter(|driver| !driver.is_empty()).unwrap_or("local");
        digest("volume_definition", &Volume { driver: Some(driver.to_owned()), ..self.clone() })
    }
}

impl Project {
    /// Returns the digest that Docker Compose expects on a service's containers.
    pub fn docker_hash(&self, service: &Service) -> String {
        if let Some(recorded) = self.docker_hashes.get(&service.name) {
            return recorded.clone();
        }

        digest("service", &self.as_docker_loads(service))
    }

    /// Records the services' digests, before a client adds settings that Docker Compose does not count, such as proxies.
    pub fn record_docker_hashes(&mut self) {
        self.docker_hashes.clear();
        self.compose_2_hashes.clear();

        for (name, service) in &self.services {
            let loaded = self.as_docker_loads(service);
            self.docker_hashes.insert(name.clone(), digest("service", &loaded));
            self.compose_2_hashes.extend(compose_2_digest(&loaded).map(|digest| (name.clone(), digest)));
        }
    }

    fn as_docker_loads(&self, service: &Service) -> Service {
        let mut service = service.clone();
        if service.build.is_some() && service.platform.is_none() {
            service.platform = self.environment.get("DOCKER_DEFAULT_PLATFORM").cloned();
        }
        apply_docker_defaults(&mut service);
        service
    }
}

/// Compose 2 writes `create_host_path` if it is true, and Compose 5 if it is false. Returns `None` if they agree.
fn compose_2_digest(service: &Service) -> Option<String> {
    service.volumes.iter().find(|mount| mount.bind.is_some())?;

    let mut definition = json::to_value(service).ok()?;
    let mounts = definition.get_mut("volumes")?.as_array_mut()?;
    for options in mounts.iter_mut().filter_map(|mount| mount.get_mut("bind")?.as_object_mut()) {
        if options.remove("create_host_path").is_none() {
            options.insert("create_host_path".to_owned(), Value::Bool(true));
        }
    }
    Some(digest("service", &definition))
}

/// Changes a service where Docker's loader fills in other defaults than Hoist's.
fn apply_docker_defaults(service: &mut Service) {
    for step in service.pre_start.iter_mut().filter(|step| step.image.is_none()) {
        step.image.clone_from(&service.image);
    }

    for mount in &mut service.volumes {
        // Docker does not parse a mount of up to two characters, such as `/d`.
        if mount.source.is_none() && mount.target.len() <= 2 {
            mount.volume.take_if(|options| is_default(&*options));
        }
        mount.bind.take_if(|options| options.is_implied);
        mount.target = Path::new(&mount.target).components().collect::<PathBuf>().display().to_string();
    }

    for request in &mut service.gpus {
        request.capabilities.pop_if(|capability| capability == "gpu");
    }
    let reservations = service.deploy.iter_mut().flat_map(|deploy| &mut deploy.resources.reservations);
    let requests = reservations.flat_map(|reserved| &mut reserved.devices).chain(&mut service.gpus);
    for request in requests.filter(|request| request.device_ids.is_empty()) {
        request.count.get_or_insert(-1);
    }
}

/// Returns the fields that count in the structure under a key, in their order; `None` if it holds no structure.
///
/// A field is left out if it is zero or empty. With `?` it is left out only if it is unset, and with `!` never.
fn fields_of(key: &str) -> Option<&'static str> {
    Some(match key {
        "service" => {
            "annotations attach? develop? blkio_config? cap_add cap_drop cgroup_parent cgroup cpu_count cpu_percent \
             cpu_period cpu_quota cpu_rt_period cpu_rt_runtime cpus cpuset cpu_shares command! configs container_name \
             credential_spec? deploy? device_cgroup_rules devices dns dns_opt dns_search domainname entrypoint! provider? \
             environment expose external_links extra_hosts group_add gpus hostname healthcheck? image init? ipc isolation \
             labels label_file links logging? mem_limit mem_reservation memswap_limit mem_swappiness mac_address models \
             network_mode networks oom_kill_disable oom_score_adj pid pids_limit platform ports privileged read_only \
             restart runtime secrets security_opt shm_size stdin_open stop_grace_period? stop_signal storage_opt sysctls \
             tmpfs tty ulimits use_api_socket user userns_mode uts volumes volumes_from working_dir pre_start post_start \
             pre_stop"
        }
        "develop" => "watch",
        "watch" => "path! action! target exec! include ignore initial_sync",
        "exec" | "pre_start" | "post_start" | "pre_stop" => {
            "command! image user privileged working_dir environment per_replica"
        }
        "blkio_config" => "weight weight_device device_read_bps device_read_iops device_write_bps device_write_iops",
        "weight_device" => "Path! Weight!",
        "device_read_bps" | "device_read_iops" | "device_write_bps" | "device_write_iops" => "Path! Rate!",
        "configs" | "secrets" => "source target uid gid mode?",
        "credential_spec" => "config file registry",
        "deploy" => "mode labels update_config? rollback_config? resources! restart_policy? placement! endpoint_mode",
        "update_config" | "rollback_config" => "parallelism? delay failure_action monitor max_failure_ratio order",
        "resources" => "limits? reservations?",
        "limits" | "reservations" => "cpus memory pids devices generic_resources",
        "generic_resources" => "discrete_resource_spec?",
        "discrete_resource_spec" => "kind! value!",
        "restart_policy" => "condition delay? max_attempts? window?",
        "placement" => "constraints preferences max_replicas_per_node",
        "preferences" => "spread",
        // A service's devices have the first three, requests for devices the others.
        "devices" | "gpus" => "source target permissions capabilities driver count device_ids options",
        "provider" => "type options",
        "healthcheck" => "test timeout? interval? retries? start_period? start_interval? disable",
        "logging" => "driver options",
        "models.*" => "endpoint_var model_var",
        "networks.*" => {
            "aliases driver_opts gw_priority interface_name ipv4_address ipv6_address link_local_ips mac_address priority"
        }
        "ports" => "name mode host_ip target published protocol app_protocol",
        "ulimits.*" => "soft hard",
        "volumes" => "type source target read_only consistency bind? volume? tmpfs? image?",
        "bind" => "selinux propagation create_host_path? recursive",
        "volume" => "labels nocopy subpath",
        "tmpfs" => "size mode",
        "image" => "subpath",
        "network_definition" => {
            "name driver driver_opts ipam! external internal attachable labels enable_ipv4? enable_ipv6?"
        }
        "ipam" => "driver config options",
        "config" => "subnet gateway ip_range aux_addresses",
        "volume_definition" => "name driver driver_opts external labels",
        _ => return None,
    })
}

fn digest(key: &str, definition: &impl Serialize) -> String {
    let value = json::to_value(definition).expect("the model has only string keys");
    hoist_toolbox::hex(&Sha256::digest(encode(key, &value)))
}

/// Returns Go's JSON for the value under a key.
fn encode(key: &str, value: &Value) -> String {
    match (value, fields_of(key)) {
        (Value::Object(members), Some(fields)) => {
            let written: Vec<_> = fields.split(' ').filter_map(|field| encode_field(key, field, members)).collect();
            format!("{{{}}}", written.join(","))
        }
        (Value::Object(members), None) => encode_map(key, members),
        (Value::Array(items), _) => {
            let mut written: Vec<_> = items.iter().map(|item| encode(key, item)).collect();
            if key == "extra_hosts" {
                written.sort();
            }
            format!("[{}]", written.join(","))
        }
        (Value::String(text), _) => quote(text),
        // A single limit of 0 cannot be told from a soft and a hard one there.
        (Value::Number(_), Some(_)) if is_zero(key, value) => "{}".to_owned(),
        (Value::Number(number), _) if number.is_f64() => (number.as_f64().unwrap_or_default() as f32).to_string(),
        _ => value.to_string(),
    }
}

fn encode_map(key: &str, members: &serde_json::Map<String, Value>) -> String {
    let mut sorted: Vec<_> = members.iter().collect();
    sorted.sort_by_key(|(name, _)| *name);

    let member_key = format!("{key}.*");
    let written: Vec<_> =
        sorted.iter().map(|(name, value)| format!("{}:{}", quote(name), encode(&member_key, value))).collect();
    format!("{{{}}}", written.join(","))
}

/// Returns `"name":value` for an entry of [`fields_of`], unless it is left out.
fn encode_field(parent: &str, field: &str, members: &serde_json::Map<String, Value>) -> Option<String> {
    let name = field.trim_end_matches(['?', '!']);

    let written = match members.get(&name.to_lowercase()) {
        // Unlike the modes of secrets and configs, this one is a number.
        Some(Value::String(mode)) if (parent, name) == ("tmpfs", "mode") => {
            u32::from_str_radix(mode, 8).ok().filter(|mode| *mode != 0)?.to_string()
        }
        Some(value) if field == name && is_zero(name, value) => return None,
        Some(value) => encode(name, value),
        None if !field.ends_with('!') => return None,
        None if fields_of(name).is_some() => encode(name, &Value::Object(serde_json::Map::new())),
        None => "null".to_owned(),
    };
    Some(format!("\"{name}\":{written}"))
}

fn is_zero(name: &str, value: &Value) -> bool {
    match value {
        Value::Null => true,
        Value::Bool(is_set) => !is_set,
        Value::Number(number) => number.as_f64() == Some(0.0),
        Value::Array(items) => items.is_empty(),
        Value::Object(members) => members.is_empty(),
        Value::String(text) => match name {
            "mem_limit" | "mem_reservation" | "memswap_limit" | "mem_swappiness" | "memory" | "shm_size" | "size" => {
                text == "0"
            }
            "delay" | "monitor" => text == "0s",
            _ => text.is_empty(),
        },
    }
}

/// Go also escapes the characters that are unsafe in HTML.
fn quote(text: &str) -> String {
    let escape =
        |quoted: String, unsafe_char: char| quoted.replace(unsafe_char, &format!("\\u{:04x}", u32::from(unsafe_char)));
    ['<', '>', '&', '\u{2028}', '\u{2029}'].into_iter().fold(Value::from(text).to_string(), escape)
}
