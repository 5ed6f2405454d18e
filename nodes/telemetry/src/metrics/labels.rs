//! Labels, and the fixed sets of their values.
//!
//! The labels of a set are in alphabetical order, as the CNCF registry prints them.

use std::fmt::{self, Write as _};

use prometheus_client::encoding::{EncodeLabelSet, EncodeLabelValue, LabelValueEncoder};

/// The API endpoint of a request, by the CNCF registry's names.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, derive_more::Display)]
#[display(rename_all = "snake_case")]
pub enum Handler {
    /// `/v2/`.
    Base,
    /// A manifest.
    Manifest,
    /// `_catalog`.
    Catalog,
    /// The list of tags.
    Tags,
    /// A blob.
    Blob,
    /// The start of an upload.
    BlobUpload,
    /// A started upload.
    BlobUploadChunk,
    /// Referrers, which the CNCF registry lacks.
    Referrers,
    /// The page for browsers, which the CNCF registry lacks.
    Page,
}

impl Handler {
    pub(crate) const ALL: [Self; 9] = [
        Self::Base,
        Self::Manifest,
        Self::Catalog,
        Self::Tags,
        Self::Blob,
        Self::BlobUpload,
        Self::BlobUploadChunk,
        Self::Referrers,
        Self::Page,
    ];
}

/// A method, by the names of Prometheus' instrumentation for Go. Methods are case-sensitive (RFC 9110, section 9.1).
pub(crate) fn method_label(method: &str) -> &'static str {
    match method {
        "GET" => "get",
        "HEAD" => "head",
        "PUT" => "put",
        "POST" => "post",
        "PATCH" => "patch",
        "DELETE" => "delete",
        "OPTIONS" => "options",
        "CONNECT" => "connect",
        "TRACE" => "trace",
        _ => "unknown",
    }
}

/// The tiers of the descriptor cache.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum CacheBackend {
    /// In Redis.
    Redis,
    /// In the memory of this process.
    Memory,
}

/// The result of a cache lookup.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum CacheEvent {
    /// The descriptor was cached.
    Hit,
    /// The descriptor was not cached.
    Miss,
    /// The cache failed.
    Error,
}

/// Content that a mirror serves.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum ProxiedContent {
    /// A blob.
    Blob,
    /// A manifest.
    Manifest,
}

/// The result of a request to a mirrored registry.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, derive_more::Display)]
#[display(rename_all = "snake_case")]
pub enum UpstreamResult {
    /// It sent the content.
    Ok,
    /// It does not have the content, or denies access.
    Missing,
    /// It refuses the mirror's login.
    LoginRefused,
    /// It limits the number of pulls.
    RateLimited,
    /// It did not respond, or not correctly.
    Failed,
}

impl UpstreamResult {
    pub(crate) const ALL: [Self; 5] = [
        Self::Ok,
        Self::Missing,
        Self::LoginRefused,
        Self::RateLimited,
        Self::Failed,
    ];
}

impl EncodeLabelValue for Handler {
    fn encode(&self, encoder: &mut LabelValueEncoder<'_>) -> fmt::Result {
        write!(encoder, "{self}")
    }
}

/// Labels with values from the configuration, and the names and values that they are made of.
pub(crate) type Labels = Vec<(&'static str, String)>;
pub(crate) type Pairs<'a> = &'a [(&'static str, &'a str)];

/// Labels with values from the program, which allocate nothing. Metrics of every request have the structs below, which
/// do not hash the names either.
pub(crate) type FixedLabels<const N: usize> = [(&'static str, &'static str); N];

pub(crate) fn labels(pairs: Pairs<'_>) -> Labels {
    let owned = pairs.iter().map(|&(name, value)| (name, value.to_owned()));
    owned.collect()
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
pub(crate) struct RequestLabels {
    pub(crate) code: u16,
    pub(crate) handler: Handler,
    pub(crate) method: &'static str,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
pub(crate) struct DurationLabels {
    pub(crate) handler: Handler,
    pub(crate) method: &'static str,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
pub(crate) struct HandlerLabels {
    pub(crate) handler: Handler,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
pub(crate) struct ActionLabels {
    pub(crate) action: &'static str,
    pub(crate) driver: &'static str,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
pub(crate) struct StatusOfMethodLabels {
    pub(crate) code: u16,
    pub(crate) method: &'static str,
}
