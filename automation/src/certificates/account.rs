//! The account at the authority: registers it, and keeps its contact up to date.

use std::time::Duration;

use base64::{Engine, engine::general_purpose::URL_SAFE_NO_PAD};
use hoist_proto::spec::{AcmeSettings, Automation, ExternalAccount, SecretAddress, SecretText};
use hoist_toolbox::chain;
use instant_acme::{Account, AccountCredentials, ExternalAccountKey, NewAccount};
use serde::{Deserialize, Serialize};

use super::{
    failure::{Failure, Fault, Step},
    retry,
    transport::AcmeTransport,
};
use crate::Leader;

/// The JSON in [`Automation::acme_account`].
#[derive(Serialize, Deserialize)]
struct StoredAccount {
    #[serde(flatten)]
    credentials: AccountCredentials,
    /// The contact that the authority has. Releases before 0.10 neither write nor read it.
    email: Option<String>,
}

impl StoredAccount {
    fn of(automation: &Automation) -> Option<Self> {
        serde_json::from_str(&automation.acme_account.as_ref()?.0).ok()
    }

    fn text(&self) -> Option<SecretText> {
        serde_json::to_string(self).ok().map(SecretText)
    }

    fn key(&self) -> Vec<u8> {
        self.credentials.private_key().secret_pkcs8_der().to_vec()
    }
}

/// The account, as one attempt uses it.
pub(super) struct Session {
    pub account: Account,
    pub transport: AcmeTransport,
    /// Identifies the account, as another attempt may replace the stored one.
    key: Vec<u8>,
}

impl Session {
    pub async fn set_contact(&self, email: &str) -> Result<(), Failure> {
        self.account.update_contacts(&[&format!("mailto:{email}")]).await.map_err(|error| Step::Contact.failed(error))
    }

    fn stored_in(&self, automation: &Automation) -> Option<StoredAccount> {
        StoredAccount::of(automation).filter(|stored| stored.key() == self.key)
    }
}

pub(super) struct Accounts<'a> {
    leader: &'a Leader,
    /// Held while the account is looked up or created, so that there is only one.
    registering: tokio::sync::Mutex<()>,
}

impl<'a> Accounts<'a> {
    pub fn new(leader: &'a Leader) -> Self {
        Self { leader, registering: tokio::sync::Mutex::default() }
    }

    pub fn settings(&self) -> Option<AcmeSettings> {
        self.leader.view(|tables| tables.automation()?.acme.clone())
    }

    pub fn exists(&self) -> bool {
        self.leader.view(|tables| tables.automation().is_some_and(|automation| automation.acme_account.is_some()))
    }

    /// Runs work until it is done or the settings change, after which its result would be misleading.
    pub async fn while_unchanged<T>(&self, settings: &AcmeSettings, work: impl Future<Output = T>) -> Option<T> {
        let changed = self.leader.wait_for(|automation: &Automation| automation.acme.as_ref() != Some(settings));
        tokio::select! {
            biased;
            () = changed => None,
            result = work => Some(result),
        }
    }

    pub async fn open(&self, settings: &AcmeSettings) -> Result<Session, Failure> {
        let directory = SecretAddress(settings.directory.clone());
        let client = self.leader.state.engine.images().http_client(directory.authority().unwrap_or_default());
        let transport =
            AcmeTransport::new(client.map_err(|error| Step::Directory.failed(Fault::Local(chain(&error))))?);

        let one_at_a_time = self.registering.lock().await;
        let Some(stored) = self.leader.view(|tables| StoredAccount::of(tables.automation()?)) else {
            return self.register(settings, transport).await;
        };
        drop(one_at_a_time);

        let key = stored.key();
        let opened = Account::builder_with_http(Box::new(transport.clone())).from_credentials(stored.credentials).await;
        Ok(Session { account: opened.map_err(|error| Step::Directory.failed(error))?, transport, key })
    }

