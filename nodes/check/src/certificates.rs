//! Certificates and keys in files: whether they match, their validity, their chains and their names.

use std::path::Path;
use std::time::Duration;

use http::Uri;
use roadstead_config::{CertificateSource, ClusterCredentials, Config, TlsSettings};
use roadstead_pem::Pair;
use roadstead_server::wiring::listeners;
use roadstead_util::{since_epoch, system_clock};
use rustls::client::{verify_server_cert_signed_by_trust_anchor, verify_server_name};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::{CertificateError, RootCertStore};
use x509_parser::certificate::X509Certificate;
use x509_parser::extensions::GeneralName;
use x509_parser::prelude::FromDer as _;

use crate::finding::{Finding, Outcome};

/// A server warns from the same day on.
const SOON_DAYS: i64 = 14;

const FILES: &str =
    "name readable PEM files: the certificate with its chain, and the key that it was issued for";

pub(crate) async fn check(config: &Config, limit: Duration) -> Vec<Finding> {
    let config = config.clone();
    crate::on_disk("certificates", limit, move || all(&config)).await
}

fn all(config: &Config) -> Vec<Finding> {
    let mut findings = Vec::new();
    let host = https_host(config);
    if let Some(tls) = &config.http.tls {
        let server = TlsServer {
            setting: "http.tls",
            host: host.as_deref(),
            is_behind_proxy: config.gateway.is_some() || config.cluster.is_some(),
        };
        findings.extend(server.check(tls, &[], listeners::tls(&config.http).err()));
    }
    if let Some(gateway) = &config.gateway {
        if let Some(tls) = &gateway.tls {
            let server = TlsServer {
                setting: "gateway.tls",
                host: host.as_deref(),
                is_behind_proxy: false,
            };
            let more = gateway.certificates.iter();
            let more: Vec<_> = more.map(|it| (&*it.certificate, &*it.key)).collect();
            findings.extend(server.check(tls, &more, listeners::gateway_tls(gateway).err()));
        }
        let identity = gateway
            .upstream_tls
            .as_ref()
            .and_then(|it| it.identity.as_ref());
        findings.extend(identity.map(|(chain, key)| own("gateway.upstreamtls", chain, key)));
    }
    let credentials = config
        .cluster
        .as_ref()
        .and_then(|it| it.credentials.as_ref());
    if let Some(ClusterCredentials::Tls(tls)) = credentials {
        findings.push(own("cluster.tls", &tls.certificate, &tls.key));
    }
    let redis = config
        .redis
        .as_ref()
        .and_then(|it| it.tls.as_ref()?.identity.as_ref());
    findings.extend(redis.map(|(chain, key)| own("redis.tls", chain, key)));
    findings
}

/// The host of `http.host`, if clients reach it by HTTPS.
fn https_host(config: &Config) -> Option<String> {
    let url: Uri = config.http.host.as_ref()?.parse().ok()?;
    let host = url.host().filter(|_| url.scheme_str() == Some("https"))?;
    Some(host.trim_matches(['[', ']']).to_ascii_lowercase())
}

/// A certificate that this process shows to other servers.
fn own(setting: &str, chain: &Path, key: &Path) -> Finding {
    match Pair::read(chain, key) {
        Ok(pair) => validity(setting, chain, &pair),
        Err(error) => Finding::failed(format!("{setting}: certificate"), error.to_string(), FILES),
    }
}

/// A port with TLS.
struct TlsServer<'a> {
    setting: &'static str,
    /// The name that clients use.
    host: Option<&'a str>,
    /// A gateway or a balancer may use another name.
    is_behind_proxy: bool,
}

impl TlsServer<'_> {
    /// `refusal` is the error with which the server would not start.
    fn check(
        &self,
        tls: &TlsSettings,
        more: &[(&Path, &Path)],
        refusal: Option<anyhow::Error>,
    ) -> Vec<Finding> {
        let setting = self.setting;
        if let Some(error) = refusal {
            let detail = roadstead_util::error_chain(error.as_ref());
            return vec![Finding::failed(
                format!("{setting}: certificate"),
                detail,
                FILES,
            )];
        }
        let (first, mut names) = match &tls.identity {
            CertificateSource::Files(files) => {
                (Some((&*files.certificate, &*files.key)), Vec::new())
            }
            CertificateSource::LetsEncrypt(acme) => (None, acme.hosts.clone()),
        };
        let mut is_covered = names
            .iter()
            .any(|name| Some(name.to_ascii_lowercase().as_str()) == self.host);
        let mut findings = Vec::new();
        for (file, key) in first.into_iter().chain(more.iter().copied()) {
            let Ok(pair) = Pair::read(file, key) else {
                findings.push(own(setting, file, key));
                continue;
            };
            let valid = validity(setting, file, &pair);
            let is_valid = valid.outcome != Outcome::Failed;
            findings.push(valid);
            if is_valid {
                findings.push(chain(setting, &pair));
            }
            names.extend(pair.chain.first().into_iter().flat_map(names_of));
            is_covered |= self.host.is_some_and(|host| covers(&pair, host));
        }
        findings.push(
            self.names(&names, is_covered)
                .excused_if(self.is_behind_proxy),
        );
        findings
    }

    fn names(&self, names: &[String], is_covered: bool) -> Finding {
        let (name, all) = (format!("{}: name", self.setting), names.join(", "));
        match self.host {
            _ if names.is_empty() => Finding::failed(
                name,
                "the certificate has no subjectAltName, and clients ignore its CN",
                "use a certificate with the registry's name as subjectAltName",
            ),
            None => Finding::passed(name, format!("valid for {all}")),
            Some(host) if is_covered => {
                Finding::passed(name, format!("valid for {host} of http.host"))
            }
            Some(host) => Finding::failed(
                name,
                format!("valid for {all}, not for {host} of http.host"),
                format!(
                    "use a certificate for {host}, or correct http.host; a proxy that has that certificate needs no change"
                ),
            ),
        }
    }
}

