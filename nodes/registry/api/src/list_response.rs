//! Responses with lists of tags, repositories or referrers, which can be long and are made as a whole before they are
//! sent. With a bucket, equal requests at the same time share one.

use std::collections::HashMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use axum::body::Body;
use bytes::Bytes;
use parking_lot::Mutex;
use roadstead_auth::ListedRepositories;
use roadstead_content::RegistryError;
use roadstead_images::{MemoryBudget, Page, SMALL};
use roadstead_oci::Name;
use roadstead_sharing::{SharedCalls, SharedReads};
use serde::Serialize;
use tokio::time::Instant;

use crate::error::ErrorResponse;
use crate::request::{ApiRequest, RequestContext};
use crate::responses::json_line;

/// KiB of long lists that are being sent.
const SENT_AT_ONCE: u32 = 16 * 1024;

/// The time for which equal requests use the place of an admitted one. After it, a list is made again beside it.
const PLACE_SHARED_FOR: Duration = Duration::from_secs(2);

/// All that the answer to an authorized request for a list depends on.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(crate) struct ListKey {
    path: String,
    query: Option<String>,
    mirrored: Option<Name>,
    /// A peer gets no read-through, and must not wait for a list that waits for it.
    is_from_peer: bool,
    /// For the catalog: the repositories that the client may see.
    shown: Option<Arc<ListedRepositories>>,
}

impl ListKey {
    pub(crate) fn of_repository(request: &ApiRequest) -> Self {
        let mirrored = request.mirrored.as_ref();
        Self {
            path: request.path().to_owned(),
            query: request.uri.query().map(str::to_owned),
            mirrored: mirrored.map(|it| it.repository.name.clone()),
            is_from_peer: request.is_from_peer(),
            shown: None,
        }
    }

    pub(crate) fn of_catalog(request: &ApiRequest) -> Self {
        Self {
            shown: request.granted.as_ref().map(|it| Arc::new(it.listed())),
            ..Self::of_repository(request)
        }
    }
}

/// A page as JSON.
#[derive(Debug, Clone)]
pub(crate) struct ListBody {
    pub(crate) json: Bytes,
    /// The last item, if there are more.
    pub(crate) last: Option<String>,
}

/// Bounds the memory of lists that are being sent, and shares equal ones.
#[derive(Debug)]
pub struct ListResponses {
    memory: MemoryBudget,
    calls: Option<SharedCalls<ListKey, ListBody, ErrorResponse>>,
    /// Requests that were admitted as lists, with the time. There are no more than places for lists.
    admitted: Mutex<HashMap<ListKey, (Weak<RequestContext>, Instant)>>,
}

impl ListResponses {
    pub(crate) fn new(reads: &SharedReads) -> Self {
        Self {
            memory: MemoryBudget::of_kib(SENT_AT_ONCE),
            calls: reads.calls(),
            admitted: Mutex::default(),
        }
    }

    pub(crate) fn are_shared(&self) -> bool {
        self.calls.is_some()
    }

    /// An equal request that has just been admitted. It keeps its place while the result exists.
    pub(crate) fn admitted_equal(&self, key: &ListKey) -> Option<Arc<RequestContext>> {
        let admitted = self.admitted.lock();
        let (request, at) = admitted.get(key)?;
        (at.elapsed() < PLACE_SHARED_FOR).then(|| request.upgrade())?
    }

    pub(crate) fn record_admitted(&self, key: ListKey, request: &Arc<RequestContext>) {
        let mut admitted = self.admitted.lock();
        admitted.retain(|_, (request, _)| request.strong_count() > 0);
        admitted.insert(key, (Arc::downgrade(request), Instant::now()));
    }

    /// The result of `make`, or of an equal request's that begins from now on.
    pub(crate) async fn shared(
        &self,
        key: impl FnOnce() -> ListKey,
        make: impl Future<Output = Result<ListBody, ErrorResponse>> + Send + 'static,
    ) -> Result<ListBody, ErrorResponse> {
        match &self.calls {
            Some(calls) => calls.next(key(), make).await,
            None => make.await,
        }
    }

    /// `document` has the items of the page.
    pub(crate) fn json<T>(
        &self,
        document: &impl Serialize,
        page: &Page<T>,
        name_of: impl FnOnce(&T) -> String,
    ) -> Result<ListBody, ErrorResponse> {
        Ok(ListBody {
            json: self.held(json_line(document))?,
            last: page.items.last().filter(|_| page.more).map(name_of),
        })
    }

    /// A body. A long one counts against the budget until its client has read it.
    pub fn body(&self, bytes: Vec<u8>) -> Result<Body, RegistryError> {
        Ok(Body::from(self.held(bytes)?))
    }

    fn held(&self, mut bytes: Vec<u8>) -> Result<Bytes, RegistryError> {
        if bytes.len() <= SMALL {
            return Ok(bytes.into());
        }
        bytes.shrink_to_fit();
        let permitted = self.memory.hold(bytes);
        permitted.ok_or(RegistryError::Busy("too many long lists are being sent"))
    }
}
