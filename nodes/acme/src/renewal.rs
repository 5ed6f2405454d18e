//! The times of orders, renewals and refreshes. Pure functions, so that tests can cover years.

use std::time::Duration;

use crate::document::{AcmeDocument, IssuedCertificate};

/// In seconds, after the first failure. Each further one triples it: five attempts in the first hour, as many as Let's
/// Encrypt allows for a name.
const FIRST_PAUSE: u64 = 30;
const LONGEST_PAUSE: u64 = 6 * 3600;

/// In seconds, after the authority's rate limit was reached.
pub(crate) const LIMITED_PAUSE: u64 = 3600;

/// Between two refreshes of the state: within this time, a process serves a new certificate and responds to challenges. In a
/// cluster each refresh is a log entry, and a process counts as live for 20 s after one: enough for three.
pub(crate) const REFRESH_INTERVAL: Duration = Duration::from_secs(6);

/// While a process orders, since it waits for the others.
const ORDERING_REFRESH_INTERVAL: Duration = Duration::from_secs(1);

/// While the certificate is valid for long. All processes know from the state when its renewal begins, and refresh more often
/// from [`ACTIVE_BEFORE_RENEWAL`] on.
pub(crate) const IDLE_REFRESH_INTERVAL: Duration = Duration::from_mins(5);
const ACTIVE_BEFORE_RENEWAL: Duration = Duration::from_mins(10);

/// In seconds. An earlier renewal than planned begins after this time, when all processes know of it.
const NOTICE: u64 = IDLE_REFRESH_INTERVAL.as_secs() + 60;

/// Until the next refresh.
pub(crate) fn refresh_after(document: &AcmeDocument, hosts: &[String], now: u64) -> Duration {
    if document.under_way {
        return ORDERING_REFRESH_INTERVAL;
    }
    let renew_at = planned(document, hosts);
    let quiet =
        Duration::from_secs(renew_at.saturating_sub(now)).saturating_sub(ACTIVE_BEFORE_RENEWAL);
    if document.order.is_some() {
        REFRESH_INTERVAL
    } else {
        quiet.clamp(REFRESH_INTERVAL, IDLE_REFRESH_INTERVAL)
    }
}

/// Whether to order a certificate now, or to continue an order.
pub(crate) fn is_due(document: &AcmeDocument, hosts: &[String], now: u64) -> bool {
    // A clock that was wrong when this was written must not stop renewals for years.
    let held_back = document.not_before > now && document.not_before <= now + 2 * LONGEST_PAUSE;
    if document.order.is_some() && document.under_way {
        // The process that worked on it is gone.
        return true;
    }
    !held_back && (document.order.is_some() || now >= planned(document, hosts))
}

/// The time of the renewal; 0 without a certificate of this authority for these names.
pub(crate) fn planned(document: &AcmeDocument, hosts: &[String]) -> u64 {
    let current = document.certificate.as_ref().filter(|it| it.is_for(hosts));
    current.map_or(0, |certificate| certificate.renew_at)
}

/// Seconds to the next order after so many failed attempts. `random` is uniform over all values.
pub(crate) fn pause(tries: u32, random: u32) -> u64 {
    let exponent = tries.saturating_sub(1).min(20);
    let pause = FIRST_PAUSE.saturating_mul(3u64.saturating_pow(exponent));
    let pause = pause.min(LONGEST_PAUSE);
    pause + share(pause / 10, random)
}

/// When to renew a certificate: after two thirds of its life, and a random time, since many are issued together.
pub(crate) fn renew_at(certificate: &IssuedCertificate, random: u32) -> u64 {
    let life = certificate.not_after.saturating_sub(certificate.not_before);
    certificate.not_before + life / 3 * 2 + share(life / 30, random)
}

/// A new time to renew, if the planned one is outside the window that the authority suggests: random within the window, and
/// never in the last tenth of the certificate's life.
pub(crate) fn suggested(
    certificate: &IssuedCertificate,
    (start, end): (u64, u64),
    now: u64,
    random: u32,
) -> Option<u64> {
    let life = certificate.not_after.saturating_sub(certificate.not_before);
    let latest = certificate.not_after.saturating_sub(life / 10);
    let (start, end) = (start.min(latest), end.min(latest));
    if start > end || (start..=end).contains(&certificate.renew_at) {
        return None;
    }
    let earliest = now.saturating_add(NOTICE).min(certificate.renew_at);
    Some((start + share(end - start, random)).max(earliest))
}

