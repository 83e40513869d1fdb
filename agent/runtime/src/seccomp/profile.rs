//! The default profile, reduced to the rules that apply to a container.

use std::sync::OnceLock;

use hoist_toolbox::json;
use oci_spec::runtime::{
    Arch, Capability, LinuxSeccomp, LinuxSeccompAction, LinuxSeccompArg, LinuxSeccompFilterFlag, LinuxSyscall,
    LinuxSyscallBuilder,
};
use serde::Deserialize;

use crate::sys;

/// The profile as published: rules with the conditions under which they apply.
#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
struct ProfileTemplate {
    default_action: LinuxSeccompAction,
    default_errno_ret: Option<u32>,
    #[serde(default)]
    arch_map: Vec<ArchEntry>,
    /// The older way to list architectures, the same for all machines.
    #[serde(default)]
    architectures: Vec<Arch>,
    flags: Option<Vec<LinuxSeccompFilterFlag>>,
    #[serde(default)]
    syscalls: Vec<ProfileRule>,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
struct ArchEntry {
    architecture: Arch,
    sub_architectures: Option<Vec<Arch>>,
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
struct ProfileRule {
    #[serde(default)]
    names: Vec<String>,
    /// The older form, with one rule per system call.
    name: Option<String>,
    action: LinuxSeccompAction,
    errno_ret: Option<u32>,
    #[serde(default)]
    args: Vec<LinuxSeccompArg>,
    #[serde(default)]
    includes: ProfileRuleCondition,
    #[serde(default)]
    excludes: ProfileRuleCondition,
}

#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase")]
struct ProfileRuleCondition {
    #[serde(default)]
    caps: Vec<Capability>,
    #[serde(default)]
    arches: Vec<String>,
    min_kernel: Option<String>,
}

fn template() -> &'static ProfileTemplate {
    static DEFAULT_PROFILE_TEMPLATE: OnceLock<ProfileTemplate> = OnceLock::new();
    DEFAULT_PROFILE_TEMPLATE.get_or_init(|| {
        json::from_str(include_str!("default.json")).expect("the embedded profile is validated by a test")
    })
}

/// Returns the architecture of this machine, if filters are supported on it.
#[must_use]
pub fn native_arch() -> Option<Arch> {
    match std::env::consts::ARCH {
        "x86_64" => Some(Arch::ScmpArchX86_64),
        "aarch64" => Some(Arch::ScmpArchAarch64),
        "riscv64" => Some(Arch::ScmpArchRiscv64),
        _ => None,
    }
}

/// Returns the name of an architecture in the profile's conditions.
fn condition_name(arch: Arch) -> &'static str {
    match arch {
        Arch::ScmpArchX86_64 => "amd64",
        Arch::ScmpArchAarch64 => "arm64",
        Arch::ScmpArchX86 => "x86",
        Arch::ScmpArchX32 => "x32",
        Arch::ScmpArchArm => "arm",
        Arch::ScmpArchRiscv64 => "riscv64",
        Arch::ScmpArchPpc64le => "ppc64le",
        Arch::ScmpArchS390x => "s390x",
        Arch::ScmpArchS390 => "s390",
        _ => "",
    }
}

/// Returns the default profile, resolved for a container with the capabilities `caps` (its bounding set) on a machine
/// with the architecture `arch`.
#[must_use]
pub fn docker_default(caps: &[Capability], arch: Arch) -> LinuxSeccomp {
    resolve(template(), caps, arch)
}

/// Resolves a custom profile (in Docker's format, or the OCI's own) in the same way as the default profile.
///
/// # Errors
/// Fails if the text is not a valid profile.
pub fn from_docker(text: &str, caps: &[Capability], arch: Arch) -> Result<LinuxSeccomp, serde_json::Error> {
    Ok(resolve(&json::from_str(text)?, caps, arch))
}

fn resolve(template: &ProfileTemplate, caps: &[Capability], arch: Arch) -> LinuxSeccomp {
    let kernel = sys::kernel_version();
    let name = condition_name(arch);
    let arch_holds = |list: &[String]| list.iter().any(|wanted| wanted == name);
    let kernel_holds = |wanted: &Option<String>| match wanted {
        Some(wanted) => sys::parse_version(wanted).is_some_and(|wanted| kernel >= wanted),
        None => true,
    };
    let holds = |rule: &&ProfileRule| {
        let (includes, excludes) = (&rule.includes, &rule.excludes);
        (includes.arches.is_empty() || arch_holds(&includes.arches))
            && includes.caps.iter().all(|cap| caps.contains(cap))
            && kernel_holds(&includes.min_kernel)
            && !arch_holds(&excludes.arches)
            && !excludes.caps.iter().any(|cap| caps.contains(cap))
            && (excludes.min_kernel.is_none() || !kernel_holds(&excludes.min_kernel))
    };
    let mut architectures = template.architectures.clone();
    for entry in template.arch_map.iter().filter(|entry| entry.architecture == arch) {
        architectures.push(entry.architecture);
        architectures.extend(entry.sub_architectures.iter().flatten());
    }
    let mut profile = LinuxSeccomp::default();
    profile.set_default_action(template.default_action);
    profile.set_default_errno_ret(template.default_errno_ret);
    profile.set_flags(template.flags.clone());
    profile.set_architectures(Some(architectures).filter(|list| !list.is_empty()));
    profile.set_syscalls(Some(template.syscalls.iter().filter(holds).map(syscall).collect()));
    profile
}

fn syscall(rule: &ProfileRule) -> LinuxSyscall {
    let mut syscall = LinuxSyscallBuilder::default()
        .names(rule.names.iter().chain(&rule.name).cloned().collect::<Vec<_>>())
        .action(rule.action)
        .build()
        .expect("all fields have defaults");
    syscall.set_errno_ret(rule.errno_ret);
    syscall.set_args(Some(rule.args.clone()).filter(|args| !args.is_empty()));
    syscall
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rules_follow_capabilities_and_architecture() {
        let names = |profile: &LinuxSeccomp| -> Vec<String> {
            profile.syscalls().iter().flatten().flat_map(|rule| rule.names().clone()).collect()
        };
        let plain = docker_default(&[], Arch::ScmpArchX86_64);
        assert!(names(&plain).contains(&"arch_prctl".to_owned()));
        assert!(!names(&plain).contains(&"reboot".to_owned()));
        assert_eq!(plain.architectures().as_ref().map(Vec::len), Some(3));
        let booting = docker_default(&[Capability::SysBoot], Arch::ScmpArchAarch64);
        assert!(names(&booting).contains(&"reboot".to_owned()));
        assert!(!names(&booting).contains(&"arch_prctl".to_owned()));
        let own = r#"{"defaultAction":"SCMP_ACT_ALLOW","syscalls":[{"name":"mkdir","action":"SCMP_ACT_ERRNO"},
            {"names":["reboot"],"action":"SCMP_ACT_ERRNO","excludes":{"caps":["CAP_SYS_BOOT"]}}]}"#;
        assert_eq!(names(&from_docker(own, &[], Arch::ScmpArchX86_64).unwrap()), ["mkdir", "reboot"]);
        assert_eq!(names(&from_docker(own, &[Capability::SysBoot], Arch::ScmpArchX86_64).unwrap()), ["mkdir"]);
        assert!(from_docker("{}", &[], Arch::ScmpArchX86_64).is_err());
    }
}
