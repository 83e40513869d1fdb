//! Finds the user of a request: by a token, or by the Unix account on a manager.

use std::{
    collections::{BTreeSet, HashMap},
    sync::{Mutex, PoisonError},
    time::{Duration, Instant},
};

use axum::http::{HeaderMap, StatusCode, header};
use base64::{Engine as _, engine::general_purpose::STANDARD};
use hoist_link::access::{AccessToken, MalformedToken};
use hoist_manager::control::{ControlApi, TokenRefusal};
use hoist_proto::spec::{AccessRules, AccessUser, TokenSummary, UserAccount, UserKey, UserQuery};

use crate::{ApiState, error::ApiError, user_database};

/// A manager without a leader does not learn of removed tokens, so it trusts what it knows only for this long.
const MAX_TIME_WITHOUT_LEADER: Duration = Duration::from_secs(60);
/// How long a change of a Unix group may go unnoticed.
const ACCOUNT_CACHE_TIME: Duration = Duration::from_secs(3);
/// How long an unknown token waits for this manager to learn what another one has just created.
const NEW_TOKEN_WAIT: Duration = Duration::from_secs(1);

/// Why a request's token does not count.
#[derive(Debug, thiserror::Error)]
pub(super) enum CredentialError {
    #[error("this needs a token: set HOIST_TOKEN, or send it as Authorization: Bearer")]
    Missing,
    #[error(transparent)]
    Malformed(#[from] MalformedToken),
    #[error(transparent)]
    Refused(#[from] TokenRefusal),
    #[error("tokens only work on managers, and this node is a worker or is locked")]
    NoManager,
    #[error(
        "this manager has no leader, and cannot tell whether the user still has access; try another one, or root on its socket"
    )]
    NoLeader,
}

impl From<CredentialError> for ApiError {
    fn from(error: CredentialError) -> Self {
        let status = match error {
            CredentialError::NoManager | CredentialError::NoLeader => StatusCode::SERVICE_UNAVAILABLE,
            _ => StatusCode::UNAUTHORIZED,
        };
        Self::new(status, error.to_string())
    }
}

/// Removes the text that stands for a token from the headers, so that it is never passed on. Registries' clients send it as
/// a password. On other listeners than the endpoint, what does not look like a token is some proxy's, and is ignored.
pub(super) fn take_token(headers: &mut HeaderMap, is_required: bool) -> Option<Result<AccessToken, MalformedToken>> {
    let (scheme, value) = headers.get(header::AUTHORIZATION)?.to_str().ok()?.split_once(' ')?;
    let text = match scheme.eq_ignore_ascii_case("basic") {
        true => String::from_utf8(STANDARD.decode(value.trim()).ok()?).ok()?.split_once(':')?.1.to_owned(),
        false => value.trim().to_owned(),
    };

    // Docker's clients send an empty password before their first login.
    if text.is_empty() || !is_required && !text.starts_with(AccessToken::PREFIX) {
        return None;
    }
    headers.remove(header::AUTHORIZATION);
    Some(text.parse())
}

/// Returns whose name a token proves. `may_wait` is false for a client that keeps sending wrong ones.
pub(super) async fn check_token(
    state: &ApiState,
    token: &AccessToken,
    may_wait: bool,
) -> Result<TokenSummary, CredentialError> {
    let control = state.member.control().ok_or(CredentialError::NoManager)?;

    let mut checked = control.check_token(token);
    if checked == Err(TokenRefusal::Unknown) && may_wait {
        let _ = tokio::time::timeout(NEW_TOKEN_WAIT, state.member.caught_up()).await;
        checked = control.check_token(token);
    }
    Ok(checked?)
}

/// When this manager has last known a leader.
#[derive(Debug, Default)]
pub(super) struct LeaderContact(Mutex<Option<Instant>>);

impl LeaderContact {
    /// Returns whether that was recently enough. It must be called every few seconds.
    pub(super) fn is_recent(&self, state: &ApiState) -> bool {
        let mut last = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if state.member.leader().is_some_and(|leader| leader != 0) {
            *last = Some(Instant::now());
        }
        last.is_some_and(|last| last.elapsed() < MAX_TIME_WITHOUT_LEADER)
    }
}

pub(super) async fn require_leader(state: &ApiState) -> Result<(), CredentialError> {
    // After a start, the first election may be under way.
    let has_leader = state.access.leader.is_recent(state) || state.member.caught_up().await;
    if has_leader { Ok(()) } else { Err(CredentialError::NoLeader) }
}

type CachedAccount = (Instant, BTreeSet<String>, Option<UserAccount>);

/// The latest answers of the user database, which is asked one question at a time.
#[derive(Debug, Default)]
pub(super) struct AccountCache(Mutex<HashMap<String, CachedAccount>>);

fn named_groups(rules: &AccessRules) -> BTreeSet<String> {
    rules.members().filter_map(|member| member.strip_prefix('@')).map(str::to_owned).collect()
}

/// Returns a Unix account of this machine, with those of its groups that the rules name. If the lookup fails, there is none.
pub(super) async fn account(state: &ApiState, rules: &AccessRules, user: UserKey) -> Option<UserAccount> {
    let cache = || state.access.accounts.0.lock().unwrap_or_else(PoisonError::into_inner);
    let key = format!("{user:?}");
    let groups = named_groups(rules);

    let is_fresh = |(since, asked, _): &CachedAccount| since.elapsed() < ACCOUNT_CACHE_TIME && *asked == groups;
    let cached = cache().get(&key).filter(|cached| is_fresh(cached)).cloned();
    if let Some((.., account)) = cached {
        return account;
    }

    let found = user_database::look_up(UserQuery { user, groups: groups.clone() }).await;
    let account =
        found.inspect_err(|error| tracing::warn!(%error, "a user has no rights of Unix groups for now")).ok().flatten();
    let mut cache = cache();
    cache.retain(|_, cached| is_fresh(cached));
    cache.insert(key, (Instant::now(), groups, account.clone()));
    account
}

/// Returns the user of the Unix account with this id. One that cannot be looked up is named by its id, and has no groups.
pub(crate) async fn user_with_id(state: &ApiState, control: &ControlApi, uid: u32) -> AccessUser {
    let found = match control.access() {
        Some(access) => account(state, &access.rules, UserKey::Uid(uid)).await,
        None => None,
    };
    let unknown = || AccessUser { name: format!("uid {uid}"), groups: BTreeSet::new() };

    found.map_or_else(unknown, |account| AccessUser { name: account.name, groups: account.groups })
}

/// Returns the user with this name, and the groups of the Unix account of that name.
#[hoist_toolbox::boxed]
pub async fn user_named(state: &ApiState, control: &ControlApi, name: &str) -> AccessUser {
    let mut user = AccessUser { name: name.to_owned(), groups: BTreeSet::new() };
    if let Some(access) = control.access().filter(|access| !named_groups(&access.rules).is_empty()) {
        let account = account(state, &access.rules, UserKey::Name(name.to_owned())).await;
        user.groups = account.map(|account| account.groups).unwrap_or_default();
    }
    user
}
