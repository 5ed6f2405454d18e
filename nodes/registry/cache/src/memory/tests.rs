use proptest::prelude::*;
use roadstead_oci::Algorithm;

use super::*;

fn key(number: u32) -> CacheKey {
    let name = format!("team/app-{number}").parse().expect("a name");
    CacheKey::blob(&name, &Digest::of(Algorithm::CANONICAL, b"a blob"))
}

fn memory() -> MemoryTier {
    MemoryTier::new(Some(Descriptors::default()), 1 << 20)
}

fn seven() -> CachedDescriptor {
    CachedDescriptor::of_blob(7)
}

#[test]
fn inserted_content_is_found() {
    let (memory, key) = (memory(), key(1));
    assert_eq!(memory.get(&key), None);
    assert!(memory.insert(memory.read_generation(), &key, &seven()));
    assert_eq!(memory.get(&key), Some(seven()));
    assert!(memory.stats().bytes > 0);
}

#[test]
fn a_blob_and_a_manifest_with_the_same_digest_are_separate() {
    let (memory, blob) = (memory(), key(1));
    assert!(memory.insert(memory.read_generation(), &blob, &seven()));
    assert_eq!(
        memory.get(&CacheKey::manifest(&blob.name, &blob.digest)),
        None
    );
}

#[test]
fn an_insertion_with_a_generation_from_before_a_removal_is_ignored() {
    let (memory, key) = (memory(), key(1));
    let before = memory.read_generation();
    memory.begin_removal(&key);
    let during = memory.read_generation();
    assert!(!memory.insert(during, &key, &seven()), "during the removal");
    memory.end_removal(&key);
    assert!(!memory.insert(before, &key, &seven()));
    assert!(!memory.insert(during, &key, &seven()));
    assert_eq!(memory.get(&key), None);
    assert!(
        memory.insert(memory.read_generation(), &key, &seven()),
        "pushed again"
    );
}

#[test]
fn content_stays_out_until_its_last_removal_ends() {
    let (memory, key) = (memory(), key(1));
    memory.begin_removal(&key);
    memory.begin_removal(&key);
    memory.end_removal(&key);
    assert!(!memory.is_current(memory.read_generation(), &key));
    memory.end_removal(&key);
    assert!(memory.is_current(memory.read_generation(), &key));
}

#[test]
fn clearing_voids_all_earlier_generations() {
    let (memory, key) = (memory(), key(1));
    let before = memory.read_generation();
    memory.clear();
    assert!(!memory.insert(before, &key, &seven()));
}

#[test]
fn manifests_are_bounded_in_bytes() {
    let memory = MemoryTier::new(None, 64 << 10);
    let manifests: Vec<Bytes> = (0..100_u8).map(|n| vec![n; 4000].into()).collect();
    let digest = |bytes: &Bytes| Digest::of(Algorithm::CANONICAL, bytes);
    for bytes in &manifests {
        memory.insert_manifest(&digest(bytes), bytes);
        let stats = memory.stats();
        assert!(stats.bytes <= 64 << 10, "{stats:?}");
    }
    assert_eq!(memory.manifest(&digest(&manifests[0])), None);
    assert_eq!(
        memory.manifest(&digest(&manifests[99])).unwrap().bytes,
        manifests[99]
    );
    assert!(memory.stats().evictions > 80);
}

#[test]
fn descriptors_can_be_disabled() {
    let (memory, key) = (MemoryTier::new(None, 0), key(1));
    assert!(memory.insert(memory.read_generation(), &key, &seven()));
    assert_eq!(memory.get(&key), None);
}

/// A step of one of several concurrent requests.
#[derive(Clone, Copy, Debug)]
enum Step {
    /// A reader takes a read generation and reads the store.
    Read {
        reader: usize,
        key: u32,
    },
    /// A reader inserts the result.
    Insert {
        reader: usize,
    },
    BeginRemoval {
        key: u32,
    },
    /// The store removes the content.
    Remove {
        key: u32,
    },
    EndRemoval {
        key: u32,
    },
    Push {
        key: u32,
    },
    Clear,
}

fn steps() -> impl Strategy<Value = Vec<Step>> {
    let (key, reader) = (0_u32..3, 0_usize..3);
    let step = prop_oneof![
        (reader.clone(), key.clone()).prop_map(|(reader, key)| Step::Read { reader, key }),
        reader.prop_map(|reader| Step::Insert { reader }),
        key.clone().prop_map(|key| Step::BeginRemoval { key }),
        key.clone().prop_map(|key| Step::Remove { key }),
        key.clone().prop_map(|key| Step::EndRemoval { key }),
        key.prop_map(|key| Step::Push { key }),
        Just(Step::Clear),
    ];
    proptest::collection::vec(step, 0..60)
}

proptest! {
    /// Readers, pushes and removals in any order.
    #[test]
    fn cached_content_exists_in_the_store(steps in steps()) {
        let memory = memory();
        let mut stored = [false; 3];
        let mut removing = [0_u32; 3];
        let mut asked: [Option<(ReadGeneration, u32, bool)>; 3] = [None; 3];
        let at = |key: u32| key as usize;
        for step in steps {
            match step {
                Step::Read { reader, key } => {
                    asked[reader] = Some((memory.read_generation(), key, stored[at(key)]));
                }
                Step::Insert { reader } => {
                    if let Some((generation, number, true)) = asked[reader].take() {
                        memory.insert(generation, &key(number), &seven());
                    }
                }
                Step::BeginRemoval { key: number } => {
                    removing[at(number)] += 1;
                    memory.begin_removal(&key(number));
                }
                // The store removes content only during a removal.
                Step::Remove { key } if removing[at(key)] > 0 => stored[at(key)] = false,
                Step::EndRemoval { key: number } if removing[at(number)] > 0 => {
                    removing[at(number)] -= 1;
                    memory.end_removal(&key(number));
                }
                Step::Remove { .. } | Step::EndRemoval { .. } => {}
                Step::Push { key } => stored[at(key)] = true,
                Step::Clear => memory.clear(),
            }
            for number in 0..3 {
                if memory.get(&key(number)).is_some() {
                    prop_assert!(stored[at(number)], "{number} is cached, but not in the store");
                }
            }
        }
    }
}

#[test]
fn a_manifest_is_cached_with_its_media_type() {
    let memory = MemoryTier::new(None, 64 << 10);
    for (text, media_type) in [
        (r#"{"mediaType":"text/x-own"}"#, "text/x-own"),
        (
            r#"{"manifests":[]}"#,
            "application/vnd.oci.image.index.v1+json",
        ),
    ] {
        let digest = Digest::of(Algorithm::CANONICAL, text.as_bytes());
        memory.insert_manifest(&digest, &Bytes::from(text));
        assert_eq!(memory.manifest(&digest).unwrap().media_type, media_type);
    }
}
