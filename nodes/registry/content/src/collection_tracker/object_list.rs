//! The condemned objects of a large run, in 32 bytes each. Nodes search the file as it is.
//!
//! ```text
//! /roadstead/condemned      in postcard: the format, the run, and each group with its sorted hashes
//! ```
//! The metadata service has the digest of the file. So a late write or removal needs no fence: it can only void a run.

use std::collections::BTreeMap;

use bytes::Bytes;
use roadstead_metadata_client::{EncodeError, GcObject, ListFile};
use roadstead_oci::{Algorithm, Digest, Hasher, Name};
use roadstead_storage_driver::layout::own::CONDEMNED;
use roadstead_storage_driver::{Driver, StoreError};
use serde::{Deserialize, Serialize};

const FORMAT: u8 = 1;

/// More than the largest run needs.
const LIMIT: usize = 1 << 30;

/// Bytes that are hashed before requests get their turn.
const HASHED_AT_ONCE: usize = 1 << 20;

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
struct Group {
    /// `None` for the data of blobs.
    repository: Option<Name>,
    has_manifests: bool,
    algorithm: Algorithm,
}

impl Group {
    fn of(object: &GcObject) -> (Self, &Digest) {
        let (repository, digest) = match object {
            GcObject::Revision { repository, digest } | GcObject::Layer { repository, digest } => {
                (Some(repository.clone()), digest)
            }
            GcObject::Data { digest } => (None, digest),
        };
        let group = Self {
            repository,
            has_manifests: matches!(object, GcObject::Revision { .. }),
            algorithm: digest.algorithm(),
        };
        (group, digest)
    }

    fn object(&self, hash: &[u8]) -> Option<GcObject> {
        let digest = Digest::from_parts(self.algorithm, &hex::encode(hash)).ok()?;
        Some(match self.repository.clone() {
            Some(repository) if self.has_manifests => GcObject::Revision { repository, digest },
            Some(repository) => GcObject::Layer { repository, digest },
            None => GcObject::Data { digest },
        })
    }
}

#[derive(Serialize, Deserialize)]
struct StoredList<'a> {
    format: u8,
    /// Gives each run its own digest, also if it has the objects of an earlier one.
    run: u64,
    #[serde(borrow)]
    groups: Vec<(Group, &'a [u8])>,
}

#[derive(derive_more::Debug)]
#[debug("ObjectList")]
pub struct ObjectList(BTreeMap<Group, Bytes>);

impl ObjectList {
    /// Replaces the file, and returns its digest.
    pub async fn save(
        store: &dyn Driver,
        run: u64,
        objects: &[&GcObject],
    ) -> Result<Digest, StoreError> {
        let content = encode(run, objects)
            .map_err(|cause| StoreError::other(format!("encoding {CONDEMNED}"), cause))?;
        let digest = digest_of(&content).await;
        store.put_one(&CONDEMNED, content.into()).await?;
        Ok(digest)
    }

    pub(super) async fn load(store: &dyn Driver, file: &ListFile) -> Result<Self, String> {
        let content = store
            .get(&CONDEMNED, LIMIT)
            .await
            .map_err(|error| error.to_string())?;
        if digest_of(&content).await != file.digest {
            return Err(format!("{CONDEMNED} is damaged, or belongs to another run"));
        }

        let stored = postcard::from_bytes::<StoredList<'_>>(&content).ok();
        let stored = stored
            .filter(|stored| stored.format == FORMAT)
            .ok_or_else(|| format!("a newer release has written {CONDEMNED}"))?;
        let groups = stored
            .groups
            .into_iter()
            .map(|(group, hashes)| (group, content.slice_ref(hashes)));
        Ok(Self(groups.collect()))
    }

    pub(super) fn contains(&self, object: &GcObject) -> bool {
        let (group, digest) = Group::of(object);
        self.0
            .get(&group)
            .is_some_and(|hashes| match group.algorithm {
                Algorithm::Sha256 => has_hash::<32>(hashes, digest),
                Algorithm::Sha512 => has_hash::<64>(hashes, digest),
            })
    }

    pub(super) fn objects(&self) -> impl Iterator<Item = GcObject> {
        self.0.iter().flat_map(objects_of)
    }

    pub(super) fn repositories(&self) -> impl Iterator<Item = &Name> {
        self.0.keys().filter_map(|group| group.repository.as_ref())
    }

