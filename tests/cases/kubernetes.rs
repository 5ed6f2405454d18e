//! The Helm chart, and the manifests in `deploy/kubernetes` that are rendered from it.

mod chart;
mod consistency;
mod manifests;
mod objects;
mod pods;
mod upgrades;
