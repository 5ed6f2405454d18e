//! All rows, in the order of the report.

use super::{ImageStore, RequestKind, Row, Unit, Work};
use crate::large::LargeRequest;
use crate::production::Scenario;
use crate::replication;
use crate::round_trips::Operation;
use crate::work::PushMethod;

/// Connections for small requests.
const MANY: usize = 32;

const fn tags(name: &'static str, what: &'static str, request: LargeRequest, tags: usize) -> Row {
    Row {
        name,
        what,
        unit: Unit::Answer,
        work: Work::Large(request, tags),
        place: ImageStore::Bucket,
    }
}

const fn ask(
    name: &'static str,
    what: &'static str,
    method: &'static str,
    asked: RequestKind,
) -> Row {
    Row {
        name,
        what,
        unit: Unit::Request,
        work: Work::Ask {
            method,
            what: asked,
            connections: MANY,
        },
        place: ImageStore::Directory,
    }
}

const fn production(name: &'static str, what: &'static str, unit: Unit, scenario: Scenario) -> Row {
    Row {
        name,
        what,
        unit,
        work: Work::Production(scenario),
        place: ImageStore::Bucket,
    }
}

const fn trips(name: &'static str, what: &'static str, operation: Operation) -> Row {
    Row {
        name,
        what,
        unit: Unit::Operation,
        work: Work::RoundTrips(operation),
        place: ImageStore::Bucket,
    }
}

const fn sites(
    name: &'static str,
    what: &'static str,
    unit: Unit,
    scenario: replication::Scenario,
) -> Row {
    Row {
        name,
        what,
        unit,
        work: Work::Replication(scenario),
        place: ImageStore::Directory,
    }
}

const fn list(name: &'static str, what: &'static str, asked: RequestKind) -> Row {
    Row {
        name,
        what,
        unit: Unit::Answer,
        work: Work::Ask {
            method: "GET",
            what: asked,
            connections: 1,
        },
        place: ImageStore::Directory,
    }
}

const fn large(name: &'static str, what: &'static str, work: Work) -> Row {
    Row {
        name,
        what,
        unit: Unit::Gibibyte,
        work,
        place: ImageStore::Directory,
    }
}

const fn images(name: &'static str, what: &'static str, flow: PushMethod) -> Row {
    Row {
        name,
        what,
        unit: Unit::Image,
        work: Work::Images(flow),
        place: ImageStore::Directory,
    }
}

const fn requests(name: &'static str, what: &'static str, work: Work) -> Row {
    Row {
        unit: Unit::Request,
        ..large(name, what, work)
    }
}

const fn proxied(name: &'static str, what: &'static str, tls: bool) -> Row {
    requests(name, what, Work::ProxiedManifest { tls })
}

