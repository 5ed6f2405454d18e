//! The slots for concurrent requests: their holders, the requests that wait, and the stalled transfers that make room.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use roadstead_http_server::RequestHandle;
use tokio::sync::oneshot;
use tokio::time::Instant;

use crate::client::Client;

/// A client may hold this many times the free slots: alone, three quarters of all for transfers.
const TRANSFERS_PER_FREE: usize = 3;

/// The same for other requests, seven eighths: a client with many downloads can still fetch a manifest or end a push.
const OTHERS_PER_FREE: usize = 7;

/// Lists that are made at a time. One client's are fewer than the long lists that a registry makes at a time.
const LISTS: usize = 64;
const LISTS_OF_CLIENT: usize = 6;

/// Requests that may wait for a slot. HTTP/2 has a hundred for each connection, so connections do not bound them.
const WAITING: usize = 8192;

/// Longer than the pauses of a working transfer, and well below the time for which a request waits.
pub(crate) const STALLED_AFTER: Duration = Duration::from_secs(4);

/// The interval of searches for stalled transfers while requests wait.
pub(crate) const SEARCH_EVERY: Duration = Duration::from_millis(250);

/// Requests with the same conditions for a slot.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Class {
    Other,
    List,
    Transfer,
    /// Subject to `limits.clients.transfers`.
    LimitedTransfer,
    BegunUpload,
}

impl Class {
    const ALL: [Self; 5] = [
        Self::Other,
        Self::List,
        Self::Transfer,
        Self::LimitedTransfer,
        Self::BegunUpload,
    ];

    fn is_transfer(self) -> bool {
        !matches!(self, Self::Other | Self::List)
    }
}

/// Names a request that waits or holds a slot.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct SlotId {
    /// In the order of arrival.
    pub(crate) serial: u64,
    pub(crate) client: u64,
    pub(crate) class: Class,
}

/// Why a request gets no slot now.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Obstacle {
    TransferLimit,
    Lists,
    Slots,
}

/// The requests of a client. It exists only while there are any.
#[derive(Debug)]
struct Share {
    client: Client,
    held: BTreeMap<u64, (Class, RequestHandle)>,
    waiting: BTreeMap<(Class, u64), (RequestHandle, oneshot::Sender<()>)>,
    lists: usize,
    transfers: usize,
}

impl Share {
    fn first_waiting(&self, class: Class) -> Option<u64> {
        let mut waiting = self.waiting.range((class, 0)..=(class, u64::MAX));
        waiting.next().map(|((_, serial), _)| *serial)
    }
}

#[derive(Debug, Default)]
pub(crate) struct Slots {
    capacity: usize,
    transfer_limit: Option<usize>,
    shares: BTreeMap<u64, Share>,
    /// The clients with waiting requests.
    queued: BTreeSet<u64>,
    held: usize,
    waiting: usize,
    lists: usize,
    serial: u64,
    /// The result of the last search, by client, with the longest stalled last.
    stalled: BTreeMap<u64, Vec<(Duration, u64)>>,
    searched: Option<Instant>,
}

/// Whether a client may take one more of something shared. Only a client that has none gets the last one.
fn has_room(own: usize, free: usize, per_free: usize) -> bool {
    free > 0 && (own == 0 || own < (free - 1).saturating_mul(per_free))
}

impl Slots {
    pub(crate) fn new(transfer_limit: Option<usize>) -> Self {
        Self {
            transfer_limit,
            ..Self::default()
        }
    }

    pub(crate) fn set_capacity(&mut self, capacity: usize) {
        if std::mem::replace(&mut self.capacity, capacity) < capacity {
            self.admit_waiting();
        }
    }

    pub(crate) fn free(&self) -> usize {
        self.capacity.saturating_sub(self.held)
    }

    pub(crate) fn has_waiting(&self) -> bool {
        self.waiting > 0
    }

