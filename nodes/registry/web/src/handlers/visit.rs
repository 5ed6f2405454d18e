//! A request for a page, and what its visitor may see and change.

use std::sync::Arc;

use http::StatusCode;
use percent_encoding::percent_decode_str;
use roadstead_api::{Api, ApiRequest, Viewer};
use roadstead_auth::Granted;
use roadstead_config::Config;
use roadstead_content::{Backend, Content, RegistryError};
use roadstead_mirror::RepositoryRoute;
use roadstead_oci::Name;
use roadstead_retention::Retention;

use super::PageError;
use crate::frame::Frame;

/// A request whose credentials have been checked. The visitor may be anonymous.
pub(super) struct Visit {
    pub(super) api: Arc<Api>,
    pub(super) request: ApiRequest,
    pub(super) frame: Frame,
}

impl Visit {
    pub(super) fn new(api: &Arc<Api>, request: ApiRequest, frame: Frame) -> Self {
        Self {
            api: Arc::clone(api),
            request,
            frame,
        }
    }

    pub(super) fn config(&self) -> &Config {
        self.api.registry.config()
    }

    pub(super) fn content(&self) -> &Content {
        &self.api.registry.content
    }

    pub(super) fn backend(&self) -> &Backend {
        &self.content().backend
    }

    pub(super) fn viewer(&self) -> Viewer {
        Viewer::of(&self.api, &self.request)
    }

    /// Visitors with the same audience get the same counts.
    pub(super) fn audience(&self) -> Option<String> {
        let of_mirrors = self.viewer().audience();
        match self.frame.administered_text() {
            Some(patterns) => Some(format!("{patterns}\n{}", of_mirrors.unwrap_or_default())),
            None => of_mirrors,
        }
    }

    /// Retention, as far as the visitor administers it.
    pub(super) fn retention(&self) -> Retention {
        let mut retention = self.api.registry.retention.clone();
        retention.within.clone_from(&self.frame.administered);
        retention
    }

    /// A value of the query; empty if it is absent.
    pub(super) fn parameter(&self, name: &str) -> &str {
        self.request.query.get(name).unwrap_or_default()
    }

    /// The same for text from a form, which sends a space as a plus sign, and a plus sign as an escape.
    pub(super) fn typed(&self, name: &str) -> String {
        let mut pairs = self.request.uri.query().unwrap_or_default().split('&');
        let value = pairs.find_map(|pair| pair.strip_prefix(name)?.strip_prefix('='));
        let value = value.unwrap_or_default().replace('+', " ");
        let text = percent_decode_str(&value).decode_utf8_lossy();
        text.trim().to_owned()
    }

    /// Fails if this node cannot change tags now.
    pub(super) fn check_writable(&self) -> Result<(), PageError> {
        if self.backend().is_read_only() {
            let text = "The registry is read-only, so this attempt had no effect.";
            return Err(PageError::refused(
                StatusCode::METHOD_NOT_ALLOWED,
                "Read-only",
                text,
            ));
        }
        if !self.backend().lease.is_held() {
            let reason = "this node cannot reach the cluster's metadata service, so this attempt had no effect";
            return Err(RegistryError::Busy(reason).into());
        }
        Ok(())
    }

    pub(super) fn administers_registry(&self) -> bool {
        self.is_granted(Granted::administers)
    }

    /// Whether the visitor may give up the images without a tag in this repository, as with `roadstead history forget`.
    pub(super) fn may_end_undo(&self, name: &Name) -> bool {
        let administered = self.frame.administered.as_ref();
        let is_own = administered.is_some_and(|patterns| patterns.has(name));
        (self.administers_registry() || is_own)
            && self.is_removal_on()
            && !self.backend().is_mirrored(name)
    }

    fn is_granted(&self, right: impl FnOnce(&Granted) -> bool) -> bool {
        self.request.granted.as_ref().is_some_and(right)
    }

    /// As for pulls: without access, a repository looks as if it did not exist. A mirror shows what it has stored, without
    /// asking the other registry, so anonymous visitors see nothing of one that needs a login.
    pub(super) fn check_pull(&self, name: &Name) -> Result<(), PageError> {
        if self.viewer().may_read(Some(name)) {
            return Ok(());
        }
        if self.request.user().is_none() && self.frame.has_login {
            return Err(PageError::LoginNeeded);
        }
        Err(PageError::Hidden)
    }

    /// Whether the history names the users who made its changes. Visitors who may only pull do not see them.
    pub(super) fn shows_actors(&self, name: &Name) -> bool {
        self.shows_untagged(name)
    }

    /// Whether untagged images and former digests are listed. An image may have lost its tag because it holds a secret,
    /// and its digest is enough to pull it.
    pub(super) fn shows_untagged(&self, name: &Name) -> bool {
        self.is_granted(|it| it.may_audit(name) || it.administers())
    }

    pub(super) fn may_push(&self, name: &Name) -> bool {
        self.is_granted(|it| it.may_push(name)) && !self.backend().is_read_only()
    }

    /// Restoring an image needs the right to push it.
    pub(super) fn may_restore(&self, name: &Name) -> bool {
        self.may_push(name) && !self.backend().is_mirrored(name)
    }

    /// Whether the registry lets any visitor remove content. Without a login, only this setting protects the tags.
    pub(super) fn is_removal_on(&self) -> bool {
        self.config().storage.delete_enabled && !self.backend().is_read_only()
    }

    pub(super) fn may_delete(&self, name: &Name) -> bool {
        let route = self.api.registry.mirrors.route(name, None);
        let is_proxy = matches!(route, RepositoryRoute::Mirrored(it) if it.is_proxy());
        self.is_granted(|it| it.may_delete(name)) && !is_proxy && self.is_removal_on()
    }
}
