//! Users who sign in with a password, because they use the dashboard from other machines.

use std::{
    collections::BTreeMap,
    path::{Path, PathBuf},
    sync::{Mutex, MutexGuard, PoisonError},
};

use argon2::{
    Argon2,
    password_hash::{PasswordHasher, PasswordVerifier, phc::PasswordHash},
};
use hoist_api::{dto::dashboard, error::ApiError};
use hoist_toolbox::json;
use hoist_toolbox::{AtomicWrite, blocking};
use serde::{Deserialize, Serialize};
use tokio::sync::Semaphore;

/// The file in the daemon's data root.
const USERS_FILE: &str = "dashboard-users.json";
const USERS_FILE_VERSION: u32 = 1;
/// The minimum length of a password.
const MIN_PASSWORD_LENGTH: usize = 10;

/// A user's permissions.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum DashboardRole {
    /// View all pages, without what may hold a secret: files, commands, and the values of variables and labels.
    Look,
    /// Do everything that root can do with `hoist`.
    Act,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
struct StoredUser {
    role: DashboardRole,
    /// The argon2 hash string, including its parameters.
    hash: String,
    /// Whether the access rules have ever given the user projects. Such a user only has what the rules give, so that
    /// removing them from the rules does not make them an admin.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    is_member: bool,
}

#[derive(Debug, Default, Serialize, Deserialize)]
struct UsersFile {
    version: u32,
    users: BTreeMap<String, StoredUser>,
}

fn hash_of(password: &str) -> argon2::password_hash::Result<PasswordHash> {
    Argon2::default().hash_password(password.as_bytes())
}

/// All users with a password.
pub struct DashboardUsers {
    path: PathBuf,
    file: Mutex<UsersFile>,
    /// Serializes password checks, each of which takes much memory.
    turn: Semaphore,
}

impl DashboardUsers {
    /// Loads the stored users.
    pub fn open(data_root: &Path) -> Self {
        let path = data_root.join(USERS_FILE);
        let report = |_: &_| hoist_toolbox::damage::report(&path, "restore it, or add the dashboard's users again");
        let read =
            fs_err::read(&path).ok().and_then(|text| json::from_slice::<UsersFile>(&text).inspect_err(report).ok());
        let file = read.filter(|file| file.version == USERS_FILE_VERSION).unwrap_or_default();
        Self { path, file: Mutex::new(file), turn: Semaphore::new(1) }
    }

    fn file(&self) -> MutexGuard<'_, UsersFile> {
        self.file.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub fn list(&self) -> Vec<dashboard::DashboardUser> {
        let role = |role| if role == DashboardRole::Act { "act" } else { "look" };
        let shown = |(name, user): (&String, &StoredUser)| dashboard::DashboardUser {
            name: name.clone(),
            role: role(user.role).to_owned(),
            password: String::new(),
        };
        self.file().users.iter().map(shown).collect()
    }

    /// Adds a user, or changes the role and password of an existing one.
    ///
    /// # Errors
    /// Returns an error if the role is unknown, the password is too short, or the file cannot be written.
    pub async fn add(&self, user: dashboard::DashboardUser) -> Result<(), ApiError> {
        let role = match user.role.as_str() {
            "look" => DashboardRole::Look,
            "act" => DashboardRole::Act,
            other => return Err(ApiError::bad_request(format!("invalid role {other:?}: expected look or act"))),
        };
        let is_plain = |letter: char| letter.is_ascii_alphanumeric() || "._-@".contains(letter);
        if user.name.is_empty() || !user.name.chars().all(is_plain) {
            return Err(ApiError::bad_request(format!(
                "invalid name {:?}: expected letters, digits and . _ - @",
                user.name
            )));
        }
        if user.password.chars().count() < MIN_PASSWORD_LENGTH {
            return Err(ApiError::bad_request(format!(
                "the password is too short: use at least {MIN_PASSWORD_LENGTH} characters"
            )));
        }
        let hashed = blocking(move || hash_of(&user.password)).await;
        let hash =
            hashed.map_err(|error| ApiError::internal(format!("cannot hash the password: {error}")))?.to_string();
        self.change(|users| {
            let is_member = users.get(&user.name).is_some_and(|earlier| earlier.is_member);
            users.insert(user.name, StoredUser { role, hash, is_member });
        })
    }

