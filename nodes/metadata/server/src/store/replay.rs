//! The state after all entries of the log, whether they are committed or not. A member that starts without a quorum has
//! applied its last snapshot and nothing else.

use roadstead_machine::Machine;
use tokio::task::JoinError;

use super::{MemberStore, StoredState, aside};

impl MemberStore {
    /// Reads a copy of the state to which the rest of the log is applied.
    pub(crate) async fn read_replayed<T: Send + 'static>(
        &self,
        read: impl FnOnce(&Machine) -> T + Send + 'static,
    ) -> Result<T, JoinError> {
        let store = self.clone();
        aside(move || read(&store.replayed())).await
    }

    fn replayed(&self) -> Machine {
        let (machine, applied) = {
            let state = self.0.state.read();
            (state.machine.clone(), state.applied)
        };
        let next = applied.map_or(0, |id| id.index + 1);
        let rest: Vec<_> = {
            let log = self.0.log.read();
            // A snapshot may have replaced the first entries meanwhile.
            let following = (next..).map_while(|index| log.entries.get(&index));
            following.map(|(entry, _)| entry.clone()).collect()
        };
        let mut copy = StoredState {
            machine,
            ..StoredState::default()
        };
        for entry in rest {
            copy.apply(entry);
        }
        copy.machine
    }
}