    pub(super) fn links_in(&self, name: &Name) -> Vec<GcObject> {
        let first = Group {
            repository: Some(name.clone()),
            has_manifests: false,
            algorithm: Algorithm::Sha256,
        };
        let groups = self
            .0
            .range(first..)
            .take_while(|(group, _)| group.repository.as_ref() == Some(name));
        groups.flat_map(objects_of).collect()
    }

    pub(super) fn manifests(&self) -> impl Iterator<Item = GcObject> {
        self.0
            .iter()
            .filter(|(group, _)| group.has_manifests)
            .flat_map(objects_of)
    }
}

fn objects_of<'a>((group, hashes): (&'a Group, &'a Bytes)) -> impl Iterator<Item = GcObject> + 'a {
    let width = match group.algorithm {
        Algorithm::Sha256 => 32,
        Algorithm::Sha512 => 64,
    };
    hashes.chunks(width).filter_map(|hash| group.object(hash))
}

fn has_hash<const WIDTH: usize>(sorted: &[u8], digest: &Digest) -> bool {
    let mut hash = [0; WIDTH];
    hex::decode_to_slice(digest.hex(), &mut hash).is_ok()
        && sorted.as_chunks().0.binary_search(&hash).is_ok()
}

fn encode(run: u64, objects: &[&GcObject]) -> Result<Vec<u8>, EncodeError> {
    let mut groups = BTreeMap::<Group, Vec<u8>>::new();
    for (group, digest) in objects.iter().copied().map(Group::of) {
        groups
            .entry(group)
            .or_default()
            .extend(hex::decode(digest.hex()).unwrap_or_default());
    }
    for (group, hashes) in &mut groups {
        match group.algorithm {
            Algorithm::Sha256 => hashes.as_chunks_mut::<32>().0.sort_unstable(),
            Algorithm::Sha512 => hashes.as_chunks_mut::<64>().0.sort_unstable(),
        }
    }

    let groups = groups
        .iter()
        .map(|(group, hashes)| (group.clone(), hashes.as_slice()));
    postcard::to_vec(&StoredList {
        format: FORMAT,
        run,
        groups: groups.collect(),
    })
}

async fn digest_of(content: &[u8]) -> Digest {
    let mut hasher = Hasher::new(Algorithm::Sha256);
    for piece in content.chunks(HASHED_AT_ONCE) {
        hasher.update(piece);
        tokio::task::yield_now().await;
    }
    hasher.finish()
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use roadstead_storage_driver::MemoryDriver;

    use super::*;

    fn objects(name: &str, content: &[u8]) -> BTreeSet<GcObject> {
        let digests = content
            .iter()
            .flat_map(|byte| Algorithm::ALL.map(|algorithm| Digest::of(algorithm, &[*byte])));
        let objects = digests.flat_map(|digest| {
            [
                GcObject::Revision {
                    repository: name.parse().unwrap(),
                    digest: digest.clone(),
                },
                GcObject::Layer {
                    repository: name.parse().unwrap(),
                    digest: digest.clone(),
                },
                GcObject::Data { digest },
            ]
        });
        objects.collect()
    }

    #[tokio::test]
    async fn a_list_has_exactly_its_objects_and_only_for_its_run() {
        let store = MemoryDriver::new();
        let listed = objects("a/b", &[1, 2, 3]);
        let digest = ObjectList::save(&store, 7, &listed.iter().rev().collect::<Vec<_>>())
            .await
            .unwrap();
        let file = ListFile {
            digest,
            objects: 0,
            bytes: 0,
        };

        let list = ObjectList::load(&store, &file).await.unwrap();
        assert_eq!(list.objects().collect::<BTreeSet<_>>(), listed);
        for object in objects("a/b", &[1, 2, 3, 4]).union(&objects("a", &[1])) {
            assert_eq!(list.contains(object), listed.contains(object), "{object:?}");
        }

        ObjectList::save(&store, 8, &Vec::from_iter(&listed))
            .await
            .unwrap();
        ObjectList::load(&store, &file).await.unwrap_err();
    }

    #[test]
    fn the_format_is_frozen() {
        let content = encode(7, &Vec::from_iter(&objects("a/b", &[1]))).unwrap();
        assert_eq!(
            hex::encode(content),
            include_str!("../../tests/golden/condemned-1.hex").trim_end()
        );
    }
}
