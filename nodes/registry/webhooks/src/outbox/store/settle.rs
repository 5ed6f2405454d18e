//! Fits the queues of a file to the configured endpoints, when it is opened.

use redb::{ReadableTable as _, WriteTransaction};
use roadstead_util::system_clock;

use super::{
    Cursor, EVENTS, EventTable, FIRST_SET_ASIDE, QUEUES, QueueKey, QueueStoreError, QueueTable,
    SET_ASIDE, insert, rows,
};
use crate::event::is_expired;
use crate::outbox::{is_set_aside, shown_name};

/// Creates missing queues, and deletes those without an endpoint unless they have a recent event: a mistyped setting
/// must not lose it.
pub(super) fn settle(
    write: &WriteTransaction,
    keys: &[QueueKey],
) -> Result<Vec<Cursor>, QueueStoreError> {
    let mut queues = write.open_table(QUEUES)?;
    let mut aside = write.open_table(SET_ASIDE)?;
    let mut events = write.open_table(EVENTS)?;
    move_set_aside(&mut queues, &mut aside, &mut events)?;
    let mut cursors = Vec::new();
    for key in keys {
        cursors.push(if is_set_aside(&key.0) {
            find_or_create(&mut aside, key, FIRST_SET_ASIDE, 0)?
        } else {
            find_or_create(&mut queues, key, 0, 0)?
        });
    }
    drop_unconfigured(&mut queues, &mut events, keys)?;
    drop_unconfigured(&mut aside, &mut events, keys)?;
    Ok(cursors)
}

/// A new queue gets an unused number from `first_number` on, and begins at the position `head`.
fn find_or_create(
    queues: &mut QueueTable<'_>,
    key: &QueueKey,
    first_number: u32,
    head: u64,
) -> Result<Cursor, QueueStoreError> {
    let known = rows(queues)?;
    if let Some(cursor) = known.get(key) {
        return Ok(*cursor);
    }
    let unused = known.values().map(|cursor| cursor.number + 1).max();
    let cursor = Cursor {
        number: unused.unwrap_or(first_number),
        head,
        next: head,
        bytes: 0,
    };
    insert(queues, (&key.0, key.1), cursor)?;
    Ok(cursor)
}

/// Some releases keep the events that are set aside among the other queues. At the first upgrade they keep their positions, by
/// which their copies in the storage are recognized.
fn move_set_aside(
    queues: &mut QueueTable<'_>,
    aside: &mut QueueTable<'_>,
    events: &mut EventTable<'_>,
) -> Result<(), QueueStoreError> {
    for (key, from) in rows(queues)? {
        if !is_set_aside(&key.0) {
            continue;
        }
        let mut to = find_or_create(aside, &key, FIRST_SET_ASIDE, from.head)?;
        for sequence in from.head..from.next {
            let removed = events.remove((from.number, sequence))?;
            let Some(envelope) = removed.map(|it| it.value().to_vec()) else {
                continue;
            };
            events.insert((to.number, to.next), envelope.as_slice())?;
            to.next += 1;
            to.bytes += envelope.len() as u64;
        }
        insert(aside, (&key.0, key.1), to)?;
        queues.remove((key.0.as_str(), key.1))?;
    }
    Ok(())
}

fn drop_unconfigured(
    queues: &mut QueueTable<'_>,
    events: &mut EventTable<'_>,
    keys: &[QueueKey],
) -> Result<(), QueueStoreError> {
    let mut unconfigured = rows(queues)?;
    unconfigured.retain(|key, _| !keys.contains(key));
    for ((name, which), cursor) in unconfigured {
        let of_the_queue = (cursor.number, 0)..=(cursor.number, u64::MAX);
        let newest = events
            .range(of_the_queue.clone())?
            .next_back()
            .transpose()?;
        if newest.is_some_and(|(_, newest)| !is_expired(newest.value(), system_clock()())) {
            tracing::warn!(
                endpoint = %shown_name(&name), events = cursor.pending(),
                "notifications: the endpoint is not configured any more; keeping its queue for 7 days in case it returns"
            );
            continue;
        }
        events.retain_in(of_the_queue, |_, _| false)?;
        queues.remove((name.as_str(), which))?;
        if cursor.pending() == 0 && is_set_aside(&name) {
            continue;
        }
        tracing::warn!(
            endpoint = %shown_name(&name), events = cursor.pending(),
            "notifications: the endpoint is not configured any more; dropping its queue"
        );
    }
    Ok(())
}
