//! SELinux labels of containers, chosen as Docker does.
//!
//! The policy defines one type for all container processes, which isolates them from the host, and one for their files.
//! A unique pair of categories isolates containers from each other.

mod context;
mod files;
mod policy;

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
};

use hoist_proto::id::ContainerId;

use crate::interned::Interned;
use crate::model::SelinuxLabels;
use crate::{EngineError, Result};
use context::SelinuxContext;
pub(crate) use files::{LabelSharing, is_system_directory, relabel, relabel_layer, with_socket_label};
use policy::SelinuxPolicy;

const MCS_CATEGORY_COUNT: u32 = 1024;
/// The categories for the files of containers without a process label; no confined container gets them.
const UNCONFINED_CATEGORIES: &str = "c1022,c1023";

/// The host's SELinux state, and the levels reserved by containers.
pub(crate) struct Selinux {
    /// Whether the kernel has SELinux and a policy.
    is_active: bool,
    policy: Option<SelinuxPolicy>,
    is_wanted: bool,
    levels: Mutex<ReservedLevels>,
}

/// The categories of all containers, of which several may have the same.
#[derive(Default)]
struct ReservedLevels {
    by_container: BTreeMap<ContainerId, Arc<String>>,
    taken: Interned<String>,
}

impl ReservedLevels {
    fn release(&mut self, id: &ContainerId) {
        if let Some(categories) = self.by_container.remove(id) {
            self.taken.release(&categories);
        }
    }
}

impl Selinux {
    /// Reads the kernel's SELinux state and policy. `wanted` is whether new containers should get labels.
    pub(crate) fn open(wanted: bool) -> Result<Self> {
        let is_active = policy::is_active();
        // Containers that have labels need the policy even if new ones get none.
        let policy = is_active
            .then(SelinuxPolicy::read)
            .transpose()
            .or_else(|error| if wanted { Err(error) } else { Ok(None) })?;
        let selinux = Self { is_active, policy, is_wanted: wanted, levels: Mutex::default() };
        if let Some(warning) = selinux.warning() {
            tracing::warn!("{warning}");
        }
        Ok(selinux)
    }

    /// Returns whether new containers get labels.
    pub(crate) fn is_enabled(&self) -> bool {
        self.is_wanted && self.policy.is_some()
    }

    /// Returns why containers are less confined than the setting suggests.
    pub(crate) fn warning(&self) -> Option<&'static str> {
        if self.is_wanted && !self.is_active {
            Some("selinux-enabled is set, but SELinux is disabled on this machine: containers get no labels")
        } else if self.is_enabled() && !policy::is_enforcing() {
            Some(
                "SELinux is permissive: containers get labels, but nothing is denied; run \"setenforce 1\" to enforce the policy",
            )
        } else {
            None
        }
    }

    /// Chooses the labels of a new container from its `label=` options, and reserves their level until it is
    /// [released](Self::release). Returns `None` if containers get no labels.
    pub(crate) fn choose(&self, id: &ContainerId, options: &[String]) -> Result<Option<SelinuxLabels>> {
        let Some(policy) = self.policy.as_ref().filter(|_| self.is_wanted) else { return Ok(None) };
        let mut levels = self.levels();
        let labels = labels(policy, options, &free_categories(id, &levels))?;
        for label in [&labels.process, &labels.mount] {
            if !label.is_empty() && !policy::is_valid(label) {
                return Err(EngineError::InvalidParameter(format!(
                    "invalid SELinux label {label:?}: the machine's policy does not allow it; check --security-opt label"
                )));
            }
        }
        reserve(&mut levels, id, &labels);
        Ok(Some(labels))
    }

    /// Reserves the level of a container that an earlier daemon has created.
    pub(crate) fn adopt(&self, id: &ContainerId, labels: &SelinuxLabels) {
        reserve(&mut self.levels(), id, labels);
    }

    pub(crate) fn release(&self, id: &ContainerId) {
        self.levels().release(id);
    }

    /// Returns the labels that a container runs with. Stored ones do not apply while SELinux is disabled, so that the
    /// container still starts. A container that was created without labels has those that its options spell out.
    pub(crate) fn effective_labels(&self, stored: Option<&SelinuxLabels>, options: &[String]) -> SelinuxLabels {
        match stored {
            Some(labels) if self.is_active => labels.clone(),
            Some(_) => SelinuxLabels::default(),
            None => explicit_labels(options),
        }
    }

    /// Returns the labels to show for a container: none on a machine without SELinux.
    pub(crate) fn displayed_labels(&self, stored: Option<&SelinuxLabels>, options: &[String]) -> SelinuxLabels {
        if self.is_active { self.effective_labels(stored, options) } else { SelinuxLabels::default() }
    }

    /// Returns the label that the engine gives to a container's files, if it chose the container's labels.
    pub(crate) fn file_label<'a>(&self, stored: Option<&'a SelinuxLabels>) -> Option<&'a str> {
        stored.filter(|_| self.is_active).map(|labels| labels.mount.as_str())
    }

    /// Returns the label for the layers of images, given that of a container's files.
    pub(crate) fn layer_label(&self, file_label: &str) -> String {
        self.policy.as_ref().map_or(file_label, |policy| &policy.read_only).to_owned()
    }

    fn levels(&self) -> MutexGuard<'_, ReservedLevels> {
        self.levels.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Returns the options that give another container the same process label; none if there is no such label.
