//! The set-up, size and configuration of a registry, as a seed draws them.

mod features;

use std::path::Path;
use std::time::Duration;

use roadstead_config::Config;
use roadstead_seeded::chance;
use serde_json::{Value, json};

use crate::image::Repository;
use crate::storage::Storage;
use crate::world::Address;
pub(crate) use features::{Feature, MIRROR};

pub(crate) const CLUSTER_SECRET: &str = "b8Qm2vXk7TfR9wLc4HzN6pJd";

const DAY: Duration = Duration::from_hours(24);

/// The default time after which an upload counts as abandoned. Other histories set a day.
const UPLOAD_AGE: Duration = Duration::from_hours(7 * 24);

#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub(crate) enum SetUp {
    SingleDirectory,
    SingleBucket,
    ClusterDirectory,
    ClusterBucket,
}

impl SetUp {
    pub(crate) fn draw() -> Self {
        let usual = one_of(&[Self::SingleDirectory, Self::ClusterBucket]);
        let other = one_of(&[Self::SingleBucket, Self::ClusterDirectory]);
        one_of(&[usual, usual, other])
    }

    pub(crate) fn is_single(self) -> bool {
        matches!(self, Self::SingleDirectory | Self::SingleBucket)
    }

    pub(crate) fn is_directory(self) -> bool {
        matches!(self, Self::SingleDirectory | Self::ClusterDirectory)
    }
}

#[derive(Debug, Clone)]
#[expect(clippy::struct_excessive_bools, reason = "independent settings")]
pub(crate) struct Settings {
    pub(crate) set_up: SetUp,
    pub(crate) features: Vec<Feature>,
    /// It is the upstream or the peer of the registry under test.
    pub(crate) is_remote: bool,
    /// The file leaves out all that follows `pace`, which then has the values that the manual names as defaults.
    pub(crate) are_defaults: bool,
    /// A single registry has none.
    pub(crate) members: u16,
    pub(crate) nodes: u16,
    pub(crate) has_read_only_node: bool,
    /// The time that is skipped after each round. The periods are multiples of it, so that they end within a history.
    pub(crate) pace: Duration,
    pub(crate) gc: Gc,
    pub(crate) undo: Option<Duration>,
    pub(crate) retention: Option<Retention>,
    /// The limit of [`Repository::Library`], in bytes.
    pub(crate) quota: Option<u64>,
    pub(crate) purge_interval: Duration,
    pub(crate) caches_descriptors: bool,
}

#[derive(Debug, Clone, Copy)]
pub(crate) struct Gc {
    pub(crate) interval: Option<Duration>,
    pub(crate) grace: Duration,
    pub(crate) window: Duration,
    pub(crate) untagged: bool,
}

/// One rule, for all tags of [`Repository::Builds`].
#[derive(Debug, Clone, Copy)]
pub(crate) struct Retention {
    pub(crate) newest: usize,
    pub(crate) pulled_within: Option<Duration>,
    pub(crate) undo: Duration,
    pub(crate) in_use: Duration,
}

/// How the file of one node differs from the common one.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct NodeSettings {
    pub(crate) is_read_only: bool,
    /// An operator has rolled the file back to a version without `retention` and `history`.
    pub(crate) is_rolled_back: bool,
}

impl Settings {
    /// Default settings, with the fewest processes that can replace each other in a cluster.
    pub(crate) fn smallest(set_up: SetUp) -> Self {
        let is_cluster = !set_up.is_single();
        Self {
            set_up,
            features: Vec::new(),
            is_remote: false,
            are_defaults: true,
            members: is_cluster.into(),
            nodes: 1 + u16::from(is_cluster),
            has_read_only_node: false,
            pace: DAY,
            gc: Gc {
                interval: None,
                grace: DAY,
                window: DAY,
                untagged: false,
            },
            undo: None,
            retention: None,
            quota: None,
            purge_interval: DAY,
            caches_descriptors: false,
        }
    }

    pub(crate) fn draw(set_up: SetUp, are_defaults: bool) -> Self {
        let mut settings = Self::smallest(set_up);
        if !set_up.is_single() {
            settings.members = one_of(&[1, 3, 3, 3, 3, 3, 3, 5]);
            settings.nodes = match chance::within(0..500) {
                0 => 100,
                1..5 => 30,
                5..20 => 10,
                _ => one_of(&[1, 2, 2, 2, 3, 3, 3, 4]),
            };
        }

        settings.features = Feature::draw(are_defaults);
        if are_defaults {
            settings.pace = Duration::from_mins(one_of(&[4, 60, 720, 1_440, 4_320]));
            settings
        } else {
            settings.with_drawn_sections()
        }
    }

