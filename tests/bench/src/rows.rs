//! The rows of the table: the work, its unit, and the compared servers.

mod table;

use crate::large::LargeRequest;
use crate::production::Scenario;
use crate::replication;
use crate::round_trips::Operation;
use crate::seeds::NeededSeeds;
use crate::work::PushMethod;
pub(crate) use table::ROWS;

/// One kind of work.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Row {
    /// The name by which a row is selected.
    pub(crate) name: &'static str,
    pub(crate) what: &'static str,
    pub(crate) unit: Unit,
    pub(crate) work: Work,
    pub(crate) place: ImageStore,
}

/// The location and the owner of the images.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ImageStore {
    Directory,
    /// In an S3 bucket.
    Bucket,
    /// In a directory, which the nodes of a cluster share.
    Cluster,
    /// In the cache of a mirror.
    Mirror,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Unit {
    Gibibyte,
    Request,
    Image,
    /// Each request is reported in milliseconds.
    Answer,
    Start,
    /// The rate is the memory of the server with all of them.
    Connection,
    /// The time until all clients have an image.
    RollOut,
    /// The rate is the percentage of pulls that succeed.
    Pull,
    /// The rate is the number of store requests in an hour.
    IdleSecond,
    /// The rate is the number of sequential round trips to the store.
    Operation,
}

/// The requests of the clients.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Work {
    Pull {
        streams: usize,
    },
    Push {
        streams: usize,
    },
    /// Uploads a large blob that the repository has.
    PushAgain,
    Ask {
        method: &'static str,
        what: RequestKind,
        connections: usize,
    },
    Images(PushMethod),
    /// Pushes an image that is there.
    ImagesAgain,
    /// Pulls a large blob once, right after its push.
    FirstPull,
    /// Pulls a large blob that a mirror lacks, from an upstream with or without a limited rate.
    UncachedPull {
        is_limited: bool,
    },
    /// Small ranges of a large blob.
    Ranges,
    /// Pulls a large blob from a store that limits each connection.
    LimitedPull,
    TlsPull,
    IdleConnections,
    Handshakes {
        resumes: bool,
    },
    /// The requests of a real registry.
    Mix {
        proxied: bool,
    },
    Start,
    /// Kills the leader of the metadata service, and waits for a push to each node.
    Failover,
    /// An ordinary client beside a greedy one.
    Greedy,
    ProxiedPull {
        tls: bool,
    },
    ProxiedManifest {
        tls: bool,
    },
    /// In a repository with so many tags.
    Large(LargeRequest, usize),
    Production(Scenario),
    RoundTrips(Operation),
    Replication(replication::Scenario),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum RequestKind {
    Base,
    ManifestByTag,
    ManifestByDigest,
    SmallBlob,
    TagsPage,
    AllTags,
    CatalogPage,
}

/// The compared servers.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Field {
    Registries,
    /// Also nginx, which serves the same file.
    RegistriesAndFiles,
    /// The servers that this program configures, on a bucket.
    Buckets,
    /// A cluster, compared with single registries.
    Clusters,
    /// A cluster alone: no peer supports clusters.
    ClusterAlone,
    /// A cluster behind a gateway, and a single Roadstead.
    Ours,
    /// The servers that this program configures, as mirrors of a Roadstead.
    Mirrors,
    Proxies,
    /// The registries that this program configures, and nginx, with a certificate.
    Tls,
}

impl Row {
    /// The same work on another storage.
    const fn on(self, place: ImageStore) -> Self {
        Self { place, ..self }
    }

    pub(crate) fn field(&self) -> Field {
        match self.work {
            Work::Failover => Field::ClusterAlone,
            Work::Greedy => Field::Ours,
            Work::TlsPull | Work::Handshakes { .. } | Work::IdleConnections => Field::Tls,
            _ if self.place == ImageStore::Bucket => Field::Buckets,
            _ if self.place == ImageStore::Cluster => Field::Clusters,
            _ if self.place == ImageStore::Mirror => Field::Mirrors,
            Work::Pull { .. }
            | Work::Ranges
            | Work::Ask {
                what: RequestKind::ManifestByDigest | RequestKind::SmallBlob,
                method: "GET",
                ..
            } => Field::RegistriesAndFiles,
            Work::ProxiedPull { .. }
            | Work::ProxiedManifest { .. }
            | Work::Mix { proxied: true } => Field::Proxies,
            _ => Field::Registries,
        }
    }

