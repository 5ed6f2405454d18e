//! Requests to Google's XML API that are signed in their URL.

use jsonwebtoken::{Algorithm, DecodingKey};
use roadstead_oci::{Algorithm as DigestAlgorithm, Digest};

use super::BUCKET;
use crate::gate::{GateRequest, decoded, encoded, now, seconds};

/// The host that signatures name.
const SIGNED_HOST: &str = "host:storage.googleapis.com";

/// Why a signed request is refused.
pub(super) fn misfit(request: &GateRequest, key: &DecodingKey) -> Option<(u16, &'static str)> {
    let parameter = |name| request.parameter(name).unwrap_or_default();
    let date = parameter("X-Goog-Date");
    let signed = parameter("X-Goog-SignedHeaders");
    // Google demands that its own headers are signed.
    let is_free = |name: &str| !name.starts_with("x-goog-") || signed.contains(name);
    if !request.headers.iter().all(|(name, _)| is_free(name)) {
        return Some((403, "SignatureDoesNotMatch"));
    }
    let mut headers = String::new();
    for name in signed.split(';') {
        match name {
            "host" => headers.push_str(SIGNED_HOST),
            name => headers.extend([name, ":", request.header(name).unwrap_or_default()]),
        }
        headers.push('\n');
    }
    let mut query: Vec<String> = request
        .query
        .iter()
        .filter(|(name, _)| name != "X-Goog-Signature")
        .map(|(name, value)| format!("{name}={}", encoded(value)))
        .collect();
    query.sort();
    let (method, path, query) = (&request.method, &request.path, query.join("&"));
    let canonical = format!("{method}\n{path}\n{query}\n{headers}\n{signed}\nUNSIGNED-PAYLOAD");
    let canonical = Digest::of(DigestAlgorithm::Sha256, canonical.as_bytes());
    let day = date.get(..8).unwrap_or_default();
    let text = format!(
        "GOOG4-RSA-SHA256\n{date}\n{day}/auto/storage/goog4_request\n{}",
        canonical.hex()
    );
    let signature = parameter("X-Goog-Signature");
    let signature = signature
        .as_bytes()
        .chunks(2)
        .filter_map(|two| u8::from_str_radix(std::str::from_utf8(two).ok()?, 16).ok());
    let signature: Vec<u8> = signature.collect();
    let signature = base64::Engine::encode(&base64::prelude::BASE64_URL_SAFE_NO_PAD, signature);
    let verified = jsonwebtoken::crypto::verify(&signature, text.as_bytes(), key, Algorithm::RS256);
    if !matches!(verified, Ok(true)) {
        return Some((403, "SignatureDoesNotMatch"));
    }
    let lasts: u64 = parameter("X-Goog-Expires").parse().unwrap_or(0);
    (seconds(date) + lasts < now()).then_some((400, "ExpiredToken"))
}

/// The emulator knows no conditions in headers.
pub(super) fn become_upload(request: &mut GateRequest) {
    let name = request.path.trim_start_matches('/').split_once('/');
    let name = name.map_or_default(|(_, name)| name.to_owned());
    let name = decoded(&name);
    if let Some(md5) = request.header("content-md5") {
        let hash = format!("md5={md5}");
        request.set_header("x-goog-hash", &hash);
    }
    let condition = request
        .header("x-goog-if-generation-match")
        .map(str::to_owned);
    request.query = vec![
        ("uploadType".to_owned(), "media".to_owned()),
        ("name".to_owned(), name),
    ];
    let condition = condition.map(|generation| ("ifGenerationMatch".to_owned(), generation));
    request.query.extend(condition);
    "POST".clone_into(&mut request.method);
    request.path = format!("/upload/storage/v1/b/{BUCKET}/o");
}
