//! Warnings before a certificate expires.

use std::time::{Duration, SystemTime};

use super::TlsOptions;
use roadstead_util::TimeFormat;

/// Ninety-day certificates are renewed thirty days before they expire: with fourteen days left, the renewal has failed.
const SOON: Duration = Duration::from_hours(14 * 24);

/// The time that a certificate has left.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Expiry {
    Later,
    Soon,
    Expired,
}

impl Expiry {
    /// Without a certificate, nothing expires.
    pub(super) fn of(not_after: Option<SystemTime>, now: SystemTime) -> Self {
        match not_after.map(|not_after| not_after.duration_since(now)) {
            Some(Err(_is_past)) => Self::Expired,
            Some(Ok(left)) if left < SOON => Self::Soon,
            Some(Ok(_)) | None => Self::Later,
        }
    }

    /// A certificate from ACME causes no warning before it expires: it may be valid for a few days only, and a failed
    /// renewal is logged where it is ordered.
    pub(super) fn log(self, options: &TlsOptions, not_after: Option<SystemTime>) {
        let Some(not_after) = not_after else { return };
        let certificate = options.certificate().display();
        let not_after = TimeFormat::Exact.of(not_after);
        match self {
            Self::Later => {}
            Self::Soon if options.supplied.is_some() => {}
            Self::Soon => {
                tracing::warn!(%certificate, not_after, "the certificate expires soon: renew it");
            }
            Self::Expired => {
                tracing::warn!(%certificate, not_after, "the certificate has expired: clients reject it");
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn certificates_expire_soon_with_less_than_two_weeks_left() {
        let now = SystemTime::UNIX_EPOCH + Duration::from_secs(1 << 30);
        let second = Duration::from_secs(1);
        assert_eq!(Expiry::of(Some(now + SOON), now), Expiry::Later);
        assert_eq!(Expiry::of(Some(now + SOON - second), now), Expiry::Soon);
        assert_eq!(Expiry::of(Some(now), now), Expiry::Soon);
        assert_eq!(Expiry::of(Some(now - second), now), Expiry::Expired);
    }
}
