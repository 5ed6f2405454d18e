//! `roadstead_certificate_*`: expiry and renewal of certificates.

use std::time::SystemTime;

use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use roadstead_util::unix_seconds;

use super::labels::{Labels, labels};
use super::registration::{gauge_value, metric_group};

metric_group! {
    #[derive(Debug, Clone)]
    pub struct CertificateMetrics {
        expiry: Family<Labels, Gauge> = "roadstead_certificate_expiry_timestamp_seconds",
            "When a certificate expires, in seconds since the unix epoch";
        issued: Counter = "roadstead_certificate_issued",
            "Certificates that this process obtained by ACME";
        failed: Counter = "roadstead_certificate_failures",
            "Failed certificate orders of this process";
    }
}

impl CertificateMetrics {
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
