//! Short fingerprints, by which nodes compare their settings.

use std::fmt::Debug;
use std::hash::{DefaultHasher, Hasher as _};

/// Equal for equal settings, within one build. It is made from their debug form, which has no secrets.
pub fn fingerprint(settings: &impl Debug) -> String {
    let mut hasher = DefaultHasher::new();
    hasher.write(format!("{settings:?}").as_bytes());
    format!("{:016x}", hasher.finish())
}
