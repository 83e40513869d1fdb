//! Builds the description of a container's process: its first one or an exec.

use hoist_proto::spec::{ContainerSpec, Ulimit};
use oci_spec::runtime::{
    Capabilities, Capability, LinuxCapabilities, PosixRlimit, PosixRlimitBuilder, PosixRlimitType, Process, User,
};

use crate::rootfs::ResolvedUser;
use crate::{EngineError, Result, apparmor};

pub(crate) struct ProcessInput<'a> {
    pub args: Vec<String>,
    pub env: Vec<String>,
    pub cwd: &'a str,
    pub tty: bool,
    pub user: &'a ResolvedUser,
    pub caps: &'a [Capability],
    pub privileged: bool,
    /// The default AppArmor profile, if there is one.
    pub apparmor: Option<&'static str>,
    /// The SELinux label; empty for none.
    pub selinux: &'a str,
    /// The settings that apply to all processes of the container.
    pub spec: &'a ContainerSpec,
}

pub(crate) fn process(input: &ProcessInput<'_>) -> Result<Process> {
    let spec = input.spec;
    let mut user = User::default();
    user.set_uid(input.user.uid).set_gid(input.user.gid).set_additional_gids(Some(input.user.groups.clone()));
    let caps: Capabilities = input.caps.iter().copied().collect();
    let mut capabilities = LinuxCapabilities::default();
    capabilities
        .set_bounding(Some(caps.clone()))
        .set_effective(Some(caps.clone()))
        .set_permitted(Some(caps))
        .set_inheritable(None)
        .set_ambient(None);
    let apparmor = apparmor::choose(spec.security.apparmor.as_deref(), input.apparmor).filter(|_| !input.privileged);
    let mut process = Process::default();
    process
        .set_terminal(Some(input.tty))
        .set_user(user)
        .set_args(Some(input.args.clone()))
        .set_env(Some(input.env.clone()))
        .set_cwd(input.cwd.into())
        .set_capabilities(Some(capabilities))
        .set_rlimits(Some(spec.ulimits.iter().map(rlimit).collect::<Result<_>>()?))
        .set_no_new_privileges(Some(spec.security.no_new_privileges))
        .set_apparmor_profile(apparmor.map(Into::into))
        .set_selinux_label(Some(input.selinux.to_owned()).filter(|label| !label.is_empty()))
        .set_oom_score_adj(spec.oom_score_adj.or_else(own_oom_score));
    Ok(process)
}

/// Returns a neutral OOM score if the daemon's own is lowered, because only the daemon is to be spared. Other daemons
/// pass their own score on: lowering it needs a privilege that not every daemon has.
fn own_oom_score() -> Option<i32> {
    let own: i32 = std::fs::read_to_string("/proc/self/oom_score_adj").ok()?.trim().parse().ok()?;
    (own < 0).then_some(0)
}

fn rlimit(limit: &Ulimit) -> Result<PosixRlimit> {
    // The runtime also supports `as`, which cannot be set on the command line.
    let name = format!("RLIMIT_{}", limit.name.to_ascii_uppercase());
    let kind: PosixRlimitType =
        name.parse().map_err(|_| EngineError::InvalidParameter(format!("invalid ulimit type: {}", limit.name)))?;
    let value = |number: i64| if number < 0 { u64::MAX } else { number.unsigned_abs() };
    let (soft, hard) = (value(limit.soft), value(limit.hard));
    if soft > hard {
        return Err(EngineError::InvalidParameter(format!(
            "ulimit {} soft limit {} is greater than the hard limit {}",
            limit.name, limit.soft, limit.hard
        )));
    }
    Ok(PosixRlimitBuilder::default().typ(kind).soft(soft).hard(hard).build().expect("all fields are set"))
}
