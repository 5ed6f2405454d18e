//! The requests that tell whether a store fails as a whole: whether it answers, returns objects, and takes writes.

use std::time::Duration;

use futures::FutureExt as _;
use roadstead_storage_driver::layout::{self, own};
use tokio::time::{Instant, sleep};

use crate::breaker::PROBE_EVERY;
use crate::list::first_key;
use crate::retries::without_retries;
use crate::{Failure, ObjectListing, ObjectService, PutCondition, read};

/// More than a link or the claim has. Of a larger object, the headers count.
const PROBED_BYTES: usize = 4096;

/// Several probes must fail for so long before the store takes no writes: longer than the retries of a request last.
const FAILING_FOR: Duration = Duration::from_secs(4);

/// The key of an object that does not exist.
pub fn probe_key(service: &dyn ObjectService) -> String {
    service.bucket().keys.file(&layout::probe())
}

/// Asks once for that object. If the answer may be another server's, a listing decides.
pub(crate) async fn probe(service: &dyn ObjectService) {
    let key = probe_key(service);
    let answer = without_retries(service.head(&key)).await;
    let has_answered = answer.err().is_none_or(|failure| failure.is_absent());
    if service.connection().is_displaced() {
        let listing = ObjectListing {
            prefix: key,
            after: None,
            delimited: false,
            page_size: Some(1),
        };
        if without_retries(service.list(&listing, None)).await.is_ok() {
            learn_marks(service).await;
        }
    } else if has_answered && service.connection().breaker.owes_object() {
        without_retries(Box::pin(read_any_object(service))).await;
    }
}

/// Tries up to three objects that have little in common, so that one bad key or prefix is no outage.
async fn read_any_object(service: &dyn ObjectService) {
    let (keys, breaker) = (&service.bucket().keys, &service.connection().breaker);
    let known = [Some(keys.file(&own::SERVER)), breaker.last_returned()];
    for key in known.into_iter().flatten() {
        if read::small(service, &key, PROBED_BYTES).await.is_ok() {
            return;
        }
    }
    let has_none = match first_key(service, &keys.directory(&layout::repositories())).await {
        // Only its content counts: a store that has lost it may answer 404.
        Ok(Some(link)) if !link.ends_with('/') => {
            return drop(read::small(service, &link, PROBED_BYTES).await);
        }
        listed => listed.is_ok(),
    };
    if has_none {
        breaker.returned(None);
    }
}

/// After a failed write, writes an object of its own until that ends. Never ends.
pub(crate) async fn watch_writes(service: &dyn ObjectService) {
    let (breaker, key) = (
        &service.connection().breaker,
        service.bucket().keys.probe(&own::FENCE_PROBES),
    );
    loop {
        breaker.write_failed.notified().await;
        let mut first_failure = None;
        loop {
            sleep(PROBE_EVERY).await;
            breaker.health.until_working().await;
            let written =
                without_retries(service.put(&key, "probe".into(), &PutCondition::None)).await;
            let Some(failure) = written.err().filter(Failure::is_transient) else {
                break;
            };
            let failing = first_failure.get_or_insert_with(Instant::now).elapsed();
            if failing >= FAILING_FOR && breaker.health.set_takes_no_write(true) {
                let cause = failure.into_error().to_string();
                tracing::error!(
                    cause,
                    "storage outage: the store takes no writes; pulls go on, and pushes get 503"
                );
            }
        }
        if breaker.health.set_takes_no_write(false) {
            tracing::info!("storage outage ended: the store takes writes again");
        }
        let _or_a_few_bytes_stay = service.delete(&key, None).await;
        // The probes have failed, too.
        breaker.write_failed.notified().now_or_never();
    }
}

/// Learns how a store that has just answered a listing says that an object is missing.
pub async fn learn_marks(service: &dyn ObjectService) {
    let key = probe_key(service);
    let _absent = without_retries(service.head(&key)).await;
    let _absent = without_retries(service.get(&key, None)).await;
}
