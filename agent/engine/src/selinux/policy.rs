//! Reads the SELinux state from the kernel and the policy files.

use std::io::{ErrorKind, Write};
use std::path::Path;

use super::context::SelinuxContext;
use crate::{EngineError, Result};

const ENFORCE_PATH: &str = "/sys/fs/selinux/enforce";
/// The file of the package container-selinux, which is newer than the policy's own if it exists.
const PACKAGED_CONTEXTS_PATH: &str = "/usr/share/containers/selinux/contexts";

/// The labels that the policy has for containers, without categories.
pub(super) struct SelinuxPolicy {
    pub process: String,
    pub file: String,
    /// The label for files that all containers may read and none may change.
    pub read_only: String,
}

impl SelinuxPolicy {
    /// Reads the labels. If the policy has none, the error keeps containers from running unconfined unnoticed.
    pub(super) fn read() -> Result<Self> {
        let refuse = |why: String| {
            EngineError::InvalidParameter(format!(
                "selinux-enabled: {why}; install a policy for containers, such as container-selinux, or remove the setting"
            ))
        };
        let path = if Path::new(PACKAGED_CONTEXTS_PATH).exists() {
            PACKAGED_CONTEXTS_PATH.to_owned()
        } else {
            let config = std::fs::read_to_string("/etc/selinux/config").unwrap_or_default();
            format!("/etc/selinux/{}/contexts/lxc_contexts", value(&config, "SELINUXTYPE").unwrap_or("targeted"))
        };
        let text = fs_err::read_to_string(&path).map_err(|error| refuse(error.to_string()))?;
        let label = |key: &str| match value(&text, key) {
            Some(label) if SelinuxContext::parse(label).is_some() && is_valid(label) => Ok(label.to_owned()),
            Some(label) => Err(refuse(format!("the loaded policy does not define the label {label} from {path}"))),
            None => Err(refuse(format!("{path} has no {key} label"))),
        };
        let (process, file) = (label("process")?, label("file")?);
        Ok(Self { process, read_only: label("ro_file").unwrap_or_else(|_| file.clone()), file })
    }
}

/// Returns the value of a line `key = "value"`.
fn value<'a>(text: &'a str, key: &str) -> Option<&'a str> {
    let mut lines = text.lines().filter_map(|line| line.split_once('='));
    lines.find(|(name, _)| name.trim() == key).map(|(_, value)| value.trim().trim_matches('"'))
}

/// Returns whether the kernel has SELinux and a policy. Until one is loaded, every process has the label `kernel`.
pub(super) fn is_active() -> bool {
    Path::new(ENFORCE_PATH).exists()
        && std::fs::read("/proc/self/attr/current").is_ok_and(|label| label.contains(&b':'))
}

pub(super) fn is_enforcing() -> bool {
    std::fs::read(ENFORCE_PATH).is_ok_and(|text| text.starts_with(b"1"))
}

/// Returns false if the kernel rejects a label. A daemon that is not allowed to ask finds out when it uses the label.
pub(super) fn is_valid(label: &str) -> bool {
    // The kernel would only read up to a zero byte, and a quote would end the label in a list of mount options.
    if label.contains(['\0', '"']) {
        return false;
    }
    let file = std::fs::OpenOptions::new().read(true).write(true).open("/sys/fs/selinux/context");
    let asked = file.and_then(|mut file| file.write(label.as_bytes()));
    !asked.is_err_and(|error| error.kind() == ErrorKind::InvalidInput)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn value_lookup_matches_the_whole_key() {
        let text = "# file = \"old\"\nro_file = \"u:r:ro_t:s0\"\nfile = \"u:r:f_t:s0\"\nSELINUXTYPE=default\n";
        assert_eq!(value(text, "file"), Some("u:r:f_t:s0"));
        assert_eq!((value(text, "SELINUXTYPE"), value(text, "process")), (Some("default"), None));
    }
}
