//! The harness of the end-to-end cases: servers as processes, images made from seeds, and real clients.
//!
//! | module | contents |
//! |---|---|
//! | [`registry`] | [`Registry`]: Roadstead or the reference, as a process on its own port |
//! | [`gateway`] | [`Gateway`]: `roadstead gateway` as a process |
//! | [`machines`] | [`Machines`]: a cluster of `roadstead serve` processes with one file |
//! | [`site`] | [`Site`]: a registry that replicates, with a link to it that can be cut |
//! | [`client`] | [`Client`], [`Repository`]: the HTTP API, one request per call, with the complete response |
//! | [`raw`] | bytes on a socket, for requests that no HTTP library would send |
//! | [`image`] | [`Image`], [`Content`]: images and indexes made from a seed, the same bytes in each run |
//! | [`run`] | [`Run`]: another program with a deadline; its output is shown when it fails |
//! | [`tools`], [`docker`], [`podman`], [`containerd`] | skopeo, curl and oras; isolated engines and stores of images |
//! | [`machine`] | [`Machine`]: namespaces with a docker engine that runs containers, for published instructions |
//! | [`systemd`] | [`Systemd`]: namespaces with systemd as the first process, for the shipped units |
//! | [`redis`] | [`Redis`]: a Redis server that can be killed, paused and inspected |
//! | [`seaweed`], [`fault_proxy`] | an S3 object store; a proxy to it that records requests, and can cause faults |
//! | [`azurite`], [`google`] | emulators of Azure Blob Storage and Google Cloud Storage, behind gates with profiles of the real services |
//! | [`real_store`] | `MinIO` and Garage, for long runs |
//! | [`object_store`] | [`ObjectStore`]: what these stores have in common, so that a case can run on each |
//! | [`network`], [`tcp_proxy`] | hosts with their own addresses; connections between them, and to servers, that can be cut |
//! | [`mock_upstream`] | [`MockUpstream`]: a registry to mirror, which counts requests and can limit, fail, hang and send wrong content |
//! | [`tokens`] | [`TokenServer`], which authenticates users and issues tokens; [`Signer`], which signs any claims |
//! | [`kubernetes_api`] | [`KubernetesApi`]: the API server of Kubernetes, without pods |
//! | [`oidc`] | [`OidcProvider`]: a provider at which browsers log in; [`oidc::MockProvider`], which answers like one of six real ones |
//! | [`pebble`] | [`Pebble`]: an ACME certificate authority, and its name server |
//! | [`mail`] | [`MailServer`]: a minimal SMTP server, with and without TLS |
//! | [`browser`] | [`Browser`]: Chromium without a window |
//! | [`wait`] | waiting for a condition, with a description and a deadline |
//!
//! Errors in the harness panic, with all information that helps to find the cause.

pub mod azurite;
pub mod browser;
pub mod client;
pub mod containerd;
pub mod docker;
pub mod fault_proxy;
mod gate;
pub mod gateway;
pub mod google;
pub mod image;
pub mod kubernetes_api;
pub mod machine;
pub mod machines;
pub mod mail;
pub mod mock_upstream;
pub mod network;
pub mod object_store;
pub mod oidc;
pub mod pebble;
pub mod podman;
pub mod process;
pub mod proxy;
pub mod raw;
pub mod real_store;
pub mod redis;
pub mod registry;
mod rsa_keys;
pub mod run;
pub mod seaweed;
pub mod short_pages;
pub mod site;
pub mod systemd;
pub mod tcp_proxy;
mod time_scale;
pub mod tokens;
pub mod tools;
pub mod wait;

pub use azurite::Azurite;
pub use browser::Browser;
pub use client::{Answer, Client, Download, Repository};
pub use containerd::Containerd;
pub use docker::Docker;
pub use fault_proxy::{FaultProxy, ProxyFault, StallEnd};
pub use gateway::Gateway;
pub use google::Google;
pub use image::{Content, Document, Family, Image};
pub use kubernetes_api::KubernetesApi;
pub use machine::Machine;
pub use machines::Machines;
pub use mail::{MailMode, MailServer};
pub use mock_upstream::{Fault, MockUpstream, UpstreamAuth, UpstreamRequest};
pub use network::{Network, NetworkHost};
pub use object_store::ObjectStore;
pub use oidc::OidcProvider;
pub use pebble::Pebble;
pub use podman::Podman;
pub use redis::Redis;
pub use registry::{Kind, Options, Registry};
pub use roadstead_mock_http::{free_port, free_ports};
pub use run::{Output, Run};
pub use seaweed::Seaweed;
pub use site::Site;
pub use systemd::Systemd;
pub use tcp_proxy::TcpProxy;
pub use time_scale::shorten_protocol_times;
pub use tokens::{Signer, TokenServer};
pub use wait::{poll, wait_for, wait_for_work, wait_until, wait_until_async};

/// An empty temporary directory, which is removed with its content when it is dropped.
pub fn scratch() -> tempfile::TempDir {
    tempfile::Builder::new()
        .prefix("roadstead-")
        .tempdir()
        .expect("a temporary directory")
}
