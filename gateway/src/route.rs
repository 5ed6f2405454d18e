//! Classifies requests, as far as the gateway needs it. Paths are parsed from their end, since repository names contain
//! slashes. All other requests are forwarded unchanged.

use http::Method;
use roadstead_oci::Digest;

/// The kind of a request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum RouteKind {
    /// `/`, a health check that the gateway answers.
    Root,
    Livez,
    Readyz,
    /// The download of a blob.
    Blob,
    /// The upload of a manifest.
    ManifestPut,
    /// Bytes of an upload.
    UploadChunk,
    /// The end of an upload, with or without its last bytes.
    UploadFinish,
    /// A whole blob in one request.
    MonolithicUpload(Digest),
    /// Any other request.
    Other,
}

/// The result of parsing a path.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct ProxyRoute {
    pub(crate) kind: RouteKind,
    /// Whether the path is below `/v2/`.
    pub(crate) is_api: bool,
    /// The upload session in the path.
    pub(crate) session: Option<String>,
}

impl ProxyRoute {
    pub(crate) fn of(method: &Method, prefix: &str, path: &str, query: Option<&str>) -> Self {
        let below = path.strip_prefix(prefix.trim_end_matches('/'));
        let is_api = below.is_some_and(|below| below == "/v2" || below.starts_with("/v2/"));
        let below = below.and_then(|below| below.strip_prefix("/v2/"));
        let mut segments = below.unwrap_or_default().rsplit(['/']);
        // From the end; a name must precede the fixed ones.
        let segments = [(); 4].map(|()| segments.next());
        let session = match segments {
            [Some(id), Some("uploads"), Some("blobs"), Some(_)] if !id.is_empty() => {
                Some(id.to_owned())
            }
            _ => None,
        };
        let kind = match (method.as_str(), segments) {
            _ if path == "/" => RouteKind::Root,
            _ if path == "/livez" => RouteKind::Livez,
            _ if path == "/readyz" => RouteKind::Readyz,
            ("PATCH", _) if session.is_some() => RouteKind::UploadChunk,
            ("PUT", _) if session.is_some() => RouteKind::UploadFinish,
            (
                "POST",
                [Some("uploads"), Some("blobs"), Some(_), _]
                | [Some(""), Some("uploads"), Some("blobs"), Some(_)],
            ) => whole(query),
            ("PUT", [_, Some("manifests"), Some(_), _]) => RouteKind::ManifestPut,
            ("GET", [_, Some("blobs"), Some(_), _]) => RouteKind::Blob,
            _ => RouteKind::Other,
        };
        Self {
            kind,
            is_api,
            session,
        }
    }
}

/// A blob upload in one request, if the query has its digest. A mount has no body.
fn whole(query: Option<&str>) -> RouteKind {
    let digest = parameter(query.unwrap_or_default(), "digest");
    let is_mount = parameter(query.unwrap_or_default(), "mount").is_some();
    match digest.and_then(|digest| digest.replace("%3A", ":").replace("%3a", ":").parse().ok()) {
        Some(digest) if !is_mount => RouteKind::MonolithicUpload(digest),
        _ => RouteKind::Other,
    }
}

/// The value of a query parameter, not decoded.
pub(crate) fn parameter<'q>(query: &'q str, name: &str) -> Option<&'q str> {
    query
        .split('&')
        .find_map(|pair| pair.strip_prefix(name)?.strip_prefix('='))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn kind(method: &str, target: &str) -> RouteKind {
        let (path, query) = match target.split_once('?') {
            Some((path, query)) => (path, Some(query)),
            None => (target, None),
        };
        ProxyRoute::of(&method.parse().unwrap(), "/", path, query).kind
    }

    #[test]
    fn requests_are_classified_by_method_and_path() {
        let digest: Digest = format!("sha256:{}", "0".repeat(64)).parse().unwrap();
        assert_eq!(kind("GET", "/"), RouteKind::Root);
        assert_eq!(kind("GET", "/v2/a/b/blobs/sha256:0"), RouteKind::Blob);
        assert_eq!(kind("HEAD", "/v2/a/b/blobs/sha256:0"), RouteKind::Other);
        assert_eq!(kind("PUT", "/v2/a/manifests/x"), RouteKind::ManifestPut);
        assert_eq!(
            kind("PATCH", "/v2/a/blobs/uploads/1"),
            RouteKind::UploadChunk
        );
        assert_eq!(
            kind("PUT", "/v2/a/blobs/uploads/1?digest=x"),
            RouteKind::UploadFinish
        );
        assert_eq!(kind("POST", "/v2/a/blobs/uploads/"), RouteKind::Other);
        let whole = format!("/v2/a/blobs/uploads/?digest={digest}");
        assert_eq!(
            kind("POST", &whole),
            RouteKind::MonolithicUpload(digest.clone())
        );
        assert_eq!(
            kind("POST", &whole.replace("sha256:", "sha256%3A")),
            RouteKind::MonolithicUpload(digest)
        );
        assert_eq!(kind("POST", &format!("{whole}&mount=x")), RouteKind::Other);
        assert_eq!(kind("GET", "/v2/a/blobs/uploads/1"), RouteKind::Other);
        assert_eq!(kind("PUT", "/v2/blobs/uploads/1"), RouteKind::Other);
    }

    #[test]
    fn the_api_and_sessions_are_recognised_below_the_prefix() {
        let route = ProxyRoute::of(&Method::GET, "/reg/", "/reg/v2/a/blobs/uploads/1", None);
        assert_eq!((route.is_api, route.session.as_deref()), (true, Some("1")));
        for path in ["/reg/v2", "/reg/v2/", "/reg/v2/_catalog"] {
            assert!(
                ProxyRoute::of(&Method::GET, "/reg/", path, None).is_api,
                "{path}"
            );
        }
        for path in ["/v2/", "/reg/v3/", "/reg", "/"] {
            assert!(
                !ProxyRoute::of(&Method::GET, "/reg/", path, None).is_api,
                "{path}"
            );
        }
    }
}