pub(crate) const ROWS: &[Row] = &[
    production(
        "production-mix",
        "production: the real mix, 64 clients",
        Unit::Request,
        Scenario::Mix,
    ),
    production(
        "production-rollout",
        "production: 200 clients pull a new image of 15 MB",
        Unit::RollOut,
        Scenario::RollOut,
    ),
    production(
        "production-manifest",
        "production: manifest by tag at one node",
        Unit::Request,
        Scenario::Manifest,
    ),
    production(
        "production-layer",
        "production: large layer at one node",
        Unit::Gibibyte,
        Scenario::Layer,
    ),
    production(
        "production-tag-move",
        "production: a push that moves a hot tag",
        Unit::Answer,
        Scenario::TagMove { hangs: false },
    ),
    production(
        "production-tag-hang",
        "production: a push that moves a hot tag while a node hangs",
        Unit::Answer,
        Scenario::TagMove { hangs: true },
    ),
    production(
        "production-outage",
        "production: pulls that succeed while the bucket fails",
        Unit::Pull,
        Scenario::Outage,
    ),
    production(
        "production-idle",
        "production: store requests of an idle cluster with all features",
        Unit::IdleSecond,
        Scenario::Idle,
    ),
    large(
        "pull-1",
        "a large blob pulled, 1 stream",
        Work::Pull { streams: 1 },
    ),
    large(
        "pull-8",
        "a large blob pulled, 8 streams",
        Work::Pull { streams: 8 },
    ),
    large(
        "pull-first",
        "a large blob pulled right after its push",
        Work::FirstPull,
    ),
    requests("ranges", "ranges of 64 KiB of a large blob", Work::Ranges),
    large(
        "push-1",
        "a large blob pushed, 1 stream",
        Work::Push { streams: 1 },
    ),
    large(
        "push-8",
        "large blobs pushed, 8 streams",
        Work::Push { streams: 8 },
    ),
    large(
        "push-again",
        "a stored large blob pushed again",
        Work::PushAgain,
    ),
    ask("base", "GET /v2/", "GET", RequestKind::Base),
    ask(
        "manifest-tag",
        "a manifest by tag, GET",
        "GET",
        RequestKind::ManifestByTag,
    ),
    ask(
        "manifest-digest",
        "a manifest by digest, GET",
        "GET",
        RequestKind::ManifestByDigest,
    ),
    ask(
        "manifest-tag-head",
        "a manifest by tag, HEAD",
        "HEAD",
        RequestKind::ManifestByTag,
    ),
    ask(
        "manifest-digest-head",
        "a manifest by digest, HEAD",
        "HEAD",
        RequestKind::ManifestByDigest,
    ),
    ask("blob-head", "a blob, HEAD", "HEAD", RequestKind::SmallBlob),
    ask(
        "blob-1k",
        "a blob of 1 KiB, GET",
        "GET",
        RequestKind::SmallBlob,
    ),
    images(
        "images-docker",
        "small images pushed as docker does, 16 clients",
        PushMethod::Docker,
    ),
    images(
        "images-whole",
        "small images pushed with POST and PUT, 16 clients",
        PushMethod::Whole,
    ),
    Row {
        unit: Unit::Image,
        ..large(
            "images-again",
            "a stored image pushed again, 16 clients",
            Work::ImagesAgain,
        )
    },
    requests(
        "mix",
        "the real mix, p99 below 50 ms",
        Work::Mix { proxied: false },
    ),
    large("tls-pull", "a large blob pulled, TLS", Work::TlsPull),
    requests(
        "tls-handshake",
        "new TLS connections",
        Work::Handshakes { resumes: false },
    ),
    requests(
        "tls-resumption",
        "resumed TLS connections",
        Work::Handshakes { resumes: true },
    ),
    Row {
        unit: Unit::Connection,
        ..large(
            "tls-idle",
            "memory with 10,000 idle TLS connections",
            Work::IdleConnections,
        )
    },
    list("tags-page", "100 tags", RequestKind::TagsPage),
    list("tags-all", "all tags", RequestKind::AllTags),
    list("catalog-page", "100 repositories", RequestKind::CatalogPage),
    Row {
        name: "start",
        what: "start-up; memory when idle",
        unit: Unit::Start,
        work: Work::Start,
        place: ImageStore::Directory,
    },
    large(
        "proxy-pull",
        "a large blob through a proxy",
        Work::ProxiedPull { tls: false },
    ),
    large(
        "proxy-pull-tls",
        "a large blob through a proxy, TLS",
        Work::ProxiedPull { tls: true },
    ),
    requests(
        "proxy-mix",
        "the real mix through a proxy",
        Work::Mix { proxied: true },
    ),
    proxied("proxy-manifest", "a manifest through a proxy", false),
    proxied(
        "proxy-manifest-tls",
        "a manifest through a proxy, TLS",
        true,
    ),
    large(
        "s3-pull",
        "a large blob pulled, from a bucket through the registry",
        Work::Pull { streams: 1 },
    )
    .on(ImageStore::Bucket),
    large(
        "s3-limited",
        "a large blob from a bucket, 1 Gbit/s for each connection",
        Work::LimitedPull,
    )
    .on(ImageStore::Bucket),
    large(
        "s3-push",
        "a large blob pushed, to a bucket",
        Work::Push { streams: 1 },
    )
    .on(ImageStore::Bucket),
    ask(
        "s3-manifest",
        "a manifest by tag, GET, from a bucket",
        "GET",
        RequestKind::ManifestByTag,
    )
    .on(ImageStore::Bucket),
    images(
        "s3-images",
        "small images pushed with POST and PUT, 16 clients, to a bucket",
        PushMethod::Whole,
    )
    .on(ImageStore::Bucket),
    large(
        "mirror-pull",
        "a large blob pulled, from the cache of a mirror",
        Work::Pull { streams: 1 },
    )
    .on(ImageStore::Mirror),
    large(
        "mirror-first",
        "a new blob through a mirror, upstream at 1 Gbit/s",
        Work::UncachedPull { is_limited: true },
    )
    .on(ImageStore::Mirror),
    large(
        "mirror-unlimited",
        "a new blob through a mirror, upstream without a limit",
        Work::UncachedPull { is_limited: false },
    )
    .on(ImageStore::Mirror),
    images(
        "cluster-images",
        "small images pushed with POST and PUT, 16 clients, 3 nodes",
        PushMethod::Whole,
    )
    .on(ImageStore::Cluster),
    ask(
        "cluster-manifest",
        "a manifest by tag, GET, 3 nodes",
        "GET",
        RequestKind::ManifestByTag,
    )
    .on(ImageStore::Cluster),
    requests(
        "cluster-mix",
        "the real mix, 3 nodes",
        Work::Mix { proxied: false },
    )
    .on(ImageStore::Cluster),
    Row {
        name: "cluster-greedy",
        what: "p99 beside a client with 4,000 stalled downloads and a request loop; 3 nodes behind a gateway",
        unit: Unit::Answer,
        work: Work::Greedy,
        place: ImageStore::Cluster,
    },
    Row {
        name: "cluster-failover",
        what: "the leader killed: until all 3 nodes have acknowledged a push",
        unit: Unit::Answer,
        work: Work::Failover,
        place: ImageStore::Cluster,
    },
    sites(
        "replication-lag",
        "a small image: from its push until another site has it",
        Unit::Answer,
        replication::Scenario::Lag,
    ),
    sites(
        "replication-copy",
        "the first copy of small images to another site",
        Unit::Image,
        replication::Scenario::FirstCopy,
    ),
    sites(
        "replication-compare",
        "a site on a bucket starts, and compares unchanged tags with its peer",
        Unit::Start,
        replication::Scenario::Comparison,
    ),
    tags(
        "large-2k-tags",
        "2,000 tags in a bucket: the tag list",
        LargeRequest::TagList,
        2_000,
    ),
    tags(
        "large-2k-delete",
        "2,000 tags in a bucket: a deletion by digest",
        LargeRequest::Deletion,
        2_000,
    ),
    tags(
        "large-2k-referrers",
        "2,000 tags in a bucket: the first referrers of an image",
        LargeRequest::FirstReferrers,
        2_000,
    ),
    tags(
        "large-2k-later",
        "2,000 tags in a bucket: later referrers of an image",
        LargeRequest::LaterReferrers,
        2_000,
    ),
    tags(
        "large-2k-quota",
        "2,000 tags in a bucket: the first push under a quota",
        LargeRequest::PushUnderQuota,
        2_000,
    ),
    tags(
        "large-20k-tags",
        "20,000 tags in a bucket: the tag list",
        LargeRequest::TagList,
        20_000,
    ),
    tags(
        "large-20k-delete",
        "20,000 tags in a bucket: a deletion by digest",
        LargeRequest::Deletion,
        20_000,
    ),
    tags(
        "large-20k-free",
        "20,000 tags in a bucket: a deletion, and garbage-collect --now",
        LargeRequest::FreeSpace,
        20_000,
    ),
    tags(
        "large-20k-referrers",
        "20,000 tags in a bucket: the first referrers of an image",
        LargeRequest::FirstReferrers,
        20_000,
    ),
    tags(
        "large-20k-later",
        "20,000 tags in a bucket: later referrers of an image",
        LargeRequest::LaterReferrers,
        20_000,
    ),
    tags(
        "large-20k-quota",
        "20,000 tags in a bucket: the first push under a quota",
        LargeRequest::PushUnderQuota,
        20_000,
    ),
    trips(
        "trips-push",
        "round trips: a push of three layers",
        Operation::Push,
    ),
    trips(
        "trips-cold-pull",
        "round trips: a cold pull",
        Operation::ColdPull,
    ),
    trips(
        "trips-warm-pull",
        "round trips: a warm pull",
        Operation::WarmPull,
    ),
    trips(
        "trips-tag-move",
        "round trips: a tag move",
        Operation::TagMove,
    ),
    trips(
        "trips-tag-undo",
        "round trips: a tag move with history.undo",
        Operation::TagMoveWithUndo,
    ),
];
