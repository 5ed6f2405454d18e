use tokio::time::sleep;

use super::*;

fn tags(count: usize) -> Vec<wire::ChangedTag> {
    vec![wire::ChangedTag::default(); count]
}

/// A poll that is answered at once.
fn poll(
    table: &mut RelayTable,
    epoch: u64,
    known: Option<wire::RelayPosition>,
    epochs: &[u64],
) -> wire::PollTagsResponse {
    let poll = wire::PollTagsRequest {
        epoch,
        known,
        wait: 0,
    };
    table.acknowledge(&poll);
    table.renew(epoch, epochs);
    table.answer(&poll, epochs)
}

#[tokio::test(start_paused = true)]
async fn a_change_waits_for_each_node_until_it_has_polled_past_it_or_its_lease_is_over() {
    let mut table = RelayTable::begin((1, 1), &[]);
    let [first, _second] = [1, 2].map(|epoch| poll(&mut table, epoch, None, &[1, 2]));
    let number = table.add(tags(2));
    let heard = poll(&mut table, 1, first.position, &[1, 2]);
    assert!(heard.changed.len() == 2 && heard.trusted && !heard.missed);
    sleep(TAG_LEASE_WAIT / 2).await;
    let again = poll(&mut table, 1, heard.position, &[1, 2]);
    assert!(again.changed.is_empty());
    let left = table.awaited_until(number).unwrap() - Instant::now();
    assert_eq!(left, TAG_LEASE_WAIT / 2, "for the second");
    sleep(left).await;
    assert_eq!(table.awaited_until(number), None);
}

#[tokio::test(start_paused = true)]
async fn a_new_leader_waits_for_the_leases_of_its_predecessor() {
    let mut earlier = RelayTable::begin((1, 1), &[]);
    (0..10).for_each(|_| assert!(earlier.add(tags(1)) > 0));
    let known = poll(&mut earlier, 1, None, &[1]).position;
    let mut table = RelayTable::begin((1, 2), &[1]);
    let number = table.add(tags(1));
    assert!(table.awaited_until(number).is_some());
    let heard = poll(&mut table, 1, known, &[1]);
    assert!(heard.missed && table.awaited_until(number).is_some());
    poll(&mut table, 1, heard.position, &[1]);
    assert_eq!(table.awaited_until(number), None);
}

#[tokio::test(start_paused = true)]
async fn tags_are_trusted_only_with_a_lease() {
    let mut table = RelayTable::begin((1, 1), &[1, 2]);
    assert!(poll(&mut table, 1, None, &[1, 2]).trusted);
    assert!(!poll(&mut table, 2, None, &[1]).trusted);
}

#[tokio::test(start_paused = true)]
async fn a_node_learns_that_it_has_missed_tags() {
    let mut table = RelayTable::begin((1, 1), &[]);
    let known = poll(&mut table, 1, None, &[1]).position;
    table.add(tags(KEPT));
    assert!(!poll(&mut table, 1, known, &[1]).missed);
    table.add(tags(1));
    assert!(poll(&mut table, 1, known, &[1]).missed);
    assert_eq!(table.changed.len(), KEPT);
}
