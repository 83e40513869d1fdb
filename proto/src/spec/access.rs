//! Users, their tokens, and the rights that the access rules give them.

use std::collections::{BTreeMap, BTreeSet};

use jiff::Timestamp;
use serde::{Deserialize, Serialize};

use super::{AccessRules, ProjectRole, ProjectRule, RecordMeta, SecretText, name_fits};
use crate::id::{ClusterId, TokenId};

/// The record of the access rules, which exists once there have been some.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Access {
    pub id: ClusterId,
    pub meta: RecordMeta,
    pub rules: AccessRules,
    /// The certificate and the key of the authority whose fingerprint is in the tokens. It is not the nodes' authority, so
    /// that tokens outlast a rotation of that one.
    pub authority: SecretText,
    /// Each endpoint that has ever been the registry's. Nodes and services still have images under those names.
    #[serde(default)]
    pub registry_domains: BTreeSet<String>,
}

/// What the managers know of a token. Its secret is not among it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Token {
    pub id: TokenId,
    pub meta: RecordMeta,
    pub user: String,
    /// SHA-256, which is enough for 128 random bits.
    pub secret_hash: SecretText,
    pub expires: Option<Timestamp>,
}

impl Token {
    pub fn has_expired(&self, now: Timestamp) -> bool {
        self.expires.is_some_and(|expires| expires <= now)
    }
}

/// The body of `POST /hoist/v1/tokens`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NewToken {
    pub user: String,
    /// `None` for a token that never expires.
    pub lifetime_seconds: Option<u64>,
}

/// The answer to [`NewToken`], and the only place that has the secret.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct CreatedToken {
    pub token: SecretText,
    #[serde(flatten)]
    pub summary: TokenSummary,
    pub warnings: Vec<String>,
}

/// An entry of `GET /hoist/v1/tokens`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TokenSummary {
    pub id: TokenId,
    pub user: String,
    pub created: Timestamp,
    pub expires: Option<Timestamp>,
}

impl From<&Token> for TokenSummary {
    fn from(token: &Token) -> Self {
        Self { id: token.id.clone(), user: token.user.clone(), created: token.meta.created, expires: token.expires }
    }
}

/// A name that has been proved, with those of its Unix groups that the rules name.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct AccessUser {
    pub name: String,
    pub groups: BTreeSet<String>,
}

impl AccessUser {
    fn is_among(&self, members: &[String]) -> bool {
        members.iter().any(|member| match member.strip_prefix('@') {
            Some(group) => self.groups.contains(group),
            None => *member == self.name,
        })
    }
}

/// What the rules give one user. The default is nothing.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct UserRights {
    pub user: String,
    pub is_admin: bool,
    /// By the pattern of the projects.
    pub projects: BTreeMap<String, ProjectGrant>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ProjectGrant {
    pub role: ProjectRole,
    /// Without the lists of users, and empty for `view`.
    pub limits: ProjectRule,
}

impl AccessRules {
    pub fn rights_of(&self, user: &AccessUser) -> UserRights {
        let grant = |rule: &ProjectRule| {
            if user.is_among(&rule.deploy) {
                let limits =
                    ProjectRule { view: Vec::new(), deploy: Vec::new(), run_images: Vec::new(), ..rule.clone() };
                return Some(ProjectGrant { role: ProjectRole::Deploy, limits });
            }
            user.is_among(&rule.view).then(|| ProjectGrant { role: ProjectRole::View, limits: ProjectRule::default() })
        };

        let projects = self.projects.iter().filter_map(|(pattern, rule)| Some((pattern.clone(), grant(rule)?)));
        UserRights { user: user.name.clone(), is_admin: user.is_among(&self.admins), projects: projects.collect() }
    }

    /// Returns whether a user of the queue may use a project's images. Those of a project that only admins deploy are for all.
    pub fn may_run_images(&self, user: &AccessUser, project: &str) -> bool {
        let rules = || self.projects.iter().filter(|(pattern, _)| name_fits(pattern, project)).map(|(_, rule)| rule);

        user.is_among(&self.admins)
            || rules().all(|rule| rule.deploy.is_empty())
            || rules().any(|rule| user.is_among(&rule.deploy) || user.is_among(&rule.run_images))
    }
}

impl UserRights {
    pub fn is_empty(&self) -> bool {
        !self.is_admin && self.projects.is_empty()
    }

    fn grants_for(&self, project: &str) -> impl Iterator<Item = (&String, &ProjectGrant)> {
        self.projects.iter().filter(move |(pattern, _)| !project.is_empty() && name_fits(pattern, project))
    }

