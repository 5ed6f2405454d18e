//! The objects that a mark finds, and the content that it reads.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use bytes::Bytes;
use futures::FutureExt as _;
use roadstead_machine::GcObject;
use roadstead_oci::{Algorithm, Digest, Name};
use roadstead_repository::{CollectError, CollectRefusal, HoldPeriods, Inventory, MirrorScope};
use roadstead_storage_driver::{Driver, FilesystemDriver, MemoryDriver, Put, StorePath, layout};

use crate::*;

const IMAGE: &str = "application/vnd.oci.image.manifest.v1+json";
pub(crate) const HOUR: Duration = Duration::from_hours(1);

/// A store that is written file by file, as registries do.
pub(crate) struct TestStore {
    pub(crate) driver: Arc<dyn Driver>,
    pub(crate) inventory: Inventory,
    pub(crate) mirrors: MirrorScope,
    pub(crate) root: Option<tempfile::TempDir>,
}

pub(crate) fn name(text: &str) -> Name {
    text.parse().unwrap()
}

pub(crate) fn digest_of(text: &str) -> Digest {
    Digest::of(Algorithm::Sha256, text.as_bytes())
}

pub(crate) fn revision(repository: &str, digest: &Digest) -> GcObject {
    GcObject::Revision {
        repository: name(repository),
        digest: digest.clone(),
    }
}

pub(crate) fn layer(repository: &str, digest: &Digest) -> GcObject {
    GcObject::Layer {
        repository: name(repository),
        digest: digest.clone(),
    }
}

pub(crate) fn data(digest: &Digest) -> GcObject {
    let digest = digest.clone();
    GcObject::Data { digest }
}

