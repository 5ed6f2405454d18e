//! The names of all repositories, remembered for the next searches. In a bucket, each name costs a listing.

use std::sync::Arc;
use std::time::Duration;

use roadstead_content::{Content, RegistryError};
use roadstead_oci::Name;
use roadstead_util::Refreshed;

use super::refreshed;

/// Up to this number, a search reads the names anew: the catalog lists them side by side.
const FEW: usize = 50;

/// More names are not remembered. A bucket lists so many in a few seconds.
const MOST: usize = 10_000;

/// A repository that another node has created may be missing for this long. The results of a search say so.
const USED_FOR: Duration = Duration::from_mins(1);

/// A search after this time has the names read again, so that the next one finds them usable.
const RENEWED_AFTER: Duration = Duration::from_secs(30);

#[derive(Debug)]
pub(super) struct RememberedNames {
    content: Arc<Content>,
    /// Sorted. It has one more than [`MOST`] if it is incomplete.
    names: Refreshed<(), Vec<Name>>,
}

impl RememberedNames {
    pub(super) fn new(content: &Arc<Content>) -> Self {
        Self {
            content: Arc::clone(content),
            names: refreshed("the names of the repositories", 1),
        }
    }

    /// All names in their order, or `None` if the caller has to list them itself.
    pub(super) fn get(&self) -> Option<Arc<Vec<Name>>> {
        if !self.content.backend.store.kind().is_bucket() {
            return None;
        }

        let last = self.names.last(&());
        if last.as_ref().is_none_or(|last| last.age() >= RENEWED_AFTER) {
            let content = Arc::clone(&self.content);
            self.names.refresh(&(), Box::pin(read_names(content)));
        }

        let last = last.filter(|last| last.began.elapsed() < USED_FOR)?;
        let is_usable = (FEW + 1..=MOST).contains(&last.value.len());
        is_usable.then(|| Arc::clone(&last.value))
    }

    /// This node has changed a repository, which may be a new one.
    pub(super) fn expect(&self, name: &Name) {
        let last = self.names.last(&());
        if last.is_some_and(|last| last.value.binary_search(name).is_err()) {
            self.forget();
        }
    }

    pub(super) fn forget(&self) {
        self.names.clear();
    }
}

async fn read_names(content: Arc<Content>) -> Result<Vec<Name>, RegistryError> {
    let any = |_: &Name| true;
    let page = content.catalog.list("", MOST + 1, &any).await?;
    Ok(page.items)
}
