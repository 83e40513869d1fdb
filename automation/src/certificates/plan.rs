//! Decides what is to be done next for a host.

use hoist_manager::control::CertificateNeeds;
use hoist_proto::{
    clock::Timestamp,
    spec::{
        AcmeSettings, Certificate, CertificateIssuer, IssuedCertificate, PauseEnd, PauseScope, RouteTls, SecretText,
    },
};

use super::{renewal::Consultations, retry};

#[derive(Debug, PartialEq)]
pub(super) enum Work {
    IssueLocally,
    /// Places or continues an order.
    Order(AcmeSettings),
    /// Asks the authority when it wants the certificate to be renewed.
    Consult(AcmeSettings, IssuedCertificate),
    DiscardOrder,
    SetSpare(Option<SecretText>),
    /// Removes an expired certificate that is not renewed, so that it cannot displace a wildcard's.
    DropExpired,
    RemoveRecord,
}

impl Work {
    pub fn needs_authority(&self) -> bool {
        matches!(self, Self::Order(_) | Self::Consult(..))
    }
}

pub(super) struct Planner<'a> {
    pub needs: &'a CertificateNeeds,
    pub settings: Option<AcmeSettings>,
    pub consultations: &'a Consultations,
    pub widest_pause: Option<PauseScope>,
    /// Whether all managers know the fields of 0.10.
    pub stores_everything: bool,
    /// Whether the nodes have had time to report the hosts of their plain containers to this leader.
    pub knows_all_hosts: bool,
    pub now: Timestamp,
}

impl Planner<'_> {
    pub fn next(&self, record: &Certificate) -> Option<Work> {
        let spare = self.needs.spares.get(&record.host);
        if self.stores_everything && spare != record.spare.as_ref() && (spare.is_some() || self.knows_all_hosts) {
            return Some(Work::SetSpare(spare.cloned()));
        }

        if self.needs.ordered.contains(&record.host) {
            self.at_authority(record)
        } else if self.needs_local_certificate(record) {
            Some(Work::IssueLocally)
        } else {
            self.cleanup(record).filter(|_| self.knows_all_hosts)
        }
    }

    fn at_authority(&self, record: &Certificate) -> Option<Work> {
        let settings = self.settings.as_ref().filter(|_| self.widest_pause != Some(PauseScope::Authority))?;
        let issuer = CertificateIssuer::Acme(settings.directory.clone());

        if let Some(issued) =
            record.issued.as_ref().filter(|issued| issued.issuer == issuer && issued.renew_at > self.now)
        {
            return self.consultations.is_due(&record.host).then(|| Work::Consult(settings.clone(), issued.clone()));
        }

        let is_held = record.order.is_none() && self.widest_pause == Some(PauseScope::NewOrders);
        (!is_held && !retry::is_waiting(record, self.now)).then(|| Work::Order(settings.clone()))
    }

    fn needs_local_certificate(&self, record: &Certificate) -> bool {
        // Older managers have one place for both kinds, and the authority's certificate is the one that is hard to get.
        let has_place =
            self.stores_everything || record.acme_certificate().is_none_or(|issued| issued.expires <= self.now);

        self.needs.hosts.get(&record.host) == Some(&RouteTls::Local)
            && record.local_certificate().is_none_or(|issued| issued.renew_at <= self.now)
            && has_place
    }

    /// Keeps valid certificates and recent orders, because their routes may come back.
    fn cleanup(&self, record: &Certificate) -> Option<Work> {
        if let Some(order) = &record.order {
            let is_old = self.now.duration_since(order.created) > retry::MAX_ORDER_LIFETIME;
            return (is_old || order.dns_value.is_some() || self.settings.is_none()).then_some(Work::DiscardOrder);
        }
        if self.settings.is_some() && record.acme_certificate().is_some_and(|issued| issued.expires <= self.now) {
            return Some(Work::DropExpired);
        }

        let mut ends = record.issued.iter().chain(&record.local).map(|issued| issued.expires).chain(record.retry_at);
        let is_useful = self.needs.hosts.contains_key(&record.host)
            || ends.any(|end| end > self.now)
            || record.spare.is_some()
            || record.active_pause(self.now).is_some_and(|pause| pause.end != PauseEnd::Never);
        (!is_useful).then_some(Work::RemoveRecord)
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use hoist_proto::spec::AcmePause;

    use super::*;

    fn next(record: &Certificate, stores_everything: bool) -> Option<Work> {
        let planner = Planner {
            needs: &CertificateNeeds {
                hosts: [("local".into(), RouteTls::Local)].into(),
                ..CertificateNeeds::default()
            },
            settings: None,
            consultations: &Consultations::default(),
            widest_pause: None,
            stores_everything,
            knows_all_hosts: true,
            now: Timestamp::UNIX_EPOCH,
        };
        planner.next(record)
    }

    #[test]
    fn a_local_certificate_does_not_displace_an_ordered_one_beside_older_managers() {
        let issuer = CertificateIssuer::Acme(String::new());
        let issued =
            IssuedCertificate { pem: SecretText::default(), issuer, expires: Timestamp::MAX, renew_at: Timestamp::MAX };
        let record = Certificate { issued: Some(issued), ..Certificate::new("local") };

        assert_eq!(next(&record, false), None);
        assert_eq!(next(&record, true), Some(Work::IssueLocally));
        assert_eq!(next(&Certificate::new("local"), false), Some(Work::IssueLocally));
    }

    #[test]
    fn a_removed_host_keeps_its_pause_but_not_the_copy_of_its_secret() {
        let end = PauseEnd::Requested(Timestamp::UNIX_EPOCH + Duration::from_secs(60));
        let pause = Some(AcmePause { scope: PauseScope::NewOrders, end, reason: String::new() });
        let gone = Certificate::new("*.gone");

        assert_eq!(next(&gone, true), Some(Work::RemoveRecord));
        assert_eq!(next(&Certificate { pause, ..gone.clone() }, true), None);
        assert_eq!(next(&Certificate { spare: Some(SecretText::default()), ..gone }, true), Some(Work::SetSpare(None)));
    }
}
