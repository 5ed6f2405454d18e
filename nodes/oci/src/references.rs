//! All digests in a stored manifest, found as tolerantly as any client could read it.
//!
//! Other registries and clients accept keys in any case, use the last of duplicate keys, ignore unknown fields and replace
//! invalid Unicode. So every string that is a digest counts as a reference, at any place except in annotations: garbage
//! collection must rather keep too much. No input is an error, and the time is linear in its length.

use std::fmt;

use serde::de::{Deserialize, Deserializer, MapAccess, SeqAccess, Visitor};
use serde_json::value::RawValue;

use crate::attestation::ATTESTED_IMAGE;
use crate::{Algorithm, Attestation, Digest, Manifest};

/// Levels below a field of the manifest whose keys are examined. Known descriptors are at the second. Each level parses the
/// text below it again.
const LEVELS: usize = 4;

/// Bytes of a digest as a JSON string with all characters escaped.
const LONGEST: usize = 6 * ("sha512:".len() + 128) + 2;

/// The digests in a manifest.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct References {
    /// The config, and then the layers and all other digests outside `manifests` and `subject`.
    pub blobs: Vec<Digest>,
    pub manifests: Vec<Digest>,
    /// Subjects. A reference to a subject does not keep it.
    pub subjects: Vec<Digest>,
    /// Those of `manifests` that describe another one. Only a valid index has any.
    pub attestations: Vec<Attestation>,
}

impl References {
    /// Reads any bytes. Outside of a JSON object, each digest in the text counts.
    pub fn of(bytes: &[u8]) -> Self {
        let text = String::from_utf8_lossy(bytes);
        let mut found = Self::default();
        if each_member(&text, |key, value| found.take(key, value)).is_ok() {
            if !found.manifests.is_empty()
                && text.contains(ATTESTED_IMAGE)
                && let Ok(index) = Manifest::parse(bytes, None)
            {
                found.attestations.extend(index.attestations());
            }
            return found;
        }
        let mut blobs = Vec::new();
        digests_in(&text, &mut blobs);
        Self {
            blobs,
            ..Self::default()
        }
    }

    /// The blobs of an image without its config.
    pub fn layers(&self) -> &[Digest] {
        self.blobs.get(1..).unwrap_or_default()
    }

    fn take(&mut self, key: &str, value: &RawValue) {
        let key = folded(key);
        let into = match key.as_str() {
            "schemaversion" | "mediatype" | "annotations" => return,
            "subject" => &mut self.subjects,
            "manifests" => &mut self.manifests,
            _ => &mut self.blobs,
        };
        let before = into.len();
        gather(value, LEVELS, into);

        // The keys may have any order.
        if key == "config" && before < into.len() {
            into.swap(0, before);
        }
    }
}

/// Folds the case as Go does for keys: a long s equals s, and the Kelvin sign k.
fn folded(key: &str) -> String {
    key.to_uppercase().to_lowercase()
}

/// All digests in a value.
fn gather(value: &RawValue, levels: usize, into: &mut Vec<Digest>) {
    let text = value.get();
    let is_nested = text.starts_with(['{', '[']);
    if !is_nested {
        into.extend(digest(text));
    } else if levels == 0
        || each_member(text, |key, value| below(key, value, levels, into)).is_err()
    {
        digests_in(text, into);
    }
}

fn below(key: &str, value: &RawValue, levels: usize, into: &mut Vec<Digest>) {
    if folded(key) != "annotations" {
        gather(value, levels - 1, into);
    }
}

/// The digest, if the JSON string is one.
fn digest(json: &str) -> Option<Digest> {
    let text = json.strip_prefix('"')?.strip_suffix('"')?;
    if json.len() > LONGEST {
        None
    } else if text.contains('\\') {
        serde_json::from_str::<String>(json).ok()?.parse().ok()
    } else {
        text.parse().ok()
    }
}

/// All digests in a text.
fn digests_in(text: &str, into: &mut Vec<Digest>) {
    for algorithm in Algorithm::ALL {
        for (at, name) in text.match_indices(algorithm.as_str()) {
            let end = at + name.len() + 1 + algorithm.hex_len();
            into.extend(text.get(at..end).and_then(|digest| digest.parse().ok()));
        }
    }
}

/// Calls `take` for each field of an object, or for each item of an array with an empty key. Values are skipped without
/// recursion and without parsing numbers and strings.
fn each_member(json: &str, take: impl FnMut(&str, &RawValue)) -> Result<(), serde_json::Error> {
    let mut deserializer = serde_json::Deserializer::from_str(json);
    deserializer.deserialize_any(Each(take))?;
    deserializer.end()
}

struct Each<F>(F);

impl<'de, F: FnMut(&str, &RawValue)> Visitor<'de> for Each<F> {
    type Value = ();

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object or an array")
    }

    fn visit_map<A: MapAccess<'de>>(mut self, mut map: A) -> Result<(), A::Error> {
        while let Some((JsonKey(key), value)) = map.next_entry::<JsonKey, &RawValue>()? {
            (self.0)(&key, value);
        }
        Ok(())
    }

    fn visit_seq<A: SeqAccess<'de>>(mut self, mut seq: A) -> Result<(), A::Error> {
        while let Some(value) = seq.next_element::<&RawValue>()? {
            (self.0)("", value);
        }
        Ok(())
    }
}

/// A key of a JSON object. It may contain an unpaired surrogate, which a Rust string cannot.
struct JsonKey(String);

impl<'de> Deserialize<'de> for JsonKey {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_bytes(AnyText)
    }
}

struct AnyText;

impl Visitor<'_> for AnyText {
    type Value = JsonKey;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a key")
    }

    fn visit_str<E: serde::de::Error>(self, text: &str) -> Result<JsonKey, E> {
        Ok(JsonKey(text.to_owned()))
    }

    fn visit_bytes<E: serde::de::Error>(self, text: &[u8]) -> Result<JsonKey, E> {
        Ok(JsonKey(String::from_utf8_lossy(text).into_owned()))
    }
}

#[cfg(test)]
mod tests;
