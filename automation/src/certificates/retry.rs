//! When the next attempt for a host is due.

use std::time::Duration;

use hoist_proto::{
    clock::{Timestamp, is_pausing},
    spec::{AcmePause, Certificate, PauseEnd, PauseScope},
};
use jiff::SignedDuration;

use super::failure::{Consequence, Failure};

/// The pause after the first order. It grows fivefold, which keeps within the five failures an hour that Let's Encrypt
/// allows.
const FIRST_RETRY_DELAY: SignedDuration = SignedDuration::from_secs(10);
const MAX_RETRY_DELAY: SignedDuration = SignedDuration::from_hours(6);
/// The bounds of the pause before an order is continued, which counts against no limit.
const MIN_CONTINUATION_DELAY: SignedDuration = SignedDuration::from_secs(1);
const MAX_CONTINUATION_DELAY: SignedDuration = SignedDuration::from_mins(10);
/// How long a failure delays other hosts, unless the authority asks for more.
const MAX_SHARED_DELAY: SignedDuration = SignedDuration::from_mins(1);
/// From this age on, an unfinished order is reported as a problem.
const SLOW_ORDER_AGE: SignedDuration = SignedDuration::from_mins(15);
/// The bounds of the age at which an unfinished order is replaced.
const MIN_ORDER_LIFETIME: SignedDuration = SignedDuration::from_hours(1);
pub(super) const MAX_ORDER_LIFETIME: SignedDuration = SignedDuration::from_hours(48);

pub(super) fn is_waiting(record: &Certificate, now: Timestamp) -> bool {
    record.active_pause(now).is_some()
        || record.retry_at.is_some_and(|at| is_pausing(at, MAX_RETRY_DELAY.unsigned_abs(), now))
}

/// Returns whether an order has taken so long that another one should get the time that is left.
pub(super) fn is_order_overdue(record: &Certificate, now: Timestamp) -> bool {
    let lifetime = time_left(record, now).unwrap_or(MAX_ORDER_LIFETIME).clamp(MIN_ORDER_LIFETIME, MAX_ORDER_LIFETIME);
    record.order.as_ref().is_some_and(|order| now.duration_since(order.created) > lifetime)
}

pub(super) fn backoff(attempts: u32) -> SignedDuration {
    FIRST_RETRY_DELAY.saturating_mul(5_i32.saturating_pow(attempts.saturating_sub(1))).min(MAX_RETRY_DELAY)
}

/// Returns the pause after an attempt. It leaves time for several more before the present certificate expires.
pub(super) fn delay(record: &Certificate, now: Timestamp) -> SignedDuration {
    let delay = match &record.order {
        Some(order) => (now.duration_since(order.created) / 4).clamp(MIN_CONTINUATION_DELAY, MAX_CONTINUATION_DELAY),
        None => backoff(record.attempts),
    };
    time_left(record, now).map_or(delay, |left| delay.min((left / 4).max(FIRST_RETRY_DELAY)))
}

pub(super) fn note_failure(record: &mut Certificate, failure: &Failure, now: Timestamp) {
    let delay = delay(record, now);
    let requested = failure.retry_after().map(|delay| PauseEnd::Requested(now + delay));
    let end = requested.unwrap_or(PauseEnd::Backoff(now + delay.min(MAX_SHARED_DELAY)));

    let (scope, end) = match failure.consequence(&record.host) {
        // What has worked before may be refused by mistake, and a certificate must not expire because of that.
        Consequence::Never(scope) if record.acme_certificate().is_none() => (scope, PauseEnd::Never),
        Consequence::Never(scope) | Consequence::Later(scope) => (scope, end),
        Consequence::NewOrder | Consequence::NewAccount => (PauseScope::Host, end),
    };

    record.retry_at = Some(now + delay);
    record.error = Some(failure.to_string());
    record.pause = Some(AcmePause { scope, end, reason: failure.to_string() });
}

