//! Receipts: when a request reached the cluster. A gateway may send a request to another node much later, such as the
//! rest of a long download or the next chunk of an upload. The client's credential was valid then, and may have expired
//! since.
//!
//! A receipt proves the time, and nothing else: the node verifies the credential itself, as of that time. The signature
//! covers the method, the target (repository, digest or session) and the credential, with a key derived from a secret
//! that gateways and nodes share. If any of these differs, or the receipt is older than a minute, the node verifies the
//! credential as of now.

mod gateway_report;
pub(crate) mod node_proof;

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use hmac::{Hmac, KeyInit as _, Mac as _};
use http::header::AUTHORIZATION;
use http::{HeaderMap, HeaderName, HeaderValue, Method};
use roadstead_util::{hex, unix_seconds};
use sha2::Sha256;

pub use gateway_report::{ACME_STATE_TYPE, GATEWAY_REPORT, GatewayReport};

/// The header of a receipt.
pub const RECEIPT: HeaderName = HeaderName::from_static("x-roadstead-receipt");

/// While the secret is changed, [`RECEIPT`] is signed with the previous one, and this header with the new one. Nodes
/// refuse two values of one header.
pub const NEW_SECRET_RECEIPT: HeaderName = HeaderName::from_static("x-roadstead-receipt-new");

/// The prefix of the signed bytes, which rules out signatures made for other purposes.
const PURPOSE: &[u8] = b"roadstead receipt 1\n";

/// The validity of a signed receipt, and the allowed clock difference between gateway and node.
const VALIDITY: Duration = Duration::from_mins(1);

/// Older requests get no receipt.
const MAX_AGE: Duration = Duration::from_hours(24);

/// Signs and verifies receipts. Cheap to clone.
#[derive(Clone, derive_more::Debug)]
#[debug("ReceiptKey")]
pub struct ReceiptKey {
    /// The only key, or that of the previous secret.
    oldest: Hmac<Sha256>,
    /// The key of the new secret, while there are two.
    new: Option<Hmac<Sha256>>,
}

/// The parts of a request that a receipt covers.
#[derive(Clone, Copy, derive_more::Debug)]
#[debug("ReceiptRequest({method}, {target})")]
pub struct ReceiptRequest<'a> {
    pub method: &'a Method,
    /// Path and query.
    pub target: &'a str,
    pub headers: &'a HeaderMap,
}

impl ReceiptKey {
    /// Derives the key from the shared secret.
    pub fn of(secret: &[u8]) -> Self {
        Self::changing(secret, None)
    }

    /// Signs with both secrets, and accepts either.
    pub fn changing(secret: &[u8], previous: Option<&[u8]>) -> Self {
        Self {
            oldest: derive(previous.unwrap_or(secret)),
            new: previous.map(|_| derive(secret)),
        }
    }

    fn keys(&self) -> impl Iterator<Item = &Hmac<Sha256>> {
        std::iter::once(&self.oldest).chain(&self.new)
    }

    /// The headers with the receipt of a request that arrived at `received_at`. None for a request without a credential.
    pub fn write(
        &self,
        request: ReceiptRequest<'_>,
        received_at: SystemTime,
        now: SystemTime,
    ) -> HeaderMap {
        if !request.headers.contains_key(AUTHORIZATION) {
            return HeaderMap::new();
        }
        let times = format!("{}.{}", unix_seconds(received_at), unix_seconds(now));
        let signed = |(name, key): (HeaderName, &Hmac<Sha256>)| {
            let mac = mac_of(key, &times, request).finalize().into_bytes();
            let mut value = HeaderValue::try_from(format!("{times}.{}", hex(&mac))).ok()?;
            value.set_sensitive(true);
            Some((name, value))
        };
        let names = [RECEIPT, NEW_SECRET_RECEIPT].into_iter();
        names.zip(self.keys()).filter_map(signed).collect()
    }

    /// When the request arrived, if its receipt is valid.
    pub fn read(&self, request: ReceiptRequest<'_>, now: SystemTime) -> Option<SystemTime> {
        // Nearly all requests have none.
        if !request.headers.contains_key(RECEIPT) {
            return None;
        }
        let in_header = |name| self.read_header(name, request, now);
        in_header(RECEIPT).or_else(|| in_header(NEW_SECRET_RECEIPT))
    }

    fn read_header(
        &self,
        name: HeaderName,
        request: ReceiptRequest<'_>,
        now: SystemTime,
    ) -> Option<SystemTime> {
        let mut all = request.headers.get_all(name).iter();
        let (Some(only), None) = (all.next(), all.next()) else {
            return None;
        };
        let (times, hex) = only.to_str().ok()?.rsplit_once('.')?;
        let signature = bytes(hex)?;
        self.keys()
            .find(|key| mac_of(key, times, request).verify_slice(&signature).is_ok())?;
        let (received_at, signed) = times.split_once('.')?;
        let (received_at, signed) = (
            received_at.parse::<u64>().ok()?,
            signed.parse::<u64>().ok()?,
        );
        let (now, leeway) = (unix_seconds(now), VALIDITY.as_secs());
        let is_fresh = now.abs_diff(signed) <= leeway;
        let is_recent = received_at <= signed && signed - received_at <= MAX_AGE.as_secs();
        (is_fresh && is_recent).then(|| UNIX_EPOCH + Duration::from_secs(received_at))
    }
}

fn derive(secret: &[u8]) -> Hmac<Sha256> {
    let keyed = |key: &[u8]| {
        Hmac::<Sha256>::new_from_slice(key).expect("an HMAC takes a key of any length")
    };
    let own = keyed(secret).chain_update(PURPOSE).finalize();
    keyed(&own.into_bytes())
}

