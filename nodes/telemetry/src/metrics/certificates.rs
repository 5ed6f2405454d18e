//! `roadstead_certificate_*`: expiry and renewal of certificates.

use std::time::SystemTime;

use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;
use roadstead_util::unix_seconds;

use super::labels::{Labels, labels};
use super::registration::{Register as _, gauge_value};

#[derive(Debug, Clone)]
pub struct CertificateMetrics {
    expiry: Family<Labels, Gauge>,
    issued: Counter,
    failed: Counter,
}

impl CertificateMetrics {
    pub(super) fn new(registry: &mut Registry) -> Self {
        Self {
            expiry: registry.add(
                "roadstead_certificate_expiry_timestamp_seconds",
                "When a certificate expires, in seconds since the unix epoch",
            ),
            issued: registry.add(
                "roadstead_certificate_issued",
                "Certificates that this process obtained by ACME",
            ),
            failed: registry.add(
                "roadstead_certificate_failures",
                "Failed certificate orders of this process",
            ),
        }
    }

    /// `name` is the configured file or host.
    pub fn expires(&self, name: &str, at: SystemTime) {
        let expiry = self.expiry.get_or_create(&labels(&[("certificate", name)]));
        expiry.set(gauge_value(unix_seconds(at)));
    }

    pub fn ordered(&self, succeeded: bool) {
        if succeeded {
            &self.issued
        } else {
            &self.failed
        }
        .inc();
    }
}
