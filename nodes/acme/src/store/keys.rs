//! The keys of a process, and the records that belong to one certificate.
//!
//! | record | content |
//! |---|---|
//! | main | the state. While `cluster.secret` is changed, it keeps the previous key, which all processes have |
//! | handover, one for each key | the previous key, encrypted with this one, for processes that have only the new secret |
//! | spare, one for each key | the state of the processes with this key, while they cannot decrypt the main record |

use std::sync::Arc;

use aws_lc_rs::digest::{Context, SHA256};
use aws_lc_rs::error::Unspecified;
use roadstead_metadata_client::{RecordId, SealedRecords};

use super::encryption::Seal;

pub(super) struct RecordKeys {
    pub(super) main: RecordId,
    pub(super) current: Arc<Seal>,
    pub(super) previous: Option<Arc<Seal>>,
}

/// The place and the key of the next write.
#[derive(Clone)]
pub(super) struct WriteTarget {
    pub(super) record: RecordId,
    pub(super) seal: Arc<Seal>,
    /// The stored state has another key, which must not open it any more.
    pub(super) needs_rewrite: bool,
}

impl RecordKeys {
    /// Processes with another authority or other names use other records, so that neither undoes the other's work.
    pub(super) fn new(
        secret: &[u8],
        previous: Option<&[u8]>,
        directory: &str,
        hosts: &[String],
    ) -> Result<Self, Unspecified> {
        let names = std::iter::once(directory).chain(hosts.iter().map(String::as_str));
        Ok(Self {
            main: record_id(&names.collect::<Vec<_>>()),
            current: Arc::new(Seal::new(secret)?),
            previous: previous.map(Seal::new).transpose()?.map(Arc::new),
        })
    }

    pub(super) fn own(&self) -> impl Iterator<Item = &Arc<Seal>> {
        std::iter::once(&self.current).chain(&self.previous)
    }

    pub(super) fn handover(&self, of: &Seal) -> RecordId {
        self.derived("handover", of)
    }

    pub(super) fn spare(&self) -> RecordId {
        self.derived("spare", &self.current)
    }

    fn derived(&self, purpose: &str, seal: &Seal) -> RecordId {
        record_id(&[purpose, &self.main.to_string(), &seal.id().to_string()])
    }

    /// The key that all processes have.
    pub(super) fn oldest(&self) -> &Arc<Seal> {
        self.previous.as_ref().unwrap_or(&self.current)
    }

    pub(super) fn in_main(&self, seal: &Arc<Seal>, needs_rewrite: bool) -> WriteTarget {
        WriteTarget {
            record: self.main,
            seal: Arc::clone(seal),
            needs_rewrite,
        }
    }

    /// Decrypts the main record with a key of this process, or with one in the handover records among `others`.
    pub(super) fn open_main(
        &self,
        sealed: &[u8],
        others: &SealedRecords,
    ) -> Option<(Vec<u8>, WriteTarget)> {
        let open = |seal: &Seal| seal.open(&self.main.0, sealed).ok();
        let directly = |own: &Arc<Seal>| Some((open(own)?, self.in_main(own, false)));
        let by_handover = |own: &Arc<Seal>| {
            let record = self.handover(own);
            let inherited = own.open_wrapped(&record.0, others.documents.get(&record)?)?;
            let content = open(&inherited)?;
            // Otherwise `previoussecret` is wrong, and some processes may still have the inherited key alone.
            let is_replaced = Arc::ptr_eq(own, self.oldest());
            let target = if is_replaced {
                self.in_main(own, true)
            } else {
                self.in_main(&Arc::new(inherited), false)
            };
            Some((content, target))
        };
        let opened = self.own().find_map(directly);
        opened.or_else(|| self.own().find_map(by_handover))
    }

    /// Decrypts the state in a copy of all records.
    pub(super) fn open_copy(&self, copy: &SealedRecords) -> Option<Vec<u8>> {
        let main = copy.documents.get(&self.main);
        if let Some((content, _)) = main.and_then(|sealed| self.open_main(sealed, copy)) {
            return Some(content);
        }
        let spare = self.spare();
        let sealed = copy.documents.get(&spare)?;
        self.current.open(&spare.0, sealed).ok()
    }
}

fn record_id(parts: &[&str]) -> RecordId {
    let mut digest = Context::new(&SHA256);
    for part in parts {
        digest.update(part.as_bytes());
        digest.update(b"\n");
    }
    let digest = digest.finish();
    RecordId(std::array::from_fn(|at| digest.as_ref()[at]))
}
