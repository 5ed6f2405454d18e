use roadstead_oci::{Algorithm, Digest};
use roadstead_repository::{CachedManifest, DigestIds};

use super::*;

/// Minutes.
const TTL: u64 = 100;

/// A mirror whose content has names, and a size of ten bytes each.
#[derive(Default)]
struct TestMirror {
    digests: DigestIds,
    names: HashMap<DigestId, &'static str>,
    repositories: Vec<UsedRepository>,
    sizes: HashMap<DigestId, u64>,
}

fn minutes(minutes: u64) -> Timestamp {
    Timestamp(minutes * 60_000)
}

impl TestMirror {
    fn link(&mut self, name: &'static str) -> CachedLink {
        let id = self
            .digests
            .id(&Digest::of(Algorithm::Sha256, name.as_bytes()));
        self.names.insert(id, name);
        self.sizes.insert(id, 10);
        CachedLink {
            name: id,
            content: id,
            written: None,
        }
    }

    fn repository(&mut self, name: &str) -> &mut UsedRepository {
        let name: Name = name.parse().unwrap();
        let at = self
            .repositories
            .iter()
            .position(|it| it.content.name == name);
        let at = at.unwrap_or_else(|| {
            self.repositories.push(UsedRepository {
                content: CachedRepository {
                    name,
                    manifests: Vec::new(),
                    layers: Vec::new(),
                },
                is_pinned: false,
                pinned: Vec::new(),
                manifests: Vec::new(),
                layers: Vec::new(),
                pulled: HashSet::new(),
            });
            self.repositories.len() - 1
        });
        &mut self.repositories[at]
    }

    /// A blob that a client has asked for.
    fn layer(&mut self, repository: &str, name: &'static str, used: u64) {
        self.unpulled_layer(repository, name, used);
        let link = self.link(name);
        self.repository(repository).pulled.insert(link.name);
    }

    fn unpulled_layer(&mut self, repository: &str, name: &'static str, used: u64) {
        let link = self.link(name);
        let repository = self.repository(repository);
        repository.content.layers.push(link);
        repository.layers.push(minutes(used));
    }

    /// A manifest of these children, which the mirror need not have.
    fn manifest(
        &mut self,
        repository: &str,
        name: &'static str,
        children: &[&'static str],
        used: u64,
    ) {
        let link = self.link(name);
        let children = children.iter().map(|child| {
            let child = Digest::of(Algorithm::Sha256, child.as_bytes());
            self.digests.id(&child)
        });
        let children = children.collect();
        let repository = self.repository(repository);
        let manifest = CachedManifest {
            link,
            children,
            subjects: Box::default(),
        };
        repository.content.manifests.push(manifest);
        repository.manifests.push(minutes(used));
    }

    /// An image with a layer of its own, `a` with `a1`.
    fn image(&mut self, repository: &str, name: &'static str, layer: &'static str, used: u64) {
        self.layer(repository, layer, 0);
        self.manifest(repository, name, &[layer], used);
    }

    fn plan(&self, ttl: Option<u64>, max_size: Option<u64>, now: u64) -> MirrorPlan {
        let rules = KeepRules {
            ttl: ttl.map(Duration::from_mins),
            max_size,
        };
        MirrorPlan::new(&self.repositories, &self.sizes, rules, minutes(now))
    }

    /// The evicted content, sorted.
    fn evicted(&self, plan: &MirrorPlan) -> Vec<&'static str> {
        let links = plan.evicted.iter();
        let links = links.flat_map(|it| it.manifests.iter().chain(&it.layers));
        let mut names: Vec<&str> = links.map(|id| self.names[id]).collect();
        names.sort_unstable();
        names
    }
}

#[test]
fn images_go_after_their_last_use() {
    let mut mirror = TestMirror::default();
    mirror.image("a", "old", "old1", 10);
    mirror.image("a", "new", "new1", 20);
    let plan = mirror.plan(Some(TTL), None, 110);
    assert_eq!(mirror.evicted(&plan), ["old", "old1"]);
    assert_eq!((plan.kept.bytes, plan.unlinked.len()), (20, 2));
    let image = CachedAmount {
        images: 1,
        bytes: 20,
    };
    assert_eq!((plan.kept, plan.freed), (image, image));
    assert_eq!(plan.next_expiry, Some(minutes(120)));
    let plan = mirror.plan(None, None, 1000);
    assert_eq!((mirror.evicted(&plan), plan.next_expiry), (vec![], None));
}

