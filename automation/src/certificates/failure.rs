//! What can go wrong with an order, and what follows from it.

use std::{fmt, time::Duration};

use hoist_manager::control::ControlError;
use hoist_proto::spec::PauseScope;
use hoist_toolbox::chain;
use instant_acme::Problem;

/// The text is stored, and sent in notifications.
const MAX_DETAIL_CHARS: usize = 500;

#[derive(Debug, thiserror::Error)]
#[error("{step} has failed: {fault}")]
pub(super) struct Failure {
    pub step: Step,
    pub fault: Fault,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Step {
    Directory,
    Register,
    Contact,
    Order,
    Poll,
    Prove,
    Finalize,
    Download,
    Consult,
    Store,
}

#[derive(Debug, thiserror::Error)]
pub(super) enum Fault {
    #[error("the authority does not answer: {0}")]
    NoAnswer(String),
    #[error("the authority's answer is not valid ACME: {0}")]
    Unreadable(String),
    /// The authority has refused one request.
    #[error("{0}")]
    Refused(Refusal),
    /// The authority has ended the order.
    #[error("{0}")]
    Invalid(Refusal),
    /// The order cannot lead to a certificate.
    #[error("{0}")]
    Unusable(String),
    #[error("{0}")]
    Settings(&'static str),
    #[error("{0}")]
    Local(String),
}

/// An error of the authority (RFC 8555, section 6.7).
#[derive(Debug, Default)]
pub(super) struct Refusal {
    pub status: u16,
    /// The last part of the problem's type; empty if the response has none, as from a load balancer.
    pub kind: String,
    pub detail: String,
    pub retry_after: Option<Duration>,
    /// Whether the request was for a nonce, which has nothing to do with the step that needed it.
    pub is_of_nonce: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Consequence {
    /// The same step is repeated, and the order is kept.
    Later(PauseScope),
    NewOrder,
    NewAccount,
    /// Nothing is repeated until a user runs `hoist route acme`.
    Never(PauseScope),
}

impl Step {
    pub fn failed(self, fault: impl Into<Fault>) -> Failure {
        Failure { step: self, fault: fault.into() }
    }

    /// Returns for which hosts the step would fail in the same way.
    fn scope(self) -> PauseScope {
        if matches!(self, Self::Directory | Self::Register) { PauseScope::Authority } else { PauseScope::Host }
    }
}

impl Failure {
    pub fn retry_after(&self) -> Option<Duration> {
        match &self.fault {
            Fault::Refused(refusal) => refusal.retry_after,
            _ => None,
        }
    }

    pub fn is_unauthorized(&self) -> bool {
        matches!(&self.fault, Fault::Refused(refusal) if refusal.kind == "unauthorized")
    }

    pub fn consequence(&self, host: &str) -> Consequence {
        match &self.fault {
            Fault::NoAnswer(_) | Fault::Unreadable(_) | Fault::Local(_) => Consequence::Later(self.step.scope()),
            Fault::Refused(refusal) => refusal.consequence(self.step, host),
            Fault::Invalid(refusal) if refusal.rejects_name() => Consequence::Never(PauseScope::Host),
            Fault::Invalid(_) | Fault::Unusable(_) => Consequence::NewOrder,
            Fault::Settings(_) => Consequence::Never(self.step.scope()),
        }
    }
}

impl Refusal {
    fn consequence(&self, step: Step, host: &str) -> Consequence {
        use Consequence::{Later, Never, NewAccount, NewOrder};
        use PauseScope::{Authority, Host, NewOrders};

        let is_limit = self.kind == "rateLimited" || self.status == 429;
        let is_busy = is_limit || (self.status == 503 && self.retry_after.is_some());
        let is_gone = matches!(self.status, 404 | 410);

        match self.kind.as_str() {
            _ if self.is_of_nonce || step == Step::Directory => Later(Authority),
            "externalAccountRequired" | "invalidContact" | "unsupportedContact" | "badSignatureAlgorithm" => {
                Never(step.scope())
            }
            _ if step == Step::Register => Later(Authority),
            "userActionRequired" => Later(NewOrders),
            "accountDoesNotExist" => NewAccount,
            "unauthorized" if self.is_about_closed_account() => NewAccount,
            _ if self.rejects_name() => Never(Host),
            _ if is_busy && self.is_about(host) => Later(Host),
            _ if is_busy && (step == Step::Order || self.status == 429) => Later(NewOrders),
            _ if is_busy || self.status >= 500 => Later(Host),
            // An issued certificate counts against the limits, and may not have reached all of the authority's servers.
            _ if step == Step::Download => Later(Host),
            // The challenge may have been submitted already; the order's status will tell.
            "malformed" if step == Step::Prove && !is_gone => Later(Host),
            "badNonce" | "orderNotReady" | "serverInternal" => Later(Host),
            "" if !is_gone => Later(Host),
            _ => NewOrder,
        }
    }

