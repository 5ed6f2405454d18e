//! The paths of the API, and the endpoints that they lead to. `DESIGN.md` says how to add one.
//!
//! ```text
//! /                                   for simple load balancers
//! /livez, /readyz                     whether the process is alive, and ready for requests
//! /ui/                                the page for browsers, with its own paths below
//! /v2/                                whether this is a registry
//! /v2/_catalog
//! /v2/_roadstead/replication/<part>   for other sites
//! /v2/<name>/tags/list
//! /v2/<name>/manifests/<tag or digest>
//! /v2/<name>/blobs/<digest>
//! /v2/<name>/blobs/uploads/           starts an upload
//! /v2/<name>/blobs/uploads/<id>       continues it
//! /v2/<name>/referrers/<digest>
//! ```
//! Names contain slashes, so paths are matched from their end.

use http::Method;
use roadstead_oci::Name;
use roadstead_util::split_at_last;

/// The paths of the web UI and of the token service, below the prefix.
pub const UI_PATH: &str = "/ui";
pub(crate) const TOKEN_PATH: &str = "/auth/token";

/// The result of matching a path.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum PathMatch {
    Endpoint(ApiEndpoint),
    /// The same path with or without a slash at its end.
    SlashRedirect(String),
    /// The whole path without empty segments, `.` and `..`.
    CleanRedirect(String),
    /// The client names a registry that is not mirrored here.
    UnknownNamespace(String),
    NotFound,
}

/// An endpoint of the API.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum ApiEndpoint {
    Root,
    Live,
    Ready,
    /// A path below the page's own.
    Page(String),
    Base,
    Catalog,
    /// The name of a document for other sites.
    Replication(String),
    Repository(RawName, Resource),
}

/// A part of a repository. References, digests and ids are not parsed yet: the response to a malformed one depends on
/// the method.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Resource {
    Tags,
    Manifest(String),
    Blob(String),
    Uploads,
    Upload(String),
    Referrers(String),
}

/// A repository name, or the text that is none.
pub(crate) type RawName = Result<Name, String>;

/// The path without empty segments, `.` and `..`. `None` if it has none of them.
///
/// Like the CNCF registry, clients are redirected to it before anything else of a request is checked. So access rules
/// only see clean paths, with any proxy in front of the registry.
pub(crate) fn clean_path(path: &str) -> Option<String> {
    if !path.contains("//") && !path.contains("/.") {
        return None;
    }
    let mut segments = Vec::new();
    for segment in path.strip_prefix('/')?.split('/') {
        match segment {
            "" | "." => {}
            ".." => drop(segments.pop()),
            segment => segments.push(segment),
        }
    }
    let mut clean = format!("/{}", segments.join("/"));
    if path.ends_with('/') && !segments.is_empty() {
        clean.push('/');
    }
    (clean != path).then_some(clean)
}

impl PathMatch {
    pub(crate) fn parse(path: &str) -> Self {
        let Some(rest) = path.strip_prefix("/v2/") else {
            return Self::outside_api(path);
        };
        let (front, last) = split_at_last(rest, b'/').unwrap_or(("", rest));
        let (name, kind) = split_at_last(front, b'/').unzip();
        let of_repository = |name: &str, resource| {
            ApiEndpoint::Repository(name.parse().map_err(|_malformed| name.to_owned()), resource)
        };
        Self::Endpoint(match (name, kind.unwrap_or_default(), last) {
            _ if rest.is_empty() => ApiEndpoint::Base,
            _ if rest == "_catalog" => ApiEndpoint::Catalog,
            // Also without the slash at the end: a redirect would turn a POST into a GET.
            (Some(name), "blobs", "uploads") => of_repository(name, Resource::Uploads),
            (Some(front), "uploads", id) if let Some(name) = front.strip_suffix("/blobs") => {
                match id {
                    "" => of_repository(name, Resource::Uploads),
                    _ => of_repository(name, Resource::Upload(id.to_owned())),
                }
            }
            (_, _, "") => return Self::without_slash(path),
            (Some("_roadstead"), "replication", _) => ApiEndpoint::Replication(last.to_owned()),
            (Some(name), "tags", "list") => of_repository(name, Resource::Tags),
            (Some(name), "manifests", _) => of_repository(name, Resource::Manifest(last.into())),
            (Some(name), "referrers", _) => of_repository(name, Resource::Referrers(last.into())),
            (Some(name), "blobs", _) => of_repository(name, Resource::Blob(last.into())),
            _ => return Self::NotFound,
        })
    }

    fn outside_api(path: &str) -> Self {
        Self::Endpoint(match path {
            "/" => ApiEndpoint::Root,
            "/livez" => ApiEndpoint::Live,
            "/readyz" => ApiEndpoint::Ready,
            "/v2" => return Self::SlashRedirect("/v2/".to_owned()),
            _ => match path.strip_prefix(UI_PATH) {
                Some(path) if path.is_empty() || path.starts_with('/') => {
                    ApiEndpoint::Page(path.to_owned())
                }
                _ => return Self::NotFound,
            },
        })
    }