    pub(crate) fn has_waiting_lists(&self, client: u64) -> bool {
        let share = self.shares.get(&client);
        share.is_some_and(|share| share.first_waiting(Class::List).is_some())
    }

    pub(crate) fn is_at_transfer_limit(&self, client: u64) -> bool {
        let both = self.transfer_limit.zip(self.shares.get(&client));
        both.is_some_and(|(limit, share)| share.transfers >= limit)
    }

    pub(crate) fn next_id(&mut self, client: u64, class: Class) -> SlotId {
        self.serial += 1;
        SlotId {
            serial: self.serial,
            client,
            class,
        }
    }

    /// A request that has no obstacle overtakes none: the waiting ones all have one.
    pub(crate) fn obstacle(&self, client: u64, class: Class) -> Option<Obstacle> {
        let share = self.shares.get(&client);
        let (held, lists) = share.map_or((0, 0), |share| (share.held.len(), share.lists));
        let per_free = match class {
            Class::Transfer | Class::LimitedTransfer => TRANSFERS_PER_FREE,
            Class::Other | Class::List | Class::BegunUpload => OTHERS_PER_FREE,
        };
        if class == Class::LimitedTransfer && self.is_at_transfer_limit(client) {
            Some(Obstacle::TransferLimit)
        } else if class == Class::List && (lists >= LISTS_OF_CLIENT || self.lists >= LISTS) {
            Some(Obstacle::Lists)
        } else if has_room(held, self.free(), per_free) {
            None
        } else {
            Some(Obstacle::Slots)
        }
    }

    fn share(&mut self, id: u64, client: &Client) -> &mut Share {
        self.shares.entry(id).or_insert_with(|| Share {
            client: client.clone(),
            held: BTreeMap::new(),
            waiting: BTreeMap::new(),
            lists: 0,
            transfers: 0,
        })
    }

    pub(crate) fn take(&mut self, slot: SlotId, client: &Client, handle: RequestHandle) {
        let is_list = usize::from(slot.class == Class::List);
        self.held += 1;
        self.lists += is_list;
        let share = self.share(slot.client, client);
        share.held.insert(slot.serial, (slot.class, handle));
        share.lists += is_list;
        share.transfers += usize::from(slot.class.is_transfer());
    }

    /// Queues a request, unless its client has too many waiting. The receiver tells when it has its slot.
    pub(crate) fn enqueue(
        &mut self,
        slot: SlotId,
        client: &Client,
        handle: RequestHandle,
    ) -> Option<oneshot::Receiver<()>> {
        let share = self.shares.get(&slot.client);
        let own = share.map_or(0, |share| share.waiting.len());
        if !has_room(own, WAITING - self.waiting, TRANSFERS_PER_FREE) {
            return None;
        }
        let (sender, receiver) = oneshot::channel();
        let waiting = &mut self.share(slot.client, client).waiting;
        waiting.insert((slot.class, slot.serial), (handle, sender));
        self.waiting += 1;
        self.queued.insert(slot.client);
        Some(receiver)
    }

    /// A list is made: it no longer counts as one while it is sent.
    pub(crate) fn list_made(&mut self, slot: SlotId) {
        if let Some(share) = self.shares.get_mut(&slot.client)
            && let Some((class @ Class::List, _)) = share.held.get_mut(&slot.serial)
        {
            *class = Class::Other;
            share.lists -= 1;
            self.lists -= 1;
        }
    }

    /// Removes a request, whether it waits or holds a slot. Returns it if it waited.
    pub(crate) fn remove(&mut self, slot: SlotId) -> Option<(RequestHandle, oneshot::Sender<()>)> {
        let share = self.shares.get_mut(&slot.client)?;
        if let Some((class, _)) = share.held.remove(&slot.serial) {
            let is_list = usize::from(class == Class::List);
            self.held -= 1;
            self.lists -= is_list;
            share.lists -= is_list;
            share.transfers -= usize::from(class.is_transfer());
        }
        let waited = share.waiting.remove(&(slot.class, slot.serial));
        self.waiting -= usize::from(waited.is_some());
        if share.waiting.is_empty() {
            self.queued.remove(&slot.client);
            if share.held.is_empty() {
                self.shares.remove(&slot.client);
            }
        }
        waited
    }

