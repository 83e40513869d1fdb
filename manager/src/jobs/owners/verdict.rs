//! Decides whether the owner of a job may still run it, and with which groups.

use std::collections::BTreeSet;

use hoist_proto::spec::{
    AccessUser, CallerAccount, ImageOwner, Job, JobSpec, Mount, PartitionSpec, QueueAccess, QueueCaller, RunAs,
    UserAccount, UserKey,
};
use hoist_store::Tables;

use super::{is_listed_admin, known, max_priority, registry, rules_name_groups};
use crate::{
    jobs::{JobRequestError, check, site},
    users::{UserAnswer, UserAtNode, UserLookupError},
};

/// Why a job cannot start for its owner at present.
#[derive(Debug, thiserror::Error)]
pub(crate) enum OwnerRefusal {
    #[error("cannot look up user {0}: {1}")]
    Lookup(String, UserLookupError),
    #[error("cannot look up user {0}: the user database has not answered yet")]
    Slow(String),
    #[error("cannot find user {0}: the account was deleted, or the directory service or login node is down")]
    Missing(String),
    #[error(
        "the uid of user {user} now belongs to {now}; if that is the same user, an admin can confirm it with hoist job release {job}"
    )]
    Reassigned { user: String, now: String, job: u64 },
    #[error("the queue is closed to users without root; an admin can set unprivileged: true")]
    QueueClosed,
    #[error("user {0} has left the group of the daemon's socket, which this job needs")]
    LeftSocketGroup(String),
    #[error("user {0} has submitted it for another user, and is no longer an admin")]
    NoLongerAdmin(String),
    #[error("its priority is above its user's maximum; lower it with hoist job update --priority={most} {job}")]
    Priority { most: i32, job: u64 },
    #[error(
        "it runs with the group {0}, which its user has left; stop the session or requeue the job to start it without"
    )]
    LostGroup(u32),
    #[error(
        "its image belongs to project {project}; an admin can add {user} to projects.{project}.run_images of the access rules"
    )]
    ForeignImage { user: String, project: String },
    #[error(transparent)]
    Rule(#[from] JobRequestError),
}

/// Returns the submitter of a job, unless that is root or the queue itself.
pub(crate) fn submitter(uid: Option<u32>, spec: &JobSpec) -> Option<UserAtNode> {
    let user = UserKey::Uid(uid.filter(|uid| *uid != 0)?);
    Some(UserAtNode { user, node: spec.login.as_ref().and_then(|login| login.node.clone()) })
}

/// Returns the user for whom somebody else has submitted a job, if their account can matter. They need not have one.
pub(crate) fn beneficiary(tables: &Tables, user: &str, uid: Option<u32>, spec: &JobSpec) -> Option<UserAtNode> {
    let is_for_other = match &spec.login {
        Some(login) => login.is_for_other,
        None => spec.container.run_as.is_none(),
    };
    let is_roots = user == "root" && uid.is_none_or(|uid| uid == 0);

    let matters = is_for_other && !is_roots && (known(tables, user).is_some() || rules_name_groups(tables));
    matters.then(|| UserAtNode { user: UserKey::Name(user.to_owned()), node: None })
}

/// Checks a job against the answer about its submitter or its beneficiary.
pub(super) fn check_answer(
    tables: &Tables,
    job: &Job,
    whom: &UserKey,
    answer: &UserAnswer,
) -> Result<(), OwnerRefusal> {
    match (whom, &answer.result) {
        (UserKey::Uid(uid), _) => check_submitter(tables, job, *uid, answer),
        (UserKey::Name(user), Err(error)) => Err(OwnerRefusal::Lookup(user.clone(), error.clone())),
        (UserKey::Name(user), Ok(None)) if known(tables, user).is_some() => Err(OwnerRefusal::Missing(user.clone())),
        (UserKey::Name(_), Ok(_)) => Ok(()),
    }
}

/// Checks that the job's partition and project still admit its user.
pub(super) fn check_rules(tables: &Tables, job: &Job) -> Result<(), OwnerRefusal> {
    let partition = tables.queue().and_then(|queue| queue.spec.partition(job.spec.partition.as_deref()));
    match partition {
        Some(partition) => check::admit(tables, partition, &job.spec, &job.user)?,
        None => {
            let default = PartitionSpec { name: "default".into(), ..PartitionSpec::default() };
            check::admit(tables, &default, &job.spec, &job.user)?;
        }
    }

    // The services of root may charge any project.
    if job.spec.replica.is_none() || job.user != "root" {
        site::check_project(tables, &job.spec, &job.user)?;
    }
    Ok(())
}

fn check_submitter(tables: &Tables, job: &Job, uid: u32, answer: &UserAnswer) -> Result<(), OwnerRefusal> {
    let user = check_identity(tables, job, uid, answer)?;
    check_access(tables, job, &user, answer)?;
    check_images(tables, job, &user, answer)?;

    // Earlier releases have not recorded which settings came from an admin.
    let Some(login) = &job.spec.login else { return Ok(()) };
    let groups = answer.account().map(|account| account.groups.clone()).unwrap_or_default();
    let caller =
        QueueCaller { user, uid: Some(uid), account: CallerAccount::InGroups(groups), ..QueueCaller::default() };
    if is_listed_admin(tables, &caller) {
        return Ok(());
    }
    if login.is_for_other {
        return Err(OwnerRefusal::NoLongerAdmin(caller.user));
    }

    let priority = job.spec.priority;
    let exceeded =
        max_priority(tables, &job.user).filter(|most| priority > *most && login.granted_priority != Some(priority));
    exceeded.map_or(Ok(()), |most| Err(OwnerRefusal::Priority { most, job: job.number }))
}

