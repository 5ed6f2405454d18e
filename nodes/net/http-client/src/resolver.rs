//! Name resolution with a bounded number of threads.

use std::io;
use std::net::{SocketAddr, ToSocketAddrs as _};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use hyper_util::client::legacy::connect::dns::Name;
use tokio::sync::Semaphore;
use tower::Service;

type LookUp = dyn Fn(&str) -> io::Result<Vec<SocketAddr>> + Send + Sync;

/// The operating system's resolver blocks its thread while name servers do not answer, and cannot be cancelled. Requests
/// time out earlier: without a bound, each would leave a thread behind in the pool that the storage driver reads and
/// writes with.
#[derive(Clone, derive_more::Debug)]
#[debug("Resolver")]
pub(crate) struct Resolver {
    permits: Arc<Semaphore>,
    look_up: Arc<LookUp>,
}

impl Resolver {
    /// The operating system's resolver, with so many look-ups at a time.
    pub(crate) fn system(parallel: usize) -> Self {
        Self::new(parallel, |host| Ok((host, 0).to_socket_addrs()?.collect()))
    }

    fn new(
        parallel: usize,
        look_up: impl Fn(&str) -> io::Result<Vec<SocketAddr>> + Send + Sync + 'static,
    ) -> Self {
        Self {
            permits: Arc::new(Semaphore::new(parallel)),
            look_up: Arc::new(look_up),
        }
    }

    async fn resolve(self, name: Name) -> io::Result<std::vec::IntoIter<SocketAddr>> {
        let permit = self.permits.acquire_owned().await;
        let permit = permit.map_err(io::Error::other)?;
        let look_up = self.look_up;
        let blocking = tokio::task::spawn_blocking(move || {
            let found = look_up(name.as_str());
            drop(permit);
            found
        });
        Ok(blocking.await.map_err(io::Error::other)??.into_iter())
    }
}

impl Service<Name> for Resolver {
    type Response = std::vec::IntoIter<SocketAddr>;
    type Error = io::Error;
    type Future = Pin<Box<dyn Future<Output = Result<Self::Response, Self::Error>> + Send>>;

    fn poll_ready(&mut self, _context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, name: Name) -> Self::Future {
        Box::pin(self.clone().resolve(name))
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;
    use std::time::Duration;

    use super::*;

    #[tokio::test]
    async fn cancelled_look_ups_occupy_one_thread() {
        let (started, starts) = mpsc::channel();
        let (finish, finishes) = mpsc::channel::<()>();
        let finishes = std::sync::Mutex::new(finishes);
        let mut resolver = Resolver::new(1, move |_host| {
            started.send(()).unwrap();
            finishes.lock().unwrap().recv().unwrap();
            Ok(vec!["127.0.0.1:0".parse().unwrap()])
        });
        let name: Name = "example.com".parse().unwrap();
        for _ in 0..5 {
            let attempt = resolver.call(name.clone());
            let cancelled = tokio::time::timeout(Duration::from_millis(20), attempt).await;
            assert!(cancelled.is_err());
        }
        let (_, last) = tokio::join!(
            tokio::task::spawn_blocking(move || {
                starts.recv().unwrap();
                assert!(
                    starts.try_recv().is_err(),
                    "a second look-up ran beside the first"
                );
                finish.send(()).unwrap();
                starts.recv().unwrap();
                finish.send(()).unwrap();
            }),
            resolver.call(name.clone()),
        );
        assert_eq!(last.unwrap().count(), 1);
    }
}