    fn without_slash(path: &str) -> Self {
        let shorter = path.trim_end_matches('/');
        match Self::parse(shorter) {
            Self::Endpoint(_) => Self::SlashRedirect(shorter.to_owned()),
            other => other,
        }
    }
}

impl ApiEndpoint {
    /// Whether all methods get the same response, as in the CNCF registry.
    pub(crate) fn answers_every_method(&self) -> bool {
        matches!(self, Self::Root | Self::Live | Self::Ready | Self::Base)
    }

    /// Whether this is for load balancers and orchestrators, and so ignores the prefix and needs no login.
    pub(crate) fn is_probe(&self) -> bool {
        matches!(self, Self::Root | Self::Live | Self::Ready)
    }

    /// Whether the response may take long to make.
    pub(crate) fn is_list(&self) -> bool {
        match self {
            Self::Repository(_, it) => matches!(it, Resource::Tags | Resource::Referrers(_)),
            _ => matches!(self, Self::Catalog | Self::Page(_)),
        }
    }

    /// Whether the endpoint checks by itself what a request may do: a login changes nothing in the registry.
    pub(crate) fn admits_itself(&self) -> bool {
        matches!(self, Self::Page(_))
    }

    /// The methods in the order of the CNCF registry's `Allow` header.
    pub(crate) fn methods(&self) -> &'static [Method] {
        const READ: &[Method] = &[Method::GET, Method::HEAD];
        match self {
            Self::Root
            | Self::Live
            | Self::Ready
            | Self::Base
            | Self::Catalog
            | Self::Replication(_)
            | Self::Repository(_, Resource::Tags | Resource::Referrers(_)) => READ,
            Self::Page(_) => &[Method::GET, Method::HEAD, Method::POST],
            Self::Repository(_, Resource::Manifest(_)) => {
                &[Method::DELETE, Method::GET, Method::HEAD, Method::PUT]
            }
            Self::Repository(_, Resource::Blob(_)) => &[Method::DELETE, Method::GET, Method::HEAD],
            Self::Repository(_, Resource::Uploads) => &[Method::POST],
            Self::Repository(_, Resource::Upload(_)) => &[
                Method::DELETE,
                Method::GET,
                Method::HEAD,
                Method::PATCH,
                Method::PUT,
            ],
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::SystemTime;

    use proptest::prelude::*;
    use roadstead_telemetry::metrics::Metrics;

    use super::*;
    use crate::request_log::handler;

    fn name(text: &str) -> RawName {
        text.parse().map_err(|error| format!("{error}"))
    }

    fn leads_to(path: &str, endpoint: ApiEndpoint) {
        assert_eq!(
            PathMatch::parse(path),
            PathMatch::Endpoint(endpoint),
            "{path}"
        );
    }

    #[test]
    fn paths_are_matched_from_their_end() {
        leads_to("/", ApiEndpoint::Root);
        leads_to("/v2/", ApiEndpoint::Base);
        for path in ["", "/", "/a/b:1"] {
            let endpoint = ApiEndpoint::Page(path.to_owned());
            leads_to(&format!("/ui{path}"), endpoint);
        }
        leads_to("/v2/_catalog", ApiEndpoint::Catalog);
        let x = || "x".to_owned();
        for (path, of, resource) in [
            ("/v2/a/b/tags/list", "a/b", Resource::Tags),
            ("/v2/a/manifests/tags/list", "a/manifests", Resource::Tags),
            (
                "/v2/a/manifests/list",
                "a",
                Resource::Manifest("list".to_owned()),
            ),
            ("/v2/blobs/blobs/x", "blobs", Resource::Blob(x())),
            ("/v2/a/blobs/uploads", "a", Resource::Uploads),
            ("/v2/a/blobs/uploads/", "a", Resource::Uploads),
            ("/v2/a/blobs/uploads/x", "a", Resource::Upload(x())),
            ("/v2/a/referrers/x", "a", Resource::Referrers(x())),
        ] {
            leads_to(path, ApiEndpoint::Repository(name(of), resource));
        }
    }

    #[test]
    fn invalid_names_and_unknown_paths_are_distinguished() {
        leads_to(
            "/v2/A/tags/list",
            ApiEndpoint::Repository(Err("A".to_owned()), Resource::Tags),
        );
        for path in [
            "/v1/",
            "/uix",
            "/v2/a",
            "/v2/tags/list",
            "/v2/a/tags/list/x",
            "/etc/passwd",
            "v2/",
        ] {
            assert_eq!(PathMatch::parse(path), PathMatch::NotFound, "{path}");
        }
    }

    #[test]
    fn paths_with_a_wrong_final_slash_are_redirected() {
        for (path, right) in [
            ("/v2", "/v2/"),
            ("/v2//", "/v2/"),
            ("/v2/a/tags/list/", "/v2/a/tags/list"),
            ("/v2/_catalog/", "/v2/_catalog"),
        ] {
            assert_eq!(
                PathMatch::parse(path),
                PathMatch::SlashRedirect(right.to_owned()),
                "{path}"
            );
        }
    }

    #[test]
    fn paths_are_cleaned() {
        for (path, clean) in [
            ("//v2/_catalog", "/v2/_catalog"),
            ("/v2//a///tags/list", "/v2/a/tags/list"),
            ("/v2/./", "/v2/"),
            ("/v2/.", "/v2"),
            ("/v2/a/../b/tags/list/", "/v2/b/tags/list/"),
            ("/v2/../../../etc/passwd", "/etc/passwd"),
            ("//evil.example/..", "/"),
            ("//", "/"),
        ] {
            assert_eq!(clean_path(path).as_deref(), Some(clean), "{path}");
        }
        for path in ["/", "/v2/", "/v2", "/v2/a/...b/tags/list", "*", ""] {
            assert_eq!(clean_path(path), None, "{path}");
        }
    }

    /// The route that `docs/api.md` lists after this endpoint. A new endpoint does not compile until it is part of the list.
    fn next_route(endpoint: &ApiEndpoint) -> Option<&'static str> {
        Some(match endpoint {
            ApiEndpoint::Root => "/livez",
            ApiEndpoint::Live => "/readyz",
            ApiEndpoint::Ready => "/ui/",
            ApiEndpoint::Page(_) => "/v2/",
            ApiEndpoint::Base => "/v2/_catalog",
            ApiEndpoint::Catalog => "/v2/<name>/tags/list",
            ApiEndpoint::Repository(_, resource) => match resource {
                Resource::Tags => "/v2/<name>/manifests/<reference>",
                Resource::Manifest(_) => "/v2/<name>/blobs/<digest>",
                Resource::Blob(_) => "/v2/<name>/blobs/uploads/",
                Resource::Uploads => "/v2/<name>/blobs/uploads/<id>",
                Resource::Upload(_) => "/v2/<name>/referrers/<digest>",
                Resource::Referrers(_) => "/v2/_roadstead/replication/<part>",
            },
            ApiEndpoint::Replication(_) => return None,
        })
    }

