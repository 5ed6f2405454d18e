//! Takes the document, such as an SBOM, out of an attestation.
//!
//! ```text
//! Sigstore bundle ──▶ DSSE envelope ──▶ (Base64) ──▶ in-toto statement ──▶ predicate
//! ```
//! A file may begin at any of the first three.

use std::borrow::Cow;

use base64::Engine as _;
use base64::engine::general_purpose::{STANDARD_NO_PAD, URL_SAFE_NO_PAD};
use serde::Deserialize;
use serde_json::value::RawValue;

/// An attestation is unpacked in memory. Those of images with thousands of packages have about a third of this.
pub(crate) const ATTESTATION_BYTES: usize = 32 << 20;

/// The fields of all three wrappers.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Wrapper<'a> {
    #[serde(borrow)]
    dsse_envelope: Option<&'a RawValue>,
    #[serde(borrow)]
    payload: Option<Cow<'a, str>>,
    #[serde(borrow)]
    predicate: Option<&'a RawValue>,
}

/// The predicate in which some releases of cosign keep a document.
#[derive(Deserialize)]
struct CosignPredicate<'a> {
    #[serde(borrow, rename = "Data")]
    data: &'a RawValue,
}

/// `None` if the file is no attestation.
pub(crate) fn predicate_of(file: &[u8]) -> Option<Vec<u8>> {
    let mut wrapper: Wrapper<'_> = serde_json::from_slice(file).ok()?;
    if let Some(envelope) = wrapper.dsse_envelope {
        wrapper = serde_json::from_str(envelope.get()).ok()?;
    }
    let Some(payload) = wrapper.payload else {
        return Some(document_in(wrapper.predicate?));
    };

    // DSSE allows both alphabets.
    let digits = payload.trim_end_matches('=');
    let statement = STANDARD_NO_PAD.decode(digits);
    let statement = statement
        .or_else(|_other| URL_SAFE_NO_PAD.decode(digits))
        .ok()?;
    drop(payload);

    let statement: Wrapper<'_> = serde_json::from_slice(&statement).ok()?;
    Some(document_in(statement.predicate?))
}

fn document_in(predicate: &RawValue) -> Vec<u8> {
    let of_cosign = serde_json::from_str::<CosignPredicate<'_>>(predicate.get());
    let document = of_cosign.map_or(predicate, |wrapped| wrapped.data).get();

    // A document in another format than JSON is a string.
    let text = serde_json::from_str::<String>(document);
    text.unwrap_or_else(|_json| document.to_owned())
        .into_bytes()
}

#[cfg(test)]
mod tests {
    use base64::engine::general_purpose::STANDARD;
    use serde_json::{Value, json};

    use super::*;

    fn unpacked(file: &Value) -> Option<String> {
        let document = predicate_of(file.to_string().as_bytes())?;
        Some(String::from_utf8(document).unwrap())
    }

    #[test]
    fn the_document_is_found_in_each_wrapper() {
        let sbom = json!({"spdxVersion": "SPDX-2.3"});
        for (predicate, document) in [
            (sbom.clone(), sbom.to_string()),
            (json!({"Data": sbom}), sbom.to_string()),
            (
                json!("SPDXVersion: SPDX-2.3\n"),
                "SPDXVersion: SPDX-2.3\n".to_owned(),
            ),
        ] {
            let statement = json!({"predicate": predicate});
            let envelope = json!({"payload": STANDARD.encode(statement.to_string())});
            let bundle = json!({"dsseEnvelope": envelope});
            for file in [statement, envelope, bundle] {
                assert_eq!(unpacked(&file).as_ref(), Some(&document), "{file}");
            }
        }
        assert_eq!(unpacked(&sbom), None);
        assert_eq!(unpacked(&json!({"payload": "?"})), None);
    }
}
