//! Who the owner of a job is now, and which of the rules apply to them.
//!
//! Records name their user, and `registry` ties each name to one uid. `verdict` decides whether a job may start, from
//! the rules and from what the user database says; `gate` gets these answers for the queue's loop.

mod gate;
pub(crate) mod registry;
pub(crate) mod verdict;

use std::collections::BTreeSet;

use hoist_proto::spec::{AccountSpec, CallerAccount, KnownUser, QueueCaller, QueueSpec};
use hoist_store::Tables;

pub(crate) use gate::{OwnerGate, StartPermit};

/// Returns the settings that apply to a user: their own, then those of their groups, then the defaults.
pub(crate) fn account_of(tables: &Tables, user: &str) -> AccountSpec {
    tables.queue().map(|queue| queue.spec.user_by_names(&names_of(tables, user))).unwrap_or_default()
}

/// Returns whether a list of the rules has a user: by name, by uid, or through an `@group`.
pub(crate) fn is_named(tables: &Tables, list: &[String], user: &str) -> bool {
    !list.is_empty() && names_of(tables, user).iter().any(|name| list.contains(name))
}

/// Returns a list of the rules together with the known users that its groups and uids stand for.
pub(crate) fn with_members(tables: &Tables, list: &[String]) -> Vec<String> {
    let users = tables.queue().into_iter().flat_map(|queue| queue.owners.keys());
    let members = users.filter(|user| !list.contains(user) && is_named(tables, list, user));
    list.iter().chain(members).cloned().collect()
}

/// Returns all names by which the rules can refer to a user, in the order of their precedence.
pub(crate) fn names_of(tables: &Tables, user: &str) -> Vec<String> {
    match known(tables, user) {
        Some(known) => names(user, Some(known.uid), &known.groups),
        None => vec![user.to_owned()],
    }
}

/// Returns the projects that the rules name and that a user may charge.
pub(super) fn projects_of<'a>(tables: &'a Tables, user: &str) -> Vec<&'a str> {
    let admits = |project: &AccountSpec| project.members.as_ref().is_none_or(|members| is_named(tables, members, user));
    let projects = tables.queue().into_iter().flat_map(|queue| &queue.spec.projects);

    let allowed = projects.filter(|(name, project)| *name != QueueSpec::EVERYONE && admits(project));
    allowed.map(|(name, _)| name.as_str()).collect()
}

/// Returns the highest priority that a user who is no admin may set.
pub(super) fn max_priority(tables: &Tables, user: &str) -> Option<i32> {
    account_of(tables, user).max_priority.or(tables.queue()?.spec.max_priority)
}

/// Returns whether the rules' `admins` have a caller.
pub(super) fn is_listed_admin(tables: &Tables, caller: &QueueCaller) -> bool {
    let Some(admins) = tables.queue().map(|queue| &queue.spec.admins) else { return false };

    match &caller.account {
        _ if admins.is_empty() => false,
        CallerAccount::Unchecked => is_named(tables, admins, &caller.user),
        CallerAccount::InGroups(groups) => {
            names(&caller.user, caller.uid, groups).iter().any(|name| admins.contains(name))
        }
        CallerAccount::Unavailable => false,
    }
}

/// Returns whether the rules can apply to a user under anything but their name.
pub(crate) fn rules_name_groups(tables: &Tables) -> bool {
    tables.queue().is_some_and(|queue| queue.spec.groups().next().is_some())
}

fn names(user: &str, uid: Option<u32>, groups: &BTreeSet<String>) -> Vec<String> {
    let own = std::iter::once(user.to_owned()).chain(uid.map(|uid| uid.to_string()));
    own.chain(groups.iter().map(|group| format!("@{group}"))).collect()
}

fn known<'a>(tables: &'a Tables, user: &str) -> Option<&'a KnownUser> {
    tables.queue()?.owners.get(user)
}
