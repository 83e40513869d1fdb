//! The umask and the limits of the submitting shell, which a Slurm script inherits.

use rustix::{
    fs::Mode,
    process::{Resource, getrlimit, umask},
};

/// The limits by the names of `--ulimit`; `--propagate` has them in capitals. That of locked memory is not among them:
/// a login's is too low for InfiniBand.
const INHERITED_LIMITS: [(&str, Resource); 8] = [
    ("as", Resource::As),
    ("core", Resource::Core),
    ("cpu", Resource::Cpu),
    ("data", Resource::Data),
    ("fsize", Resource::Fsize),
    ("nofile", Resource::Nofile),
    ("nproc", Resource::Nproc),
    ("stack", Resource::Stack),
];
/// The kernel's default limit of open files. Nobody has chosen it, and it is too low for data loaders.
const DEFAULT_OPEN_FILES: u64 = 1024;

/// Returns the variables from which the program that runs the script takes the umask and the soft limits. `propagate`
/// is the value of that option; limits in `ulimits`, the values of `--ulimit`, are left out.
pub fn variables(propagate: Option<&str>, ulimits: &[String]) -> [String; 2] {
    // The umask can only be read by setting it.
    let mask = umask(Mode::empty());
    umask(mask);
    let is_inherited = |name: &str| {
        // Other systems number their limits differently, and their values mean nothing on a node.
        if !cfg!(target_os = "linux") {
            return false;
        }

        let is_listed = |list: &str| list.split(',').any(|word| word == "ALL" || word.eq_ignore_ascii_case(name));
        propagate.is_none_or(is_listed) && ulimits.iter().all(|given| given.split('=').next() != Some(name))
    };
    let limits = INHERITED_LIMITS.into_iter().filter(|(name, _)| is_inherited(name)).filter_map(|(_, resource)| {
        let soft = getrlimit(resource).current.unwrap_or(u64::MAX);
        (resource != Resource::Nofile || soft != DEFAULT_OPEN_FILES).then(|| format!("{}={soft}", resource as u32))
    });
    [format!("HOIST_UMASK={:o}", mask.bits()), format!("HOIST_LIMITS={}", limits.collect::<Vec<_>>().join(","))]
}
