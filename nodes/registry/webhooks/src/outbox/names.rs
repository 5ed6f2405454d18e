//! The four queues of an endpoint: for its changes, for its pulls, and for the refused events of each.

use std::collections::HashMap;

use roadstead_config::Endpoint;

/// End the names of queues. The queue of changes has the bare name of its endpoint. Files and batches store these names.
const PULLS: &str = " (queue of pulls)";
const SET_ASIDE: &str = " (set aside)";

/// A queue's name, with a number for equal names.
pub(crate) type QueueKey = (String, u32);

/// The indexes of the queues. That of an endpoint's changes is the endpoint's own index.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct QueueLayout {
    endpoints: usize,
}

impl QueueLayout {
    /// Also returns the key at each index. The CNCF registry allows equal names; a number distinguishes their queues.
    pub(crate) fn of(endpoints: &[&str]) -> (Self, Vec<QueueKey>) {
        let mut keys = Vec::new();
        let mut seen: HashMap<String, u32> = HashMap::new();
        for ending in ["", PULLS, SET_ASIDE, &format!("{PULLS}{SET_ASIDE}")] {
            for endpoint in endpoints {
                let name = format!("{endpoint}{ending}");
                let which = seen.entry(name.clone()).or_default();
                keys.push((name, *which));
                *which += 1;
            }
        }

        let endpoints = endpoints.len();
        (Self { endpoints }, keys)
    }

    pub(crate) fn pulls(self, endpoint: usize) -> usize {
        self.endpoints + endpoint
    }

    /// For the refused events of a queue of changes or of pulls.
    pub(crate) fn aside(self, queue: usize) -> usize {
        2 * self.endpoints + queue
    }
}

pub(crate) fn is_set_aside(queue: &str) -> bool {
    queue.ends_with(SET_ASIDE)
}

pub(crate) fn is_of_pulls(queue: &str) -> bool {
    queue
        .strip_suffix(SET_ASIDE)
        .unwrap_or(queue)
        .ends_with(PULLS)
}

/// The index of the queue that takes the pulls instead of this queue of changes.
pub(crate) fn pull_queue_of((name, which): &QueueKey, keys: &[QueueKey]) -> Option<usize> {
    let (endpoint, aside) = split_off(name, SET_ASIDE);
    let wanted = (format!("{endpoint}{PULLS}{aside}"), *which);
    keys.iter().position(|key| *key == wanted)
}

/// The name of a queue in logs and metrics.
pub(crate) fn shown_name(queue: &str) -> String {
    let (queue, aside) = split_off(queue, SET_ASIDE);
    let (endpoint, pulls) = split_off(queue, PULLS);
    format!("{}{pulls}{aside}", Endpoint::shown_name(endpoint))
}

/// The name without this ending, and the ending if the name has it.
fn split_off<'a>(name: &'a str, ending: &'static str) -> (&'a str, &'static str) {
    name.strip_suffix(ending)
        .map_or((name, ""), |rest| (rest, ending))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_names_of_queues_are_frozen() {
        let (layout, keys) = QueueLayout::of(&["a", "a"]);
        let pulls = layout.pulls(1);
        let queues = [1, pulls, layout.aside(1), layout.aside(pulls)];
        let names = [
            "a",
            "a (queue of pulls)",
            "a (set aside)",
            "a (queue of pulls) (set aside)",
        ];
        assert_eq!(
            queues.map(|queue| keys[queue].clone()),
            names.map(|name| (name.to_owned(), 1))
        );
        assert_eq!(
            queues.map(|queue| pull_queue_of(&keys[queue], &keys)),
            [Some(queues[1]), None, Some(queues[3]), None]
        );
    }
}
