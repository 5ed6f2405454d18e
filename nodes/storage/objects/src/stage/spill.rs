//! The beginning of a part, kept in the store instead of memory until the part is complete.
//!
//! Stores refuse short parts, so these bytes become staged objects of their own, and are read again.

use std::sync::Arc;

use bytes::{Bytes, BytesMut};

use crate::{Failure, ObjectService, all_ordered, read};

/// The objects are removed when this is dropped.
#[derive(Debug)]
pub(super) struct SpilledBytes {
    service: Arc<dyn ObjectService>,
    /// The key and the length of each.
    objects: Vec<(String, usize)>,
    length: usize,
}

impl SpilledBytes {
    pub(super) fn new(service: &Arc<dyn ObjectService>) -> Self {
        Self {
            service: Arc::clone(service),
            objects: Vec::new(),
            length: 0,
        }
    }

    pub(super) fn length(&self) -> usize {
        self.length
    }

    /// Stores the next bytes under a key that is never written again.
    pub(super) async fn push(&mut self, key: String, bytes: Bytes) -> Result<(), Failure> {
        // Before the request: the object may exist after a failed or cancelled one.
        self.objects.push((key.clone(), bytes.len()));
        self.length += bytes.len();
        self.service.put_part_sized(&key, bytes).await.map(drop)
    }

    /// All bytes, and then the tail. Needs twice their memory.
    pub(super) async fn join(self, tail: &[u8]) -> Result<Bytes, Failure> {
        let mut reads = Vec::new();
        for (key, length) in &self.objects {
            reads.push(read_exactly(&*self.service, key, *length));
        }
        let pieces = all_ordered(reads).await?;
        let mut whole = BytesMut::with_capacity(self.length + tail.len());
        for piece in pieces {
            whole.extend_from_slice(&piece);
        }
        whole.extend_from_slice(tail);
        Ok(whole.freeze())
    }
}

async fn read_exactly(
    service: &dyn ObjectService,
    key: &str,
    length: usize,
) -> Result<Bytes, Failure> {
    match read::small(service, key, length).await? {
        Some((bytes, _version)) if bytes.len() == length => Ok(bytes),
        _ => Err(Failure::invalid(
            &service.describe("get", key),
            "has another length than was written",
        )),
    }
}

impl Drop for SpilledBytes {
    fn drop(&mut self) {
        if self.objects.is_empty() || tokio::runtime::Handle::try_current().is_err() {
            return;
        }
        let keys: Vec<String> = self.objects.drain(..).map(|(key, _)| key).collect();
        let service = Arc::clone(&self.service);
        tokio::spawn(async move {
            if let Err(failure) = service.discard(&keys).await {
                let error = failure.into_error();
                tracing::warn!(%error, "could not remove temporary objects of a slow upload; the periodic purge of uploads removes them");
            }
        });
    }
}
