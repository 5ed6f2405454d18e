//! The state of a gateway, which it sends to each node with its health checks. It is signed like a receipt, since health
//! checks have no credentials.

use std::time::{Duration, SystemTime};

use hmac::{Hmac, Mac as _};
use http::{HeaderName, HeaderValue};
use roadstead_util::{hex, unix_seconds};
use sha2::Sha256;

use super::{ReceiptKey, VALIDITY, bytes};

/// The header of a report: its fields and their signature, separated by semicolons.
pub const GATEWAY_REPORT: HeaderName = HeaderName::from_static("x-roadstead-gateway");

/// With a report and this type in `Accept`, a gateway asks a node for its copy of the encrypted ACME state.
pub const ACME_STATE_TYPE: &str = "application/vnd.roadstead.acme-state";

/// The signed bytes of a receipt begin with a digit.
const PURPOSE: &[u8] = b"gateway report 1\n";

/// Enough for the longest host name. Nodes keep reports in memory.
const MAX_BYTES: usize = 1024;

/// The state of a gateway.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct GatewayReport {
    pub name: String,
    pub version: String,
    pub is_draining: bool,
    /// The nodes that pass the gateway's health checks, and all that it knows.
    pub healthy_nodes: usize,
    pub nodes: usize,
    /// The time between two reports, in whole seconds.
    pub interval: Duration,
}

impl GatewayReport {
    /// `None` if the name cannot be sent in a header.
    pub fn write(&self, key: &ReceiptKey, now: SystemTime) -> Option<HeaderValue> {
        let text = format!(
            "{};{};{};{};{};{};{}",
            unix_seconds(now),
            self.name,
            self.version,
            self.is_draining,
            self.healthy_nodes,
            self.nodes,
            self.interval.as_secs()
        );
        let signed = |text: String, key: &Hmac<Sha256>| {
            format!("{text};{}", hex(&mac(key, &text).finalize().into_bytes()))
        };
        // To a node with the previous secret alone, the signature of the new one is a further field.
        let text = key.new.iter().fold(text, signed);
        HeaderValue::try_from(signed(text, &key.oldest)).ok()
    }

    /// A recent report with a valid signature. Further fields of later releases are ignored.
    pub fn read(value: &HeaderValue, key: &ReceiptKey, now: SystemTime) -> Option<Self> {
        let value = value.to_str().ok().filter(|text| text.len() <= MAX_BYTES)?;
        let (without_last, _) = value.rsplit_once(';')?;
        let text = verified(value, key).or_else(|| verified(without_last, key))?;
        let mut fields = text.split(';');
        if unix_seconds(now).abs_diff(fields.next()?.parse().ok()?) > VALIDITY.as_secs() {
            return None;
        }
        Some(Self {
            name: fields.next()?.to_owned(),
            version: fields.next()?.to_owned(),
            is_draining: fields.next()?.parse().ok()?,
            healthy_nodes: fields.next()?.parse().ok()?,
            nodes: fields.next()?.parse().ok()?,
            interval: Duration::from_secs(fields.next()?.parse().ok()?),
        })
    }
}

/// The fields before the last one, if that is their signature.
fn verified<'a>(value: &'a str, key: &ReceiptKey) -> Option<&'a str> {
    let (text, signature) = value.rsplit_once(';')?;
    let signature = bytes(signature)?;
    let mut macs = key.keys().map(|key| mac(key, text));
    macs.any(|mac| mac.verify_slice(&signature).is_ok())
        .then_some(text)
}

fn mac(key: &Hmac<Sha256>, text: &str) -> Hmac<Sha256> {
    key.clone().chain_update(PURPOSE).chain_update(text)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_report_is_frozen_and_valid_only_with_its_key_for_a_minute() {
        let report = GatewayReport {
            name: "a:443".to_owned(),
            version: "1.2.3".to_owned(),
            is_draining: false,
            healthy_nodes: 2,
            nodes: 3,
            interval: Duration::from_secs(5),
        };
        let (key, now) = (ReceiptKey::of(b"secret"), SystemTime::UNIX_EPOCH);
        let value = report.write(&key, now).unwrap();
        assert_eq!(
            value,
            "0;a:443;1.2.3;false;2;3;5;39ce997a50e8b8815c2b4312ab7fd10745008817f71821a4da959d4cc97c3b86"
        );
        let read = GatewayReport::read(&value, &key, now);
        assert_eq!(read.as_ref(), Some(&report));
        assert_eq!(GatewayReport::read(&value, &key, now + VALIDITY * 2), None);
        let other = ReceiptKey::of(b"other");
        assert_eq!(GatewayReport::read(&value, &other, now), None);

        let both = ReceiptKey::changing(b"secret", Some(b"other"));
        let twice = report.write(&both, now).unwrap();
        assert!(twice.as_bytes().starts_with(value.as_bytes()));
        for (value, key) in [(&twice, &key), (&twice, &other), (&value, &both)] {
            assert_eq!(GatewayReport::read(value, key, now).as_ref(), Some(&report));
        }
        let third = ReceiptKey::of(b"third");
        assert_eq!(GatewayReport::read(&twice, &third, now), None);
    }
}