pub(crate) fn refers(subject: &Digest) -> String {
    format!(r#","subject":{{"mediaType":"{IMAGE}","digest":"{subject}","size":1}}"#)
}

impl TestStore {
    pub(crate) fn each_driver() -> [Self; 2] {
        let root = tempfile::tempdir().unwrap();
        let disk = FilesystemDriver::open(root.path()).unwrap();
        [
            Self::new(Arc::new(MemoryDriver::new()), None),
            Self::new(Arc::new(disk), Some(root)),
        ]
    }

    fn new(driver: Arc<dyn Driver>, root: Option<tempfile::TempDir>) -> Self {
        Self {
            driver,
            inventory: Inventory::default(),
            mirrors: MirrorScope::None,
            root,
        }
    }

    pub(crate) async fn put(&self, path: StorePath, content: impl Into<Bytes>) {
        let content = content.into();
        self.driver.put(vec![Put { path, content }]).await.unwrap();
    }

    pub(crate) async fn blob(&self, to: &str, text: &str) -> Digest {
        let digest = digest_of(text);
        self.put(layout::blob_data(&digest), text.to_owned()).await;
        self.put(layout::layer_link(&name(to), &digest), digest.to_string())
            .await;
        digest
    }

    pub(crate) async fn manifest(&self, to: &str, tag: Option<&str>, json: String) -> Digest {
        let digest = digest_of(&json);
        self.put(layout::blob_data(&digest), json).await;
        self.put(
            layout::revision_link(&name(to), &digest),
            digest.to_string(),
        )
        .await;
        if let Some(tag) = tag {
            let tag = tag.parse().unwrap();
            for link in [
                layout::tag_current(&name(to), &tag),
                layout::tag_index(&name(to), &tag, &digest),
            ] {
                self.put(link, digest.to_string()).await;
            }
        }
        digest
    }

    pub(crate) async fn image(
        &self,
        to: &str,
        tag: Option<&str>,
        layer: &Digest,
        more: &str,
    ) -> Digest {
        let json = format!(
            r#"{{"schemaVersion":2,"config":{{"digest":"{layer}","size":1}},"layers":[]{more}}}"#
        );
        self.manifest(to, tag, json).await
    }

    pub(crate) async fn index(&self, to: &str, tag: Option<&str>, child: &Digest) -> Digest {
        let json = format!(
            r#"{{"schemaVersion":2,"manifests":[{{"mediaType":"{IMAGE}","digest":"{child}","size":1}}]}}"#
        );
        self.manifest(to, tag, json).await
    }

    pub(crate) async fn two(&self, to: &str, tag: Option<&str>, children: [&Digest; 2]) -> Digest {
        let [one, two] = children
            .map(|child| format!(r#"{{"mediaType":"{IMAGE}","digest":"{child}","size":1}}"#));
        let json = format!(r#"{{"schemaVersion":2,"manifests":[{one},{two}]}}"#);
        self.manifest(to, tag, json).await
    }

    pub(crate) async fn mark_with(&mut self, grace: Duration, later: Duration) -> MarkResult {
        self.mark_for(true, grace, later).await
    }

    pub(crate) async fn mark_for(
        &mut self,
        untagged: bool,
        grace: Duration,
        later: Duration,
    ) -> MarkResult {
        self.try_mark(untagged, grace, later).await.unwrap()
    }

    #[expect(
        clippy::disallowed_methods,
        reason = "compared with the modification times of files"
    )]
    pub(crate) async fn try_mark(
        &mut self,
        untagged: bool,
        grace: Duration,
        later: Duration,
    ) -> Result<MarkResult, CollectError> {
        let policy = MarkPolicy {
            untagged,
            grace,
            now: SystemTime::now() + later,
            only: None,
            limit: usize::MAX,
            mirrors: &self.mirrors,
            periods: HoldPeriods::default(),
            unsaved_uses: &[],
            journal: None,
            may_be_empty: false,
        };
        let marked = mark(&*self.driver, &mut self.inventory, &policy, MarkExtent::All);
        fn can_be_spawned<T: Send>(_: &T) {}
        can_be_spawned(&marked);
        marked.await
    }

    pub(crate) async fn mark(&mut self) -> MarkResult {
        self.mark_with(HOUR, 2 * HOUR).await
    }

    pub(crate) async fn objects(&mut self) -> Vec<GcObject> {
        let marked = self.mark().await;
        marked.unneeded.into_iter().map(|it| it.object).collect()
    }

    pub(crate) async fn remove(&self, objects: &[GcObject]) {
        let mut entries = TagIndexEntries::of_objects(&*self.driver, objects)
            .await
            .unwrap();
        let still = || std::future::ready(true).boxed();
        entries
            .remove_orphaned(&*self.driver, &still)
            .await
            .unwrap();
        let left = remove_objects(&*self.driver, objects, &mut entries, &still).await;
        assert_eq!(left.unwrap(), []);
    }

    pub(crate) async fn has(&self, path: &StorePath) -> bool {
        self.driver.stat(path).await.is_ok()
    }
}

fn sorted(mut objects: Vec<GcObject>) -> Vec<GcObject> {
    objects.sort();
    objects
}

#[tokio::test]
async fn each_run_removes_the_top_of_an_untagged_tree() {
    for mut store in TestStore::each_driver() {
        let (one, two, stays) = (
            store.blob("a", "one").await,
            store.blob("a", "two").await,
            store.blob("a", "stays").await,
        );
        store.image("a", Some("t"), &stays, "").await;
        let child = store.image("a", None, &one, "").await;
        let index = store.index("a", None, &child).await;
        let signature = store.image("a", None, &two, &refers(&child)).await;
        let runs = [
            vec![revision("a", &index), data(&index)],
            vec![revision("a", &child), data(&child)],
            sorted(vec![
                revision("a", &signature),
                layer("a", &one),
                data(&one),
                data(&signature),
            ]),
            vec![layer("a", &two), data(&two)],
            vec![],
        ];
        for expected in runs {
            let objects = store.objects().await;
            assert_eq!(sorted(objects.clone()), expected);
            store.remove(&objects).await;
        }
        assert!(store.has(&layout::layer_link(&name("a"), &stays)).await);
    }
}

#[tokio::test]
async fn young_content_stays_with_all_that_it_references() {
    for mut store in TestStore::each_driver() {
        let orphan = store.blob("a", "orphan").await;
        let content = store.blob("a", "content").await;
        let image = store.image("a", None, &content, "").await;
        let young = store.mark_with(HOUR, Duration::ZERO).await;
        assert_eq!(young.unneeded, []);
        assert_eq!(young.needed, 3);
        let old = sorted(store.objects().await);
        let all = [
            revision("a", &image),
            layer("a", &orphan),
            data(&orphan),
            data(&image),
        ];
        assert_eq!(old, sorted(all.to_vec()));
    }
}

#[tokio::test]
async fn a_blob_goes_only_from_repositories_that_do_not_reference_it() {
    for mut store in TestStore::each_driver() {
        let shared = store.blob("a", "shared").await;
        store.blob("b/c", "shared").await;
        store.image("a", Some("t"), &shared, "").await;
        let marked = store.mark().await;
        assert_eq!(marked.unneeded.len(), 1);
        let only = &marked.unneeded[0];
        assert_eq!(
            (&only.object, only.reason),
            (
                &layer("b/c", &shared),
                GarbageReason::UnreferencedInRepository
            )
        );
        store.blob("b/c", "freed").await;
        let marked = store.mark().await;
        let freed: BTreeMap<GcObject, u64> = marked
            .unneeded
            .into_iter()
            .map(|it| (it.object, it.bytes))
            .collect();
        assert_eq!(freed.get(&data(&digest_of("freed"))), Some(&5));
    }
}

#[tokio::test]
async fn a_mark_can_be_restricted_to_given_objects() {
    for mut store in TestStore::each_driver() {
        let orphans = [store.blob("a", "1").await, store.blob("a", "2").await];
        let kept = store.blob("a", "kept").await;
        let image = store.image("a", Some("t"), &kept, "").await;
        let both = [layer("a", &orphans[0]), data(&orphans[0])];
        let others = [data(&orphans[1]), data(&image), data(&kept)];
        let asked: BTreeSet<GcObject> = both.iter().chain(&others).cloned().collect();
        let mut policy = MarkPolicy {
            untagged: true,
            grace: Duration::ZERO,
            now: SystemTime::UNIX_EPOCH,
            only: Some(&asked),
            limit: 1000,
            mirrors: &MirrorScope::None,
            periods: HoldPeriods::default(),
            unsaved_uses: &[],
            journal: None,
            may_be_empty: false,
        };
        let marked = mark(
            &*store.driver,
            &mut store.inventory,
            &policy,
            MarkExtent::All,
        )
        .await
        .unwrap();
        let objects: Vec<GcObject> = marked.unneeded.into_iter().map(|it| it.object).collect();
        assert_eq!(objects, both, "the other is still linked");
        assert!(!marked.has_more);
        (policy.only, policy.limit) = (None, 1);
        let marked = mark(
            &*store.driver,
            &mut store.inventory,
            &policy,
            MarkExtent::All,
        )
        .await
        .unwrap();
        assert!(marked.has_more);
        let [link, blob] = marked.unneeded.as_slice() else {
            panic!("one link, one blob: {:?}", marked.unneeded);
        };
        let digest = orphans.iter().find(|it| link.object == layer("a", it));
        assert_eq!(
            blob.object,
            data(digest.unwrap()),
            "no blob whose link stays"
        );
    }
}

#[tokio::test]
async fn later_marks_read_only_new_content() {
    for mut store in TestStore::each_driver() {
        for n in 0..10 {
            let content = store.blob("a", &n.to_string()).await;
            store.image("a", Some(&format!("t{n}")), &content, "").await;
        }
        // Ten manifests, ten links to them, ten tags, and ten links to layers.
        assert_eq!(store.mark().await.read, 40);
        assert_eq!(store.mark().await.read, 0);
        let content = store.blob("a", "new").await;
        let image = store.image("a", Some("t3"), &content, "").await;
        let marked = store.mark().await;
        assert_eq!(marked.read, 4);
        assert_eq!(marked.unneeded.len(), 2, "the former manifest of t3");
        let objects: Vec<GcObject> = marked.unneeded.into_iter().map(|it| it.object).collect();
        store.remove(&objects).await;
        assert_eq!(
            store.objects().await,
            [layer("a", &digest_of("3")), data(&digest_of("3"))]
        );
        let tag = layout::tag(&name("a"), &"t3".parse().unwrap());
        for deleted in [tag, layout::revision_link(&name("a"), &image)] {
            store.driver.remove(&deleted).await.unwrap();
        }
        let objects = sorted(store.objects().await);
        let new = [layer("a", &content), data(&content), data(&image)];
        let three = [layer("a", &digest_of("3")), data(&digest_of("3"))];
        assert_eq!(
            objects,
            sorted([&new[..], &three].concat()),
            "a deleted manifest keeps nothing"
        );
    }
}

#[tokio::test]
async fn a_link_that_holds_another_digest_goes_before_its_blob() {
    for mut store in TestStore::each_driver() {
        let content = store.blob("a", "content").await;
        store
            .image("a", Some("t"), &store.blob("a", "else").await, "")
            .await;
        store
            .driver
            .remove(&layout::layer_link(&name("a"), &content))
            .await
            .unwrap();
        let named = Digest::of(Algorithm::Sha512, b"content");
        store
            .put(layout::layer_link(&name("a"), &named), content.to_string())
            .await;
        assert_eq!(store.objects().await, [layer("a", &named)]);
        store.remove(&[layer("a", &named)]).await;
        assert_eq!(store.objects().await, [data(&content)]);
    }
}

#[tokio::test]
async fn a_torn_link_to_a_layer_is_reported_with_its_repair() {
    for mut store in TestStore::each_driver() {
        let content = store.blob("a", "content").await;
        store.image("a", Some("t"), &content, "").await;
        let link = layout::layer_link(&name("a"), &content);
        store.put(link.clone(), "").await;
        let marked = store.mark().await;
        let [damaged] = marked.damaged.as_slice() else {
            panic!("one damaged entry: {:?}", marked.damaged);
        };
        assert_eq!(
            (&damaged.path, &damaged.refusal),
            (&link.to_string(), &CollectRefusal::TornLink)
        );
        store
            .driver
            .put(vec![damaged.repair.clone().unwrap()])
            .await
            .unwrap();
        assert_eq!(store.mark().await.damaged, []);
    }
}

#[tokio::test]
async fn the_index_entry_of_a_removed_manifest_goes() {
    for mut store in TestStore::each_driver() {
        let content = store.blob("a", "content").await;
        let before = store.image("a", Some("t"), &content, "").await;
        let after = store.image("a", Some("t"), &content, " ").await;
        let objects = store.objects().await;
        assert_eq!(objects, [revision("a", &before), data(&before)]);
        store.remove(&objects).await;
        let index = |digest| layout::tag_index(&name("a"), &"t".parse().unwrap(), digest);
        assert!(!store.has(&index(&before)).await);
        assert!(store.has(&index(&after)).await);
    }
}

#[tokio::test]
async fn a_link_without_its_manifest_is_reported_at_once_and_keeps_its_repository() {
    for mut store in TestStore::each_driver() {
        let content = store.blob("a", "content").await;
        store.image("a", Some("t"), &content, "").await;
        store.blob("a", "unnamed").await;
        let digest = digest_of("not there");
        let link = layout::revision_link(&name("a"), &digest);
        store.put(link.clone(), digest.to_string()).await;
        let marked = store.mark_with(Duration::ZERO, Duration::ZERO).await;
        let paths: Vec<&String> = marked.damaged.iter().map(|it| &it.path).collect();
        assert_eq!((marked.unneeded, paths), (vec![], vec![&link.to_string()]));
    }
}

#[tokio::test]
async fn layers_go_after_the_last_manifest_of_a_store_without_directories() {
    let mut store = TestStore::new(Arc::new(MemoryDriver::new()), None);
    let left = store.blob("a", "layer").await;
    let marked = store.mark_for(false, HOUR, 2 * HOUR).await;
    let objects: Vec<_> = marked.unneeded.into_iter().map(|it| it.object).collect();
    assert_eq!(objects, [layer("a", &left), data(&left)]);
}
