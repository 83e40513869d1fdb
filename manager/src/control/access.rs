//! The access rules, the tokens, and what follows from them for the user of a request.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use hoist_link::{access::AccessToken, site};
use hoist_proto::{
    protocol::Protocol,
    spec::{
        Access, AccessRules, AccessUser, Confinement, CreatedToken, NewToken, ProjectRole, RecordMeta, SecretText,
        Token, TokenSummary, UserRights, is_user_name,
    },
};
use hoist_store::{RecordIndex, Tables};

use super::{ControlApi, ControlError};
use crate::{hash::is_same_secret, protocol_version, routes};

const MAX_TOKENS: usize = 10_000;
/// How long `token ls` still shows a token that has expired.
const EXPIRED_TOKEN_RETENTION: Duration = Duration::from_hours(30 * 24);
/// A shorter text is not taken for the beginning of a token's id.
const MIN_ID_PREFIX: usize = 6;

/// Why a token proves nothing.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum TokenRefusal {
    #[error("the token is not valid: it was removed, or is another cluster's; ask an admin for a new one")]
    Unknown,
    #[error("the token of {} has expired; ask an admin for a new one", .0.user)]
    Expired(TokenSummary),
}

impl ControlApi {
    /// Limits this handle to what a user who is no admin may do.
    #[must_use]
    pub fn with_rights(self, rights: Option<Arc<UserRights>>) -> Self {
        Self { rights, ..self }
    }

    /// Returns whether the user of this handle has a role in a project. What belongs to none is for admins.
    pub fn may(&self, role: ProjectRole, project: Option<&str>) -> bool {
        self.rights.as_ref().is_none_or(|rights| rights.may_in(role, project))
    }

    /// Returns the limits of this handle's user in a project; `None` for an admin, and where the rules trust them.
    ///
    /// # Errors
    /// Fails if the user may not deploy the project.
    pub fn confinement(&self, project: &str) -> Result<Option<Confinement>, ControlError> {
        self.inner.store.view(|tables| self.confinement_in(tables, project))
    }

    pub(super) fn confinement_in(&self, tables: &Tables, project: &str) -> Result<Option<Confinement>, ControlError> {
        let Some(rights) = self.rights.as_ref().filter(|rights| !rights.is_admin) else { return Ok(None) };
        let Some((entry, limits)) = rights.limits_in(project) else {
            return Err(ControlError::Forbidden(rights.refusal(ProjectRole::Deploy, project)));
        };
        if limits.trusted {
            return Ok(None);
        }

        let rules = tables.access_rules();
        let named = rules.into_iter().flat_map(|rules| rules.projects.keys()).filter(|pattern| !pattern.contains('*'));
        let running = tables.services().iter().filter_map(|service| Some(&service.spec.compose.as_ref()?.project));
        let others: BTreeSet<&String> = named.chain(running).filter(|other| *other != project).collect();

        Ok(Some(Confinement {
            project: project.to_owned(),
            entry: entry.to_owned(),
            limits,
            rights: UserRights::clone(rights),
            registry_domains: tables.access().map(|access| access.registry_domains.clone()).unwrap_or_default(),
            other_projects: others.into_iter().cloned().collect(),
        }))
    }

    /// Returns the record of the access rules, unless there are none.
    pub fn access(&self) -> Option<Arc<Access>> {
        self.inner.store.view(|tables| tables.access_rules().and(tables.access()).cloned())
    }

    /// Waits until the access rules are no longer those of this version.
    #[hoist_toolbox::boxed]
    pub async fn access_changed(&self, version: Option<u64>) {
        let current = |tables: &Tables| tables.access_rules().and(tables.access()).map(|access| access.meta.version);
        self.inner.store.wait_for(|tables| (current(tables) != version).then_some(())).await;
    }

    pub fn rights_of(&self, user: &AccessUser) -> UserRights {
        let nothing = || UserRights { user: user.name.clone(), ..UserRights::default() };
        self.inner.store.view(|tables| tables.access_rules().map_or_else(nothing, |rules| rules.rights_of(user)))
    }