pub(crate) fn options_for_same_label(labels: &SelinuxLabels) -> Vec<String> {
    let Some(SelinuxContext { user, role, kind, level }) = SelinuxContext::parse(&labels.process) else {
        return Vec::new();
    };
    let parts = [("user", Some(user)), ("role", Some(role)), ("type", Some(kind)), ("level", level)];
    parts.into_iter().filter_map(|(name, value)| Some(format!("{name}:{}", value?))).collect()
}

fn reserve(levels: &mut ReservedLevels, id: &ContainerId, labels: &SelinuxLabels) {
    let level = SelinuxContext::parse(&labels.process).and_then(|context| context.level);
    if let Some((_, categories)) = level.and_then(|level| level.split_once(':')) {
        levels.release(id);
        levels.by_container.insert(id.clone(), levels.taken.acquire(categories.to_owned()));
    }
}

/// Returns two categories that no container has. The search starts at a place that the random id decides, so that a new
/// container is unlikely to get access to files that a removed one has left.
fn free_categories(id: &ContainerId, levels: &ReservedLevels) -> String {
    let start = u32::from_str_radix(&id.as_str()[..5], 16).unwrap_or_default();
    let pairs = (start..start + MCS_CATEGORY_COUNT * MCS_CATEGORY_COUNT)
        .map(|at| (at / MCS_CATEGORY_COUNT % MCS_CATEGORY_COUNT, at % MCS_CATEGORY_COUNT));
    pairs
        .filter(|(one, other)| one != other)
        .map(|(one, other)| format!("c{},c{}", one.min(other), one.max(other)))
        .find(|pair| pair != UNCONFINED_CATEGORIES && !levels.taken.contains(pair))
        .expect("there are more pairs than a machine can have containers")
}

fn labels(policy: &SelinuxPolicy, options: &[String], categories: &str) -> Result<SelinuxLabels> {
    let parse = |label| SelinuxContext::parse(label).expect("the policy's labels were checked when they were read");
    let (mut process, mut file) = (parse(&policy.process), parse(&policy.file));
    let is_disabled = options.iter().any(|option| option == "disable");
    // A policy without levels has no categories either.
    let sensitivity = process.level.and_then(|level| level.split([':', '-']).next());
    let level =
        sensitivity.map(|low| format!("{low}:{}", if is_disabled { UNCONFINED_CATEGORIES } else { categories }));
    (process.level, file.level) = (level.as_deref(), level.as_deref());
    if is_disabled {
        return Ok(SelinuxLabels { process: String::new(), mount: file.to_string() });
    }
    for option in options {
        match option.split_once(':') {
            Some(("user", user)) => (process.user, file.user) = (user, user),
            Some(("role", role)) => process.role = role,
            Some(("type", kind)) => process.kind = kind,
            Some(("level", level)) => (process.level, file.level) = (Some(level), Some(level)),
            Some(("filetype", kind)) => file.kind = kind,
            _ => {
                return Err(EngineError::InvalidParameter(format!(
                    "invalid label option {option:?}: expected disable, or user, role, type, level or filetype with a \
                     colon and a value"
                )));
            }
        }
    }
    Ok(SelinuxLabels { process: process.to_string(), mount: file.to_string() })
}

