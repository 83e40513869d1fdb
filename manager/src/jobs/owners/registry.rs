//! Keeps all jobs, schedules and usage of a user under one name, which no other uid has.
//!
//! A uid with a new name and the same home directory is a renamed user. If both have changed, it is somebody else.

use hoist_proto::{
    protocol::Protocol,
    spec::{Job, KnownUser, Queue, UserAccount},
};
use hoist_store::{StoreError, Tables, Tx};

use super::known;
use crate::{jobs::queue, users::UserAnswer};

/// What to do if the records of another uid have an account's name.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum NameConflict {
    /// Those records get their uid as their name.
    TakeOver,
    /// The account is recorded under its uid. Otherwise, nodes that disagree would rename jobs at every lookup.
    GiveWay,
}

/// Returns whether an account is that of the user whose records have this name and its uid.
pub(super) fn is_same_user(tables: &Tables, user: &str, account: &UserAccount) -> bool {
    user == account.name
        || known(tables, user).map_or_else(|| user == account.uid.to_string(), |known| known.home == account.home)
}

/// Returns whether the user with this name and uid has ever been seen with an account.
pub(crate) fn has_had_account(tables: &Tables, user: &str, uid: u32) -> bool {
    user != uid.to_string() || known(tables, user).is_some()
}

fn with_uid(tables: &Tables, uid: u32) -> impl Iterator<Item = (&String, &KnownUser)> {
    tables.queue().into_iter().flat_map(|queue| &queue.owners).filter(move |(_, known)| known.uid == uid)
}

fn entry_of<'a>(tables: &'a Tables, account: &UserAccount) -> Option<(&'a String, &'a KnownUser)> {
    let entries = with_uid(tables, account.uid).filter(|(user, _)| is_same_user(tables, user, account));
    entries.max_by_key(|(user, _)| **user == account.name)
}

fn holder_of_name(tables: &Tables, account: &UserAccount) -> Option<u32> {
    known(tables, &account.name).map(|known| known.uid).filter(|uid| *uid != account.uid)
}

fn proper_name(tables: &Tables, account: &UserAccount, conflict: NameConflict) -> String {
    let gives_way = conflict == NameConflict::GiveWay && holder_of_name(tables, account).is_some();
    if gives_way { account.uid.to_string() } else { account.name.clone() }
}

/// Returns the name that an account's records have now.
pub(crate) fn recorded_name(tables: &Tables, account: &UserAccount) -> String {
    entry_of(tables, account)
        .map_or_else(|| proper_name(tables, account, NameConflict::GiveWay), |(user, _)| user.clone())
}

/// Returns the last known name of a uid.
pub(crate) fn remembered_name(tables: &Tables, uid: u32) -> Option<String> {
    if let Some((user, _)) = with_uid(tables, uid).find(|(_, known)| !known.is_former) {
        return Some(user.clone());
    }

    // Earlier releases have only left jobs. One that runs as its submitter cannot be for another user.
    let own = tables.jobs().iter().filter(|job| job.uid == Some(uid) && job.spec.container.run_as.is_some());
    let named = own.filter(|job| job.user.parse() != Ok(uid) && known(tables, &job.user).is_none());
    named.max_by_key(|job| job.number).map(|job| job.user.clone())
}

fn updated_entry(tables: &Tables, account: &UserAccount, answer: &UserAnswer) -> KnownUser {
    let before = entry_of(tables, account).map(|(_, known)| known.clone()).unwrap_or_default();

    KnownUser {
        uid: account.uid,
        home: account.home.clone(),
        is_former: false,
        node: before.node.filter(|node| tables.nodes().get(node).is_some()).or_else(|| answer.node.clone()),
        groups: account.groups.clone(),
        listed_gids: &before.listed_gids | &account.gids,
    }
}

/// Returns whether [`record`] would change anything.
pub(crate) fn is_news(tables: &Tables, answer: &UserAnswer, conflict: NameConflict) -> bool {
    answer.account().filter(|_| tables.protocol() >= Protocol::SHARED_LAB).is_some_and(|account| {
        known(tables, &proper_name(tables, account, conflict)) != Some(&updated_entry(tables, account, answer))
    })
}

/// Stores what a lookup has found, and gives the user's records their present name.
pub(crate) fn record(tx: &mut Tx<'_>, answer: &UserAnswer, conflict: NameConflict) -> Result<(), StoreError> {
    let Some(account) = answer.account().filter(|_| is_news(tx, answer, conflict)) else { return Ok(()) };
    let name = proper_name(tx, account, conflict);
    let entry = updated_entry(tx, account, answer);

    // Jobs from a time without an account have the uid as their name.
    let number = Some(account.uid.to_string()).filter(|number| known(tx, number).is_none());
    let former_name = entry_of(tx, account).map(|(user, _)| user.clone()).or(number);

    if let Some(uid) = holder_of_name(tx, account).filter(|_| conflict == NameConflict::TakeOver) {
        rename(tx, &name, &uid.to_string())?;
    }
    if let Some(former_name) = former_name.filter(|former_name| *former_name != name) {
        rename(tx, &former_name, &name)?;
    }

    let id = queue(tx)?.id;
    tx.modify::<Queue>(&id, |queue| {
        queue.owners.values_mut().filter(|known| known.uid == entry.uid).for_each(|known| known.is_former = true);
        queue.owners.insert(name, entry);
    })
}

/// Gives the records of a job's owner to the user who has their uid now. Returns whether that is another user.
pub(crate) fn hand_over(tx: &mut Tx<'_>, job: &Job) -> Result<bool, StoreError> {
    let uid = known(tx, &job.user).map(|known| known.uid).or(job.uid.filter(|_| job.spec.container.run_as.is_some()));
    let present = uid.and_then(|uid| with_uid(tx, uid).find(|(_, known)| !known.is_former));
    let Some(successor) = present.map(|(user, _)| user.clone()).filter(|user| *user != job.user) else {
        return Ok(false);
    };

    rename(tx, &job.user, &successor)?;
    Ok(true)
}

fn rename(tx: &mut Tx<'_>, from: &str, to: &str) -> Result<(), StoreError> {
    // The user of a replica is whoever its service names.
    let jobs = tx.jobs().iter().filter(|job| job.user == from && job.spec.replica.is_none());
    let jobs: Vec<_> = jobs.map(|job| job.id.clone()).collect();
    if !jobs.is_empty() {
        tracing::info!(from, to, jobs = jobs.len(), "the jobs of a user get another name");
    }
    for id in jobs {
        tx.modify::<Job>(&id, |job| job.user = to.to_owned())?;
    }

    let id = queue(tx)?.id;
    tx.modify::<Queue>(&id, |queue| {
        let used = queue.used.iter_mut().map(|row| &mut row.user);
        let fading = queue.fading.iter_mut().map(|row| &mut row.user);
        let crons = queue.crons.values_mut().flat_map(|cron| cron.spec.request.user.iter_mut().chain([&mut cron.user]));
        used.chain(fading).chain(crons).filter(|user| *user == from).for_each(|user| *user = to.to_owned());

        if let Some(known) = queue.owners.remove(from) {
            queue.owners.entry(to.to_owned()).or_insert_with(|| known.clone()).listed_gids.extend(&known.listed_gids);
        }
    })
}
