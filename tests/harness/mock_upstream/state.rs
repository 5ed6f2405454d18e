//! The content and the settings of a registry, and its responses without faults.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use roadstead_mock_http::{Request, Response};
use serde_json::json;

use super::content::{self, HostedRepository};
use super::fault::{self, FaultRule};
use super::logins::Logins;
use super::rate_limit::RateLimit;
use super::requests::{SeenRequest, Target};
use super::{Quirk, UpstreamRequest, tag_list};
use crate::image::Document;

#[derive(Debug, Default)]
pub(super) struct State {
    pub(super) repositories: BTreeMap<String, HostedRepository>,
    pub(super) logins: Logins,
    pub(super) failed_logins: usize,
    pub(super) quirks: Vec<Quirk>,
    /// The URL of the server that quirks redirect to.
    pub(super) cdn: String,
    pub(super) faults: Vec<FaultRule>,
    /// The number of calls of [`heal`](super::MockUpstream::heal), which ends requests that hang.
    pub(super) healed: usize,
    /// Blobs are sent up to this byte.
    pub(super) held_at: Option<usize>,
    pub(super) redirect: Option<String>,
    pub(super) refuses_authorization: bool,
    /// The manifests that may still be pulled.
    pub(super) pulls_left: Option<u32>,
    pub(super) rate_limit: Option<RateLimit>,
    pub(super) seen: Vec<SeenRequest>,
    pub(super) sent_bytes: usize,
}

/// A manifest or a blob that is being sent, from the first to the last byte of the range.
pub(super) struct Transfer {
    pub(super) head: Response,
    pub(super) document: Arc<Document>,
    pub(super) range: Range<usize>,
    pub(super) is_blob: bool,
    pub(super) has_length: bool,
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
        if let Some(limit) = &mut self.rate_limit
            && let Some(refusal) = limit.refuse(target.kind)
        {
            return Reply::Short(refusal);
        }
        self.failed_logins += usize::from(self.logins.has_wrong_password(request));
        let mut quirks = self.quirks.iter();
        if let Some(refusal) = quirks.find_map(|it| self.before_login(*it, request, target)) {
            return Reply::Short(refusal);
        }
        if target.kind == UpstreamRequest::Token {
            return Reply::Short(self.logins.token(request, &self.quirks));
        }
        let repository = self.repositories.get(&target.repository);
        if let Some(challenge) = self
            .logins
            .refuse(request, target, repository, &self.quirks)
        {
            return Reply::Short(challenge);
        }
        if target.kind == UpstreamRequest::Ping {
            return Reply::Short(Response::json(200, json!({})));
        }
        if let Some(base) = self.redirect.as_ref().filter(|_| target.is_content()) {
            let location = format!("{base}{}", request.path());
            return Reply::Short(Response::new(307).header("Location", &location));
        }
        let mut quirks = self.quirks.iter();
        if let Some(response) = quirks.find_map(|it| self.after_login(*it, request, target)) {
            return Reply::Short(response);
        }
        self.content(request, target)
    }

    /// The response of the server that quirks redirect to.
    pub(super) fn reply_as_cdn(&mut self, request: &Request, target: &Target) -> Reply {
        if request.header("authorization").is_some() {
            return Reply::Short(Response::new(400).body("Only one auth mechanism allowed"));
        }
        if target.kind == UpstreamRequest::Referrers {
            return Reply::Short(Response::new(429));
        }
        self.content(request, target)
    }

    /// The response of a quirk that comes before the check of the authorization.
    fn before_login(&self, quirk: Quirk, request: &Request, target: &Target) -> Option<Response> {
        let has_login = request.header("authorization").is_some();
        let is_wrong = self.logins.has_wrong_password(request);
        let is_denied = |scope: &String| {
            let name = scope.split(':').nth(1).unwrap_or_default();
            let repository = self.repositories.get(name);
            repository.is_none_or(|it| it.is_private && !has_login)
        };
        let lacks_project = !target.repository.is_empty() && !target.repository.contains('/');
        let status = match quirk {
            Quirk::RefusesPasswordWith(status) if is_wrong => status,
            Quirk::RefusesScopeWith(status)
                if !is_wrong && request.fields("scope").iter().any(is_denied) =>
            {
                status
            }
            Quirk::NeedsProject if lacks_project => 400,
            Quirk::RefusesReferrersWith(status) if target.kind == UpstreamRequest::Referrers => {
                status
            }
            _ => return None,
        };
        Some(fault::refusal(status))
    }

    /// The response of a quirk to an authorized request.
    fn after_login(&self, quirk: Quirk, request: &Request, target: &Target) -> Option<Response> {
        use UpstreamRequest::{BlobGet, BlobHead, ManifestHead, Referrers};
        match (quirk, target.kind) {
            (Quirk::RefusesManifestHeadWith(status), ManifestHead) => Some(fault::refusal(status)),
            (Quirk::RedirectsBlobs, BlobGet | BlobHead)
            | (Quirk::RedirectsReferrers, Referrers) => {
                let location = format!("{}{}?signature=x", self.cdn, request.path());
                Some(Response::new(307).header("Location", location))
            }
            _ => None,
        }
    }

    fn content(&mut self, request: &Request, target: &Target) -> Reply {
        let Some(repository) = self.repositories.get(&target.repository) else {
            return Reply::Short(fault::refusal(404));
        };
        let document = match target.kind {
            UpstreamRequest::Tags => {
                let (name, tags) = (&target.repository, &repository.tags);
                return Reply::Short(tag_list::page(request, name, tags, &self.quirks));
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
        let is_blob = !target.kind.is_manifest();
        let has_length = !(is_blob && self.quirks.contains(&Quirk::SendsBlobsWithoutLength));
        let range = request.header("range").filter(|_| has_length);
        let (mut head, range) = content::head(range, &document);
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
        self.sent_bytes += range.len();
        Reply::Body(Transfer {
            head,
            document,
            range,
            is_blob,
            has_length,
        })
    }
}
