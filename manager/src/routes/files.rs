//! The secrets and configs of routes.

use hoist_link::{LinkError, site::SiteCertificate, trusted::check_certificates};
use hoist_proto::spec::{Config, Route, RouteTls, Secret, parse_passwords};
use hoist_store::Tables;

const MAX_PAGE_KIB: usize = 256;

#[derive(Debug, thiserror::Error)]
pub(crate) enum RouteFileError {
    #[error("its {0} no longer exists")]
    Missing(&'static str),
    #[error("the secret of basic_auth: {0}")]
    Passwords(String),
    #[error("{0}")]
    Certificate(LinkError),
    #[error("its certificate is not valid for {0}")]
    WrongHost(String),
    #[error("the secret of verify: {0}")]
    Authority(LinkError),
    #[error("the config of error_pages.{0} is larger than {MAX_PAGE_KIB} KiB")]
    LargePage(&'static str),
    #[error("the config of error_pages.{0} is not text in UTF-8")]
    BinaryPage(&'static str),
}

/// The stored secrets and configs, and those that are about to be written.
#[derive(Clone, Copy)]
pub(crate) struct RouteFiles<'a> {
    pub tables: &'a Tables,
    pub new_secrets: &'a [Secret],
    pub new_configs: &'a [Config],
}

impl<'a> RouteFiles<'a> {
    pub(crate) fn stored(tables: &'a Tables) -> Self {
        Self { tables, new_secrets: &[], new_configs: &[] }
    }

    pub(super) fn secret(self, id: &str) -> Option<&'a Secret> {
        let new = self.new_secrets.iter().find(|secret| secret.id.as_str() == id);
        new.or_else(|| self.tables.secrets().get(&id.parse().ok()?).map(AsRef::as_ref))
    }

    pub(super) fn config(self, id: &str) -> Option<&'a Config> {
        let new = self.new_configs.iter().find(|config| config.id.as_str() == id);
        new.or_else(|| self.tables.configs().get(&id.parse().ok()?).map(AsRef::as_ref))
    }

    /// Checks that the proxy can use the files of a route.
    pub(super) fn check(self, route: &Route) -> Result<(), RouteFileError> {
        let secret = |id: &str| self.secret(id).map(|secret| &secret.data).ok_or(RouteFileError::Missing("secret"));
        if let Some(id) = &route.basic_auth {
            parse_passwords(&String::from_utf8_lossy(secret(id)?)).map_err(RouteFileError::Passwords)?;
        }
        if let Some(verify) = &route.verify {
            check_certificates(secret(&verify.ca)?).map_err(RouteFileError::Authority)?;
        }

        for (page, id) in &route.error_pages {
            let config = self.config(id).ok_or(RouteFileError::Missing("config"))?;
            if config.data.len() > MAX_PAGE_KIB << 10 {
                return Err(RouteFileError::LargePage(page.key()));
            }
            str::from_utf8(&config.data).map_err(|_| RouteFileError::BinaryPage(page.key()))?;
        }

        let RouteTls::Secret(id) = &route.tls else { return Ok(()) };
        let certificate = SiteCertificate::from_pem(secret(id)?).map_err(RouteFileError::Certificate)?;
        match route.hosts().find(|(host, _)| !certificate.covers(host)) {
            Some((host, _)) => Err(RouteFileError::WrongHost(host.clone())),
            None => Ok(()),
        }
    }
}
