//! A bucket in memory that behaves like Amazon's S3: consistent, with checksums as versions, conditions, and signatures that expire.

mod service;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::ops::{Bound, Range};
use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use bytes::Bytes;
use md5::{Digest as _, Md5};
use parking_lot::Mutex;
use roadstead_objects::{ListPage, ObjectInfo, ObjectListing, PutCondition};
use roadstead_seeded::chance;
use roadstead_util::unix_seconds;
use tokio::sync::mpsc;

use crate::world::{Address, clock};
pub(crate) use service::connect;

/// The most entries of a listing's page.
const PAGE: usize = 1_000;

pub(crate) type SharedBucket = Arc<Mutex<MemoryBucket>>;

#[derive(Debug, Default)]
pub(crate) struct MemoryBucket {
    objects: BTreeMap<String, Object>,
    /// The parts of unfinished large objects, by key and index.
    parts: BTreeMap<String, BTreeMap<u32, Bytes>>,
    pub(crate) faults: BucketFaults,
    /// Each request takes this long, without a fault.
    pub(crate) latency: Duration,
    /// As in `MinIO`, a removal takes any version of its object.
    pub(crate) ignores_delete_conditions: bool,
    observers: Vec<mpsc::UnboundedSender<ObservedRequest>>,
}

/// A request that the bucket has carried out or refused, and whose answer is still under way.
#[derive(Debug)]
pub(crate) struct ObservedRequest {
    pub(crate) at: clock::Time,
    pub(crate) from: Address,
    pub(crate) operation: &'static str,
    pub(crate) key: String,
}

#[derive(Debug, Default)]
pub(crate) struct BucketFaults {
    /// Each request takes up to this many milliseconds longer.
    pub(crate) slower_by: u64,
    /// These writes and removals take effect after up to 40 seconds, when their sender may have given up.
    pub(crate) percent_late: u64,
    /// These requests get a server error. A third of them take effect all the same.
    pub(crate) percent_failing: u64,
    pub(crate) is_full: bool,
}

#[derive(Debug, Clone, Default)]
struct Object {
    info: ObjectInfo,
    content: Bytes,
}

#[derive(Debug, Clone)]
struct BucketRequest {
    /// For a listing, the prefix.
    key: String,
    operation: Operation,
    /// The end of the signature's validity.
    expires: Option<SystemTime>,
}

#[derive(Debug, Clone)]
enum Operation {
    Head,
    Get {
        part: Option<(String, Range<u64>)>,
    },
    List(ObjectListing),
    Put {
        content: Bytes,
        condition: PutCondition,
    },
    Delete {
        version: Option<String>,
    },
    Copy {
        sources: Vec<ObjectInfo>,
        condition: PutCondition,
    },
    PutPart {
        index: u32,
        content: Bytes,
    },
    Complete,
    Abort,
}

impl Operation {
    fn name(&self) -> &'static str {
        match self {
            Self::Head => "head",
            Self::Get { .. } => "get",
            Self::List(_) => "list",
            Self::Put { .. } | Self::PutPart { .. } | Self::Complete => "put",
            Self::Delete { .. } | Self::Abort => "delete",
            Self::Copy { .. } => "copy",
        }
    }

    fn is_read(&self) -> bool {
        matches!(self, Self::Head | Self::Get { .. } | Self::List(_))
    }

    fn needs_room(&self) -> bool {
        !self.is_read() && !matches!(self, Self::Delete { .. } | Self::Abort)
    }

    fn body(&self) -> Bytes {
        match self {
            Self::Put { content, .. } | Self::PutPart { content, .. } => content.clone(),
            _ => Bytes::new(),
        }
    }
}

/// A successful answer. Each operation fills only the fields that it has.
#[derive(Debug, Default)]
struct BucketAnswer {
    info: ObjectInfo,
    content: Bytes,
    page: ListPage,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Refusal {
    Absent,
    Changed,
    Expired,
    Full,
    InternalError,
}

impl MemoryBucket {
    /// Reads an object without a request, for the checks.
    pub(crate) fn content(&self, key: &str) -> Option<&Bytes> {
        Some(&self.objects.get(key)?.content)
    }

    pub(crate) fn keys_below(&self, prefix: &str) -> impl Iterator<Item = &String> {
        let from_prefix = self
            .objects
            .range::<str, _>((Bound::Included(prefix), Bound::Unbounded));
        from_prefix
            .map(|(key, _)| key)
            .take_while(move |key| key.starts_with(prefix))
    }

    /// Reports each request from now on.
    pub(crate) fn observe(&mut self) -> mpsc::UnboundedReceiver<ObservedRequest> {
        let (observer, requests) = mpsc::unbounded_channel();
        self.observers.push(observer);
        requests
    }

    fn tell_observers(&mut self, from: Address, request: &BucketRequest) {
        self.observers.retain(|observer| {
            let observed = ObservedRequest {
                at: clock::now(),
                from,
                operation: request.operation.name(),
                key: request.key.clone(),
            };
            observer.send(observed).is_ok()
        });
    }