fn mac_of(key: &Hmac<Sha256>, times: &str, request: ReceiptRequest<'_>) -> Hmac<Sha256> {
    let credentials = request.headers.get_all(AUTHORIZATION).iter();
    let head = format!("{times}\n{}\n{}", request.method, request.target);
    let mac = key.clone().chain_update(head);
    // A header, method or target contains no line end.
    credentials.fold(mac, |mac, value| {
        mac.chain_update(b"\n").chain_update(value.as_bytes())
    })
}

fn bytes(hex: &str) -> Option<Vec<u8>> {
    let digits = hex.as_bytes().chunks(2);
    let byte = |pair: &[u8]| u8::from_str_radix(std::str::from_utf8(pair).ok()?, 16).ok();
    (hex.len() == 64)
        .then(|| digits.map(byte).collect())
        .flatten()
}

#[cfg(test)]
mod tests {
    use super::*;

    const TARGET: &str = "/v2/a/blobs/sha256:1";

    fn at(seconds: u64) -> SystemTime {
        UNIX_EPOCH + Duration::from_secs(1_790_000_000 + seconds)
    }

    fn credentials(token: &str) -> HeaderMap {
        let mut headers = HeaderMap::new();
        headers.insert(AUTHORIZATION, token.parse().unwrap());
        headers
    }

    fn get<'a>(target: &'a str, headers: &'a HeaderMap) -> ReceiptRequest<'a> {
        ReceiptRequest {
            method: &Method::GET,
            target,
            headers,
        }
    }

    /// A request that arrived at 0 and was sent again at 500.
    fn sent_again(receipts: &ReceiptKey) -> HeaderMap {
        let mut headers = credentials("Bearer x");
        let receipt = receipts.write(get(TARGET, &headers), at(0), at(500));
        headers.extend(receipt);
        headers
    }

    #[test]
    fn a_receipt_is_valid_for_a_minute() {
        let receipts = ReceiptKey::of(b"secret");
        let headers = sent_again(&receipts);
        let node = ReceiptKey::of(b"secret");
        for now in [440, 500, 560] {
            assert_eq!(node.read(get(TARGET, &headers), at(now)), Some(at(0)));
        }
        for now in [439, 561] {
            assert_eq!(node.read(get(TARGET, &headers), at(now)), None);
        }
    }

    #[test]
    fn during_a_change_of_the_secret_either_side_accepts_the_receipts_of_the_other() {
        let (old, new) = (ReceiptKey::of(b"old"), ReceiptKey::of(b"new"));
        let both = ReceiptKey::changing(b"new", Some(b"old"));
        let accepts = |node: &ReceiptKey, gateway: &ReceiptKey| {
            node.read(get(TARGET, &sent_again(gateway)), at(500)) == Some(at(0))
        };
        for other in [&old, &new, &both] {
            assert!(accepts(other, &both) && accepts(&both, other));
        }
        assert!(!accepts(&new, &old) && !accepts(&ReceiptKey::of(b"other"), &both));
        // A node with only the previous secret verifies this header.
        assert_eq!(sent_again(&both)[RECEIPT], sent_again(&old)[RECEIPT]);
        let added = &sent_again(&both)["x-roadstead-receipt-new"];
        assert_eq!(added, &sent_again(&new)[RECEIPT]);
    }

    #[test]
    fn a_receipt_is_valid_for_one_request_only() {
        let receipts = ReceiptKey::of(b"secret");
        let headers = sent_again(&receipts);
        let read = |request| receipts.read(request, at(500));
        assert_eq!(read(get("/v2/a/blobs/sha256:2", &headers)), None);
        let other = ReceiptRequest {
            method: &Method::PUT,
            ..get(TARGET, &headers)
        };
        assert_eq!(read(other), None);
        let mut another = headers.clone();
        another.insert(AUTHORIZATION, "Bearer y".parse().unwrap());
        assert_eq!(read(get(TARGET, &another)), None);
        let mut two = headers.clone();
        two.append(RECEIPT, headers[RECEIPT].clone());
        assert_eq!(read(get(TARGET, &two)), None);
        let others = ReceiptKey::of(b"another secret");
        assert_eq!(others.read(get(TARGET, &headers), at(500)), None);
    }

    #[test]
    fn requests_older_than_a_day_and_future_ones_get_no_valid_receipt() {
        let receipts = ReceiptKey::of(b"secret");
        let day = MAX_AGE.as_secs();
        for (received_at, signed, good) in [(0, day, true), (0, day + 1, false), (2, 1, false)] {
            let mut headers = credentials("Bearer x");
            let receipt = receipts.write(get(TARGET, &headers), at(received_at), at(signed));
            headers.extend(receipt);
            let read = receipts.read(get(TARGET, &headers), at(signed));
            assert_eq!(read, good.then(|| at(received_at)));
        }
    }

    #[test]
    fn requests_without_credentials_get_no_receipt_and_receipts_are_not_logged() {
        let receipts = ReceiptKey::of(b"secret");
        assert!(
            receipts
                .write(get(TARGET, &HeaderMap::new()), at(0), at(1))
                .is_empty()
        );
        let printed = format!("{:?} {receipts:?}", sent_again(&receipts));
        assert!(printed.contains("Sensitive") && !printed.contains("1790000500"));
    }

    #[test]
    fn malformed_receipts_are_ignored() {
        let receipts = ReceiptKey::of(b"secret");
        for wrong in ["", ".", "..", "1.2.3", "a.b.é", &"f".repeat(200)] {
            let mut headers = credentials("Bearer x");
            headers.insert(RECEIPT, HeaderValue::from_bytes(wrong.as_bytes()).unwrap());
            assert_eq!(receipts.read(get(TARGET, &headers), at(0)), None, "{wrong}");
        }
    }
}
