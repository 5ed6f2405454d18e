//! The feed: the records in the order of their changes, which peers long-poll at any node.

use std::time::Duration;

use roadstead_metadata_client::Timestamp;
use roadstead_oci::{Digest, Name};
use roadstead_storage_driver::StoreError;
use roadstead_util::millis;
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, timeout};

use crate::peer::Peer;
use crate::record::{Key, Listed, now};
use crate::records::Table;
use crate::site::Replication;
use crate::version::State;

/// Below `/v2/`.
pub const PATH: &str = "_roadstead/replication/changes";

/// A page has a thousand changes of some hundred bytes each.
pub(crate) const PAGE_LIMIT: usize = 16 << 20;

/// An idle feed answers this often, so that the peer's lag stays small.
const LONGEST_WAIT: Duration = Duration::from_secs(3);

/// A node that does not lead reads the log this often while a peer waits.
const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// Changes in a page, and records that are looked at for it.
pub(crate) const CHANGES: usize = 1000;
const EXAMINED: usize = 10_000;

/// Its JSON is frozen: sites may be of different releases.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct FeedPage {
    pub(crate) site: String,
    /// Empty until a node has led.
    pub(crate) id: String,
    /// The value of `after` for the next page.
    pub(crate) cursor: String,
    pub(crate) more: bool,
    /// Milliseconds from the request to this page.
    pub(crate) waited: u64,
    /// Milliseconds by which the records are behind the pushes. `None` until the leader has compared all links.
    pub(crate) behind: Option<u64>,
    pub(crate) changes: Vec<FeedChange>,
    /// After an idle wait: the number of repositories that the caller may pull. Wider rights change no record.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) repositories: Option<usize>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct FeedChange {
    pub(crate) repository: Name,
    pub(crate) reference: Key,
    pub(crate) state: State,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) subject: Option<Digest>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) listed: Option<Listed>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) pushed: Option<Timestamp>,
}

impl FeedChange {
    /// A taken state is kept in memory and in the log, whose files have a limit.
    pub(crate) fn is_plausible(&self) -> bool {
        const WRITERS: usize = 32;
        const NAME_BYTES: usize = 64;
        const YEAR_9999: u64 = 253_370_764_800_000;
        let (state, writers) = (&self.state, &self.state.version.0);
        let listed = self
            .listed
            .iter()
            .flat_map(|it| it.place.iter().chain([&it.peer]));
        let mut names = writers.keys().chain([&state.change.site]).chain(listed);
        state.time < YEAR_9999 && writers.len() <= WRITERS && names.all(|it| it.len() <= NAME_BYTES)
    }
}

fn cursor(table: &Table, serial: u64) -> String {
    let head = &table.head;
    format!("{}.{serial}.{}", head.writer, u8::from(head.is_compared))
}

/// The cursor of another leader begins anew: the log may have been restored in between.
fn serial_in(cursor: &str, table: &Table) -> u64 {
    let mut parts = cursor.split('.');
    let is_current = parts.next() == Some(&table.head.writer);
    let serial = parts.next().filter(|_| is_current);
    serial.and_then(|it| it.parse().ok()).unwrap_or(0)
}

impl Peer {
    /// The site that the peer's feed names; `None` if it shows no feed.
    pub(crate) async fn reporting_site(&self) -> Option<String> {
        let page = self.ask(Box::pin(self.registry.document(PATH, PAGE_LIMIT)));
        let page: FeedPage = serde_json::from_slice(&page.await.ok()?).ok()?;
        Some(page.site)
    }

    /// A comparison of a site with itself finds no difference, and proves nothing.
    pub(crate) async fn require_other_site(&self) -> Result<(), String> {
        match self.reporting_site().await {
            Some(site) if site == self.own_site => Err(format!(
                "its remoteurl leads to this site itself, or to another one named {site}; write the other site's own \
                 address, and give each site its own replication.site"
            )),
            _ => Ok(()),
        }
    }
}

impl Replication {
    /// The changes after a cursor, in the repositories that the caller may pull. Waits a few seconds for one.
    pub async fn feed(
        &self,
        after: &str,
        may_pull: &(dyn Fn(&Name) -> bool + Sync),
        is_stopping: &(dyn Fn() -> bool + Sync),
    ) -> Result<FeedPage, StoreError> {
        let (began, mut written) = (Instant::now(), self.records.watch());
        let is_at_end = || {
            let table = self.records.table();
            after == cursor(&table, table.head.serial)
        };
        self.records.refresh().await?;
        while is_at_end() && began.elapsed() < LONGEST_WAIT && !is_stopping() {
            let _polled = timeout(POLL_INTERVAL, written.changed()).await;
            self.records.refresh().await?;
        }
        let waited = millis(began.elapsed());
        // In this order, each acknowledged push is pending or in the records.
        let oldest = self.journal.oldest_batch().await?;
        self.records.refresh().await?;
        let behind = oldest.map_or(0, |it| now().0.saturating_sub(it.0));
        let table = self.records.table();
        let (mut last, mut changes) = (serial_in(after, &table), Vec::new());
        for line in table.after(last).take(EXAMINED) {
            if changes.len() == CHANGES {
                break;
            }
            last = line.serial;
            if may_pull(&line.image.0) {
                let record = line.record();
                changes.push(FeedChange {
                    repository: line.image.0,
                    reference: line.image.1,
                    state: record.state,
                    subject: record.subject,
                    listed: record.listed,
                    pushed: record.pushed,
                });
            }
        }
        let more = table.after(last).next().is_some();
        let is_idle = !more && waited >= millis(LONGEST_WAIT);
        let visible = || table.names().iter().filter(|it| may_pull(it)).count();
        Ok(FeedPage {
            repositories: is_idle.then(visible),
            site: self.settings.site.clone(),
            id: table.head.id.clone(),
            cursor: cursor(&table, if more { last } else { table.head.serial }),
            more,
            waited,
            behind: table.head.is_compared.then_some(behind),
            changes,
        })
    }
}
