//! Which large blobs are wanted repeatedly. One that is read only once would displace many others for nothing.

use std::collections::HashMap;
use std::time::Duration;

use roadstead_oci::Digest;
use tokio::time::Instant;

/// Longer than the download of a very large blob, and shorter than the interval of a nightly scan.
const REMEMBERED_FOR: Duration = Duration::from_hours(12);
const MOST_BLOBS: usize = 1024;

#[derive(Debug, Default)]
pub(crate) struct Demand(HashMap<Digest, Downloads>);

#[derive(Debug, Clone, Copy)]
struct Downloads {
    latest: Instant,
    is_repeated: bool,
}

impl Demand {
    pub(crate) fn count_download(&mut self, digest: &Digest) {
        let is_repeated = self.recent(digest).is_some();
        if !is_repeated && self.0.len() >= MOST_BLOBS {
            let oldest = self.0.values().map(|downloads| downloads.latest).min();
            self.0
                .retain(|_, downloads| Some(downloads.latest) > oldest);
        }

        let downloads = Downloads {
            latest: Instant::now(),
            is_repeated,
        };
        self.0.insert(digest.clone(), downloads);
    }

    pub(crate) fn is_repeated(&self, digest: &Digest) -> bool {
        self.recent(digest)
            .is_some_and(|downloads| downloads.is_repeated)
    }

    fn recent(&self, digest: &Digest) -> Option<&Downloads> {
        let downloads = self.0.get(digest);
        downloads.filter(|downloads| downloads.latest.elapsed() < REMEMBERED_FOR)
    }
}

#[cfg(test)]
mod tests {
    use roadstead_oci::Algorithm;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_nightly_scan_is_no_demand_and_many_blobs_take_little_memory() {
        let digest = |number: usize| Digest::of(Algorithm::Sha256, &number.to_le_bytes());
        let mut demand = Demand::default();

        for _night in 0..2 {
            tokio::time::advance(Duration::from_hours(24)).await;
            demand.count_download(&digest(0));
            assert!(!demand.is_repeated(&digest(0)));
        }
        demand.count_download(&digest(0));
        assert!(demand.is_repeated(&digest(0)));

        for number in 1..2 * MOST_BLOBS {
            tokio::time::advance(Duration::from_secs(1)).await;
            demand.count_download(&digest(number));
        }
        assert_eq!(demand.0.len(), MOST_BLOBS);
    }
}
