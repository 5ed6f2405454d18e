//! The limit of open files, and its division among connections and requests. The design of `roadstead-admission` has the
//! reasons.

use roadstead_config::{Config, DriverKind};
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

use crate::wiring::metadata;

/// Files that are not for clients: logs, directories, listeners, reloaded files, connections to members, Redis and webhooks.
const SET_ASIDE: usize = 64;

/// The runtime of a worker thread: two handles of its epoll instance, its waker, and its socket for signals.
const OF_WORKER: usize = 4;

/// The minimum, even if the limit is lower: other operations then fail with a message.
const AT_LEAST: usize = 8;

/// One in so many connections stays for requests that wait and for new clients. As many of a share's files stay for
/// background work and idle connections.
const SPARE_ONE_IN: usize = 6;

/// The part of a share for a gateway's idle connections. The rest of its spare files is for health checks.
const IDLE_ONE_IN: usize = 8;

/// Raises the soft limit to the hard one. It is low for the sake of programs that use `select`, which this one does
/// not.
pub fn raise() {
    let Rlimit { current, maximum } = getrlimit(Resource::Nofile);
    let raised = Rlimit {
        current: maximum,
        maximum,
    };
    if current != maximum
        && let Err(error) = setrlimit(Resource::Nofile, raised)
    {
        tracing::warn!(%error, "could not raise the limit of open files (ulimit -n)");
    }
}

/// The open files that a server would use without a limit.
#[derive(Debug, Clone, Copy)]
pub(crate) struct FileDemand {
    connections: usize,
    requests: usize,
    /// The files and sockets that a running request holds beside its connection.
    per_request: usize,
    /// Threads with a runtime of their own.
    workers: usize,
}

/// The part of a [`FileDemand`] that the limit of open files permits.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct FileBudget {
    pub(crate) connections: usize,
    pub(crate) requests: usize,
    /// The files for each kind that requests hold, such as connections to the store.
    share: usize,
}

impl FileDemand {
    pub(crate) fn of_registry(config: &Config) -> Self {
        let has_mirror = config.proxy.is_some() || !config.mirrors.is_empty();
        let downloads = has_mirror || config.replication.is_some();
        let is_directory = matches!(config.storage.driver, DriverKind::Filesystem { .. });

        let storage = 1;
        let cached_file = usize::from(config.storage.disk_cache.is_some());
        let upstream = usize::from(downloads);
        // In a bucket, a download is written through the connections to the store.
        let written_file = usize::from(downloads && is_directory);
        let relay = usize::from(metadata::is_cluster(config));

        Self {
            connections: config.limits.connections,
            requests: config.limits.requests,
            per_request: storage + cached_file + upstream + written_file + relay,
            workers: 0,
        }
    }

    /// Each request holds a connection to a node.
    pub(crate) fn of_gateway(connections: usize, requests: usize, workers: usize) -> Self {
        Self {
            connections,
            requests,
            per_request: 1,
            workers,
        }
    }

    /// Divides the open files of this process, and limits its outgoing connections. Call it before any client is built.
    pub(crate) fn allot(self) -> FileBudget {
        let limit = getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX);
        let budget = self.within(usize::try_from(limit).unwrap_or(usize::MAX));
        if budget.requests < self.within(usize::MAX).requests {
            tracing::info!(
                open_files = limit,
                requests = budget.requests,
                "the limit of open files lowers the number of concurrent requests; for more, raise it (ulimit -Hn)"
            );
        }

        roadstead_http_client::limit_connections_per_host(budget.share);
        roadstead_gateway::limit_idle_connections(budget.share / IDLE_ONE_IN);
        budget
    }

    /// Connections get up to half of the files, whatever a request needs: a waiting request holds only its connection.
    fn within(self, limit: usize) -> FileBudget {
        let usable = limit.saturating_sub(SET_ASIDE + self.workers * OF_WORKER);
        let connections = self.connections.min((usable / 2).max(AT_LEAST));

        let for_requests = usable.saturating_sub(connections);
        let share = (for_requests / self.per_request).max(AT_LEAST);

        let room = share.min(connections);
        FileBudget {
            connections,
            requests: self.requests.min(room - room.div_ceil(SPARE_ONE_IN)),
            share,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn registry(per_request: usize) -> FileDemand {
        FileDemand {
            connections: 10_240,
            requests: 3000,
            per_request,
            workers: 0,
        }
    }

    #[test]
    fn requests_that_hold_more_files_are_fewer_and_connections_stay() {
        for (per_request, requests) in [(1, 400), (2, 200), (4, 100)] {
            let budget = registry(per_request).within(1024);
            assert_eq!((budget.connections, budget.requests), (480, requests));
            assert!(SET_ASIDE + budget.connections + per_request * budget.share <= 1024);
        }
    }

    #[test]
    fn the_limit_of_the_systemd_units_lowers_no_default() {
        let budget = registry(5).within(65_536);
        assert_eq!((budget.connections, budget.requests), (10_240, 3000));
    }

    #[test]
    fn a_gateway_counts_the_files_of_its_workers() {
        let budget = FileDemand::of_gateway(6500, 5400, 64).within(1024);
        assert_eq!((budget.connections, budget.share), (352, 352));
    }
}
