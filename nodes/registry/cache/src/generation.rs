//! The generation: a number in each entry in Redis. An entry proves that content exists only with the current number.

use parking_lot::Mutex;

/// The origin of new generations.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum GenerationSource {
    /// This process, if it alone deletes content: a random number at its start, and after each voided generation.
    #[default]
    Random,
    /// The caller, by `Cache::set_generation`. There is none before, nor after a voided one until the caller sets the
    /// next.
    Caller,
}

#[derive(Debug)]
pub(crate) struct RedisGeneration {
    source: GenerationSource,
    state: Mutex<GenerationState>,
}

#[derive(Debug)]
struct GenerationState {
    current: Option<u64>,
    voided: u64,
}

impl RedisGeneration {
    pub(crate) fn new(source: GenerationSource) -> Self {
        let current = source.next();
        let state = Mutex::new(GenerationState { current, voided: 0 });
        Self { source, state }
    }

    pub(crate) fn current(&self) -> Option<u64> {
        self.state.lock().current
    }

    /// The number of voided generations.
    pub(crate) fn voided(&self) -> u64 {
        self.state.lock().voided
    }

    /// Replaces the current generation. After a voided one, only `set` ends the gap.
    pub(crate) fn replace(&self, generation: u64) {
        let current = &mut self.state.lock().current;
        *current = current.and(Some(generation));
    }

    /// Sets a generation that was new when `voided` was read. Ignored if another was voided since.
    pub(crate) fn set(&self, generation: u64, voided: u64) {
        let mut state = self.state.lock();
        if state.voided == voided {
            state.current = Some(generation);
        }
    }

    /// Voids all present entries: one of them may describe deleted content.
    pub(crate) fn void(&self) {
        let mut state = self.state.lock();
        state.current = self.source.next();
        state.voided += 1;
    }
}

impl GenerationSource {
    /// `None` if the system has no randomness: then no entry proves anything.
    fn next(self) -> Option<u64> {
        match self {
            Self::Random => getrandom::u64().ok(),
            Self::Caller => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_voided_generation_is_replaced() {
        let random = RedisGeneration::new(GenerationSource::Random);
        let before = random.current();
        random.void();
        assert!(before.is_some() && random.current().is_some());
        assert_ne!(random.current(), before);

        let set = RedisGeneration::new(GenerationSource::Caller);
        assert_eq!(set.current(), None);
        set.replace(6);
        assert_eq!(set.current(), None, "nothing to replace");
        set.set(7, 0);
        assert_eq!(set.current(), Some(7));
        set.replace(8);
        assert_eq!(set.current(), Some(8));
        set.void();
        assert_eq!(set.current(), None, "until the caller sets the next");
        set.replace(9);
        set.set(9, 0);
        assert_eq!(set.current(), None, "it may be from before the void one");
        set.set(10, set.voided());
        assert_eq!(set.current(), Some(10));
    }
}
