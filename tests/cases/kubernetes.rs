//! The Helm chart, and the manifests in `deploy/kubernetes` that are rendered from it.

mod changes;
mod chart;
mod consistency;
mod manifests;
mod objects;
mod passwords;
mod pods;
mod release;
mod upgrades;
mod values;