/// Returns the labels for a daemon that does not label containers by itself: the usual ones, if any part is given.
fn explicit_labels(options: &[String]) -> SelinuxLabels {
    let part = |name: &str| options.iter().find_map(|option| option.strip_prefix(name));
    let mount = part("level:").map(|level| format!("system_u:object_r:container_file_t:{level}")).unwrap_or_default();
    if options.is_empty() || options.iter().any(|option| option == "disable") {
        return SelinuxLabels { process: String::new(), mount };
    }
    let process = SelinuxContext {
        user: part("user:").unwrap_or("system_u"),
        role: part("role:").unwrap_or("system_r"),
        kind: part("type:").unwrap_or("container_t"),
        level: part("level:").or(Some("s0")),
    };
    SelinuxLabels { process: process.to_string(), mount }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn strings(options: &[&str]) -> Vec<String> {
        options.iter().map(|option| (*option).to_owned()).collect()
    }

    fn chosen(level: &str, options: &[&str]) -> Result<(String, String)> {
        let (process, file) = (format!("u:r:p_t{level}"), format!("u:object_r:f_t{level}"));
        let policy = SelinuxPolicy { process, file, read_only: String::new() };
        labels(&policy, &strings(options), "c1,c2").map(|labels| (labels.process, labels.mount))
    }

    #[test]
    fn label_options_override_parts_of_policy_labels() {
        for (options, process, mount) in [
            (&[][..], "u:r:p_t:s0:c1,c2", "u:object_r:f_t:s0:c1,c2"),
            (&["level:s0:c7"], "u:r:p_t:s0:c7", "u:object_r:f_t:s0:c7"),
            (&["user:x", "role:y", "type:z"], "x:y:z:s0:c1,c2", "x:object_r:f_t:s0:c1,c2"),
            (&["filetype:g_t"], "u:r:p_t:s0:c1,c2", "u:object_r:g_t:s0:c1,c2"),
            (&["type:z", "disable"], "", "u:object_r:f_t:s0:c1022,c1023"),
        ] {
            assert_eq!(chosen(":s0", options).unwrap(), (process.to_owned(), mount.to_owned()));
        }
        assert_eq!(chosen("", &[]).unwrap(), ("u:r:p_t".to_owned(), "u:object_r:f_t".to_owned()));
        assert!(chosen(":s0", &["colour:red"]).unwrap_err().to_string().contains("invalid label option"));
    }

    #[test]
    fn no_two_containers_get_the_same_categories() {
        // One search starts just before the categories of unconfined containers; the other has to wrap around.
        let ids = ["ffbfc", "ffffc"].map(|start| format!("{start:0<64}").parse::<ContainerId>().unwrap());
        let mut taken = ReservedLevels::default();
        for id in ids.iter().cycle().take(20) {
            let pair = free_categories(id, &taken);
            assert!(
                pair != UNCONFINED_CATEGORIES && !taken.by_container.values().any(|other| **other == pair),
                "{pair}"
            );
            let labels = SelinuxLabels { process: format!("u:r:t:s0:{pair}"), mount: String::new() };
            reserve(&mut taken, &ContainerId::random(), &labels);
        }
        assert_eq!(taken.by_container.len(), 20);
    }

    #[test]
    fn labels_come_from_options_when_none_are_stored() {
        let selinux = Selinux { is_active: false, policy: None, is_wanted: false, levels: Mutex::default() };
        let of = |options: &[&str]| selinux.effective_labels(None, &strings(options));
        assert_eq!((of(&[]), of(&["disable"])), Default::default());
        assert_eq!(of(&["type:spc_t"]).process, "system_u:system_r:spc_t:s0");
        let labels = of(&["level:s0:c1,c2"]);
        assert_eq!(labels.mount, "system_u:object_r:container_file_t:s0:c1,c2");
        assert_eq!(of(&options_for_same_label(&labels).iter().map(String::as_str).collect::<Vec<_>>()), labels);
        assert_eq!(selinux.effective_labels(Some(&labels), &[]), SelinuxLabels::default());
    }
}