    /// Replaces the access rules. Empty ones switch them off. Returns warnings.
    #[hoist_toolbox::boxed]
    pub async fn set_access_rules(&self, rules: AccessRules) -> Result<Vec<String>, ControlError> {
        let mistakes = rules.mistakes();
        if !mistakes.is_empty() {
            return Err(ControlError::Invalid(mistakes));
        }

        let require = |tables: &Tables| protocol_version::require(tables, Protocol::ACCESS, "hoist access rules");
        self.inner.store.view(require).map_err(ControlError::Precondition)?;
        if rules.projects.values().any(|rule| !rule.run_images.is_empty() || rule.queued_gpus > 0) {
            let require = |tables: &Tables| {
                protocol_version::require(tables, Protocol::ACCESS_WITH_QUEUE, "a rule with run_images or queued_gpus")
            };
            self.inner.store.view(require).map_err(ControlError::Precondition)?;
        }
        if rules.endpoint.is_some() {
            self.local_authority().await?;
        }

        let update = self.inner.store.update(|tx| {
            let warnings = warnings(tx, &rules);
            let domain = || rules.registry_domain().map(str::to_owned);
            if let Some(access) = tx.access().cloned() {
                tx.modify::<Access>(&access.id, |access| {
                    access.rules = rules.clone();
                    access.registry_domains.extend(domain());
                })?;
                return Ok(warnings);
            }

            let cluster =
                tx.cluster().ok_or_else(|| ControlError::Precondition("the cluster is starting; try again".into()))?;
            let id = cluster.id.clone();
            let authority = site::new_authority("Hoist access authority", tx.now());
            let authority = SecretText(authority.map_err(|error| ControlError::Precondition(error.to_string()))?);
            let registry_domains = domain().into_iter().collect();
            tx.put(Access { id, meta: RecordMeta::default(), rules: rules.clone(), authority, registry_domains })?;
            Ok(warnings)
        });
        update.await
    }

    /// Returns the chain and the key that the endpoint shows to clients other than Hoist's: those of a route for its host.
    pub fn endpoint_certificate(&self) -> Option<SecretText> {
        self.inner.store.view(routes::endpoint_certificate)
    }

    #[hoist_toolbox::boxed]
    pub async fn create_token(&self, wanted: NewToken) -> Result<CreatedToken, ControlError> {
        let NewToken { user, lifetime_seconds } = wanted;
        if !is_user_name(&user) || user == "root" {
            return Err(ControlError::invalid(format!(
                "invalid user {user:?}: expected up to 64 letters, digits and . _ - @, and not root"
            )));
        }

        let update = self.inner.store.update(|tx| {
            let now = tx.now();
            let Some(access) = tx.access_rules().and(tx.access()).cloned() else {
                return Err(ControlError::Precondition(
                    "there are no access rules: set them first, with hoist access rules FILE".into(),
                ));
            };
            let expires = lifetime_seconds.map(|seconds| now.checked_add(Duration::from_secs(seconds))).transpose();
            let expires =
                expires.map_err(|_| ControlError::invalid("the token's lifetime is too long; never is also one"))?;

            let outdated = tx.tokens().iter().filter(|token| token.has_expired(now - EXPIRED_TOKEN_RETENTION));
            for id in outdated.map(|token| token.id.clone()).collect::<Vec<_>>() {
                tx.remove::<Token>(&id)?;
            }
            if tx.tokens().len() >= MAX_TOKENS {
                return Err(ControlError::Precondition(format!(
                    "there are {MAX_TOKENS} tokens, the most: remove some with hoist token rm"
                )));
            }

            let token = AccessToken::random(&access.authority.0, access.rules.endpoint.clone());
            let token = token.map_err(|error| ControlError::Precondition(error.to_string()))?;
            let secret_hash = SecretText(token.secret_hash());
            tx.put(Token {
                id: token.id.clone(),
                meta: RecordMeta::default(),
                user: user.clone(),
                secret_hash,
                expires,
            })?;

            Ok(CreatedToken {
                token: SecretText(token.to_string()),
                summary: TokenSummary { id: token.id, user: user.clone(), created: now, expires },
                warnings: token_warnings(&access.rules, &user),
            })
        });
        update.await
    }

