//! Receipts of forms: they let any node answer a form that was sent before with its first result.
//!
//! ```text
//! /roadstead/forms/<day>/<name>    a flag while the form is carried out; then a nonce, and the result in AES-256-GCM
//! ```
//! Name and key derive from the form, whose random id only the browser has. So the storage cannot reveal a result, which
//! may be a new access token. A node keeps a receipt in its memory until the storage takes it: deleting has to work in a
//! full bucket.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use aws_lc_rs::aead::{AES_256_GCM, Aad, NONCE_LEN, Nonce, RandomizedNonceKey};
use axum::body::Bytes;
use roadstead_metadata_client::Timestamp;
use roadstead_storage_driver::layout::own;
use roadstead_storage_driver::{Driver, MemoryDriver, Put, StoreError, StorePath};
use roadstead_util::Backoff;
use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};
use tokio::sync::Mutex;
use tokio::time::{Instant, sleep, timeout};

/// As long as a session: a form that is left open overnight asks for another try.
pub(crate) const FORM_LIFETIME: Duration = Duration::from_hours(12);

/// The largest result lists some hundred tags.
const RECEIPT_BYTES: usize = 1 << 20;

/// A repetition waits this long for the first result. Slow changes answer after ten seconds.
const RESULT_WITHIN: Duration = Duration::from_secs(15);
const PAUSE: Duration = Duration::from_millis(100);

/// A form is accepted until the end of the day after its own. One more day allows for the clocks of other nodes.
const KEPT_DAYS: u64 = 2;

/// A repetition can do harm only after a new push. So a refused receipt follows soon after the storage has room again.
const RETRIES: Backoff = Backoff::new(PAUSE, Duration::from_secs(2));

/// The answer to a form that has changed something.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize, derive_more::Debug)]
#[debug("FormResult({status})")]
pub(crate) struct FormResult {
    pub at: Timestamp,
    pub status: u16,
    /// The target of a redirect.
    pub location: Option<String>,
    pub html: String,
}

/// The place and the key of one form's result.
#[derive(derive_more::Debug)]
#[debug("Receipt({path})")]
pub(crate) struct Receipt {
    path: StorePath,
    key: [u8; 32],
}

impl Receipt {
    /// `parts` identify the form, and include its random id.
    pub(crate) fn new<'a>(
        day: u64,
        parts: impl Iterator<Item = &'a str>,
    ) -> Result<Self, StoreError> {
        let mut form = Sha256::new();
        for part in parts {
            form.update(format!("{}:{part}", part.len()));
        }

        let name = roadstead_util::hex(&form.clone().chain_update("name").finalize());
        Ok(Self {
            path: own::FORMS.join(&day.to_string())?.join(&name)?,
            key: form.chain_update("key").finalize().into(),
        })
    }

    fn seal(&self, result: &FormResult) -> Option<Bytes> {
        let cipher = RandomizedNonceKey::new(&AES_256_GCM, &self.key).ok()?;
        let mut content = serde_json::to_vec(result).ok()?;
        let nonce = cipher.seal_in_place_append_tag(Aad::empty(), &mut content);
        Some([&nonce.ok()?.as_ref()[..], &content].concat().into())
    }

    /// `None` for the flag of a form that has no result yet.
    fn open(&self, sealed: &[u8]) -> Option<FormResult> {
        let cipher = RandomizedNonceKey::new(&AES_256_GCM, &self.key).ok()?;
        let (nonce, content) = sealed.split_first_chunk::<NONCE_LEN>()?;

        let mut content = content.to_vec();
        let plain = cipher.open_in_place(Nonce::from(nonce), Aad::empty(), &mut content);
        serde_json::from_slice(plain.ok()?).ok()
    }

    /// Writes the flag and returns `None`, unless this store knows of an earlier sending.
    async fn claim_in(
        &self,
        store: &dyn Driver,
        deadline: Instant,
    ) -> Result<Option<EarlierSending>, StoreError> {
        loop {
            // Reads first, since a full store refuses the write also if the file exists.
            let content = store.get_optional(&self.path, RECEIPT_BYTES).await?;
            if content.is_none() && store.put_new(Put::flag(self.path.clone())).await? {
                return Ok(None);
            }
            if let Some(result) = content.and_then(|sealed| self.open(&sealed)) {
                return Ok(Some(EarlierSending::Finished(result)));
            }
            if Instant::now() >= deadline {
                return Ok(Some(EarlierSending::Unfinished));
            }
            sleep(PAUSE).await;
        }
    }
}

#[derive(Debug, PartialEq, Eq)]
pub(crate) enum EarlierSending {
    Finished(FormResult),
    /// It still runs, or its node has stopped.
    Unfinished,
}

