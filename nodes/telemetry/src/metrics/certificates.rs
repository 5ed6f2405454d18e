//! `roadstead_certificate_*`: expiry and renewal of certificates.

use std::time::SystemTime;

use roadstead_util::unix_seconds;

use super::registration::{Counter, Gauges, metric_group, set};

metric_group! {
    #[derive(Debug, Clone)]
    pub struct CertificateMetrics {
        expiry: Gauges = "roadstead_certificate_expiry_timestamp_seconds",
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
        set(&self.expiry, &[("certificate", name)], unix_seconds(at));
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