    fn rejects_name(&self) -> bool {
        matches!(self.kind.as_str(), "rejectedIdentifier" | "unsupportedIdentifier")
    }

    /// ACME has no type for this, and `unauthorized` is also the result of a failed challenge.
    fn is_about_closed_account(&self) -> bool {
        let detail = self.detail.to_lowercase();
        detail.contains("account") && detail.contains("deactivated")
    }

    /// Returns whether the text names a host or its domain. ACME has no other way to tell what a limit applies to.
    fn is_about(&self, host: &str) -> bool {
        let detail = self.detail.to_lowercase();
        let mut words = detail.split_whitespace().map(|word| word.trim_matches(|c: char| !c.is_ascii_alphanumeric()));
        let names_host = |word: &str| word == host || (word.contains('.') && host.ends_with(&format!(".{word}")));

        words.any(names_host)
            || ["exact set", "already issued", "failed authorizations"].iter().any(|text| detail.contains(text))
    }

    fn remedy(&self) -> Option<&'static str> {
        Some(match self.kind.as_str() {
            "caa" => "allow this authority in the domain's CAA records",
            "dns" => "check the host's DNS records",
            "connection" | "incorrectResponse" | "tls" => "check that the host's name leads to port 80 of this cluster",
            "externalAccountRequired" => "bind an account with --eab-id",
            "invalidContact" | "unsupportedContact" => "choose another --email",
            "badSignatureAlgorithm" | "badPublicKey" => "the authority has to accept ECDSA keys with P-256",
            "userActionRequired" => "follow the authority's instructions",
            _ if self.rejects_name() => "correct the host, or use tls: local or a secret",
            _ => return None,
        })
    }
}

impl fmt::Display for Refusal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match http::StatusCode::from_u16(self.status) {
            Ok(status) if self.kind.is_empty() => write!(f, "the authority answers {status}")?,
            Ok(_) => write!(f, "the authority answers {} ({})", self.status, self.kind)?,
            Err(_) => write!(f, "the authority reports the error {:?}", self.kind)?,
        }
        if !self.detail.is_empty() {
            write!(f, ": {}", self.detail)?;
        }
        self.remedy().map_or(Ok(()), |remedy| write!(f, "; {remedy}"))
    }
}

impl fmt::Display for Step {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Directory => "reading the authority's directory",
            Self::Register => "registering an account",
            Self::Contact => "changing the account's contact",
            Self::Order => "placing the order",
            Self::Poll => "checking the order",
            Self::Prove => "proving control of the host",
            Self::Finalize => "finalizing the order",
            Self::Download => "downloading the certificate",
            Self::Consult => "requesting the time for a renewal",
            Self::Store => "storing the result",
        })
    }
}

