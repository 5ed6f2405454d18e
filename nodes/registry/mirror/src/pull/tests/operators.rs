use roadstead_commands::{ImageName, ImageOutcome, ImageResult, MirrorCommand, MirrorReply};
use roadstead_oci::Algorithm;

use super::*;
use crate::admin::MirrorAdmin;
use crate::eviction::evicted_data;

const HUB: &str = "mirrors: {hub: {remoteurl: 'https://upstream.example', freshness: 1h}}";

/// An image with a layer of its own, and the digests of its blobs.
fn image(upstream: &FakeUpstream, repository: &str, layer: &str) -> (String, [Digest; 2]) {
    let blobs = ["config", layer].map(|blob| (upstream.add(repository, blob.to_owned()), blob));
    let [config, layer] = blobs.each_ref().map(|(digest, blob)| {
        let size = blob.len();
        format!(r#"{{"mediaType":"a/b","digest":"{digest}","size":{size}}}"#)
    });
    let manifest = format!(
        r#"{{"schemaVersion":2,"mediaType":"application/vnd.oci.image.manifest.v1+json","config":{config},"layers":[{layer}]}}"#
    );
    (manifest, blobs.map(|(digest, _)| digest))
}

/// An index of these manifests with their platforms.
fn index_of(images: &[(&Digest, &str)]) -> String {
    let images = images.iter().map(|(digest, platform)| {
        let (os, architecture) = platform.split_once('/').unwrap();
        format!(
            r#"{{"mediaType":"application/vnd.oci.image.manifest.v1+json","digest":"{digest}","size":1,"platform":{{"os":"{os}","architecture":"{architecture}"}}}}"#
        )
    });
    let images: Vec<String> = images.collect();
    format!(
        r#"{{"schemaVersion":2,"mediaType":"application/vnd.oci.image.index.v1+json","manifests":[{}]}}"#,
        images.join(",")
    )
}

fn names(images: &[&str]) -> Vec<ImageName> {
    images.iter().map(|image| image.parse().unwrap()).collect()
}

impl TestMirror {
    async fn replies(&self, command: MirrorCommand) -> Vec<MirrorReply> {
        let all = std::sync::Mutex::new(Vec::new());
        let add = |reply| all.lock().unwrap().push(reply);
        Box::pin(MirrorAdmin::new(&self.mirrors).execute(command, &add))
            .await
            .unwrap();
        all.into_inner().unwrap()
    }

    /// The outcome and the text for each image.
    async fn manage(&self, command: MirrorCommand) -> Vec<(ImageOutcome, String)> {
        let replies = self.replies(command).await.into_iter();
        let results = replies.filter_map(|reply| match reply {
            MirrorReply::Result(ImageResult { outcome, text, .. }) => Some((outcome, text)),
            _ => None,
        });
        results.collect()
    }

    /// The cached images, with the number of bytes and pins.
    async fn cached(&self) -> Vec<(String, u64, bool)> {
        let replies = self.replies(MirrorCommand::List { image: None }).await;
        let images = replies.into_iter().map(|reply| match reply {
            MirrorReply::Cached(image) => (image.image.to_string(), image.bytes, image.pinned),
            other => panic!("an image: {other:?}"),
        });
        images.collect()
    }
}

#[tokio::test]
async fn a_refresh_compares_a_tag_that_is_fresh() {
    let mirror = TestMirror::new(HUB).await;
    mirror.upstream.tag("a/b", "v1", &index("one"));
    mirror.manifest("hub/a/b", "v1").await.unwrap();
    let refresh = |image: &str| {
        let images = names(&[image]);
        mirror.manage(MirrorCommand::Refresh { images })
    };
    assert_eq!(refresh("hub/a/b:v1").await[0].0, ImageOutcome::Unchanged);
    let moved = mirror.upstream.tag("a/b", "v1", &index("two"));
    assert_eq!(refresh("hub/a/b").await[0].0, ImageOutcome::Updated);
    mirror.upstream.requests();
    assert_eq!(mirror.manifest("hub/a/b", "v1").await.unwrap(), moved);
    assert!(mirror.upstream.requests().is_empty());
    for wrong in ["hub/a/b:gone", "a/b:v1", "hub/a/c"] {
        assert_eq!(refresh(wrong).await[0].0, ImageOutcome::Failed, "{wrong}");
    }
    mirror.upstream.fail(Some(PullError::NotFound));
    assert_eq!(refresh("hub/a/b:v1").await[0].0, ImageOutcome::Failed);
    assert_eq!(mirror.manifest("hub/a/b", "v1").await.unwrap(), moved);
}

#[tokio::test]
async fn a_prefetched_image_needs_no_upstream() {
    let mirror = TestMirror::new(HUB).await;
    let (arm, blobs) = image(&mirror.upstream, "a/b", "arm layer");
    let arm = mirror.upstream.add("a/b", arm);
    let absent = Digest::of(Algorithm::Sha256, b"absent");
    let platforms = index_of(&[(&arm, "linux/arm64"), (&absent, "linux/s390x")]);
    let index = mirror.upstream.tag("a/b", "v1", &platforms);
    let prefetch = |platform: &str| {
        mirror.manage(MirrorCommand::Prefetch {
            images: names(&["hub/a/b:v1"]),
            platforms: vec![platform.parse().unwrap()],
        })
    };
    let (outcome, text) = prefetch("linux/riscv64").await.remove(0);
    assert_eq!(outcome, ImageOutcome::Failed);
    assert!(text.contains("linux/arm64, linux/s390x"), "{text}");
    assert_eq!(prefetch("all").await[0].0, ImageOutcome::Failed);
    assert_eq!(prefetch("linux/arm64").await[0].0, ImageOutcome::Prefetched);
    mirror.upstream.requests();
    assert_eq!(mirror.manifest("hub/a/b", "v1").await.unwrap(), index);
    mirror.manifest("hub/a/b", &arm.to_string()).await.unwrap();
    for blob in &blobs {
        assert!(mirror.stores_blob("hub/a/b", blob).await);
    }
    assert!(mirror.upstream.requests().is_empty());
    let bytes = platforms.len() + mirror.upstream.size("a/b", &arm) + "configarm layer".len();
    let listed = ("hub/a/b:v1".to_owned(), bytes as u64, false);
    assert_eq!(mirror.cached().await, [listed]);
}

#[tokio::test]
async fn an_evicted_image_is_fetched_again_and_a_pinned_one_stays() {
    let mirror = TestMirror::new(HUB).await;
    let mut images = Vec::new();
    for tag in ["v1", "v2"] {
        let (manifest, blobs) = image(&mirror.upstream, "a/b", tag);
        images.push((mirror.upstream.tag("a/b", tag, &manifest), blobs));
    }
    let both = names(&["hub/a/b:v1", "hub/a/b:v2"]);
    let command = MirrorCommand::Prefetch {
        images: both,
        platforms: Vec::new(),
    };
    mirror.replies(command).await;
    let one = |image| names(&[image]);
    let pin = |images| mirror.manage(MirrorCommand::Pin { images });
    let evict = |images| mirror.manage(MirrorCommand::Evict { images });
    assert_eq!(pin(one("hub/a/b:v2")).await[0].0, ImageOutcome::Pinned);
    assert_eq!(pin(one("hub/a/c")).await[0].0, ImageOutcome::Pinned);
    let pins: Vec<_> = mirror.cached().await;
    let pins = pins
        .iter()
        .map(|(name, _, pinned)| (name.as_str(), *pinned));
    assert_eq!(
        pins.collect::<Vec<_>>(),
        [
            ("hub/a/b:v1", false),
            ("hub/a/b:v2", true),
            ("hub/a/c", true)
        ]
    );
    assert_eq!(evict(one("hub/a/b:v2")).await[0].0, ImageOutcome::Failed);
    assert_eq!(evict(one("hub/a/b")).await[0].0, ImageOutcome::Evicted);
    assert_eq!(evict(one("hub/a/b:v1")).await[0].0, ImageOutcome::Failed);
    let store = &*mirror.registry.backend.store;
    let lists = evicted_data::lists(store).await.unwrap();
    let evicted = evicted_data::read(store, &lists[0]).await.unwrap();
    let [(first, [config, layer]), (second, _)] = images.as_slice() else {
        panic!("two images");
    };
    assert!(evicted.contains(first) && evicted.contains(layer));
    assert!(!evicted.contains(config) && !evicted.contains(second));
    mirror.upstream.requests();
    mirror.manifest("hub/a/b", "v2").await.unwrap();
    assert!(mirror.upstream.requests().is_empty());
    mirror.manifest("hub/a/b", "v1").await.unwrap();
    assert!(!mirror.upstream.requests().is_empty());
    let unpin = |images| mirror.manage(MirrorCommand::Unpin { images });
    assert_eq!(unpin(one("hub/a/b:v2")).await[0].0, ImageOutcome::Unpinned);
    assert_eq!(unpin(one("hub/a/b:v2")).await[0].0, ImageOutcome::Unchanged);
    assert_eq!(evict(one("hub/a/b:v2")).await[0].0, ImageOutcome::Evicted);
}

/// Under `proxy`, names may begin with that of the mirrored registry.
#[tokio::test]
async fn the_mirrored_registry_may_be_named() {
    let mirror = TestMirror::new("proxy: {remoteurl: 'https://registry-1.docker.io'}").await;
    mirror.upstream.tag("library/nginx", "1", &index("one"));
    for name in ["docker.io/library/nginx:1", "docker.io/nginx:1", "nginx:1"] {
        let images = names(&[name]);
        let replies = mirror.replies(MirrorCommand::Refresh { images }).await;
        let [MirrorReply::Result(result)] = replies.as_slice() else {
            panic!("one result: {replies:?}");
        };
        assert_eq!(result.image.to_string(), "library/nginx:1");
        assert_ne!(result.outcome, ImageOutcome::Failed, "{name}");
    }
}