/// Checks that the uid is still that of the submitter, and returns their name.
fn check_identity(tables: &Tables, job: &Job, uid: u32, answer: &UserAnswer) -> Result<String, OwnerRefusal> {
    let is_for_other = job.spec.login.as_ref().is_some_and(|login| login.is_for_other);
    let user = if is_for_other { uid.to_string() } else { job.user.clone() };
    let may_be_for_other = is_for_other || job.spec.login.is_none() && job.spec.container.run_as.is_none();

    match &answer.result {
        Err(error) => Err(OwnerRefusal::Lookup(user, error.clone())),
        Ok(None) if registry::has_had_account(tables, &user, uid) => Err(OwnerRefusal::Missing(user)),
        Ok(None) => Ok(user),
        Ok(Some(account)) if may_be_for_other || registry::is_same_user(tables, &user, account) => {
            Ok(account.name.clone())
        }
        Ok(Some(account)) => Err(OwnerRefusal::Reassigned { user, now: account.name.clone(), job: job.number }),
    }
}

/// Checks that the submitter could still reach the queue with this job.
fn check_access(tables: &Tables, job: &Job, user: &str, answer: &UserAnswer) -> Result<(), OwnerRefusal> {
    let is_confined = own_identity(job).is_some();
    let is_open = tables.queue().is_some_and(|queue| queue.spec.unprivileged);
    if is_confined && is_open || answer.account().is_some_and(|account| account.is_in_socket_group) {
        return Ok(());
    }

    match job.spec.login.as_ref().map(|login| login.access) {
        Some(QueueAccess::Unprivileged) => Err(OwnerRefusal::QueueClosed),
        None if is_confined => Err(OwnerRefusal::QueueClosed),
        // Each machine has its own members of this group.
        Some(QueueAccess::SocketGroup) if !is_from_stand_in(job, answer) => {
            Err(OwnerRefusal::LeftSocketGroup(user.to_owned()))
        }
        Some(QueueAccess::SocketGroup | QueueAccess::Other) | None => Ok(()),
    }
}

/// Checks that a user without root may still run the job's images. A schedule would otherwise keep getting new ones.
fn check_images(tables: &Tables, job: &Job, user: &str, answer: &UserAnswer) -> Result<(), OwnerRefusal> {
    let is_unprivileged = job.spec.login.as_ref().is_some_and(|login| login.access == QueueAccess::Unprivileged);
    let Some(access) = tables.access().filter(|_| is_unprivileged) else { return Ok(()) };

    let groups = answer.account().map(|account| account.groups.clone()).unwrap_or_default();
    let user = AccessUser { name: user.to_owned(), groups };
    let container = &job.spec.container;

    for name in container.mounts.iter().filter_map(Mount::image).chain([container.image.as_str()]) {
        if let ImageOwner::Project(project) = ImageOwner::of(name, &access.registry_domains)
            && !access.rules.may_run_images(&user, &project)
        {
            return Err(OwnerRefusal::ForeignImage { user: user.name, project });
        }
    }
    Ok(())
}

fn is_from_stand_in(job: &Job, answer: &UserAnswer) -> bool {
    job.spec.login.as_ref().is_some_and(|login| login.node != answer.node)
}

fn own_identity(job: &Job) -> Option<&RunAs> {
    job.spec.container.run_as.as_ref().filter(|run_as| Some(run_as.uid) == job.uid)
}

fn gids_of(run_as: &RunAs) -> BTreeSet<u32> {
    run_as.groups.iter().copied().chain([run_as.gid]).collect()
}

/// Returns whether the user database has given the owner a group, and no longer does. Groups that only their login had,
/// as from PAM or `newgrp`, are not withdrawn.
fn is_withdrawn(tables: &Tables, job: &Job, account: &UserAccount, gid: u32) -> bool {
    !account.gids.contains(&gid) && known(tables, &job.user).is_some_and(|known| known.listed_gids.contains(&gid))
}

/// Returns the job's spec with the groups that its owner has now, if these differ.
pub(super) fn with_present_groups(tables: &Tables, job: &Job, account: &UserAccount) -> Option<JobSpec> {
    let before = own_identity(job)?;

    // The job of an earlier release may have a group that was withdrawn before anybody looked.
    let mut gids = gids_of(before);
    gids.retain(|gid| job.spec.login.is_some() && !is_withdrawn(tables, job, account, *gid));
    gids.extend(&account.gids);
    if gids == gids_of(before) {
        return None;
    }

    let gid = if gids.contains(&before.gid) { before.gid } else { account.gid };
    gids.remove(&gid);

    let mut spec = JobSpec::clone(&job.spec);
    spec.container.user = Some(format!("{}:{gid}", before.uid));
    spec.container.files.iter_mut().for_each(|file| file.gid = gid);
    spec.container.run_as = Some(RunAs { gid, groups: gids.into_iter().collect(), ..before.clone() });
    Some(spec)
}

/// Checks that a new connection to a running job gives its owner nothing that a new login would not. A process with
/// fewer groups would not do: it could control the others.
pub(crate) fn check_entry(tables: &Tables, job: &Job, answer: &UserAnswer) -> Result<(), OwnerRefusal> {
    let Some(run_as) = own_identity(job) else { return Ok(()) };
    check_identity(tables, job, run_as.uid, answer)?;

    let Some(account) = answer.account() else { return Ok(()) };
    let lost = gids_of(run_as).into_iter().find(|gid| is_withdrawn(tables, job, account, *gid));
    lost.map_or(Ok(()), |gid| Err(OwnerRefusal::LostGroup(gid)))
}
