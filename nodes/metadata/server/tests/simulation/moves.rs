//! Members with new addresses or disks, while calls fail and leaders crash.

use std::time::Duration;

use tokio::time::sleep;

use super::member::Member;
use super::world::World;
use super::{chance, number, on_a_thread, truth, until};

/// Seeds of each scenario; with `ROADSTEAD_SIMULATIONS`, a tenth of that number.
const SEEDS: u64 = 30;

/// Runs a scenario on a whole group of three or five, which must be whole again afterwards.
fn play(scenario: impl AsyncFn(&mut World, usize) + Copy + Send + 'static) {
    for seed in 0..number("ROADSTEAD_SIMULATIONS").map_or(SEEDS, |all| all / 10) {
        let violation = on_a_thread(seed, None, move || async move {
            truth::begin(number("ROADSTEAD_SEED") == Some(seed));
            let size = if seed % 3 == 0 { 5 } else { 3 };
            let mut world = World::quiet(size as u64).await;
            becomes_whole(&mut world, size).await;
            scenario(&mut world, size).await;
            world.heal().await;
            becomes_whole(&mut world, size).await;
            until(&mut world, World::compare).await;
            truth::look(|truth| truth.violation.clone())
        });
        assert_eq!(violation, None, "seed {seed}");
    }
}

async fn becomes_whole(world: &mut World, size: usize) {
    until(world, |world| {
        let is_settled = |member: &Member| {
            let store = member.running.as_ref().map(|it| &it.member.store);
            member.is_ready() && store.is_some_and(|it| it.members() == world.addresses())
        };
        let unsettled = world.members[..size].iter().find(|it| !is_settled(it))?;
        Some(format!("{} is not settled", unsettled.address))
    })
    .await;
}

fn any(size: usize) -> usize {
    usize::try_from(chance::within(0..size as u64)).unwrap_or(0)
}

#[test]
fn members_with_new_addresses_keep_their_disks_and_votes() {
    play(async |world, size| {
        let disks = truth::look(|truth| truth.group.disks.clone());
        world.storm();
        // Members that have not restarted since keep their earlier lists.
        for round in 0..8 {
            let at = any(size);
            world.members[at].crash(false);
            world.relocate(at, format!("moved-{round}:1"));
            world.start(at).await;
            sleep(chance::millis(0..2_500)).await;
            world.check();
        }
        assert_eq!(truth::look(|truth| truth.group.disks.clone()), disks);
    });
}

#[test]
fn an_empty_member_elsewhere_replaces_no_member_that_restarts() {
    play(async |world, size| {
        let (at, disks) = (any(size), truth::look(|truth| truth.group.disks.clone()));
        let mut mistaken = Member::new(world.members[at].id);
        mistaken.address = "mistaken:1".to_owned();
        let peers = (1..).zip(world.addresses()).collect();
        mistaken.start(&world.net, &peers).await;
        sleep(chance::millis(0..2_000)).await;
        world.members[at].crash(false);
        sleep(Duration::from_secs(6)).await;
        assert_eq!(truth::look(|truth| truth.group.disks.clone()), disks);
        mistaken.crash(true);
    });
}

#[test]
fn the_next_leader_finishes_the_replacement_of_a_disk() {
    play(async |world, size| {
        let at = (world.leader().expect("a leader").0 + 1) % size;
        let id = world.members[at].id;
        world.members[at].crash(true);
        world.start(at).await;
        while truth::look(|truth| truth.group.disks.contains_key(&id)) {
            sleep(Duration::from_micros(200)).await;
        }
        world.lose_leader().await;
    });
}

#[test]
fn the_next_leader_finishes_the_promotion_of_a_member() {
    play(async |world, size| {
        let at = (world.leader().expect("a leader").0 + 1) % size;
        let id = world.members[at].id;
        world.members[at].crash(true);
        world.start(at).await;
        for votes in [true, false] {
            while truth::look(|truth| truth.group.voters.contains(&id)) == votes {
                sleep(Duration::from_micros(200)).await;
            }
        }
        world.lose_leader().await;
        until(world, |_| {
            truth::look(|truth| truth.group.is_joint).then(|| "the group is joint".to_owned())
        })
        .await;
    });
}

/// The log of other members may have continued, so a former leader has to be elected again.
#[test]
fn a_restarted_leader_does_not_continue_its_term() {
    play(async |world, _size| {
        let (leader, term) = world.leader().expect("a leader");
        world.lose_leader().await;
        for _ in 0..200 {
            assert_ne!(world.leader(), Some((leader, term)));
            sleep(Duration::from_millis(10)).await;
        }
    });
}