    /// All endpoints with their documented routes.
    fn endpoints() -> Vec<(&'static str, ApiEndpoint)> {
        let (mut endpoints, mut next) = (Vec::new(), Some("/"));
        while let Some(route) = next {
            let PathMatch::Endpoint(endpoint) = PathMatch::parse(route) else {
                panic!("{route} leads to no endpoint");
            };
            next = next_route(&endpoint);
            endpoints.push((route, endpoint));
        }
        endpoints
    }

    #[test]
    fn every_endpoint_is_documented() {
        let documentation = include_str!("../../../../docs/api.md");
        for (route, endpoint) in endpoints() {
            let methods: Vec<&str> = endpoint.methods().iter().map(Method::as_str).collect();
            let methods = if endpoint.answers_every_method() {
                "all".to_owned()
            } else {
                methods.join(", ")
            };
            let row = format!("| `{route}` | {methods} |");
            assert!(documentation.contains(&row), "docs/api.md lacks {row}");
        }
    }

    /// A metric that appears with the first request hides it from rates.
    #[test]
    fn every_endpoint_has_its_metrics_from_the_start() {
        let metrics = Metrics::new("test", SystemTime::UNIX_EPOCH);
        for (route, endpoint) in endpoints() {
            let labels = || {
                metrics
                    .render()
                    .matches("registry_http_in_flight_requests{")
                    .count()
            };
            let before = labels();
            if let Some(handler) = handler(&PathMatch::Endpoint(endpoint)) {
                drop(metrics.http_started(handler));
            }
            assert_eq!(labels(), before, "Handler::ALL lacks the label of {route}");
        }
    }

    proptest! {
        #[test]
        fn a_cleaned_path_is_clean_and_stays_on_this_host(path in "(/|v2|a|\\.|\\.\\.|%2f|\\PC){0,12}") {
            if let Some(clean) = clean_path(&path) {
                prop_assert_eq!(clean_path(&clean), None);
                prop_assert!(clean.starts_with('/') && !clean.starts_with("//"));
            }
        }

        #[test]
        fn any_path_can_be_parsed(path in "(/|v2|a|blobs|uploads|manifests|tags|list|\\.\\.|%2f|\\PC){0,12}") {
            let _whatever = PathMatch::parse(&path);
        }
    }
}