    pub fn may(&self, role: ProjectRole, project: &str) -> bool {
        self.is_admin || self.grants_for(project).any(|(_, grant)| grant.role >= role)
    }

    /// Like [`Self::may`]. What belongs to no project is for admins.
    pub fn may_in(&self, role: ProjectRole, project: Option<&str>) -> bool {
        self.may(role, project.unwrap_or_default())
    }

    /// Returns what the user may ask for in a project, and the entry of the rules to name if that is not enough. Only
    /// entries that let this user deploy count, so one that trusts others with `*` gives them nothing.
    pub fn limits_in(&self, project: &str) -> Option<(&str, ProjectRule)> {
        let deploying = || self.grants_for(project).filter(|(_, grant)| grant.role == ProjectRole::Deploy);
        let (closest, _) = deploying().max_by_key(|(pattern, _)| (*pattern == project, pattern.len()))?;

        let mut limits = ProjectRule::default();
        deploying().for_each(|(_, grant)| limits.widen(&grant.limits));
        Some((closest, limits))
    }

    /// Returns whether these rights lack a role or a limit that the earlier ones had.
    pub fn has_lost(&self, earlier: &Self) -> bool {
        let is_kept = |(pattern, before): (&String, &ProjectGrant)| {
            self.projects.get(pattern).is_some_and(|now| now.role >= before.role && covers(&now.limits, &before.limits))
        };
        !self.is_admin && (earlier.is_admin || !earlier.projects.iter().all(is_kept))
    }

    /// Returns the message for a role that the user lacks.
    pub fn refusal(&self, role: ProjectRole, project: &str) -> String {
        format!(
            "{} may not {role} project {project}: an admin can add the user to projects.{project}.{role} of the access rules",
            self.user
        )
    }
}

fn covers(wider: &ProjectRule, narrower: &ProjectRule) -> bool {
    fn has_all<T: PartialEq>(wider: &[T], narrower: &[T]) -> bool {
        narrower.iter().all(|item| wider.contains(item))
    }

    wider.trusted
        || !narrower.trusted
            && wider.gpus >= narrower.gpus
            && wider.queued_gpus >= narrower.queued_gpus
            && has_all(&wider.hosts, &narrower.hosts)
            && has_all(&wider.ports, &narrower.ports)
            && has_all(&wider.mounts, &narrower.mounts)
            && has_all(&wider.capabilities, &narrower.capabilities)
            && has_all(&wider.external, &narrower.external)
}

/// The answer to `GET /hoist/v1/access`: who the caller is.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct AccessSummary {
    #[serde(flatten)]
    pub rights: UserRights,
    pub token: Option<TokenSummary>,
    pub endpoint: Option<String>,
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn rights(rules: serde_json::Value, name: &str, groups: &[&str]) -> UserRights {
        let user = AccessUser { name: name.into(), groups: groups.iter().map(|group| (*group).to_owned()).collect() };
        serde_json::from_value::<AccessRules>(rules).unwrap().rights_of(&user)
    }

    #[test]
    fn limits_come_only_from_entries_that_let_the_user_deploy() {
        let rules = json!({"projects": {
            "*": {"view": ["@support", "ci"], "deploy": ["ann"], "trusted": true},
            "shop": {"deploy": ["ci"], "ports": [80]},
        }});

        let ci = rights(rules.clone(), "ci", &[]);
        let (entry, limits) = ci.limits_in("shop").unwrap();
        assert_eq!((entry, limits.trusted, limits.ports.len()), ("shop", false, 1));
        assert!(ci.may(ProjectRole::View, "other") && ci.limits_in("other").is_none());
        assert!(!ci.may_in(ProjectRole::View, None));

        assert!(rights(rules.clone(), "bob", &["support"]).may(ProjectRole::View, "shop"));
        assert!(rights(rules, "support", &[]).is_empty());
    }

    #[test]
    fn only_narrower_rules_take_rights_away() {
        let with = |rule| rights(json!({"projects": {"shop": rule}}), "ci", &[]);
        let before = with(json!({"deploy": ["ci"], "ports": [80]}));

        assert!(!with(json!({"deploy": ["ci", "ann"], "ports": [80, 81]})).has_lost(&before));
        for narrower in [json!({"deploy": ["ci"]}), json!({"view": ["ci"]}), json!({})] {
            assert!(with(narrower).has_lost(&before));
        }
    }
}