    /// Returns whether the access rules decide what a user may do. They do for one who has just been removed.
    pub fn is_member(&self, name: &str) -> bool {
        self.file().users.get(name).is_none_or(|user| user.is_member)
    }

    /// Leaves a user's rights to the access rules, until the user is removed.
    pub fn mark_member(&self, name: &str) {
        // The mark must count even if the disk is full.
        let was_member =
            self.file().users.get_mut(name).is_none_or(|user| std::mem::replace(&mut user.is_member, true));
        if !was_member && let Err(error) = self.change(|_| {}) {
            tracing::warn!(name, %error, "cannot save that the access rules name a dashboard user");
        }
    }

    /// Removes a user.
    ///
    /// # Errors
    /// Returns an error if the user does not exist or the file cannot be written.
    pub fn remove(&self, name: &str) -> Result<(), ApiError> {
        if !self.file().users.contains_key(name) {
            return Err(ApiError::not_found(format!("no such dashboard user: {name}")));
        }
        self.change(|users| drop(users.remove(name)))
    }

    fn change(&self, change: impl FnOnce(&mut BTreeMap<String, StoredUser>)) -> Result<(), ApiError> {
        let mut file = self.file();
        let mut users = file.users.clone();
        change(&mut users);
        let new = UsersFile { version: USERS_FILE_VERSION, users };
        let text = serde_json::to_vec(&new).map_err(|error| ApiError::internal(error.to_string()))?;
        AtomicWrite::PRIVATE.write(&self.path, &text).map_err(|error| ApiError::internal(error.to_string()))?;
        *file = new;
        Ok(())
    }

    /// Returns the user's role if the password is correct.
    pub async fn check(&self, name: &str, password: &str) -> Option<DashboardRole> {
        let _turn = self.turn.acquire().await.ok()?;
        let user = self.file().users.get(name).cloned();
        let (hash, password) = (user.as_ref().map(|user| user.hash.clone()), password.to_owned());
        // Rejecting an unknown name takes as long as rejecting a wrong password.
        let is_right = blocking(move || match hash.as_deref().map(PasswordHash::new) {
            Some(Ok(hash)) => Argon2::default().verify_password(password.as_bytes(), &hash).is_ok(),
            _ => {
                let _ = hash_of(&password);
                false
            }
        })
        .await;
        if !is_right {
            tracing::warn!(name, "dashboard sign-in failed: wrong name or password");

            return None;
        }
        user.map(|user| user.role)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn passwords_are_verified_and_not_stored_in_plain_text() {
        let dir = tempfile::tempdir().unwrap();
        let user = |role: &str, password: &str| dashboard::DashboardUser {
            name: "anna".into(),
            role: role.into(),
            password: password.into(),
        };
        let users = DashboardUsers::open(dir.path());
        assert!(users.add(user("look", "short")).await.unwrap_err().message.contains("too short"));
        assert!(users.add(user("own", "long enough")).await.unwrap_err().message.contains("look or act"));
        users.add(user("look", "long enough")).await.unwrap();
        let users = DashboardUsers::open(dir.path());
        assert_eq!(users.check("anna", "long enough").await, Some(DashboardRole::Look));
        assert_eq!(users.check("anna", "long enoug").await, None);
        assert_eq!(users.check("bert", "long enough").await, None);
        assert!(!fs_err::read_to_string(dir.path().join(USERS_FILE)).unwrap().contains("long enough"));
        users.remove("anna").unwrap();
        assert_eq!(DashboardUsers::open(dir.path()).check("anna", "long enough").await, None);
    }

    #[tokio::test]
    async fn member_mark_survives_a_restart_and_a_new_password_but_not_removal() {
        let dir = tempfile::tempdir().unwrap();
        let anna =
            || dashboard::DashboardUser { name: "anna".into(), role: "act".into(), password: "long enough".into() };
        let users = DashboardUsers::open(dir.path());
        users.add(anna()).await.unwrap();
        assert!(!users.is_member("anna"));
        users.mark_member("anna");

        let users = DashboardUsers::open(dir.path());
        users.add(anna()).await.unwrap();
        assert!(users.is_member("anna"));

        users.remove("anna").unwrap();
        users.add(anna()).await.unwrap();
        assert!(!users.is_member("anna"));
    }
}
