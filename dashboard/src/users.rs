//! People who sign in with a password, because they use the dashboard from other machines.

use std::{
    collections::BTreeMap,
    path::{Path, PathBuf},
    sync::{Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use argon2::{
    Argon2,
    password_hash::{PasswordHasher, PasswordVerifier, phc::PasswordHash},
};
use hoist_api::{dto::dashboard, error::ApiError};
use hoist_toolbox::json;
use hoist_toolbox::{Replace, blocking};
use serde::{Deserialize, Serialize};
use tokio::sync::Semaphore;

/// The file in the daemon's data root.
const FILE: &str = "dashboard-users.json";
const VERSION: u32 = 1;
/// After a wrong password, the next one is checked only this much later, whoever sends it.
const PAUSE: Duration = Duration::from_secs(1);
/// How long somebody waits for that.
const PATIENCE: Duration = Duration::from_secs(20);
/// Shorter passwords are refused.
const SHORTEST: usize = 10;

/// What a person may do.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Role {
    /// See all pages, but for the values of containers' variables.
    Look,
    /// Do everything that root can do with `hoist`.
    Act,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
struct User {
    role: Role,
    /// As argon2 writes it, with its parameters.
    hash: String,
}

#[derive(Debug, Default, Serialize, Deserialize)]
struct File {
    version: u32,
    users: BTreeMap<String, User>,
}

fn hash_of(password: &str) -> argon2::password_hash::Result<PasswordHash> {
    Argon2::default().hash_password(password.as_bytes())
}

/// All people with a password.
pub struct Users {
    path: PathBuf,
    file: Mutex<File>,
    /// Passwords are checked one after the other.
    turn: Semaphore,
}

impl Users {
    /// Reads the people that were added before.
    pub fn open(data_root: &Path) -> Self {
        let path = data_root.join(FILE);
        let read = fs_err::read(&path).ok().and_then(|text| json::from_slice::<File>(&text).ok());
        let file = read.filter(|file| file.version == VERSION).unwrap_or_default();
        Self { path, file: Mutex::new(file), turn: Semaphore::new(1) }
    }

    fn file(&self) -> MutexGuard<'_, File> {
        self.file.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub fn list(&self) -> Vec<dashboard::User> {
        let role = |role| if role == Role::Act { "act" } else { "look" };
        let shown = |(name, user): (&String, &User)| dashboard::User {
            name: name.clone(),
            role: role(user.role).to_owned(),
            password: String::new(),
        };
        self.file().users.iter().map(shown).collect()
    }

    /// Adds a person, or changes the role and password of one.
    ///
    /// # Errors
    /// For an unknown role, a short password, and if the file cannot be written.
    pub async fn add(&self, user: dashboard::User) -> Result<(), ApiError> {
        let role = match user.role.as_str() {
            "look" => Role::Look,
            "act" => Role::Act,
            other => return Err(ApiError::bad_request(format!("invalid role {other:?}: expected look or act"))),
        };
        let is_plain = |letter: char| letter.is_ascii_alphanumeric() || "._-@".contains(letter);
        if user.name.is_empty() || !user.name.chars().all(is_plain) {
            return Err(ApiError::bad_request(format!(
                "invalid name {:?}: expected letters, digits and . _ - @",
                user.name
            )));
        }
        if user.password.chars().count() < SHORTEST {
            return Err(ApiError::bad_request(format!(
                "the password is too short: use at least {SHORTEST} characters"
            )));
        }
        let hashed = blocking(move || hash_of(&user.password)).await;
        let hash =
            hashed.map_err(|error| ApiError::internal(format!("cannot hash the password: {error}")))?.to_string();
        self.change(|users| drop(users.insert(user.name, User { role, hash })))
    }

    /// Removes a person.
    ///
    /// # Errors
    /// If there is none of that name, or the file cannot be written.
    pub fn remove(&self, name: &str) -> Result<(), ApiError> {
        if !self.file().users.contains_key(name) {
            return Err(ApiError::not_found(format!("no such user of the dashboard: {name}")));
        }
        self.change(|users| drop(users.remove(name)))
    }

    fn change(&self, change: impl FnOnce(&mut BTreeMap<String, User>)) -> Result<(), ApiError> {
        let mut file = self.file();
        let mut users = file.users.clone();
        change(&mut users);
        let new = File { version: VERSION, users };
        let text = serde_json::to_vec(&new).map_err(|error| ApiError::internal(error.to_string()))?;
        Replace::PRIVATE.write(&self.path, &text).map_err(|error| ApiError::internal(error.to_string()))?;
        *file = new;
        Ok(())
    }

    /// Returns the role of a person whose password is right.
    pub async fn check(&self, name: &str, password: &str) -> Option<Role> {
        let _turn = tokio::time::timeout(PATIENCE, self.turn.acquire()).await.ok()?.ok()?;
        let user = self.file().users.get(name).cloned();
        let (hash, password) = (user.as_ref().map(|user| user.hash.clone()), password.to_owned());
        // An unknown name takes as long as a wrong password.
        let is_right = blocking(move || match hash.as_deref().map(PasswordHash::new) {
            Some(Ok(hash)) => Argon2::default().verify_password(password.as_bytes(), &hash).is_ok(),
            _ => {
                let _ = hash_of(&password);
                false
            }
        })
        .await;
        if !is_right {
            tracing::warn!(name, "the dashboard: a wrong name or password");
            tokio::time::sleep(PAUSE).await;
            return None;
        }
        user.map(|user| user.role)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn passwords_are_checked_and_not_kept() {
        let dir = tempfile::tempdir().unwrap();
        let user = |role: &str, password: &str| dashboard::User {
            name: "anna".into(),
            role: role.into(),
            password: password.into(),
        };
        let users = Users::open(dir.path());
        assert!(users.add(user("look", "short")).await.unwrap_err().message.contains("too short"));
        assert!(users.add(user("own", "long enough")).await.unwrap_err().message.contains("look or act"));
        users.add(user("look", "long enough")).await.unwrap();
        let users = Users::open(dir.path());
        assert_eq!(users.check("anna", "long enough").await, Some(Role::Look));
        assert_eq!(users.check("anna", "long enoug").await, None);
        assert_eq!(users.check("bert", "long enough").await, None);
        assert!(!fs_err::read_to_string(dir.path().join(FILE)).unwrap().contains("long enough"));
        users.remove("anna").unwrap();
        assert_eq!(Users::open(dir.path()).check("anna", "long enough").await, None);
    }
}
