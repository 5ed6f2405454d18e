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
use roadstead_util::unix_seconds;

use super::traffic::Fate;
use crate::world::clock;
pub(super) use service::connect;

/// The most entries of a listing's page.
const PAGE: usize = 1_000;

pub(crate) type SharedBucket = Arc<Mutex<MemoryBucket>>;

#[derive(Debug, Default)]
pub(crate) struct MemoryBucket {
    objects: BTreeMap<String, Object>,
    /// The parts of unfinished large objects, by key and index.
    parts: BTreeMap<String, BTreeMap<u32, Bytes>>,
    /// As in `MinIO`, a removal takes any version of its object.
    pub(crate) ignores_delete_conditions: bool,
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
    pub(super) fn content(&self, key: &str) -> Option<&Bytes> {
        Some(&self.objects.get(key)?.content)
    }

    pub(super) fn keys_below(&self, prefix: &str) -> impl Iterator<Item = &String> {
        let from_prefix = self
            .objects
            .range::<str, _>((Bound::Included(prefix), Bound::Unbounded));
        from_prefix
            .map(|(key, _)| key)
            .take_while(move |key| key.starts_with(prefix))
    }

    fn answer(
        &mut self,
        request: &BucketRequest,
        fate: Fate,
        is_full: bool,
    ) -> Result<BucketAnswer, Refusal> {
        match fate {
            Fate::Answered => self.carry_out(request, is_full),
            Fate::Refused => Err(Refusal::InternalError),
            Fate::Unanswered => {
                let _answer_is_lost = self.carry_out(request, is_full);
                Err(Refusal::InternalError)
            }
        }
    }

    fn carry_out(
        &mut self,
        request: &BucketRequest,
        is_full: bool,
    ) -> Result<BucketAnswer, Refusal> {
        if request
            .expires
            .is_some_and(|expires| expires < clock::date())
        {
            return Err(Refusal::Expired);
        }
        if is_full && request.operation.needs_room() {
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
