//! Keeps Open MPI off the bridges of container engines.
//!
//! Such a bridge has the same address on every machine. Open MPI uses all interfaces by default, connects to its own
//! machine when it means another one, and hangs.

use std::{ffi::OsString, fs, path::Path};

use super::super::variable;

/// The start of the names of both settings, of which Open MPI accepts only one at a time.
const SETTING: &str = "btl_tcp_if_";
const EXCLUDE_VARIABLE: &str = "OMPI_MCA_btl_tcp_if_exclude";

/// Returns the variable that excludes the bridges, unless the job has one node or its owner has chosen interfaces.
pub fn default_variable(script: &Path, inherited: &[(OsString, OsString)]) -> Option<(&'static str, String)> {
    if variable("SLURM_NNODES").is_none_or(|count| count == "1") {
        return None;
    }
    let excluded = excluded(&fs::read_to_string("/proc/net/dev").ok()?)?;
    let mut names = std::env::vars_os().map(|(name, _)| name).chain(inherited.iter().map(|(name, _)| name.clone()));
    let of_user = Path::new(&variable("HOME").unwrap_or_default()).join(".openmpi/mca-params.conf");
    let files = [script, &of_user, Path::new("/etc/openmpi/openmpi-mca-params.conf")];
    let is_chosen = names.any(|name| name.to_string_lossy().contains(SETTING))
        || files.iter().any(|file| fs::read_to_string(file).is_ok_and(|text| chooses_interfaces(&text)));
    (!is_chosen).then_some((EXCLUDE_VARIABLE, excluded))
}

fn chooses_interfaces(text: &str) -> bool {
    text.lines().any(|line| !line.trim_start().starts_with('#') && line.contains(SETTING))
}

/// Returns the list of interfaces to exclude, if `/proc/net/dev` has a bridge. Open MPI compares the start of names.
fn excluded(devices: &str) -> Option<String> {
    let names = || devices.lines().filter_map(|line| Some(line.split_once(':')?.0.trim()));
    let mut bridges: Vec<&str> =
        ["hoist", "docker"].into_iter().filter(|start| names().any(|name| name.starts_with(start))).collect();
    let is_network_id = |id: &str| id.len() == 12 && id.bytes().all(|byte| byte.is_ascii_hexdigit());
    bridges.extend(names().filter(|name| name.strip_prefix("br-").is_some_and(is_network_id)));
    (!bridges.is_empty()).then(|| format!("lo,{}", bridges.join(",")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_bridges_of_container_engines_are_excluded() {
        assert_eq!(excluded("    lo: 1\n  eth0: 2\nbr-lan: 3\n"), None);
        let devices = "eth0: 1\nhoist-ab12: 2\nbr-0123456789ab: 3\ndocker0: 4\n";
        assert_eq!(excluded(devices).unwrap(), "lo,hoist,docker,br-0123456789ab");
    }

    #[test]
    fn a_comment_does_not_choose_interfaces() {
        assert!(chooses_interfaces("mpirun --mca btl_tcp_if_include eth0 ./a"));
        assert!(!chooses_interfaces("# btl_tcp_if_include = eth0"));
    }
}
