//! The requests of a push and of a garbage collection, on small objects named `roadstead/checks/<random>.*`.

use std::sync::Arc;
use std::time::{Duration, UNIX_EPOCH};

use bytes::Bytes;
use futures::FutureExt as _;
use futures::future::{BoxFuture, join_all};
use roadstead_objects::fence::{EXPIRY, FencedPutError};
use roadstead_objects::{
    Failure, LargeUpload, ObjectDriver, ObjectService, ObjectWrite, Part, PutCondition, replace,
};
use roadstead_storage_driver::layout::own;
use roadstead_storage_driver::{FencingToken, PublishAttempt};

use super::operation::{Operation, Refusal, RefusalKind};

pub(super) const CONTENT: &[u8] = b"written by a check of Roadstead; may be removed\n";

/// S3 copies parts only of objects above 5 MiB. Pushes read and upload smaller ones.
const PART_SOURCE_BYTES: usize = (5 << 20) + 1;

/// The operations without which a push fails, apart from the first write.
pub(super) const OF_PUSHES: [Operation; 4] = [
    Operation::Read,
    Operation::SignedWrite,
    Operation::Multipart,
    Operation::Copy,
];

/// Tries operations one at a time. Most need the object of [`Operation::Write`]; [`Operation::Delete`] removes all objects.
#[derive(Debug)]
pub(super) struct BucketTrial {
    service: Arc<dyn ObjectService>,
    /// The beginning of all keys.
    pub(super) prefix: String,
    limit: Duration,
    /// The objects that may exist.
    written: Vec<String>,
}

impl BucketTrial {
    pub(super) fn new(driver: &ObjectDriver, limit: Duration) -> Self {
        let directory = driver.service().bucket().keys.directory(&own::CHECKS);
        Self {
            service: driver.shared_service(),
            prefix: format!("{directory}{}", crate::random_name()),
            limit,
            written: Vec::new(),
        }
    }

