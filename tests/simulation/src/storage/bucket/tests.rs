use roadstead_seeded::chance;
use roadstead_storage_driver::Driver;
use roadstead_storage_driver::contract::{Fenced, Promises, Removed, check_with};

use crate::storage::Storage;
use crate::world::{self, Address};

#[test]
fn the_bucket_passes_the_contract_of_drivers() {
    let promises = Promises {
        removed: Removed::MayBreak,
        has_conditions: true,
        removes_only_what_was_seen: true,
        forgets_empty_directories: true,
        fenced: Fenced::ByExpiry,
        fences_removals: Fenced::ByExpiry,
    };
    let empty = || -> Box<dyn Driver> {
        Box::new(Storage::empty(false).connect_to_bucket(Address::Client))
    };

    chance::begin(0);
    world::run(async move { check_with(&empty, promises).await });
    assert_eq!(world::trace::violation(), None);
}
