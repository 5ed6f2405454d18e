//! Copies of uploads.

use super::*;

impl Site {
    fn chunk(&self, blob: &TestBlob, range: Range<usize>) {
        let (offset, algorithm) = (range.start as u64, blob.digest.algorithm());
        let copy = self.cache.copy_chunk("session", offset, algorithm);
        copy.whole(&[blob.bytes.slice(range)]);
    }

    /// Returns the number of downloads so far.
    async fn complete(&self, blob: &TestBlob) -> usize {
        self.cache.uploaded("session", &blob.digest, blob.size);
        self.pull(blob).await;
        assert!(self.cache.contains(&blob.digest));
        self.downloads()
    }
}

#[tokio::test]
async fn chunks_at_this_node_need_no_download() {
    let site = Site::start().await;
    for seed in [1, 2] {
        let blob = site.blob(seed, 100_000);
        site.chunk(&blob, 0..30_000);
        site.chunk(&blob, 30_000..100_000);
        assert_eq!(site.complete(&blob).await, 0);
    }
}

#[tokio::test]
async fn an_incomplete_or_wrong_copy_is_replaced_by_a_download() {
    let site = Site::start().await;
    let blob = site.blob(2, 100_000);
    site.chunk(&blob, 0..30_000);
    site.chunk(&blob, 60_000..100_000);
    assert_eq!(site.complete(&blob).await, 1);
    site.chunk(&blob, 0..100_000);
    assert_eq!(site.complete(&site.blob(4, 100_000)).await, 2);
    assert_eq!(site.bucket.examined.load(Ordering::SeqCst), 0);
}

#[tokio::test]
async fn a_copy_that_the_disk_cannot_follow_is_given_up() {
    let mut site = Site::start().await;
    site.restart(1 << 30).await;
    let mebibyte = [Bytes::from(vec![0; 1 << 20])];
    // Without an `await`, the writer never runs.
    for chunk in 0..33 {
        assert_eq!(site.shared().uploads.lock().len(), usize::from(chunk > 0));
        let copy = site
            .cache
            .copy_chunk("session", chunk << 20, Algorithm::Sha256);
        copy.whole(&mebibyte);
    }
    assert!(site.shared().uploads.lock().is_empty());
    until(|| site.shared().backlog.available_permits() == 32 * 1024).await;
}
