//! Requests as a registry sees them.

use roadstead_mock_http::Request;

/// The kind of a request.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum UpstreamRequest {
    /// `GET /v2/`
    Ping,
    Token,
    ManifestHead,
    ManifestGet,
    BlobHead,
    BlobGet,
    Tags,
    Referrers,
    /// A push, or an unknown path.
    Other,
}

/// A received request.
#[derive(Debug, Clone)]
pub struct SeenRequest {
    pub kind: UpstreamRequest,
    pub path: String,
    pub authorization: Option<String>,
    pub range: Option<String>,
}

pub(super) struct Target {
    pub(super) kind: UpstreamRequest,
    pub(super) repository: String,
    pub(super) reference: String,
}

impl UpstreamRequest {
    pub(super) const fn is_manifest(self) -> bool {
        matches!(self, Self::ManifestHead | Self::ManifestGet)
    }
}

impl SeenRequest {
    pub(super) fn new(kind: UpstreamRequest, request: &Request) -> Self {
        Self {
            kind,
            path: request.path().to_owned(),
            authorization: request.header("authorization").map(str::to_owned),
            range: request.header("range").map(str::to_owned),
        }
    }
}

impl Target {
    pub(super) fn of(method: &str, path: &str) -> Self {
        use UpstreamRequest::{
            BlobGet, BlobHead, ManifestGet, ManifestHead, Other, Ping, Referrers, Tags, Token,
        };
        let (mut kind, mut repository, mut reference) = (Other, "", "");
        if path == "/v2/" {
            kind = Ping;
        } else if path == "/token" {
            kind = Token;
        } else if let Some(rest) = path.strip_prefix("/v2/") {
            for (part, get, head) in [
                ("/manifests/", ManifestGet, ManifestHead),
                ("/blobs/", BlobGet, BlobHead),
                ("/referrers/", Referrers, Other),
                ("/tags/", Tags, Other),
            ] {
                if let Some(found) = rest.rsplit_once(part) {
                    (repository, reference) = found;
                    kind = match method {
                        "GET" => get,
                        "HEAD" => head,
                        _push => Other,
                    };
                }
            }
        }
        Self {
            kind,
            repository: repository.to_owned(),
            reference: reference.to_owned(),
        }
    }

    /// Whether it asks for a manifest or a blob.
    pub(super) const fn is_content(&self) -> bool {
        self.kind.is_manifest()
            || matches!(
                self.kind,
                UpstreamRequest::BlobGet | UpstreamRequest::BlobHead
            )
    }
}
