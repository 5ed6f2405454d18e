//! A lock for each repository or tag, in bounded memory.

use std::hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher, Hash};

use tokio::sync::RwLock;

/// Number of locks. Repositories with the same lock wait for each other.
const STRIPES: u64 = 256;

#[derive(Debug)]
pub(crate) struct StripedLocks(Box<[RwLock<()>]>);

impl Default for StripedLocks {
    fn default() -> Self {
        Self((0..STRIPES).map(|_| RwLock::default()).collect())
    }
}

impl StripedLocks {
    pub(crate) fn of(&self, name: &impl Hash) -> &RwLock<()> {
        let stripe = BuildHasherDefault::<DefaultHasher>::new().hash_one(name) % STRIPES;
        &self.0[usize::try_from(stripe).unwrap_or(0)]
    }
}