#[test]
fn a_full_mirror_evicts_the_least_recently_used_images_and_makes_some_room() {
    let mut mirror = TestMirror::default();
    mirror.image("a", "first", "first1", 3);
    mirror.image("b", "second", "second1", 1);
    mirror.image("b", "third", "third1", 2);
    assert_eq!(
        mirror.evicted(&mirror.plan(None, Some(60), 100)),
        Vec::<&str>::new()
    );
    let plan = mirror.plan(None, Some(59), 100);
    assert_eq!(mirror.evicted(&plan), ["second", "second1"]);
    assert_eq!(plan.kept.bytes, 40);
    let plan = mirror.plan(None, Some(42), 100);
    assert_eq!(plan.kept.bytes, 20, "a tenth stays free");
    let plan = mirror.plan(None, Some(10), 3);
    assert_eq!(plan.kept.bytes, 20, "an image that is being pulled stays");
}

#[test]
fn content_that_no_client_has_pulled_goes_first_and_displaces_nothing() {
    let mut mirror = TestMirror::default();
    mirror.layer("a", "base", 1);
    mirror.layer("a", "prod1", 1);
    mirror.manifest("a", "prod", &["prod-config", "base", "prod1"], 1);
    mirror.layer("a", "read-config", 99);
    mirror.unpulled_layer("a", "read1", 99);
    mirror.manifest("a", "read", &["read-config", "base", "read1"], 100);
    mirror.manifest("b", "other", &["other-config", "other1"], 100);

    // The manifest may have taken over the tag of the pulled image.
    let plan = mirror.plan(None, Some(40), 100);
    assert_eq!(mirror.evicted(&plan), ["other", "read-config", "read1"]);
    let plan = mirror.plan(None, Some(30), 100);
    assert_eq!(
        mirror.evicted(&plan),
        ["other", "read", "read-config", "read1"]
    );
    let plan = mirror.plan(None, Some(29), 100);
    assert_eq!(
        plan.kept.bytes, 10,
        "the manifest keeps no layer of the pulled image"
    );
}

#[test]
fn a_pulled_layer_counts_although_a_manifest_that_was_only_read_shares_it() {
    let mut mirror = TestMirror::default();
    mirror.image("a", "cold", "cold1", 1);
    mirror.layer("a", "app", 100);
    mirror.manifest("a", "read", &["read-config", "alpine", "app"], 99);
    mirror.manifest("a", "pulled", &["pulled-config", "debian", "app"], 100);

    let plan = mirror.plan(None, Some(40), 100);
    assert_eq!(mirror.evicted(&plan), ["cold", "cold1"]);
}

#[test]
fn an_attestation_stays_as_long_as_its_platform() {
    let mut mirror = TestMirror::default();
    mirror.unpulled_layer("a", "provenance", 1);
    mirror.manifest("a", "attestation", &["provenance"], 1);
    mirror.image("a", "amd64", "amd64-1", 90);
    mirror.manifest("a", "index", &["amd64", "attestation"], 89);
    mirror.repositories[0].content.manifests[0].subjects = [mirror.link("amd64").name].into();

    assert_eq!(mirror.plan(Some(TTL), None, 110).kept.bytes, 50);
    let plan = mirror.plan(None, Some(49), 110);
    assert_eq!(mirror.evicted(&plan), ["amd64", "amd64-1"]);
}

#[test]
fn shared_layers_count_once_and_stay_with_the_last_image() {
    let mut mirror = TestMirror::default();
    mirror.layer("a", "base", 0);
    mirror.layer("b", "base", 0);
    mirror.manifest("a", "old", &["base"], 1);
    mirror.manifest("a", "new", &["base"], 50);
    mirror.manifest("b", "other", &["base"], 2);
    let plan = mirror.plan(Some(TTL), None, 120);
    assert_eq!(mirror.evicted(&plan), ["base", "old", "other"], "from b");
    assert_eq!(plan.kept.bytes, 20);
    assert!(plan.unlinked.iter().all(|id| mirror.names[id] != "base"));
}

#[test]
fn a_pull_counts_for_the_indexes_above_and_not_for_other_platforms() {
    let mut mirror = TestMirror::default();
    mirror.image("a", "amd64", "amd64-1", 90);
    mirror.image("a", "arm64", "arm64-1", 5);
    mirror.manifest("a", "index", &["amd64", "arm64", "never-pulled"], 5);
    mirror.manifest("a", "outer", &["index"], 5);
    let plan = mirror.plan(Some(TTL), None, 110);
    assert_eq!(mirror.evicted(&plan), ["arm64", "arm64-1"]);
    let plan = mirror.plan(Some(TTL), None, 190);
    assert_eq!(plan.kept.bytes, 0);
}

