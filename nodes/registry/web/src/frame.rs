//! The frame around the content of every page.

use std::time::SystemTime;

use roadstead_oci::NamePatterns;

use crate::asset::Asset;

/// The registry and the visitor of a page.
#[derive(Debug, Clone)]
#[expect(
    clippy::struct_excessive_bools,
    reason = "independent switches of the templates"
)]
pub(crate) struct Frame {
    /// The path of the page, without a slash at its end: `/ui`.
    pub base: String,
    /// The registry as clients name it: `registry.example.com:5000`.
    pub host: String,
    /// Whether clients reach the registry without TLS, which some of them must be told.
    pub is_plain_http: bool,
    pub user: Option<String>,
    /// Whether the registry has users that can log in here.
    pub has_login: bool,
    /// Whether the visitor may manage access tokens.
    pub shows_tokens: bool,
    /// Whether the visitor may see the state of the registry.
    pub shows_status: bool,
    /// The repositories that a visitor administers who does not see the whole registry. `None` if there are none.
    pub administered: Option<NamePatterns>,
    /// `storage.delete.enabled` is not set.
    pub is_deletion_off: bool,
    /// Proves that a form came from this page.
    pub form_token: String,
    /// Tells the forms of this page from equal forms of other pages.
    pub form_id: String,
    /// In the answer to a form, the pages that show the state of its subject.
    pub related: Vec<RelatedPage>,
    /// Whether the address is that of a repository or image, which may have been deleted.
    pub has_history: bool,
    pub now: SystemTime,
}

#[derive(Debug, Clone)]
pub(crate) struct RelatedPage {
    pub label: String,
    /// Below the base.
    pub path: String,
}

impl Frame {
    #[expect(clippy::unused_self, reason = "templates reach it through their frame")]
    pub(crate) fn has_manual(&self) -> bool {
        crate::manual::is_installed()
    }

    /// Whether the visitor has the pages of usage and retention, for all repositories or for some.
    pub(crate) fn shows_space(&self) -> bool {
        self.shows_status || self.administered.is_some()
    }

    /// As in `team/**, tools/**`.
    pub(crate) fn administered_text(&self) -> Option<String> {
        Some(self.administered.as_ref()?.as_slice().join(", "))
    }

    pub(crate) fn asset(&self, name: &str) -> String {
        let version = Asset::find(name).map_or_default(Asset::version);
        format!("{}/-/{name}?v={version}", self.base)
    }
}
