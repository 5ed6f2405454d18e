//! The data of each page, and its template in `templates/`.

pub(crate) mod deletion;
pub(crate) mod history;
pub(crate) mod image;
pub(crate) mod manual;
pub(crate) mod marks;
pub(crate) mod message;
pub(crate) mod replication;
pub(crate) mod repositories;
pub(crate) mod repository;
pub(crate) mod retention;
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
    /// The time of the view for which it was begun.
    pub began: SystemTime,
    pub(crate) objects: usize,
}

/// A part of the path above a title.
#[derive(Debug)]
struct Crumb {
    label: String,
    /// Below the page's own path.
    path: String,
}

/// The namespaces that contain a repository, from the outermost.
fn namespaces_above(name: &Name) -> Vec<Crumb> {
    let mut parts: Vec<&str> = name.as_str().split('/').collect();
    let _own = parts.pop();
    let mut path = String::from("/");
    let parts = parts.into_iter();
    parts
        .map(|part| {
            path.push_str(part);
            path.push('/');
            Crumb {
                label: part.to_owned(),
                path: path.clone(),
            }
        })
        .collect()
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
