//! The section `letsencrypt`.

use std::path::PathBuf;

use anyhow::{Context as _, Result};
use roadstead_config::{
    CertificateSource, ClusterCredentials, ClusterSettings, HostPort, LetsEncryptSettings, Secret,
    TlsSettings,
};

/// Fails if no certificate can be ordered with these settings. Returns the address for challenges, if there is one.
pub fn validate<'a>(
    setting: &'static str,
    tls: Option<&'a TlsSettings>,
    cluster: Option<&ClusterSettings>,
) -> Result<Option<&'a HostPort>> {
    let Some(CertificateSource::LetsEncrypt(settings)) = tls.map(|it| &it.identity) else {
        return Ok(None);
    };
    match cluster {
        Some(cluster) => secret(setting, settings, cluster).map(drop),
        None => cache(setting, settings).map(drop),
    }?;
    if let Some(account) = &settings.external_account {
        roadstead_acme::external_key(account).context(setting)?;
    }
    Ok(settings.challenge_addr.as_ref())
}

/// The place of account and certificate outside a cluster.
pub fn cache(setting: &str, settings: &LetsEncryptSettings) -> Result<PathBuf> {
    settings.cache.clone().with_context(|| {
        format!("{setting}.cachefile is missing from the configuration; write a directory, as in /var/lib/roadstead/acme")
    })
}

/// The secret that encrypts them in a cluster.
pub fn secret<'a>(
    setting: &str,
    settings: &'a LetsEncryptSettings,
    cluster: &'a ClusterSettings,
) -> Result<&'a Secret> {
    let shared = match &cluster.credentials {
        Some(ClusterCredentials::Secret(secret)) => Some(secret),
        Some(ClusterCredentials::Tls(_)) | None => None,
    };
    settings.encryption_key.as_ref().or(shared).with_context(|| {
        format!("{setting}.encryptionkey is missing from the configuration; write the same for all processes (openssl rand -base64 32)")
    })
}