    async fn register(&self, settings: &AcmeSettings, transport: AcmeTransport) -> Result<Session, Failure> {
        let external = settings.external_account.as_ref().map(external_key).transpose()?;
        let contact = format!("mailto:{}", settings.email);
        let new = NewAccount { contact: &[&contact], terms_of_service_agreed: true, only_return_existing: false };

        let builder = Account::builder_with_http(Box::new(transport.clone()));
        let created = builder.create(&new, settings.directory.clone(), external.as_ref()).await;
        let (account, credentials) = created.map_err(|error| Step::Register.failed(error))?;
        tracing::info!(account = account.id(), "registered an ACME account");

        let stored = StoredAccount { credentials, email: Some(settings.email.clone()) };
        let store = |automation: &mut Automation| {
            if automation.acme.as_ref() == Some(settings) {
                automation.acme_account = stored.text();
            }
        };
        self.leader.control.change_automation(store).await?;
        Ok(Session { account, transport, key: stored.key() })
    }

    /// Makes the next attempt register another account.
    pub async fn forget(&self, session: &Session) -> Result<(), Failure> {
        tracing::warn!(account = session.account.id(), "the authority no longer accepts the ACME account");
        let forget = |automation: &mut Automation| {
            if session.stored_in(automation).is_some() {
                automation.acme_account = None;
            }
        };
        Ok(self.leader.control.change_automation(forget).await?)
    }

    /// Sends each new mail address to the authority. Orders do not depend on this.
    pub async fn keep_contact(&self, is_paused: impl Fn() -> bool) {
        let is_outdated = |automation: &Automation| {
            let both = StoredAccount::of(automation).zip(automation.acme.as_ref());
            both.is_some_and(|(stored, settings)| stored.email.as_ref() != Some(&settings.email))
        };

        let mut failures = 0;
        loop {
            self.leader.wait_for(is_outdated).await;
            let Some(settings) = self.settings().filter(|_| !is_paused()) else {
                tokio::time::sleep(Duration::from_secs(10)).await;
                continue;
            };
            let Err(error) = self.change_contact(&settings).await else {
                failures = 0;
                continue;
            };

            failures += 1;
            let delay = retry::backoff(failures).unsigned_abs().max(error.retry_after().unwrap_or_default());
            tracing::warn!(%error, ?delay, "the ACME account keeps its former contact for now");
            self.while_unchanged(&settings, tokio::time::sleep(delay)).await;
        }
    }

    async fn change_contact(&self, settings: &AcmeSettings) -> Result<(), Failure> {
        let session = self.open(settings).await?;
        session.set_contact(&settings.email).await?;
        tracing::info!(email = settings.email, "changed the contact of the ACME account");

        let store = |automation: &mut Automation| {
            if let Some(stored) = session.stored_in(automation) {
                automation.acme_account = StoredAccount { email: Some(settings.email.clone()), ..stored }.text();
            }
        };
        Ok(self.leader.control.change_automation(store).await?)
    }
}

fn external_key(account: &ExternalAccount) -> Result<ExternalAccountKey, Failure> {
    let invalid = |_| Step::Register.failed(Fault::Settings("the key of the external account is not base64url"));
    let key = URL_SAFE_NO_PAD.decode(account.key.0.trim_end_matches('=')).map_err(invalid)?;
    Ok(ExternalAccountKey::new(account.id.clone(), &key))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_stored_account_is_compatible_with_earlier_releases_in_both_directions() {
        let earlier = r#"{"id":"https://ca.test/1","key_pkcs8":"AQID","directory":"https://ca.test/dir"}"#;
        let stored: StoredAccount = serde_json::from_str(earlier).unwrap();
        assert_eq!(stored.key(), [1, 2, 3]);

        let text = StoredAccount { email: Some("ops@example.com".into()), ..stored }.text().unwrap();
        assert!(hoist_toolbox::json::from_str::<AccountCredentials>(&text.0).is_ok());
    }
}
