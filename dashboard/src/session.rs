//! Browser sessions. Only hashes of secrets are kept, in memory, so all sessions end when the daemon exits.

use std::{
    collections::HashMap,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use hoist_api::client_identity::ClientIdentity;
use hoist_proto::spec::{ProjectRole, UserRights};
use hoist_toolbox::{hex, random};
use sha2::{Digest, Sha256};
use tokio::time::Instant;

use crate::users::DashboardRole;

/// How long a sign-in link is valid, and how long a session lasts.
const SIGN_IN_LINK_TTL: Duration = Duration::from_secs(60);
pub const SESSION_TTL: Duration = Duration::from_hours(12);

/// The hash of a secret.
type SecretHash = [u8; 32];

/// Links that were not used yet, and browsers that are signed in.
#[derive(Default)]
pub struct BrowserSessions {
    invited: Mutex<HashMap<SecretHash, (ClientIdentity, Instant)>>,
    open: Mutex<HashMap<SecretHash, Arc<BrowserSession>>>,
}

/// A browser that is signed in. Each request of a member gets a copy, with the rights of that moment.
#[derive(Clone)]
pub struct BrowserSession {
    /// The local user on whose behalf the session acts: the user who ran `hoist dashboard`, or the member.
    pub peer: ClientIdentity,
    /// The user who signed in with a password, and their role.
    pub user: Option<(String, DashboardRole)>,
    pub membership: Option<Membership>,
    key: SecretHash,
    ends: Instant,
    notices: Arc<Mutex<Vec<FlashNotice>>>,
}

/// What the access rules give the user of one request.
#[derive(Clone)]
pub struct Membership {
    pub rights: Arc<UserRights>,
    /// The project that the request is about, if it is about one.
    pub project: Option<String>,
}

impl Membership {
    fn may_deploy(&self) -> bool {
        match &self.project {
            Some(project) => self.rights.may(ProjectRole::Deploy, project),
            None => self.rights.projects.values().any(|grant| grant.role == ProjectRole::Deploy),
        }
    }
}

/// The outcome of an action, which the next page shows.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FlashNotice {
    pub text: String,
    pub is_bad: bool,
}

fn key(secret: &str) -> SecretHash {
    Sha256::digest(secret.as_bytes()).into()
}

fn secret() -> String {
    hex(&random::<32>())
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl BrowserSessions {
    /// Returns a token that signs in one browser, once.
    pub fn create_sign_in_token(&self, peer: ClientIdentity) -> String {
        let token = secret();
        let mut invited = lock(&self.invited);
        let now = Instant::now();
        invited.retain(|_, (_, ends)| *ends > now);
        invited.insert(key(&token), (peer, now + SIGN_IN_LINK_TTL));
        token
    }

    /// Exchanges a token for the secret of a new session.
    pub fn redeem_token(&self, token: &str) -> Option<String> {
        let now = Instant::now();
        let (peer, _) = lock(&self.invited).remove(&key(token)).filter(|(_, ends)| *ends > now)?;
        Some(self.begin(peer, None))
    }

    /// Returns the secret of a new session.
    pub fn begin(&self, peer: ClientIdentity, user: Option<(String, DashboardRole)>) -> String {
        let secret = secret();
        let ends = Instant::now() + SESSION_TTL;
        let peer = match &user {
            Some((name, _)) => peer.on_behalf_of(name),
            None => peer,
        };
        let session = BrowserSession { peer, user, membership: None, key: key(&secret), ends, notices: Arc::default() };
        let mut open = lock(&self.open);
        open.retain(|_, session| !session.is_over());
        open.insert(session.key, Arc::new(session));
        secret
    }

    /// Ends all sessions of a user who signed in with a password.
    pub fn end_user_sessions(&self, name: &str) {
        let is_theirs = |session: &BrowserSession| session.user.as_ref().is_some_and(|(user, _)| user == name);
        lock(&self.open).retain(|_, session| !is_theirs(session));
    }

    pub fn find(&self, secret: &str) -> Option<Arc<BrowserSession>> {
        lock(&self.open).get(&key(secret)).filter(|session| !session.is_over()).cloned()
    }

    pub fn end_session(&self, session: &BrowserSession) {
        lock(&self.open).remove(&session.key);
    }

    /// Returns whether a session that was found earlier still exists.
    pub fn has(&self, session: &BrowserSession) -> bool {
        !session.is_over() && lock(&self.open).contains_key(&session.key)
    }
}

impl BrowserSession {
    fn is_over(&self) -> bool {
        Instant::now() >= self.ends
    }

    /// Returns the session for one request of a member.
    pub fn for_member(&self, peer: ClientIdentity, membership: Membership) -> Self {
        Self { peer, membership: Some(membership), ..self.clone() }
    }

    /// Returns whether the session may make changes; for a member, in the request's project.
    pub fn may_act(&self) -> bool {
        self.user.as_ref().is_none_or(|(_, role)| *role == DashboardRole::Act)
            && self.membership.as_ref().is_none_or(Membership::may_deploy)
    }

    /// Returns the name of the session's user.
    pub fn name(&self) -> String {
        self.peer.name()
    }

    pub fn is(&self, other: &Self) -> bool {
        self.key == other.key
    }

    /// Shows a text on the session's next page.
    pub fn add_notice(&self, text: impl Into<String>, is_bad: bool) {
        lock(&self.notices).push(FlashNotice { text: text.into(), is_bad });
    }

    /// Returns the notices that have not been shown yet.
    pub fn notices(&self) -> Vec<FlashNotice> {
        std::mem::take(&mut lock(&self.notices))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn sign_in_link_is_single_use_and_expires() {
        let sessions = BrowserSessions::default();
        let token = sessions.create_sign_in_token(ClientIdentity::of_daemon());
        let secret = sessions.redeem_token(&token).unwrap();
        assert!(sessions.redeem_token(&token).is_none());
        assert!(sessions.find(&secret).is_some() && sessions.find(&token).is_none());
        let late = sessions.create_sign_in_token(ClientIdentity::of_daemon());
        tokio::time::advance(SIGN_IN_LINK_TTL).await;
        assert!(sessions.redeem_token(&late).is_none());
        tokio::time::advance(SESSION_TTL).await;
        assert!(sessions.find(&secret).is_none());
    }

    #[tokio::test]
    async fn signing_out_ends_the_session() {
        let sessions = BrowserSessions::default();
        let secret = sessions.redeem_token(&sessions.create_sign_in_token(ClientIdentity::of_daemon())).unwrap();
        let session = sessions.find(&secret).unwrap();
        assert!(sessions.has(&session));
        sessions.end_session(&session);
        assert!(!sessions.has(&session) && sessions.find(&secret).is_none());
    }
}