impl From<Problem> for Refusal {
    fn from(problem: Problem) -> Self {
        let one_line =
            |text: &str| text.chars().take(MAX_DETAIL_CHARS).map(|c| if c.is_control() { ' ' } else { c }).collect();
        let mut kind = problem.r#type;
        let mut details = Vec::from_iter(problem.detail);

        // An order has one name, so a subproblem is the more exact description.
        if let Some(subproblem) = problem.subproblems.into_iter().next() {
            kind = subproblem.r#type.or(kind);
            details.extend(subproblem.identifier.map(|name| name.authorized(false).to_string()));
            details.extend(subproblem.detail);
        }

        Self {
            status: problem.status.unwrap_or_default(),
            kind: one_line(
                kind.as_deref().and_then(|kind| kind.split_once("acme:error:")).map_or("", |(_, last)| last),
            ),
            detail: one_line(&details.join(": ")),
            ..Self::default()
        }
    }
}

impl From<instant_acme::Error> for Fault {
    fn from(error: instant_acme::Error) -> Self {
        match error {
            instant_acme::Error::Api(problem) => Self::Refused(problem.into()),
            instant_acme::Error::Other(other) => match other.downcast::<Self>() {
                Ok(fault) => *fault,
                Err(other) => Self::Unreadable(other.to_string()),
            },
            instant_acme::Error::Json(error) => Self::Unreadable(error.to_string()),
            instant_acme::Error::Str(why) => Self::Unreadable(why.into()),
            other => Self::Local(chain(&other)),
        }
    }
}

impl From<rcgen::Error> for Fault {
    fn from(error: rcgen::Error) -> Self {
        Self::Unusable(chain(&error))
    }
}

impl From<ControlError> for Failure {
    fn from(error: ControlError) -> Self {
        Step::Store.failed(Fault::Local(chain(&error)))
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::{Consequence::*, PauseScope::*, *};

    #[test]
    fn each_refusal_has_its_consequence() {
        for (step, status, kind, detail, expected) in [
            (Step::Directory, 503, "", "", Later(Authority)),
            (Step::Register, 429, "rateLimited", "", Later(Authority)),
            (Step::Register, 400, "invalidContact", "", Never(Authority)),
            (Step::Register, 403, "externalAccountRequired", "", Never(Authority)),
            (Step::Order, 429, "rateLimited", "too many orders, see https://example.com/limits", Later(NewOrders)),
            (Step::Order, 429, "rateLimited", "too many for \"example.com\".", Later(Host)),
            (Step::Order, 429, "rateLimited", "too many for this exact set of names", Later(Host)),
            (Step::Order, 429, "", "", Later(NewOrders)),
            (Step::Order, 500, "serverInternal", "", Later(Host)),
            (Step::Order, 403, "userActionRequired", "", Later(NewOrders)),
            (Step::Order, 400, "rejectedIdentifier", "", Never(Host)),
            (Step::Order, 400, "accountDoesNotExist", "", NewAccount),
            (Step::Poll, 403, "unauthorized", "Account is deactivated", NewAccount),
            (Step::Poll, 404, "malformed", "", NewOrder),
            (Step::Poll, 403, "", "", Later(Host)),
            (Step::Poll, 400, "badNonce", "", Later(Host)),
            (Step::Prove, 403, "unauthorized", "wrong answer", NewOrder),
            (Step::Finalize, 403, "orderNotReady", "", Later(Host)),
            (Step::Finalize, 403, "caa", "", NewOrder),
            (Step::Finalize, 400, "badCSR", "", NewOrder),
            (Step::Download, 503, "rateLimited", "", Later(Host)),
            (Step::Download, 404, "malformed", "", Later(Host)),
        ] {
            let refusal = Refusal { status, kind: kind.into(), detail: detail.into(), ..Refusal::default() };
            assert_eq!(refusal.consequence(step, "shop.example.com"), expected, "{step}: {refusal}");
        }
    }

    #[test]
    fn a_compound_problem_is_described_by_its_part_on_one_line() {
        let part = json!({ "type": "urn:ietf:params:acme:error:dns", "detail": "no\nrecord" });
        let problem = json!({ "type": "urn:ietf:params:acme:error:compound", "status": 400, "subproblems": [part] });
        let refusal = Refusal::from(serde_json::from_value::<Problem>(problem).unwrap());

        assert_eq!(refusal.to_string(), "the authority answers 400 (dns): no record; check the host's DNS records");
    }
}
