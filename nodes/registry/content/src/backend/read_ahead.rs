//! Reads content together with its link, which saves a round trip to a bucket. A link nearly always contains the digest in
//! its own name.

use futures::future::join;
use roadstead_oci::Digest;

use roadstead_images::RegistryError;

#[derive(Debug)]
pub(crate) struct LinkTarget<T> {
    /// The digest in the link.
    pub(crate) digest: Digest,
    /// If this is `None`, the caller reads the content now. A miss from before the link's answer proves nothing: a push may
    /// have stored both in between.
    pub(crate) content: Option<T>,
}

impl<T> LinkTarget<T> {
    pub(crate) fn unread(digest: Digest) -> Self {
        Self {
            digest,
            content: None,
        }
    }
}

/// Runs both reads at once. `None` if there is no link.
///
/// Unless the link names `expected`, the repository does not have that content, so its read is ignored, and so is an error of it.
/// It still runs to its end: cancelling a request closes its connection to the store, and the next one needs a handshake.
pub(crate) async fn read_ahead<T>(
    link: impl Future<Output = Result<Option<Digest>, RegistryError>>,
    expected: &Digest,
    content: impl Future<Output = Result<Option<T>, RegistryError>>,
) -> Result<Option<LinkTarget<T>>, RegistryError> {
    let (linked, content) = join(link, content).await;

    match linked? {
        Some(digest) if digest == *expected => Ok(Some(LinkTarget {
            digest,
            content: content?,
        })),
        other => Ok(other.map(LinkTarget::unread)),
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use roadstead_oci::Algorithm;
    use tokio::time::{Instant, sleep};

    use super::*;

    fn digest(text: &str) -> Digest {
        Digest::of(Algorithm::Sha256, text.as_bytes())
    }

    async fn after<T>(seconds: u64, answer: T) -> T {
        sleep(Duration::from_secs(seconds)).await;
        answer
    }

    #[tokio::test(start_paused = true)]
    async fn both_reads_take_as_long_as_the_slower_one() {
        let expected = digest("expected");
        for (link_takes, content_takes) in [(1, 2), (2, 1)] {
            let began = Instant::now();
            let link = after(link_takes, Ok(Some(expected.clone())));
            let found = read_ahead(link, &expected, after(content_takes, Ok(Some(7)))).await;

            assert_eq!(found.unwrap().unwrap().content, Some(7));
            assert_eq!(began.elapsed().as_secs(), 2);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn content_that_the_link_does_not_name_is_ignored() {
        let expected = digest("expected");
        for linked in [None, Some(digest("other"))] {
            let reads = [
                after(1, Ok(Some(7))),
                after(1, Err(RegistryError::Busy("failed"))),
                after(9, Ok(Some(7))),
            ];
            for read in reads {
                let found = read_ahead(after(2, Ok(linked.clone())), &expected, read).await;

                let found = found.unwrap().map(|target| (target.digest, target.content));
                assert_eq!(found, linked.clone().map(|other| (other, None)));
            }
        }
    }
}