    pub(crate) fn needed(&self) -> NeededSeeds {
        let asked = |wanted: &[RequestKind]| matches!(self.work, Work::Ask { what, .. } if wanted.contains(&what));
        NeededSeeds {
            large: matches!(
                self.work,
                Work::Pull { .. }
                    | Work::ProxiedPull { .. }
                    | Work::FirstPull
                    | Work::LimitedPull
                    | Work::UncachedPull { .. }
                    | Work::Ranges
                    | Work::TlsPull
            ),
            tags: asked(&[RequestKind::TagsPage, RequestKind::AllTags]),
            repositories: asked(&[RequestKind::CatalogPage]),
        }
    }

    pub(crate) fn writes(&self) -> bool {
        matches!(
            self.work,
            Work::Push { .. }
                | Work::PushAgain
                | Work::Images(_)
                | Work::ImagesAgain
                | Work::Mix { .. }
                | Work::Failover
                | Work::Greedy
        )
    }

    /// Whether the row starts with an empty storage. That includes rows that read from buckets and clusters, which
    /// first push the images.
    pub(crate) fn begins_empty(&self) -> bool {
        self.writes() || self.work == Work::FirstPull || self.place != ImageStore::Directory
    }

    /// Whether the row reads the images that were pushed once for all rows.
    pub(crate) fn reads_shared_images(&self) -> bool {
        !self.begins_empty() || self.place == ImageStore::Mirror
    }

    /// Whether the work is done once before it is measured, to fill caches.
    pub(crate) fn warms_up(&self) -> bool {
        (!self.writes() || self.work == Work::PushAgain)
            && !matches!(
                self.work,
                Work::FirstPull
                    | Work::UncachedPull { .. }
                    | Work::LimitedPull
                    | Work::IdleConnections
            )
    }

    pub(crate) fn has_limited_upstream(&self) -> bool {
        self.work == Work::UncachedPull { is_limited: true }
    }

    pub(crate) fn tls(&self) -> bool {
        matches!(
            self.work,
            Work::TlsPull
                | Work::Handshakes { .. }
                | Work::IdleConnections
                | Work::ProxiedPull { tls: true }
                | Work::ProxiedManifest { tls: true }
        )
    }
}

impl Unit {
    /// The rate from units and seconds, and whether a higher one is better.
    pub(crate) fn rate(self, units: f64, seconds: f64) -> f64 {
        match self {
            Self::Gibibyte => units * 1024.0 * 1.048_576 / seconds,
            Self::Request
            | Self::Image
            | Self::Connection
            | Self::Pull
            | Self::IdleSecond
            | Self::Operation => units / seconds,
            Self::Answer | Self::Start | Self::RollOut => seconds * 1e3 / units,
        }
    }

    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Gibibyte => "GiB",
            Self::Request => "request",
            Self::Image => "image",
            Self::Answer => "answer",
            Self::Start => "start",
            Self::Connection => "connection",
            Self::RollOut => "node",
            Self::Pull => "pull",
            Self::IdleSecond => "second",
            Self::Operation => "operation",
        }
    }

    pub(crate) fn more_is_better(self) -> bool {
        matches!(
            self,
            Self::Gibibyte | Self::Request | Self::Image | Self::Pull
        )
    }

    pub(crate) fn rate_name(self) -> &'static str {
        match self {
            Self::Gibibyte => "MB/s",
            Self::Request => "requests/s",
            Self::Image => "images/s",
            Self::Connection => "MiB",
            Self::Answer | Self::Start | Self::RollOut => "ms",
            Self::Pull => "%",
            Self::IdleSecond => "requests/h",
            Self::Operation => "round trips",
        }
    }

    /// Processor time per unit.
    pub(crate) fn cost(self, cpu: f64, units: f64) -> f64 {
        match self {
            Self::Gibibyte => cpu / units,
            Self::Request | Self::Answer | Self::Connection => cpu * 1e6 / units,
            Self::Image
            | Self::Start
            | Self::RollOut
            | Self::Pull
            | Self::IdleSecond
            | Self::Operation => cpu * 1e3 / units,
        }
    }

    pub(crate) fn cost_name(self) -> &'static str {
        match self {
            Self::Gibibyte => "s/GiB",
            Self::Request | Self::Answer | Self::Connection => "us",
            Self::Image
            | Self::Start
            | Self::RollOut
            | Self::Pull
            | Self::IdleSecond
            | Self::Operation => "ms",
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn row_names_are_unique() {
        let names: BTreeSet<_> = ROWS.iter().map(|row| row.name).collect();
        assert_eq!(names.len(), ROWS.len());
    }

    #[test]
    fn a_gibibyte_per_second_is_1074_megabytes() {
        assert!((Unit::Gibibyte.rate(1.0, 1.0) - 1073.74).abs() < 0.01);
        assert!((Unit::Answer.rate(1000.0, 1.0) - 1.0).abs() < 1e-9);
        assert!((Unit::Request.cost(0.5, 1e6) - 0.5).abs() < 1e-9);
    }
}
