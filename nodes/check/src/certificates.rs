//! Certificates and keys in files: whether they match, their validity, their chains and their names.

use std::net::IpAddr;
use std::path::Path;

use http::Uri;
use roadstead_config::{CertificateSource, ClusterCredentials, Config, TlsSettings};
use roadstead_pem::Pair;
use roadstead_server::wiring::listeners;
use roadstead_util::{since_epoch, system_clock};
use rustls::client::verify_server_name;
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::{CertificateError, RootCertStore};
use x509_parser::certificate::X509Certificate;
use x509_parser::extensions::GeneralName;
use x509_parser::prelude::FromDer as _;

use crate::finding::{Checked, Finding, Outcome, failed, warning};

/// Days before a certificate's expiry from which the check warns, as a running server does.
const SOON_DAYS: i64 = 14;

const FILES: &str =
    "name readable PEM files: the certificate with its chain, and the key that it was issued for";

pub(crate) fn check(config: &Config) -> Vec<Finding> {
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
        let identity = gateway.upstream_tls.iter().flat_map(|it| &it.identity);
        findings.extend(identity.map(|(chain, key)| own("gateway.upstreamtls", chain, key)));
    }
    if let Some(cluster) = &config.cluster
        && let Some(ClusterCredentials::Tls(tls)) = &cluster.credentials
    {
        findings.push(own("cluster.tls", &tls.certificate, &tls.key));
    }
    let redis = config.redis.as_ref().and_then(|it| it.tls.as_ref());
    let identity = redis.and_then(|it| it.identity.as_ref());
    findings.extend(identity.map(|(chain, key)| own("redis.tls", chain, key)));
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
    let pair = Pair::read(chain, key).or_else(|error| failed(error, FILES));
    let valid = pair.and_then(|pair| validity(chain, &pair));
    Finding::of(format!("{setting}: certificate"), valid)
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
        let finding = |part, checked| Finding::of(format!("{}: {part}", self.setting), checked);
        if let Some(error) = refusal {
            let detail = roadstead_util::error_chain(error.as_ref());
            return vec![finding("certificate", failed(detail, FILES))];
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
                findings.push(own(self.setting, file, key));
                continue;
            };
            let valid = finding("certificate", validity(file, &pair));
            let is_valid = valid.outcome != Outcome::Failed;
            findings.push(valid);
            if is_valid {
                findings.push(finding("chain", chain(&pair)));
            }
            names.extend(pair.chain.first().into_iter().flat_map(names_of));
            is_covered |= self.host.is_some_and(|host| covers(&pair, host));
        }
        let named = finding("name", self.names(&names, is_covered));
        findings.push(named.excused_if(self.is_behind_proxy));
        findings
    }

    fn names(&self, names: &[String], is_covered: bool) -> Checked {
        let all = names.join(", ");
        match self.host {
            _ if names.is_empty() => failed(
                "the certificate has no subjectAltName, and clients ignore its CN",
                "use a certificate with the registry's name as subjectAltName",
            ),
            None => Ok(format!("valid for {all}")),
            Some(host) if is_covered => Ok(format!("valid for {host} of http.host")),
            Some(host) => failed(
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

fn validity(file: &Path, pair: &Pair) -> Checked {
    let file = file.display();
    let Some(leaf) = pair.chain.first().and_then(parsed) else {
        return failed(format!("{file} has no certificate"), FILES);
    };
    let now = since_epoch(system_clock()()).as_secs().cast_signed();
    let (from, until) = (leaf.validity().not_before, leaf.validity().not_after);
    let until = until.to_datetime();
    let left = time::Duration::seconds(until.unix_timestamp() - now);
    if left.is_negative() {
        return failed(format!("{file} expired on {}", until.date()), "renew it");
    }
    if from.timestamp() > now {
        let detail = format!("{file} is not valid before {from}");
        return failed(detail, "check the clock of this machine");
    }
    let detail = format!("{file} matches its key, and expires on {}", until.date());
    if left.whole_days() < SOON_DAYS {
        return warning(detail, "renew it soon");
    }
    Ok(detail)
}

/// An authority that this machine does not trust is only a warning, since clients may trust it.
fn chain(pair: &Pair) -> Checked {
    const INSTALL: &str =
        "clients need the authority's certificate, for docker as /etc/docker/certs.d/HOST/ca.crt";
    let all: Vec<_> = pair.chain.iter().filter_map(parsed).collect();
    let mut top = all.first();
    for next in all.iter().skip(1) {
        if top.is_some_and(|it| it.issuer() == next.subject()) {
            top = Some(next);
        }
    }
    let issuer = top.map_or_default(|it| it.issuer().to_string());
    let is_complete = top.is_some_and(|it| it.issuer() == it.subject());
    match trusted(&pair.chain) {
        Ok(()) => Ok(format!("leads to {issuer}, which this machine trusts")),
        Err(rustls::Error::InvalidCertificate(
            CertificateError::Expired | CertificateError::ExpiredContext { .. },
        )) => failed(
            "a certificate of the chain has expired",
            "replace the intermediate certificates in the file by the authority's current ones",
        ),
        Err(rustls::Error::InvalidCertificate(
            CertificateError::InvalidPurpose | CertificateError::InvalidPurposeContext { .. },
        )) => failed(
            "the certificate is not for servers",
            "use a certificate with the extended key usage serverAuth",
        ),
        Err(_) if is_complete => {
            let detail =
                format!("ends with the self-signed {issuer}, which this machine does not trust");
            warning(detail, INSTALL)
        }
        Err(_) => warning(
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
    let now = UnixTime::since_unix_epoch(since_epoch(system_clock()()));
    roadstead_http_client::verify_chain(leaf, rest, &roots, now)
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
            let v4 = <[u8; 4]>::try_from(*bytes).map(IpAddr::from);
            let address = v4.or_else(|_other| <[u8; 16]>::try_from(*bytes).map(IpAddr::from));
            address.ok().map(|it| it.to_string())
        }
        _ => None,
    };
    names.filter_map(text).collect()
}
