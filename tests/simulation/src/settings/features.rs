//! The parts that only some registries have, and their sections in the configuration.

use clap::ValueEnum;
use roadstead_seeded::chance;
use serde_json::{Value, json};

use super::{SetUp, Settings};
use crate::image::Repository;
use crate::world::Address;

/// The prefix of the mirrored repositories.
pub(crate) const MIRROR: &str = "upstream";

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum Feature {
    /// In front of the nodes of a cluster
    Gateway,
    /// The tags `v*` of `app`
    Immutable,
    Webhooks,
    /// Of the remote registry
    Mirror,
    /// The registry and the remote one copy each other's repositories
    Sites,
}

impl Feature {
    /// A gateway needs no setting.
    pub(super) fn draw(are_defaults: bool) -> Vec<Self> {
        let possible = if are_defaults {
            &[Self::Gateway]
        } else {
            Self::value_variants()
        };
        possible
            .iter()
            .copied()
            .filter(|_| chance::percent(40))
            .collect()
    }
}

impl Settings {
    pub(crate) fn has(&self, feature: Feature) -> bool {
        let is_possible = feature != Feature::Gateway || !self.set_up.is_single();
        is_possible && self.features.contains(&feature)
    }

    /// The settings of the remote registry, if a feature needs it.
    pub(crate) fn of_remote(&self) -> Option<Self> {
        let is_needed = self.has(Feature::Mirror) || self.has(Feature::Sites);
        (is_needed && !self.is_remote).then(|| Self {
            features: Vec::from_iter(self.has(Feature::Sites).then_some(Feature::Sites)),
            is_remote: true,
            ..Self::smallest(SetUp::SingleDirectory)
        })
    }

    pub(super) fn add_features(&self, process: Address, file: &mut Value) {
        if process == Address::Gateway {
            file["gateway"] = json!({"addr": ":5000"});
        }
        if self.has(Feature::Immutable) {
            file["immutable"] =
                json!([{"repositories": [Repository::App.to_string()], "tags": ["v*"]}]);
        }
        if self.has(Feature::Webhooks) {
            let endpoint = json!({"name": "builds", "url": url(Address::Endpoint)});
            file["notifications"] = json!({"endpoints": [endpoint]});
        }
        if self.has(Feature::Mirror) {
            file["mirrors"] = json!({MIRROR: {"remoteurl": url(Address::Remote)}});
        }
        if self.has(Feature::Sites) {
            file["replication"] = self.replication();
        }
    }

    fn replication(&self) -> Value {
        let (site, peer, address, repositories) = if self.is_remote {
            ("us", "eu", Address::Balancer, &Repository::LOCAL[..])
        } else {
            ("eu", "us", Address::Remote, &[Repository::Shared][..])
        };

        let repositories: Vec<String> = repositories.iter().map(ToString::to_string).collect();
        let rule = json!({"repositories": repositories, "deletions": "follow"});
        json!({"site": site, "peers": {peer: {"remoteurl": url(address), "pull": [rule]}}})
    }
}

fn url(address: Address) -> String {
    format!("http://{address}:5000")
}