    /// The time between the arrival of a request and its effect.
    fn delay(&self, request: &BucketRequest) -> Duration {
        if !request.operation.is_read() && chance::percent(self.faults.percent_late) {
            return chance::millis(0..40_000);
        }
        self.latency + chance::millis(0..self.faults.slower_by + 1)
    }

    fn answer(&mut self, request: &BucketRequest) -> Result<BucketAnswer, Refusal> {
        if !chance::percent(self.faults.percent_failing) {
            return self.carry_out(request);
        }
        if chance::one_in(3) {
            let _answer_is_lost = self.carry_out(request);
        }
        Err(Refusal::InternalError)
    }

    fn carry_out(&mut self, request: &BucketRequest) -> Result<BucketAnswer, Refusal> {
        if request
            .expires
            .is_some_and(|expires| expires < clock::date())
        {
            return Err(Refusal::Expired);
        }
        if self.faults.is_full && request.operation.needs_room() {
            return Err(Refusal::Full);
        }

        let key = &request.key;
        let mut answer = BucketAnswer::default();
        match &request.operation {
            Operation::Head => answer.info = self.find(key, None)?.info.clone(),
            Operation::Get { part } => {
                let object = self.find(key, part.as_ref().map(|(version, _)| version))?;
                let index = |offset: u64| {
                    usize::try_from(offset.min(object.info.size)).expect("it is in memory")
                };
                let range = part.clone().map_or(0..u64::MAX, |(_, range)| range);
                answer.content = object.content.slice(index(range.start)..index(range.end));
                answer.info = object.info.clone();
            }
            Operation::List(listing) => answer.page = self.list(listing),
            Operation::Put { content, condition } => {
                self.check(key, condition)?;
                answer.info = self.write(key, content.clone());
            }
            Operation::Delete { version } => {
                if version.is_some() && !self.ignores_delete_conditions {
                    self.find(key, version.as_ref())?;
                }
                self.objects.remove(key);
            }
            Operation::Copy { sources, condition } => {
                self.check(key, condition)?;
                let mut content = Vec::new();
                for source in sources {
                    content
                        .extend_from_slice(&self.find(&source.key, Some(&source.version))?.content);
                }
                answer.info = self.write(key, content.into());
            }
            Operation::PutPart { index, content } => {
                self.parts
                    .entry(key.clone())
                    .or_default()
                    .insert(*index, content.clone());
            }
            Operation::Complete => {
                let parts = self.parts.remove(key).ok_or(Refusal::Absent)?;
                let parts: Vec<Bytes> = parts.into_values().collect();
                answer.info = self.write(key, parts.concat().into());
            }
            Operation::Abort => drop(self.parts.remove(key)),
        }
        Ok(answer)
    }

    fn find(&self, key: &str, version: Option<&String>) -> Result<&Object, Refusal> {
        let object = self.objects.get(key).ok_or(Refusal::Absent)?;
        if version.is_some_and(|version| *version != object.info.version) {
            return Err(Refusal::Changed);
        }
        Ok(object)
    }

    fn check(&self, key: &str, condition: &PutCondition) -> Result<(), Refusal> {
        match condition {
            PutCondition::IsAbsent if self.objects.contains_key(key) => Err(Refusal::Changed),
            PutCondition::HasVersion(version) => self.find(key, Some(version)).map(drop),
            PutCondition::IsAbsent | PutCondition::None => Ok(()),
        }
    }

    pub(crate) fn write(&mut self, key: &str, content: Bytes) -> ObjectInfo {
        let md5: [u8; 16] = Md5::digest(&content).into();
        let info = ObjectInfo {
            key: key.to_owned(),
            size: content.len() as u64,
            version: format!("\"{:032x}\"", u128::from_be_bytes(md5)),
            modified: Some(UNIX_EPOCH + Duration::from_secs(unix_seconds(clock::date()))),
            md5: Some(md5),
        };

        let object = Object {
            info: info.clone(),
            content,
        };
        self.objects.insert(key.to_owned(), object);
        info
    }

    /// The token for the next page is the last key that this one covers.
    fn list(&self, listing: &ObjectListing) -> ListPage {
        let prefix = &listing.prefix;
        let size = listing.page_size.unwrap_or(PAGE).clamp(1, PAGE);
        let keys = self
            .keys_below(prefix)
            .filter(|key| Some(*key) > listing.after.as_ref());

        let mut page = ListPage::default();
        let mut last_key: Option<&String> = None;
        for key in keys {
            let rest = key.strip_prefix(prefix).unwrap_or_default();
            let directory = match rest.split_once('/') {
                Some((name, _)) if listing.delimited => Some(format!("{prefix}{name}/")),
                _ => None,
            };

            match directory {
                Some(directory) if page.directories.last() == Some(&directory) => {}
                _ if page.objects.len() + page.directories.len() == size => {
                    page.next = last_key.cloned();
                    break;
                }
                Some(directory) => page.directories.push(directory),
                None => page.objects.push(self.objects[key].info.clone()),
            }
            last_key = Some(key);
        }
        page
    }
}
