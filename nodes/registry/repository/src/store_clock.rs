//! The clock of the store. Records use it, so that a node with a wrong clock makes no image old.

use std::time::{Duration, SystemTime};

use roadstead_storage_driver::layout::own;
use roadstead_storage_driver::{Driver, FileVersion, StoreError};
use roadstead_util::system_clock;

/// A bucket tells whole seconds.
const STEP: Duration = Duration::from_secs(1);

/// The present time. If this machine's clock agrees with the store's second, it supplies the fraction: that decides whether a
/// pull came before a deletion.
pub async fn store_time(store: &dyn Driver) -> Result<SystemTime, StoreError> {
    let own_time = system_clock()();
    let seen = store.versions(&[own::REMOVED_TAGS.join("time")?]).await?;
    let no_time = || StoreError::other("reading the storage's clock".to_owned(), "no answer");
    let told = seen.first().map(FileVersion::at).ok_or_else(no_time)?;

    let agrees = own_time
        .duration_since(told)
        .is_ok_and(|ahead| ahead < STEP);
    Ok(if agrees { own_time } else { told })
}
