//! The data of each page, and its template in `templates/`.

pub(crate) mod blocked_image;
pub(crate) mod deletion;
pub(crate) mod history;
pub(crate) mod image;
pub(crate) mod manual;
pub(crate) mod marks;
pub(crate) mod message;
pub(crate) mod replication;
pub(crate) mod repositories;
pub(crate) mod repository;
pub(crate) mod restoration;
pub(crate) mod retention;
pub(crate) mod space;
pub(crate) mod status;
pub(crate) mod tokens;
pub(crate) mod usage;

use std::time::SystemTime;

use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use roadstead_oci::Name;

/// The result of reading the whole registry.
#[derive(Debug)]
pub(crate) struct Count<T> {
    pub value: T,
    /// When the reading began.
    pub began: SystemTime,
    pub(crate) objects: usize,
}

/// The last part and the whole name of each namespace that contains a repository, from the outermost.
fn namespaces_above(name: &Name) -> Vec<(&str, String)> {
    let parts: Vec<&str> = name.as_str().split('/').collect();
    let namespace = |depth: usize| (parts[depth - 1], parts[..depth].join("/"));
    (1..parts.len()).map(namespace).collect()
}

/// The last part of a name.
fn last_part(name: &Name) -> &str {
    let name = name.as_str();
    name.rsplit_once('/').map_or(name, |(_, last)| last)
}

/// A query of the parameters that have a value.
fn query(parameters: &[(&str, &str)]) -> String {
    let given = parameters.iter().filter(|(_, value)| !value.is_empty());
    let pairs = given.map(|(key, value)| {
        let value = utf8_percent_encode(value, NON_ALPHANUMERIC);
        format!("{key}={value}")
    });
    format!("?{}", pairs.collect::<Vec<_>>().join("&"))
}
