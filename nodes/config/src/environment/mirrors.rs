//! Variables of `mirrors` and `replication.peers`. Their keys are the operator's names, and shells allow no dots in the names
//! of variables, so an underscore stands for each dot, dash and slash.

use crate::node::ConfigNode;
use crate::schema;

/// The maps with such keys, and the character that an underscore stands for in a name that the file does not have.
const MAPS: [(&[&str], &str); 2] = [(&["mirrors"], "."), (&["replication", "peers"], "-")];

/// The parts of a key with an entry's name in one piece: `mirrors`, `docker`, `io`, `username` is `mirrors`, `docker.io`,
/// `username`. Other keys stay as they are. `None` for a variable that Kubernetes sets for a service named
/// `registry-mirrors`.
pub(super) fn join_name(root: &ConfigNode, key: Vec<String>) -> Option<Vec<String>> {
    let is_below = |map: &[&str]| key.iter().take(map.len()).eq(map);
    let Some((map, separator)) = MAPS.into_iter().find(|(map, _)| is_below(map)) else {
        return Some(key);
    };
    let parts = &key[map.len()..];
    let entries = map.iter().copied().try_fold(root, ConfigNode::get);
    let entries = entries.map_or(&[][..], ConfigNode::entries);
    let known = entries
        .iter()
        .filter_map(|(name, _)| Some((name.as_str(), length(name, parts)?)));
    let joined = |name: &str, length: usize| -> Vec<String> {
        let below = parts.iter().skip(length).map(String::as_str);
        let names = map.iter().copied().chain([name]).chain(below);
        names.map(str::to_owned).collect()
    };
    // Of `a.example` and `a.example/b` the longer one is meant.
    if let Some((name, length)) = known.max_by_key(|(_, length)| *length) {
        return Some(joined(name, length));
    }
    if matches!(parts.first().map(String::as_str), Some("service" | "port")) {
        return None;
    }
    let length = (1..=parts.len()).find(|length| schema::follow(&joined("*", *length)).is_ok());
    Some(match length {
        Some(length) => joined(&parts[..length].join(separator), length),
        None => key,
    })
}

/// The number of leading parts that together spell this entry's name: 2 for `docker.io` in `docker`, `io`, `username`.
fn length(name: &str, parts: &[String]) -> Option<usize> {
    let plain = |text: &str| text.to_lowercase().replace(['.', '-', '/'], "_");
    let name = plain(name);
    (1..=parts.len()).find(|length| plain(&parts[..*length].join("_")) == name)
}