#[derive(Debug)]
pub(crate) struct Receipts {
    storage: Arc<dyn Driver>,
    memory: Arc<dyn Driver>,
    /// The last day on which this node has removed the old receipts.
    cleaned: AtomicU64,
    /// A full storage is tried with one receipt at a time.
    retry_turn: Mutex<()>,
}

/// The right to carry out a form. End it with [`keep`](Self::keep) or [`release`](Self::release).
#[derive(Debug)]
pub(crate) struct Claim {
    receipts: Arc<Receipts>,
    receipt: Receipt,
    is_in_storage: bool,
    is_read_only: bool,
}

impl Receipts {
    pub(crate) fn new(storage: Arc<dyn Driver>) -> Arc<Self> {
        Arc::new(Self {
            storage,
            memory: Arc::new(MemoryDriver::new()),
            cleaned: AtomicU64::new(0),
            retry_turn: Mutex::new(()),
        })
    }

    /// Claims a form, or returns its earlier sending. Fails if the storage cannot tell whether there was one.
    pub(crate) async fn claim(
        self: &Arc<Self>,
        receipt: Receipt,
        is_read_only: bool,
    ) -> Result<Result<Claim, EarlierSending>, StoreError> {
        let deadline = Instant::now() + RESULT_WITHIN;
        if let Some(earlier) = receipt.claim_in(&*self.memory, deadline).await? {
            return Ok(Err(earlier));
        }

        let mut claim = Claim {
            receipts: Arc::clone(self),
            receipt,
            is_in_storage: false,
            is_read_only,
        };
        if is_read_only {
            return Ok(Ok(claim));
        }

        match claim.receipt.claim_in(&*self.storage, deadline).await {
            Ok(None) => claim.is_in_storage = true,
            Err(error) if error.is_write_refused() => {}
            Ok(Some(earlier)) => {
                claim.release().await;
                return Ok(Err(earlier));
            }
            Err(error) => {
                claim.release().await;
                return Err(error);
            }
        }
        Ok(Ok(claim))
    }

    /// Passes a result on to the other nodes, as soon as the storage takes it.
    async fn store_later(self: Arc<Self>, path: StorePath, sealed: Bytes) {
        let _turn = self.retry_turn.lock().await;
        let mut pauses = RETRIES;
        while self.storage.put_one(&path, sealed.clone()).await.is_err() {
            sleep(pauses.next_delay()).await;
        }
    }

    /// Removes the receipts of forms that are no longer accepted. It does so once a day.
    pub(crate) async fn remove_old(&self, today: u64) {
        if self.cleaned.swap(today, Ordering::Relaxed) == today {
            return;
        }
        for store in [&self.memory, &self.storage] {
            if let Err(error) = remove_days_before(&**store, today.saturating_sub(KEPT_DAYS)).await
            {
                tracing::debug!(%error, "could not remove old receipts of the web UI's forms; the next day does");
            }
        }
    }
}

async fn remove_days_before(store: &dyn Driver, first_kept: u64) -> Result<(), StoreError> {
    for day in store.list_paths(&own::FORMS).await? {
        if day.name().parse().is_ok_and(|day: u64| day < first_kept) {
            store.remove_if_exists(&day).await?;
        }
    }
    Ok(())
}

impl Claim {
    /// Gives this result to all repetitions of the form.
    pub(crate) async fn keep(self, result: &FormResult) {
        let Receipts {
            storage, memory, ..
        } = &*self.receipts;
        let path = &self.receipt.path;

        // The flag stays in that case, so the form is not repeated.
        let Some(sealed) = self.receipt.seal(result) else {
            tracing::warn!("could not encrypt the result of a form of the web UI");
            return;
        };

        if self.is_in_storage {
            match storage.put_one(path, sealed.clone()).await {
                Ok(()) => {
                    let _infallible = memory.remove_if_exists(path).await;
                    return;
                }
                Err(error) => {
                    tracing::warn!(%error, "could not store the result of a form of the web UI; this node keeps it, and tries again");
                }
            }
        }
        let _infallible = memory.put_one(path, sealed.clone()).await;

        if !self.is_read_only {
            let storing = Arc::clone(&self.receipts).store_later(path.clone(), sealed);
            tokio::spawn(timeout(FORM_LIFETIME, storing));
        }
    }

    /// Lets the form be sent anew: it has changed nothing.
    pub(crate) async fn release(self) {
        let files = [self.receipt.path];
        if self.is_in_storage
            && let Err(error) = self.receipts.storage.remove_files(&files).await
        {
            tracing::warn!(%error, "could not release a form of the web UI; its visitor has to open the page again");
        }
        let _infallible = self.receipts.memory.remove_files(&files).await;
    }
}

#[cfg(test)]
mod tests;
