//! The repositories that clients without a login may pull from a mirror that has or had a login: `anonymous: public`.
//!
//! The mirrored registry decides: it is asked without credentials. Its answer counts for a whole repository. A file in
//! the store keeps it for other nodes, and for the time when the registry cannot be asked.

use std::time::Duration;

use roadstead_config::{AnonymousPulls, MirrorCredentials};
use roadstead_content::RegistryError;
use roadstead_images::Missing;
use roadstead_oci::{Digest, Name, Reference};
use roadstead_storage_driver::StorePath;
use roadstead_storage_driver::layout::own::MIRROR_PUBLIC;
use roadstead_upstream::{PullError, PullIdentity};
use roadstead_util::{from_unix_seconds, unix_seconds};
use tokio::time::timeout;

use super::expiring_map::ExpiringMap;
use super::upstream_health::WAIT_WITH_CACHED;
use super::{MirroredRepository, WAIT_WITHOUT_CACHED};
use crate::error::MirrorError;

/// An answer counts for this time, or for `freshness` if that is longer.
const VALID_FOR: Duration = Duration::from_mins(5);

/// A repository that was refused may have become public.
const REFUSED_FOR: Duration = Duration::from_secs(30);

/// No component of a repository's name begins like this.
const FILE: &str = "_public";

/// Whether repositories are public, as far as this process knows.
pub(super) type PublicRepositories = ExpiringMap<Name, bool>;

/// The content that a client without a login asks for.
#[derive(Debug)]
pub enum RequestedContent {
    Manifest(Reference),
    Blob(Digest),
    Tags,
}

impl RequestedContent {
    /// The error for a repository that lacks this content.
    pub fn unknown(&self, name: &Name, why: Missing) -> RegistryError {
        match self {
            Self::Manifest(reference) => RegistryError::manifest_unknown(name, reference, why),
            Self::Blob(digest) => RegistryError::blob_unknown(name, digest, why),
            Self::Tags => RegistryError::NameUnknown(name.clone()),
        }
    }
}

impl MirroredRepository {
    /// Whether a client without a login may pull this content.
    /// `was_public` stands in for the file while the store fails.
    pub async fn is_public(
        &self,
        content: &RequestedContent,
        was_public: impl Fn() -> bool,
    ) -> Result<bool, MirrorError> {
        if !self.mirror.has_secrets(Some(&self.name)) {
            return Ok(true);
        }
        if self.mirror.settings.anonymous == AnonymousPulls::None {
            return Ok(false);
        }
        if let Some(is_public) = self.mirror.public.get(&self.name) {
            return Ok(is_public);
        }
        let recorded = self.recorded_age().await;
        let valid_for = self.mirror.settings.freshness.max(VALID_FOR);
        let left = recorded.and_then(|age| valid_for.checked_sub(age));
        let public = &self.mirror.public;
        let remember = |is_public, time| public.insert(self.name.clone(), is_public, time);
        if let Some(left) = left.filter(|left| !left.is_zero()) {
            remember(true, left);
            return Ok(true);
        }
        let is_known = || recorded.is_some() || was_public();
        let limit = if is_known() {
            WAIT_WITH_CACHED
        } else {
            WAIT_WITHOUT_CACHED
        };
        let Ok(answer) = timeout(limit, Box::pin(self.request_without_login(content))).await else {
            if !is_known() {
                return Err(self.too_late(limit).into());
            }
            self.record_delay();
            remember(true, REFUSED_FOR);
            return Ok(true);
        };
        match answer {
            Ok(()) => {
                remember(true, valid_for);
                self.record(true).await;
                Ok(true)
            }
            Err(PullError::Denied(_) | PullError::LoginRefused(_)) => {
                remember(false, REFUSED_FOR);
                self.record(false).await;
                Ok(false)
            }
            // Says nothing about the repository's other content. Some registries hide private repositories so.
            Err(error @ PullError::NotFound) => Err(self.pull_error(content, error)),
            Err(error) => {
                self.record_result::<()>(&"request without a login", &Err(error.clone()));
                if !is_known() {
                    return Err(error.into());
                }
                remember(true, REFUSED_FOR);
                Ok(true)
            }
        }
    }

    async fn request_without_login(&self, content: &RequestedContent) -> Result<(), PullError> {
        let (upstream, identity) = (&self.mirror.upstream, PullIdentity::Anonymous);
        let name = &self.upstream;
        match content {
            RequestedContent::Manifest(reference) => {
                upstream.resolve(identity, name, reference).await.map(drop)
            }
            RequestedContent::Blob(digest) => {
                upstream.find_blob(identity, name, digest).await.map(drop)
            }
            RequestedContent::Tags => upstream.find_tags(identity, name).await,
        }
    }

    fn record_path(&self) -> Option<StorePath> {
        format!("{MIRROR_PUBLIC}/{}/{FILE}", self.name).parse().ok()
    }

    /// The time since a node found the repository public. `None` if that is not known.
    async fn recorded_age(&self) -> Option<Duration> {
        let content = self.store().get(&self.record_path()?, 32).await.ok()?;
        let seconds = std::str::from_utf8(&content).ok()?.parse().ok()?;
        let recorded = from_unix_seconds(seconds)?;
        // A clock that is ahead.
        Some(self.now().duration_since(recorded).unwrap_or_default())
    }

    /// Writes the time to the repository's file, or removes that.
    async fn record(&self, is_public: bool) {
        let downloads = &self.mirror.shared.downloads;
        let Some(path) = self.record_path().filter(|_| downloads.can_store()) else {
            return;
        };
        let written = if is_public {
            let now = unix_seconds(self.now()).to_string();
            self.store().put_one(&path, now.into()).await
        } else {
            self.store().remove_if_exists(&path).await
        };
        if let Err(error) = written {
            downloads.record_failure(&error.into());
        }
    }
}

impl super::Mirror {
    /// Whether clients without a login may not pull everything that this mirror has in this repository, or in any.
    pub(super) fn has_secrets(&self, repository: Option<&Name>) -> bool {
        let former = &self.shared.former_logins;
        match self.settings.anonymous {
            AnonymousPulls::All => false,
            AnonymousPulls::Public => {
                self.settings.credentials != MirrorCredentials::Anonymous
                    || former.had_login(&self.settings)
                    || former.has_left(repository)
            }
            AnonymousPulls::None => true,
        }
    }
}