    fn with_drawn_sections(self) -> Self {
        let pace = Duration::from_mins(one_of(&[4, 4, 8, 60, 360, 360, 1_440, 4_320]));
        let paces = |factors: &[u32]| pace * one_of(factors);

        let undo = chance::one_in(2).then(|| paces(&[1, 4, 10]));
        let retention = chance::percent(60).then(|| Retention {
            newest: one_of(&[1, 1, 2, 3]),
            pulled_within: chance::one_in(2).then(|| paces(&[3, 5])),
            undo: undo.unwrap_or_else(|| paces(&[0, 1, 3])),
            in_use: paces(&[3, 6, 12]),
        });

        Self {
            are_defaults: false,
            has_read_only_node: chance::one_in(4),
            pace,
            gc: Gc {
                interval: chance::percent(75).then(|| paces(&[1, 1, 4, 7])),
                grace: one_of(&[pace / 2, pace, DAY.min(pace * 4)]),
                window: one_of(&[pace / 2, pace, pace * 3, DAY, DAY]),
                untagged: chance::one_in(2),
            },
            undo,
            retention,
            quota: chance::one_in(3).then(|| chance::within(2_000..15_000)),
            purge_interval: paces(&[1, 4]),
            caches_descriptors: chance::one_in(2),
            ..self
        }
    }

    /// After this time without requests, no period keeps anything.
    pub(crate) fn all_periods(&self) -> Duration {
        let retention = self.retention.map(|retention| {
            retention.pulled_within.unwrap_or_default() + retention.undo + retention.in_use
        });
        let collection = self.gc.interval.unwrap_or_default() + self.gc.grace + self.gc.window;
        let upload_age = if self.are_defaults { UPLOAD_AGE } else { DAY };
        retention.or(self.undo).unwrap_or_default() + collection + self.purge_interval + upload_age
    }

    /// The sections that differ between seeds. JSON is also YAML.
    pub(crate) fn drawn_sections(&self) -> Value {
        if self.are_defaults {
            return json!({});
        }

        let mut file = json!({
            "storage": {"maintenance": {"uploadpurging": {"age": "24h", "interval": text(self.purge_interval)}}},
            "gc": {"grace": text(self.gc.grace), "window": text(self.gc.window), "untagged": self.gc.untagged},
        });
        if self.caches_descriptors {
            file["storage"]["cache"] = json!({"blobdescriptor": "inmemory"});
        }
        if let Some(interval) = self.gc.interval {
            file["gc"]["interval"] = text(interval);
        }
        if let Some(undo) = self.undo {
            file["history"] = json!({"undo": text(undo)});
        }
        if let Some(limit) = self.quota {
            file["quotas"] =
                json!([{"prefix": Repository::Library.to_string(), "limit": format!("{limit}B")}]);
        }
        if let Some(retention) = self.retention {
            let mut keep = json!({"newest": retention.newest});
            if let Some(period) = retention.pulled_within {
                keep["pulledwithin"] = text(period);
            }
            file["retention"] = json!({
                "interval": text(self.pace),
                "undo": text(retention.undo),
                "inuse": text(retention.in_use),
                "rules": [{"repositories": [Repository::Builds.to_string()], "tags": ["*"], "keep": keep}],
            });
        }
        file
    }

    /// `state` is the directory of a single registry that outlasts its storage, as a package and the image have it.
    pub(crate) fn config(
        &self,
        node: Address,
        own: NodeSettings,
        storage: &Storage,
        state: Option<&Path>,
    ) -> Config {
        let mut settings = self.clone();
        if own.is_rolled_back {
            settings.undo = None;
            settings.retention = None;
        }

        let mut file = settings.drawn_sections();
        self.add_features(node, &mut file);
        file["version"] = json!("0.1");
        file["log"] = json!({"accesslog": {"disabled": true}});
        file["http"] = json!({"addr": ":5000", "relativeurls": true});
        if let Some(state) = state {
            file["metadata"] = json!({"dir": state});
        }
        if !self.set_up.is_single() {
            let members: Vec<String> = (1..=self.members).map(member_address).collect();
            file["cluster"] = json!({"metadata": members, "secret": CLUSTER_SECRET, "advertise": format!("{node}:5000")});
        }

        let (driver, section) = storage.section();
        file["storage"][driver] = section;
        file["storage"]["delete"] = json!({"enabled": true});
        file["storage"]["redirect"] = json!({"disable": true});
        file["storage"]["maintenance"]["readonly"] = json!({"enabled": own.is_read_only});

        let loaded = Config::load(&format!("{file:#}"), [])
            .and_then(roadstead_config::LoadedConfig::without_suspects);
        loaded.expect("a valid configuration").config
    }
}

pub(crate) fn member_address(id: u16) -> String {
    format!("{}:7000", Address::Member(id))
}

pub(crate) fn one_of<T: Clone>(choices: &[T]) -> T {
    chance::pick(choices).expect("at least one choice")
}

fn text(duration: Duration) -> Value {
    match duration.as_secs() {
        seconds if seconds.is_multiple_of(3_600) => format!("{}h", seconds / 3_600).into(),
        seconds if seconds.is_multiple_of(60) => format!("{}min", seconds / 60).into(),
        seconds => format!("{seconds}s").into(),
    }
}