    /// The first waiting request of each client and class that has this obstacle, with its client's share.
    fn first_with(&self, obstacle: Option<Obstacle>) -> impl Iterator<Item = (&Share, SlotId)> {
        let shares = self
            .queued
            .iter()
            .filter_map(|client| self.shares.get_key_value(client));
        let first = shares.flat_map(|(&client, share)| {
            Class::ALL.into_iter().filter_map(move |class| {
                let serial = share.first_waiting(class)?;
                Some((
                    share,
                    SlotId {
                        serial,
                        client,
                        class,
                    },
                ))
            })
        });
        first.filter(move |(_, slot)| self.obstacle(slot.client, slot.class) == obstacle)
    }

    /// Gives free slots to waiting requests, first to the clients that hold the fewest.
    pub(crate) fn admit_waiting(&mut self) {
        while self.held < self.capacity {
            let next = self
                .first_with(None)
                .min_by_key(|(share, slot)| (share.held.len(), *slot));
            let Some((client, slot)) = next.map(|(share, slot)| (share.client.clone(), slot))
            else {
                return;
            };
            if let Some((handle, admitted)) = self.remove(slot) {
                self.take(slot, &client, handle);
                // A request that has left gives the slot back with its permit.
                let _waiting_or_not = admitted.send(());
            }
        }
    }

    /// Ends stalled transfers for requests that wait for a slot. Returns the client of each.
    pub(crate) fn make_room(&mut self, now: Instant) -> Vec<Client> {
        if self.searched.is_none_or(|at| now - at >= SEARCH_EVERY) {
            self.searched = Some(now);
            self.search_stalled();
        }
        let mut ended = Vec::new();
        while let Some(client) = self.next_to_yield() {
            let Some((_, serial)) = self.stalled.get_mut(&client).and_then(Vec::pop) else {
                self.stalled.remove(&client);
                continue;
            };
            if let Some(share) = self.shares.get(&client)
                && let Some(&(class, ref handle)) = share.held.get(&serial)
                && handle.stalled_for() >= STALLED_AFTER
            {
                handle.end();
                ended.push(share.client.clone());
                self.remove(SlotId {
                    serial,
                    client,
                    class,
                });
                self.admit_waiting();
            }
        }
        ended
    }

    fn search_stalled(&mut self) {
        self.stalled.clear();
        for (client, share) in &self.shares {
            let all = share
                .held
                .iter()
                .map(|(serial, (_, handle))| (handle.stalled_for(), *serial));
            let mut stalled: Vec<_> = all.filter(|(time, _)| *time >= STALLED_AFTER).collect();
            if !stalled.is_empty() {
                stalled.sort_unstable();
                self.stalled.insert(*client, stalled);
            }
        }
    }

    /// Among the clients with stalled transfers, the one with the most slots, if a client with fewer waits. A client
    /// also yields to its own begun uploads, and the strangers at an address to the users who log in there.
    fn next_to_yield(&self) -> Option<u64> {
        let (mut fewest, mut to_own) = (None::<usize>, BTreeSet::new());
        if !self.stalled.is_empty() {
            for (share, slot) in self.first_with(Some(Obstacle::Slots)) {
                fewest = Some(fewest.unwrap_or(usize::MAX).min(share.held.len()));
                if slot.class == Class::BegunUpload || share.client.is_unverified() {
                    to_own.insert(slot.client);
                }
            }
        }
        let fewest = fewest?;
        let held = |client: &u64| Some((self.shares.get(client)?.held.len(), *client));
        let stalled = self.stalled.keys().filter_map(held);
        let yielding = stalled.filter(|(held, client)| *held > fewest || to_own.contains(client));
        yielding.max().map(|(_, client)| client)
    }
}