/// Notes that the authority is still working on the order, and wants no request about it for `requested`.
pub(super) fn note_unfinished(record: &mut Certificate, requested: Duration, now: Timestamp) {
    let Some(created) = record.order.as_ref().map(|order| order.created) else { return };
    let reason = format!("the authority has not finished the order of {created:.0}");
    let end = now + requested;

    record.retry_at = Some(now + delay(record, now));
    record.error = (end.duration_since(created) > SLOW_ORDER_AGE).then(|| reason.clone());
    record.pause = Some(AcmePause { scope: PauseScope::Host, end: PauseEnd::Requested(end), reason });
}

fn time_left(record: &Certificate, now: Timestamp) -> Option<SignedDuration> {
    record.acme_certificate().map(|issued| issued.expires.duration_since(now)).filter(|left| left.is_positive())
}

#[cfg(test)]
mod tests {
    use hoist_proto::spec::{AcmeOrder, CertificateIssuer, IssuedCertificate, ProofStage, SecretText};

    use super::{
        super::failure::{Fault, Refusal, Step},
        *,
    };

    fn hour(number: i64) -> Timestamp {
        Timestamp::UNIX_EPOCH + SignedDuration::from_hours(number)
    }

    fn valid_until(expires: Timestamp) -> Option<IssuedCertificate> {
        let issuer = CertificateIssuer::Acme(String::new());
        Some(IssuedCertificate { pem: SecretText::default(), issuer, expires, renew_at: hour(0) })
    }

    fn refuse(record: &mut Certificate, kind: &str, retry_after: Option<Duration>) {
        let refusal = Refusal { kind: kind.into(), retry_after, ..Refusal::default() };
        note_failure(record, &Step::Order.failed(Fault::Refused(refusal)), hour(0));
    }

    #[test]
    fn failed_orders_are_repeated_less_and_less_often() {
        let seconds = |attempts| delay(&Certificate { attempts, ..Certificate::new("a") }, hour(0)).as_secs();
        assert_eq!([1, 2, 3, 4, 5, 6, u32::MAX].map(seconds), [10, 50, 250, 1250, 6250, 21_600, 21_600]);
    }

    #[test]
    fn an_order_does_not_wait_for_a_clock_that_was_far_ahead() {
        let waits = |hours| is_waiting(&Certificate { retry_at: Some(hour(hours)), ..Certificate::new("a") }, hour(0));
        assert_eq!([0, 6, 7].map(waits), [false, true, false]);
    }

    #[test]
    fn retry_after_may_exceed_the_longest_backoff() {
        let mut record = Certificate::new("a");
        refuse(&mut record, "rateLimited", Some(Duration::from_hours(100)));
        assert_eq!([0, 99, 100].map(|at| is_waiting(&record, hour(at))), [true, true, false]);
    }

    #[test]
    fn a_rejected_name_is_only_ordered_again_if_it_has_a_certificate() {
        for (issued, waits) in [(None, true), (valid_until(hour(500)), false)] {
            let mut record = Certificate { issued, ..Certificate::new("a") };
            refuse(&mut record, "rejectedIdentifier", None);
            assert_eq!(is_waiting(&record, hour(400)), waits);
        }
    }

    #[test]
    fn a_slow_order_is_reported_and_then_replaced_before_the_certificate_expires() {
        let order = AcmeOrder {
            url: String::new(),
            account: String::new(),
            key: SecretText::default(),
            created: hour(0),
            proof: ProofStage::Submitted,
            dns_command: None,
            dns_value: None,
        };
        let mut record = Certificate { order: Some(order), ..Certificate::new("a") };

        note_unfinished(&mut record, Duration::from_mins(5), hour(0));
        assert_eq!(record.error, None);
        note_unfinished(&mut record, Duration::ZERO, hour(1));
        assert!(record.error.is_some());

        assert_eq!([48, 49].map(|at| is_order_overdue(&record, hour(at))), [false, true]);
        record.issued = valid_until(hour(20));
        assert_eq!([10, 11].map(|at| is_order_overdue(&record, hour(at))), [false, true]);
    }
}
