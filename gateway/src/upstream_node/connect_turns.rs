//! Limits the connections to a node that are being opened, and shares them among clients.
//!
//! Thousands at once overflow the node's listen queue, and keep the gateway from noticing in time that they are open.

use std::collections::HashMap;
use std::sync::Arc;

use parking_lot::Mutex;
use roadstead_admission::Client;
use tokio::sync::Semaphore;

/// The shortest listen queue that systems have by default.
const PER_NODE: usize = 128;

/// Only these compete with other clients, so a burst delays only its own client.
const PER_CLIENT: usize = 32;

#[derive(Debug)]
pub(crate) struct ConnectTurns {
    all: Semaphore,
    /// The clients that connect or wait: the number of these requests, and the client's turns.
    clients: Mutex<HashMap<Client, (usize, Arc<Semaphore>)>>,
}

impl Default for ConnectTurns {
    fn default() -> Self {
        Self {
            all: Semaphore::new(PER_NODE),
            clients: Mutex::default(),
        }
    }
}

impl ConnectTurns {
    /// Runs `connect` in the client's turn.
    pub(crate) async fn run<T>(&self, client: &Client, connect: impl Future<Output = T>) -> T {
        let own = {
            let mut clients = self.clients.lock();
            let first = || (0, Arc::new(Semaphore::new(PER_CLIENT)));
            let (requests, own) = clients.entry(client.clone()).or_insert_with(first);
            *requests += 1;
            Arc::clone(own)
        };
        let _counted = ConnectingRequest(self, client);
        let _own_turn = own.acquire().await;
        let _turn = self.all.acquire().await;
        connect.await
    }

    /// Whether the client wants more connections than it may open at once.
    pub(crate) fn is_bursting(&self, client: &Client) -> bool {
        let clients = self.clients.lock();
        let own = clients.get(client);
        own.is_some_and(|(requests, _)| *requests > PER_CLIENT)
    }
}

/// Removes a client with its last request.
struct ConnectingRequest<'a>(&'a ConnectTurns, &'a Client);

impl Drop for ConnectingRequest<'_> {
    fn drop(&mut self) {
        let mut clients = self.0.clients.lock();
        match clients.get_mut(self.1) {
            Some((requests, _)) if *requests > 1 => *requests -= 1,
            _last => drop(clients.remove(self.1)),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use tokio::task::JoinSet;
    use tokio::time::{Instant, sleep};

    use super::*;

    const CONNECT: Duration = Duration::from_secs(1);

    fn client(number: u8) -> Client {
        Client::anonymous(Some([192, 0, 2, number].into()))
    }

    #[tokio::test(start_paused = true)]
    async fn bursts_are_bounded_and_another_client_does_not_wait_behind_them() {
        for (greedy, connecting, waits) in [(1, PER_CLIENT, 0), (5, PER_NODE, 1)] {
            let (turns, mut burst) = (Arc::new(ConnectTurns::default()), JoinSet::new());
            for number in (1..=greedy).cycle().take(4000) {
                let turns = Arc::clone(&turns);
                let connect = async { sleep(CONNECT).await };
                burst.spawn(async move { turns.run(&client(number), connect).await });
            }
            sleep(CONNECT / 2).await;
            assert_eq!(PER_NODE - turns.all.available_permits(), connecting);
            assert!(turns.is_bursting(&client(1)) && !turns.is_bursting(&client(0)));
            let began = Instant::now();
            turns.run(&client(0), async {}).await;
            assert!(began.elapsed() <= CONNECT * waits);
            burst.shutdown().await;
            assert!(turns.clients.lock().is_empty());
        }
    }
}