    pub(super) fn driver(&self) -> &'static str {
        self.service.bucket().profile.name
    }

    /// The key of the object that an operation writes.
    pub(super) fn key(&self, operation: Operation) -> String {
        format!("{}.{}", self.prefix, operation.name().replace(' ', "-"))
    }

    pub(super) async fn run(&mut self, operation: Operation) -> Result<(), Refusal> {
        let key = self.key(operation);
        let step: BoxFuture<'_, Result<(), Refusal>> = match operation {
            Operation::Write => self.write(&key).boxed(),
            Operation::SignedWrite => self.signed_write(&key).boxed(),
            Operation::Multipart => self.multipart(&key).boxed(),
            Operation::Copy => self.join(&key, 1).boxed(),
            Operation::Join => self.join(&key, 2).boxed(),
            Operation::PartCopy => {
                let source = format!("{key}-source");
                self.written.push(source.clone());
                self.part_copy(source, &key).boxed()
            }
            Operation::ConditionalReplace => self.conditional_replace(&key).boxed(),
            Operation::ConditionalWrite => self.conditional_write(&key).boxed(),
            Operation::Abort => self.abort(&key).boxed(),
            Operation::Collection => self.prove_fences(&key).boxed(),
            Operation::Read => return self.read().boxed().await,
            Operation::ListUploads => {
                let listing = self.service.incomplete(UNIX_EPOCH);
                return self.within(listing).await.map(drop);
            }
            Operation::Delete => return Box::pin(self.delete()).await,
        };
        let ended = step.await;
        // Credentials that may not write at all may not delete either.
        let is_refused = matches!(&ended, Err(refusal) if refusal.kind != RefusalKind::Unavailable);
        if !(is_refused && operation == Operation::Write) {
            self.written.push(key);
        }
        ended
    }

    async fn within<T>(
        &self,
        request: impl Future<Output = Result<T, Failure>>,
    ) -> Result<T, Refusal> {
        within(self.limit, request).await
    }

    async fn write(&self, key: &str) -> Result<(), Refusal> {
        let put = self.service.put(key, CONTENT.into(), &PutCondition::None);
        self.within(put).await.map(drop)
    }

    async fn read(&self) -> Result<(), Refusal> {
        let key = self.key(Operation::Write);
        let body = self.within(self.service.get(&key, None)).await?;
        if self.within(body.bytes(2 * CONTENT.len())).await? != CONTENT {
            return Err(Refusal::unsupported(
                "the store returns other bytes than were written",
            ));
        }
        Ok(())
    }

    async fn signed_write(&self, key: &str) -> Result<(), Refusal> {
        let token = FencingToken {
            epoch: 0,
            is_held: &|| true,
        };
        let write = ObjectWrite::new(key, CONTENT.into(), PutCondition::None);
        let put = replace::put_if(&*self.service, token, write, false).map(|put| match put {
            Err(FencedPutError::ByStore(failure)) => Err(failure),
            Ok(()) | Err(FencedPutError::Fenced) => Ok(()),
        });
        self.within(put).await
    }

    async fn multipart(&self, key: &str) -> Result<(), Refusal> {
        let upload = self.within(self.service.begin_large(key)).await?;
        let completed = self.complete(&upload).await;
        if completed.is_err() {
            let _the_first_error_counts = self.within(self.service.abort(&upload)).await;
        }
        completed
    }

    async fn complete(&self, upload: &LargeUpload) -> Result<(), Refusal> {
        let part = Part {
            index: 0,
            offset: 0,
            content: CONTENT.into(),
            is_last: true,
        };
        let sent = self.within(self.service.send_part(upload, part)).await?;
        let size = CONTENT.len() as u64;
        let completing = Arc::clone(&self.service).complete(upload.clone(), vec![sent], size);
        if self.within(completing).await?.is_none() {
            self.within(self.service.head_staged(&upload.key)).await?;
        }
        Ok(())
    }

    /// Stores join a single source by a copy.
    async fn join(&self, key: &str, sources: usize) -> Result<(), Refusal> {
        let source = self.key(Operation::Write);
        let sources = vec![self.within(self.service.head(&source)).await?; sources];
        let joining = Arc::clone(&self.service).join(&sources, key, PublishAttempt::First);
        self.within(joining).await
    }

    async fn part_copy(&self, source: String, key: &str) -> Result<(), Refusal> {
        let content = Bytes::from(vec![0; PART_SOURCE_BYTES]);
        self.within(self.service.put(&source, content, &PutCondition::None))
            .await?;

        let sources = [self.within(self.service.head(&source)).await?];
        self.within(Arc::clone(&self.service).join_as_large(&sources, key))
            .await
    }

    /// Some releases of Ceph refuse the condition although the object has the version.
    async fn conditional_replace(&self, key: &str) -> Result<(), Refusal> {
        self.write(key).await?;
        let written = self.within(self.service.head(key)).await?;

        let unchanged = PutCondition::HasVersion(written.version);
        self.within(self.service.put(key, CONTENT.into(), &unchanged))
            .await
            .map(drop)
    }

    async fn conditional_write(&self, key: &str) -> Result<(), Refusal> {
        let create = || {
            self.service
                .put(key, Bytes::from(CONTENT), &PutCondition::IsAbsent)
        };
        self.within(create()).await?;
        let again = create().map(|again| match again {
            Ok(_) => Ok(false),
            Err(failure) if failure.is_changed() || failure.is_conflict() => Ok(true),
            Err(failure) => Err(failure),
        });
        if !self.within(again).await? {
            return Err(Refusal::unsupported(
                "the store ignores the condition, and replaces an existing object",
            ));
        }
        Ok(())
    }

    async fn abort(&self, key: &str) -> Result<(), Refusal> {
        let upload = self.within(self.service.begin_large(key)).await?;
        let aborted = self.within(self.service.abort(&upload)).await;
        if aborted.is_err() {
            // Completing the upload makes it an object, which the last step can delete.
            let _the_first_error_counts = self.complete(&upload).await;
        }
        aborted
    }

    /// Each collection of a running registry begins with this proof, which may wait for a signature to expire.
    async fn prove_fences(&self, key: &str) -> Result<(), Refusal> {
        let limit = self.limit.saturating_add(EXPIRY);
        within(limit, self.service.prove_fences(key)).await
    }

    async fn delete(&mut self) -> Result<(), Refusal> {
        let keys = std::mem::take(&mut self.written);
        let mut deletions = Vec::new();
        for key in &keys {
            let deletion = self.service.delete(key, None).map(|deleted| match deleted {
                Err(failure) if failure.is_absent() => Ok(()),
                other => other,
            });
            deletions.push(self.within(deletion).boxed());
        }
        join_all(deletions).await.into_iter().collect()
    }
}

pub(super) async fn within<T, E: Into<Refusal>>(
    limit: Duration,
    request: impl Future<Output = Result<T, E>>,
) -> Result<T, Refusal> {
    match tokio::time::timeout(limit, Box::pin(request)).await {
        Ok(ended) => ended.map_err(Into::into),
        Err(_elapsed) => Err(Refusal {
            error: crate::no_answer(limit),
            kind: RefusalKind::Unavailable,
        }),
    }
}