/// A random part of `whole`.
pub(crate) fn share(whole: u64, random: u32) -> u64 {
    let part = u128::from(whole) * u128::from(random) / u128::from(u32::MAX);
    u64::try_from(part).unwrap_or(whole)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::document::PendingOrder;

    const DAY: u64 = 24 * 3600;

    fn hosts() -> Vec<String> {
        vec!["a.example".to_owned()]
    }

    /// A certificate of ninety days from day 1000 on.
    fn certificate() -> IssuedCertificate {
        let key = rcgen::KeyPair::generate().unwrap();
        let params = rcgen::CertificateParams::new(hosts()).unwrap();
        let chain = params.self_signed(&key).unwrap().pem();
        let mut certificate = IssuedCertificate::of(chain, key.serialize_pem()).unwrap();
        certificate.not_before = 1000 * DAY;
        certificate.not_after = 1090 * DAY;
        certificate.renew_at = renew_at(&certificate, 0);
        certificate
    }

    #[test]
    fn a_certificate_is_renewed_after_two_thirds_of_its_life() {
        let mut certificate = certificate();
        assert_eq!(certificate.renew_at, 1060 * DAY);
        assert_eq!(renew_at(&certificate, u32::MAX), 1063 * DAY);
        certificate.not_after = certificate.not_before;
        assert_eq!(renew_at(&certificate, u32::MAX), 1000 * DAY);
    }

    #[test]
    fn the_authority_may_move_the_renewal_but_not_to_the_last_moment() {
        let mut certificate = certificate();
        let now = 1010 * DAY;
        let suggested =
            |certificate: &_, window, random| suggested(certificate, window, now, random);
        let window = (1070 * DAY, 1072 * DAY);
        assert_eq!(suggested(&certificate, window, 0), Some(1070 * DAY));
        assert_eq!(suggested(&certificate, window, u32::MAX), Some(1072 * DAY));
        certificate.renew_at = 1071 * DAY;
        assert_eq!(suggested(&certificate, window, 0), None, "it is within");
        let past = (DAY, 2 * DAY);
        let others_know = Some(now + NOTICE);
        assert_eq!(suggested(&certificate, past, u32::MAX), others_know);
        let late = (2000 * DAY, 3000 * DAY);
        assert_eq!(suggested(&certificate, late, 9), Some(1081 * DAY));
        assert_eq!(suggested(&certificate, (5, 4), 9), None);
        certificate.renew_at = now + 7;
        let soon = Some(certificate.renew_at);
        assert_eq!(suggested(&certificate, past, 0), soon, "all are there");
    }

    #[test]
    fn processes_refresh_often_only_around_a_renewal() {
        let mut document = AcmeDocument::default();
        let after = |document: &AcmeDocument, now| refresh_after(document, &hosts(), now);
        assert_eq!(
            after(&document, 1000 * DAY),
            REFRESH_INTERVAL,
            "there is none"
        );
        document.certificate = Some(certificate());
        let renew_at = 1060 * DAY;
        assert_eq!(after(&document, renew_at - DAY), IDLE_REFRESH_INTERVAL);
        assert_eq!(after(&document, renew_at - 700), Duration::from_secs(100));
        assert_eq!(after(&document, renew_at - 600), REFRESH_INTERVAL);
        assert_eq!(
            after(&document, renew_at + DAY),
            REFRESH_INTERVAL,
            "it failed"
        );
        document.under_way = true;
        assert_eq!(after(&document, renew_at - DAY), ORDERING_REFRESH_INTERVAL);
    }

    #[test]
    fn a_certificate_is_ordered_only_when_it_is_due() {
        let mut document = AcmeDocument::default();
        assert!(is_due(&document, &hosts(), 0), "there is none");
        document.certificate = Some(certificate());
        assert!(!is_due(&document, &hosts(), 1060 * DAY - 1));
        assert!(is_due(&document, &hosts(), 1060 * DAY));
        let others = ["a.example".to_owned(), "b.example".to_owned()];
        assert!(is_due(&document, &others, 1001 * DAY), "another name");
    }

    #[test]
    fn a_failed_order_waits_and_an_interrupted_one_continues_at_once() {
        let now = 1000 * DAY;
        let mut document = AcmeDocument {
            not_before: now + 1,
            under_way: true,
            ..AcmeDocument::default()
        };
        assert!(
            !is_due(&document, &hosts(), now),
            "it may have been ordered"
        );
        document.order = Some(PendingOrder {
            url: "https://ca/order/1".to_owned(),
            hosts: hosts(),
            key: String::new(),
        });
        assert!(is_due(&document, &hosts(), now));
        document.under_way = false;
        assert!(!is_due(&document, &hosts(), now), "it failed");
        assert!(is_due(&document, &hosts(), now + 1));
        document.not_before = now + 1000 * DAY;
        assert!(is_due(&document, &hosts(), now), "the clock was wrong then");
    }

    #[test]
    fn pauses_grow_to_six_hours_with_jitter() {
        let pauses: Vec<u64> = (1..=8).map(|tries| pause(tries, 0)).collect();
        assert_eq!(pauses, [30, 90, 270, 810, 2430, 7290, 21600, 21600]);
        assert_eq!(pause(u32::MAX, u32::MAX), 21600 + 2160);
        let first_hour = pauses.iter().scan(0, |at, pause| {
            *at += pause;
            Some(*at)
        });
        assert_eq!(
            first_hour.filter(|at| *at < 3600).count(),
            4,
            "after the first try"
        );
    }
}