#[test]
fn an_index_that_clients_still_ask_for_keeps_its_platforms_and_goes_with_them() {
    let mut mirror = TestMirror::default();
    mirror.image("a", "one", "one1", 1);
    mirror.manifest("a", "whole", &["one"], 1);
    mirror.image("a", "two", "two1", 2);
    mirror.manifest("a", "checked", &["two"], 9);
    let plan = mirror.plan(None, Some(50), 100);
    assert_eq!(mirror.evicted(&plan), ["one", "one1", "whole"]);
    let plan = mirror.plan(Some(TTL), None, 105);
    assert_eq!(mirror.evicted(&plan), ["one", "one1", "whole"]);
    let plan = mirror.plan(None, Some(15), 100);
    assert_eq!(plan.kept.bytes, 0);
}

#[test]
fn a_pull_of_a_layer_counts_for_the_only_image_that_has_it() {
    let mut mirror = TestMirror::default();
    mirror.layer("a", "base", 90);
    mirror.layer("a", "lazy1", 90);
    mirror.manifest("a", "lazy", &["base", "lazy1"], 1);
    mirror.manifest("a", "old", &["base"], 1);
    mirror.layer("a", "without-manifest", 1);
    let plan = mirror.plan(Some(TTL), None, 110);
    assert_eq!(mirror.evicted(&plan), ["old", "without-manifest"]);
}

#[test]
fn pinned_repositories_keep_everything_and_take_their_space() {
    let mut mirror = TestMirror::default();
    mirror.image("pinned", "old", "old1", 1);
    mirror.image("a", "new", "new1", 2);
    mirror.repositories[0].is_pinned = true;
    let plan = mirror.plan(Some(TTL), Some(20), 50);
    assert_eq!(mirror.evicted(&plan), ["new", "new1"]);
    let plan = mirror.plan(Some(TTL), Some(5), 1000);
    assert_eq!((plan.kept.bytes, plan.next_expiry), (20, None));
}

#[test]
fn a_pinned_image_stays_with_everything_below_it() {
    let mut mirror = TestMirror::default();
    mirror.layer("a", "base", 0);
    mirror.image("a", "amd64", "amd64-1", 1);
    mirror.manifest("a", "index", &["amd64", "never-pulled", "base"], 1);
    mirror.manifest("a", "old", &["base"], 1);
    let index = Digest::of(Algorithm::Sha256, b"index");
    mirror.repositories[0].pinned = vec![mirror.digests.id(&index)];
    let plan = mirror.plan(Some(TTL), Some(5), 1000);
    assert_eq!(mirror.evicted(&plan), ["old"]);
    assert_eq!(plan.kept.images, 1);
}

#[test]
fn an_operator_evicts_an_image_without_the_parts_that_others_need() {
    let mut mirror = TestMirror::default();
    mirror.layer("a", "base", 0);
    mirror.manifest("a", "amd64", &["base"], 1);
    mirror.image("a", "arm64", "arm64-1", 1);
    mirror.image("a", "tagged", "tagged1", 1);
    mirror.image("a", "shared", "shared1", 1);
    let platforms = ["amd64", "arm64", "tagged", "shared"];
    mirror.manifest("a", "index", &platforms, 1);
    mirror.manifest("a", "other", &["shared", "base"], 1);
    let [index, tagged] = ["index", "tagged"].map(|it| {
        mirror
            .digests
            .id(&Digest::of(Algorithm::Sha256, it.as_bytes()))
    });
    let mut images = ImageGraph::new(&mirror.repositories[0]);
    let mut space = UsedSpace::new(&mirror.repositories, &mirror.sizes);
    let image = images.manifest(index).unwrap();
    assert_eq!(images.size(image, &mirror.sizes), 90);
    images.evict_image(image, &HashSet::from([tagged]), &mut space);
    let evicted = images.evicted().unwrap();
    let names = |ids: &[DigestId]| -> Vec<&str> { ids.iter().map(|id| mirror.names[id]).collect() };
    assert_eq!(names(&evicted.manifests), ["amd64", "arm64", "index"]);
    assert_eq!(names(&evicted.layers), ["arm64-1"]);
}