fn parsed<'a>(der: &'a CertificateDer<'_>) -> Option<X509Certificate<'a>> {
    Some(X509Certificate::from_der(der).ok()?.1)
}

fn validity(setting: &str, file: &Path, pair: &Pair) -> Finding {
    let (name, file) = (format!("{setting}: certificate"), file.display());
    let Some(leaf) = pair.chain.first().and_then(parsed) else {
        return Finding::failed(name, format!("{file} has no certificate"), FILES);
    };
    let (now, valid) = (
        since_epoch(system_clock()()).as_secs().cast_signed(),
        leaf.validity(),
    );
    let (from, until) = (
        valid.not_before.to_datetime(),
        valid.not_after.to_datetime(),
    );
    let left = time::Duration::seconds(until.unix_timestamp() - now);
    if left.is_negative() {
        return Finding::failed(
            name,
            format!("{file} expired on {}", until.date()),
            "renew it",
        );
    }
    if from.unix_timestamp() > now {
        let detail = format!("{file} is not valid before {}", valid.not_before);
        return Finding::failed(name, detail, "check the clock of this machine");
    }
    let detail = format!("{file} matches its key, and expires on {}", until.date());
    if left.whole_days() < SOON_DAYS {
        return Finding::warning(name, detail, "renew it soon");
    }
    Finding::passed(name, detail)
}

/// Only clients know their authorities: an unknown one is a warning.
fn chain(setting: &str, pair: &Pair) -> Finding {
    const INSTALL: &str =
        "clients need the authority's certificate, for docker as /etc/docker/certs.d/HOST/ca.crt";
    let name = format!("{setting}: chain");
    let all: Vec<_> = pair.chain.iter().filter_map(parsed).collect();
    let mut top = all.first();
    for next in all.iter().skip(1) {
        if top.is_some_and(|it| it.issuer() == next.subject()) {
            top = Some(next);
        }
    }
    let issuer = top.map(|it| it.issuer().to_string()).unwrap_or_default();
    let is_complete = top.is_some_and(|it| it.issuer() == it.subject());
    match trusted(&pair.chain) {
        Ok(()) => Finding::passed(
            name,
            format!("leads to {issuer}, which this machine trusts"),
        ),
        Err(rustls::Error::InvalidCertificate(
            CertificateError::Expired | CertificateError::ExpiredContext { .. },
        )) => Finding::failed(
            name,
            "a certificate of the chain has expired",
            "replace the intermediate certificates in the file by the authority's current ones",
        ),
        Err(rustls::Error::InvalidCertificate(
            CertificateError::InvalidPurpose | CertificateError::InvalidPurposeContext { .. },
        )) => Finding::failed(
            name,
            "the certificate is not for servers",
            "use a certificate with the extended key usage serverAuth",
        ),
        Err(_) if is_complete => {
            let detail =
                format!("ends with the self-signed {issuer}, which this machine does not trust");
            Finding::warning(name, detail, INSTALL)
        }
        Err(_) => Finding::warning(
            name,
            format!("the issuer {issuer} is neither in the file nor trusted by this machine"),
            format!(
                "append the intermediate certificates to the file (fullchain.pem); with a private authority, {INSTALL}"
            ),
        ),
    }
}

fn trusted(chain: &[CertificateDer<'static>]) -> Result<(), rustls::Error> {
    let (leaf, rest) = chain
        .split_first()
        .ok_or(rustls::Error::NoCertificatesPresented)?;
    let mut roots = RootCertStore::empty();
    roadstead_http_client::add_system_certificates(&mut roots);
    let provider = rustls::crypto::aws_lc_rs::default_provider();
    verify_server_cert_signed_by_trust_anchor(
        &ParsedCertificate::try_from(leaf)?,
        &roots,
        rest,
        UnixTime::since_unix_epoch(since_epoch(system_clock()())),
        provider.signature_verification_algorithms.all,
    )
}

fn covers(pair: &Pair, host: &str) -> bool {
    let leaf = pair
        .chain
        .first()
        .and_then(|it| ParsedCertificate::try_from(it).ok());
    let both = leaf.zip(ServerName::try_from(host).ok());
    both.is_some_and(|(leaf, host)| verify_server_name(&leaf, &host).is_ok())
}

/// The DNS names and IP addresses of a certificate.
fn names_of(der: &CertificateDer<'_>) -> Vec<String> {
    let Some(certificate) = parsed(der) else {
        return Vec::new();
    };
    let extension = certificate.subject_alternative_name().ok().flatten();
    let names = extension.iter().flat_map(|it| &it.value.general_names);
    let text = |name: &GeneralName<'_>| match name {
        GeneralName::DNSName(name) => Some((*name).to_owned()),
        GeneralName::IPAddress(bytes) => {
            let v4 = <[u8; 4]>::try_from(*bytes).map(std::net::IpAddr::from);
            let address =
                v4.or_else(|_other| <[u8; 16]>::try_from(*bytes).map(std::net::IpAddr::from));
            address.ok().map(|it| it.to_string())
        }
        _ => None,
    };
    names.filter_map(text).collect()
}