    /// Returns the tokens by user, the oldest first.
    pub fn access_tokens(&self) -> Vec<TokenSummary> {
        let mut all: Vec<TokenSummary> =
            self.inner.store.view(|tables| tables.tokens().iter().map(|token| TokenSummary::from(&**token)).collect());
        all.sort_by(|one, other| (&one.user, one.created).cmp(&(&other.user, other.created)));
        all
    }

    /// Removes all tokens of a user, or the one with this id, and returns them.
    #[hoist_toolbox::boxed]
    pub async fn remove_tokens(&self, name: &str) -> Result<Vec<TokenSummary>, ControlError> {
        let update = self.inner.store.update(|tx| {
            let mut found: Vec<Arc<Token>> = tx.tokens().by(RecordIndex::Name, name).cloned().collect();
            if found.is_empty() && name.len() >= MIN_ID_PREFIX {
                found.extend(tx.tokens().iter().filter(|token| token.id.as_str().starts_with(name)).cloned());
                if found.len() > 1 {
                    return Err(ControlError::Ambiguous { kind: "token", name: name.to_owned() });
                }
            }
            if found.is_empty() {
                return Err(ControlError::NoSuchFile { kind: "token", name: name.to_owned() });
            }

            found.iter().try_for_each(|token| tx.remove::<Token>(&token.id))?;
            Ok(found.iter().map(|token| TokenSummary::from(&**token)).collect())
        });
        update.await
    }

    /// Returns whose name a token proves. This costs one hash and one lookup.
    ///
    /// # Errors
    /// Only a caller with the right secret learns that a token has expired.
    pub fn check_token(&self, token: &AccessToken) -> Result<TokenSummary, TokenRefusal> {
        let stored = self.inner.store.view(|tables| tables.access_rules().and(tables.tokens().get(&token.id)).cloned());
        let stored = stored.filter(|stored| is_same_secret(&stored.secret_hash.0, token.secret_hash()));
        let stored = stored.ok_or(TokenRefusal::Unknown)?;

        let summary = TokenSummary::from(&*stored);
        if stored.has_expired(self.inner.store.clock().now()) {
            Err(TokenRefusal::Expired(summary))
        } else {
            Ok(summary)
        }
    }
}

fn warnings(tables: &Tables, rules: &AccessRules) -> Vec<String> {
    let trusted = rules.projects.iter().filter(|(_, rule)| rule.trusted);
    let trusted = trusted.map(|(pattern, _)| {
        format!("projects.{pattern} is trusted: whoever may deploy it is equal to root on every node")
    });
    let mut warnings: Vec<String> = trusted.collect();

    let earlier = tables.access_rules().and_then(|rules| rules.endpoint.as_ref());
    if let Some(earlier) =
        earlier.filter(|earlier| Some(*earlier) != rules.endpoint.as_ref() && !tables.tokens().is_empty())
    {
        warnings.push(format!(
            "existing tokens still name the endpoint {earlier}: create new ones, or set HOIST_HOST beside them"
        ));
    }

    let registry = tables.access_rules().and_then(AccessRules::registry_domain);
    if let Some(earlier) =
        registry.filter(|earlier| Some(*earlier) != rules.registry_domain() && !tables.manifests().is_empty())
    {
        warnings.push(format!(
            "pushed images are kept, but can no longer be pulled as {earlier}/…: change the files that name them so"
        ));
    }
    warnings
}

fn token_warnings(rules: &AccessRules, user: &str) -> Vec<String> {
    let mut warnings = Vec::new();
    if rules.endpoint.is_none() {
        warnings.push(
            "the access rules have no endpoint, so the token only works on a manager itself, or over ssh".to_owned(),
        );
    }
    if rules.members().all(|member| member != user) {
        warnings.push(format!(
            "the access rules do not name {user}, who only has the rights of the Unix groups of that name's account"
        ));
    }
    warnings
}
