//! The content and the settings of a registry, and its responses without faults.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use roadstead_mock_http::{Request, Response};
use serde_json::json;

use super::UpstreamRequest;
use super::content::{self, HostedRepository};
use super::fault::{self, FaultRule};
use super::logins::Logins;
use super::requests::{SeenRequest, Target};
use crate::image::Document;

#[derive(Debug, Default)]
pub(super) struct State {
    pub(super) repositories: BTreeMap<String, HostedRepository>,
    pub(super) logins: Logins,
    pub(super) faults: Vec<FaultRule>,
    /// The number of calls of [`heal`](super::MockUpstream::heal), which ends requests that hang.
    pub(super) healed: usize,
    /// Blobs are sent up to this byte.
    pub(super) held_at: Option<usize>,
    pub(super) redirect: Option<String>,
    pub(super) refuses_authorization: bool,
    /// The manifests that may still be pulled.
    pub(super) pulls_left: Option<u32>,
    pub(super) seen: Vec<SeenRequest>,
}

/// A manifest or a blob that is being sent, from the first to the last byte of the range.
pub(super) struct Transfer {
    pub(super) head: Response,
    pub(super) document: Arc<Document>,
    pub(super) range: Range<usize>,
    pub(super) is_blob: bool,
}

pub(super) enum Reply {
    Short(Response),
    Body(Transfer),
}

impl State {
    pub(super) fn reply(&mut self, request: &Request, target: &Target) -> Reply {
        if self.refuses_authorization && request.header("authorization").is_some() {
            return Reply::Short(Response::new(400).body("Only one auth mechanism allowed"));
        }
        if target.kind == UpstreamRequest::Token {
            return Reply::Short(self.logins.token(request));
        }
        let repository = self.repositories.get(&target.repository);
        let is_public = repository.is_some_and(|repository| !repository.is_private);
        if let Some(challenge) = self.logins.refuse(request, target, is_public) {
            return Reply::Short(challenge);
        }
        if target.kind == UpstreamRequest::Ping {
            return Reply::Short(Response::json(200, json!({})));
        }
        if let Some(base) = self.redirect.as_ref().filter(|_| target.is_content()) {
            let location = format!("{base}{}", request.path());
            return Reply::Short(Response::new(307).header("Location", &location));
        }
        let Some(repository) = repository else {
            return Reply::Short(fault::refusal(404));
        };
        let document = match target.kind {
            UpstreamRequest::Tags => {
                return Reply::Short(repository.tags(&target.repository));
            }
            UpstreamRequest::Referrers => {
                return Reply::Short(repository.referrers(&target.reference));
            }
            kind if kind.is_manifest() => repository.manifest(&target.reference),
            _blob => repository.blob(&target.reference),
        };
        match document {
            Some(document) => self.send(request, target, document),
            None => Reply::Short(fault::refusal(404)),
        }
    }

    /// A document, unless the limit of pulls is reached.
    fn send(&mut self, request: &Request, target: &Target, document: Arc<Document>) -> Reply {
        let (mut head, range) = content::head(request, &document);
        if let Some(left) = self.pulls_left.filter(|_| target.kind.is_manifest()) {
            let is_pull = target.kind == UpstreamRequest::ManifestGet;
            if is_pull && left == 0 {
                return Reply::Short(fault::refusal(429));
            }
            let left = left - u32::from(is_pull);
            self.pulls_left = Some(left);
            head = head
                .header("ratelimit-limit", "100;w=21600")
                .header("ratelimit-remaining", format!("{left};w=21600"));
        }
        if request.method == "HEAD" {
            return Reply::Short(head.header("Content-Length", document.bytes.len()));
        }
        let is_blob = !target.kind.is_manifest();
        Reply::Body(Transfer {
            head,
            document,
            range,
            is_blob,
        })
    }
}
