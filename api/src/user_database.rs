//! Looks users up on this machine, with a deadline.
//!
//! A directory service can hang, and a call into it cannot be cancelled. So lookups have threads of their own, which
//! neither other work nor the daemon's exit waits for, and each user has one lookup at a time.

use std::{
    collections::{BTreeMap, BTreeSet},
    ffi::CString,
    sync::{Arc, Mutex, PoisonError, Weak},
    time::Duration,
};

use hoist_manager::control::{UserLookupError, UserLookupResult};
use hoist_proto::spec::{UserAccount, UserKey, UserQuery};
use nix::{
    errno::Errno,
    unistd::{Gid, Group, Uid, User, getgrouplist},
};
use tokio::time::{Instant, timeout};

pub const LOOKUP_TIMEOUT: Duration = Duration::from_secs(5);

/// Like the C library's connections to directory services, this belongs to the process.
static LOOKUPS: Mutex<BTreeMap<UserKey, Weak<tokio::sync::Mutex<UserLookups>>>> = Mutex::new(BTreeMap::new());

/// The lookups of one user. It exists for as long as a request or a thread needs it.
#[derive(Default)]
struct UserLookups {
    /// The last lookup that has finished, and when it began.
    last: Option<(Instant, UserQuery, UserLookupResult)>,
    /// The threads that have missed their deadlines, and when they did.
    stuck: Vec<(Instant, std::thread::JoinHandle<()>)>,
}

impl UserLookups {
    /// The more threads hang, the longer it takes until another one is risked.
    fn is_paused(&mut self) -> bool {
        self.stuck.retain(|(_, thread)| !thread.is_finished());
        let pause = LOOKUP_TIMEOUT * u32::try_from(self.stuck.len()).unwrap_or(u32::MAX);
        self.stuck.last().is_some_and(|(since, _)| since.elapsed() < pause)
    }
}

/// Returns the account of a uid, if it has one that can be looked up.
pub async fn account(uid: u32) -> Option<UserAccount> {
    look_up(UserQuery { user: UserKey::Uid(uid), groups: BTreeSet::new() }).await.ok()?
}

/// Returns what the user database says now; nothing is cached.
pub async fn look_up(query: UserQuery) -> UserLookupResult {
    look_up_with(query, read_account).await
}

type ReadAccount = fn(&UserQuery) -> nix::Result<Option<UserAccount>>;

async fn look_up_with(query: UserQuery, read: ReadAccount) -> UserLookupResult {
    // The task keeps track of the thread even if the client goes away.
    let lookup = tokio::spawn(take_turn(query, read));
    timeout(LOOKUP_TIMEOUT, lookup).await.ok().and_then(Result::ok).unwrap_or_else(no_answer)
}

async fn take_turn(query: UserQuery, read: ReadAccount) -> UserLookupResult {
    let asked = Instant::now();
    let shared = lookups_of(&query.user);
    let mut lookups = shared.lock().await;

    if let Some((.., result)) = lookups.last.as_ref().filter(|(began, last, _)| *began > asked && *last == query) {
        return result.clone();
    }
    if lookups.is_paused() || asked.elapsed() >= LOOKUP_TIMEOUT {
        return no_answer();
    }

    let began = Instant::now();
    let (sender, receiver) = tokio::sync::oneshot::channel();
    let own_query = query.clone();
    let kept = shared.clone();
    let thread = std::thread::Builder::new().name("user-lookup".into()).spawn(move || {
        let _ = sender.send(read(&own_query));
        drop(kept);
    });
    let thread = thread.map_err(|error| UserLookupError(format!("cannot start a thread: {error}")))?;

    let Ok(Ok(result)) = timeout(LOOKUP_TIMEOUT, receiver).await else {
        tracing::warn!(user = ?query.user, "the user database does not answer");
        lookups.stuck.push((Instant::now(), thread));
        return no_answer();
    };

    let result = result.map_err(|error| UserLookupError(format!("the user database has failed: {}", error.desc())));
    lookups.last = Some((began, query, result.clone()));
    result
}

fn lookups_of(user: &UserKey) -> Arc<tokio::sync::Mutex<UserLookups>> {
    let mut all = LOOKUPS.lock().unwrap_or_else(PoisonError::into_inner);
    all.retain(|_, lookups| lookups.strong_count() > 0);

    let lookups = all.get(user).and_then(Weak::upgrade).unwrap_or_default();
    all.insert(user.clone(), Arc::downgrade(&lookups));
    lookups
}

fn no_answer() -> UserLookupResult {
    Err(UserLookupError(format!("the user database has not answered within {} seconds", LOOKUP_TIMEOUT.as_secs())))
}

fn read_account(query: &UserQuery) -> nix::Result<Option<UserAccount>> {
    let user = match &query.user {
        UserKey::Uid(uid) => User::from_uid(Uid::from_raw(*uid)),
        UserKey::Name(name) => User::from_name(name),
    };
    let Some(user) = or_missing(user)? else { return Ok(None) };

    let name = CString::new(user.name.as_str()).map_err(|_| Errno::EINVAL)?;
    let gids: BTreeSet<u32> = getgrouplist(&name, user.gid)?.into_iter().map(Gid::as_raw).collect();

    let mut groups = BTreeSet::new();
    for name in &query.groups {
        if or_missing(Group::from_name(name))?.is_some_and(|group| gids.contains(&group.gid.as_raw())) {
            groups.insert(name.clone());
        }
    }

    Ok(Some(UserAccount {
        name: user.name,
        uid: user.uid.as_raw(),
        gid: user.gid.as_raw(),
        home: user.dir.to_string_lossy().into_owned(),
        gids,
        groups,
        is_in_socket_group: false,
    }))
}

/// Some modules of the name service report a missing entry as an error.
fn or_missing<T>(result: nix::Result<Option<T>>) -> nix::Result<Option<T>> {
    if matches!(result, Err(Errno::ENOENT | Errno::ESRCH)) { Ok(None) } else { result }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn hanging_lookup_takes_one_thread_and_spares_other_users() {
        let query = || UserQuery { user: UserKey::Name("hangs".into()), groups: BTreeSet::new() };
        let hang: ReadAccount = |_| loop {
            std::thread::park();
        };

        tokio::time::pause();
        let results = futures_util::future::join_all((0..50).map(|_| look_up_with(query(), hang))).await;
        assert!(results.iter().all(|result| *result == no_answer()));
        assert_eq!(lookups_of(&query().user).lock().await.stuck.len(), 1);

        tokio::time::sleep(LOOKUP_TIMEOUT * 2).await;
        tokio::time::resume();
        assert_eq!(account(0).await.unwrap().name, "root");
        assert_eq!(look_up_with(query(), |_| Ok(None)).await, Ok(None));
    }
}
