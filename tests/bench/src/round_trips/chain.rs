//! Finds the sequential round trips among recorded requests to the store.

use crate::door::StoreRequest;

/// The records below `roadstead/` that nodes poll or save on timers. The simulation has the same lists.
const PERIODIC: &[&str] = &[
    "checks",
    "cluster",
    "cold-start",
    "collect/",
    "cut-off",
    "joins",
    "nodes",
    "questions",
    "recovery",
    "replication/log",
    "retention/copy",
    "retention/nodes",
    "retention/pulls",
    "retention/witness",
    "schedule",
    "server",
    "store",
];

/// A push writes these records. Their compaction lists, reads and deletes them.
const HISTORY: &[&str] = &["intents", "journal", "replication/notes"];

/// Whether the request with this first line belongs to Roadstead's background work.
pub(super) fn is_periodic(line: &str) -> bool {
    // A listing has its prefix in the query.
    let line = line.replace("%2F", "/");

    // Staged bytes are removed after the answer to their upload, several with one `POST`.
    if line.starts_with("DELETE ") || (line.starts_with("POST ") && line.contains("?delete")) {
        return true;
    }

    let Some((_, record)) = line.split_once("/roadstead/") else {
        return false;
    };

    let is_among = |prefixes: &[&str]| prefixes.iter().any(|prefix| record.starts_with(*prefix));
    is_among(PERIODIC) || (is_among(HISTORY) && !line.starts_with("PUT "))
}

/// The length of the longest chain in which each request begins after the answer to the one before.
pub(super) fn longest(requests: &[StoreRequest]) -> usize {
    // The client has not waited for a request that is still unanswered.
    let mut answered: Vec<&StoreRequest> = requests
        .iter()
        .filter(|request| request.answered.is_some())
        .collect();
    answered.sort_by_key(|request| request.answered);

    // The request that ends first leaves the most room for further ones.
    let mut length = 0;
    let mut end_of_chain = None;
    for request in answered {
        if Some(request.begun) >= end_of_chain {
            length += 1;
            end_of_chain = request.answered;
        }
    }
    length
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use tokio::time::Instant;

    use super::*;
    use crate::server::local;

    #[test]
    fn overlapping_and_unanswered_requests_add_no_round_trip() {
        let start = Instant::now();
        let at = |millis: u64| start + Duration::from_millis(millis);
        let request = |begun: u64, answered: Option<u64>| StoreRequest {
            line: String::new(),
            connection: local(0),
            begun: at(begun),
            answered: answered.map(at),
        };

        let requests = [
            request(0, Some(50)),
            request(1, Some(20)),
            request(2, Some(22)),
            request(23, Some(43)),
            request(51, None),
        ];
        assert_eq!(longest(&requests), 2);
    }

    #[test]
    fn polls_are_periodic_but_the_history_of_a_push_is_not() {
        assert!(is_periodic("GET /b?prefix=p%2Froadstead%2Fjoins%2F"));
        assert!(is_periodic("GET /b/p/roadstead/replication/notes/1"));
        assert!(!is_periodic("PUT /b/p/roadstead/replication/notes/1"));
        assert!(!is_periodic("GET /b/p/docker/registry/v2/blobs/1"));
    }
}
