//! `x-hoist-as-me: true`: runs one or all services of a project as the user who starts them.

use hoist_cli_base::{
    Context,
    client::DaemonHost,
    failure::Failure,
    spec::{
        CallerEnvironment,
        as_me::{AsMeSettings, is_own_daemon},
    },
};
use hoist_compose::model::{Mount, MountKind, Project, Service};
use hoist_proto::spec::KEEP_GROUPS;
use serde_json::Value;

const AS_ME_KEY: &str = "x-hoist-as-me";

/// Applies the key to the services. A service's own key overrides the project's, and its other settings are kept.
///
/// # Errors
/// Returns an error if a value is not a boolean, or if the daemon may be on another machine.
pub fn apply(cx: &Context, project: &mut Project, around: &CallerEnvironment) -> Result<(), Failure> {
    let all = setting(project.extensions.get(AS_ME_KEY), "the project")?;
    let mut me = None;
    for (name, service) in &mut project.services {
        let own = setting(service.extensions.get(AS_ME_KEY), &format!("service {name}"))?;
        if !own.or(all).unwrap_or(false) {
            continue;
        }
        if !matches!(cx.client.host(), DaemonHost::Unix(_)) {
            return Err(Failure::usage(format!(
                "{AS_ME_KEY} requires a daemon on this machine, but {} may be on another one",
                cx.client.host()
            )));
        }
        let me = match &me {
            Some(me) => me,
            None => {
                let here = std::path::absolute(&project.working_dir)?;
                let mut settings =
                    AsMeSettings::for_caller(around, &here).map_err(|error| Failure::usage(error.to_string()))?;
                if is_own_daemon(cx.client.host()) {
                    settings.groups = vec![KEEP_GROUPS.to_owned()];
                }
                me.insert(settings)
            }
        };
        fill(service, me);
    }
    Ok(())
}

fn setting(value: Option<&Value>, whose: &str) -> Result<Option<bool>, Failure> {
    match value {
        None => Ok(None),
        Some(Value::Bool(setting)) => Ok(Some(*setting)),
        Some(other) => Err(Failure::usage(format!("{AS_ME_KEY} of {whose} must be true or false, not {other}"))),
    }
}

fn fill(service: &mut Service, me: &AsMeSettings) {
    service.user.get_or_insert_with(|| me.user.clone());
    for group in &me.groups {
        if !service.group_add.contains(group) {
            service.group_add.push(group.clone());
        }
    }
    for dir in &me.directories {
        if service.volumes.iter().all(|mount| mount.target != *dir) {
            let (source, target) = (Some(dir.clone()), dir.clone());
            service.volumes.push(Mount { kind: MountKind::Bind, source, target, ..Mount::default() });
        }
    }
    if service.working_dir.is_none() {
        service.working_dir.clone_from(&me.working_dir);
    }
    for (name, value) in &me.env {
        service.environment.entry(name.clone()).or_insert_with(|| Some(value.clone()));
    }
}
