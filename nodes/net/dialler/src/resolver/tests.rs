use std::sync::mpsc;

use futures::FutureExt as _;

use super::*;

const HOST: &str = "node.example";

/// Each look-up blocks until the test sends its answer.
struct NameServer {
    resolver: Resolver,
    answers: mpsc::Sender<io::Result<Vec<SocketAddr>>>,
}

fn address(last: u8) -> SocketAddr {
    ([192, 0, 2, last], 7000).into()
}

impl NameServer {
    fn new() -> Self {
        let (answers, waiting) = mpsc::channel();
        let waiting = Mutex::new(waiting);
        let resolver =
            Resolver::new(move |_host| waiting.lock().recv().map_err(io::Error::other)?);
        Self { resolver, answers }
    }

    async fn look_up(&self) -> Result<Addresses, DnsError> {
        self.resolver.look_up(HOST, 7000, HostKind::Cluster).await
    }

    fn expire(&self) {
        if let Some(known) = self.resolver.names.lock().get(HOST) {
            known.send_modify(|known| known.last_ended = None);
        }
    }

    /// Ends the running look-up, or a new one.
    async fn answer(&self, answer: io::Result<Vec<SocketAddr>>) {
        self.expire();
        let mut known = self.resolver.refresh(HOST, HostKind::Cluster).unwrap();
        self.answers.send(answer).unwrap();
        known.changed().await.unwrap();
    }
}

#[tokio::test]
async fn impatient_callers_share_one_look_up_and_get_its_late_answer() {
    let server = NameServer::new();
    for _ in 0..5 {
        assert_eq!(server.look_up().now_or_never(), None);
    }
    assert!(server.resolver.is_waiting_for(HOST));
    assert_eq!(
        Arc::strong_count(&server.resolver.look_up),
        2,
        "one thread runs"
    );

    server.answer(Ok(vec![address(1)])).await;
    assert_eq!(server.look_up().await, Ok(address(1).into()));
}

#[tokio::test]
async fn the_last_address_serves_while_dns_is_silent_or_fails() {
    let server = NameServer::new();
    server.answer(Ok(vec![address(1)])).await;

    server.expire();
    assert_eq!(server.look_up().await, Ok(address(1).into()));

    server
        .answer(Err(io::Error::other(TEMPORARY_FAILURES[0])))
        .await;
    assert_eq!(server.look_up().await, Ok(address(1).into()));

    server.answer(Ok(vec![address(2)])).await;
    assert_eq!(server.look_up().await, Ok(address(2).into()));
}

#[tokio::test]
async fn an_unknown_name_keeps_its_address_only_for_a_peer_that_proves_its_identity() {
    let unknown = || Err(io::Error::other("Name or service not known"));
    let server = NameServer::new();
    server.answer(Ok(vec![address(1)])).await;
    server.answer(unknown()).await;

    for kind in [HostKind::Unverified, HostKind::Verified] {
        server.answers.send(unknown()).unwrap();
        let failure = server.resolver.look_up(HOST, 7000, kind).await.unwrap_err();
        assert_eq!(failure.to_string(), "dns error: Name or service not known");
    }
    assert_eq!(server.look_up().await, Ok(address(1).into()));

    server.answer(Ok(vec![address(2)])).await;
    let found = server
        .resolver
        .look_up(HOST, 7000, HostKind::Verified)
        .await;
    assert_eq!(found, Ok(address(2).into()));
}

#[tokio::test]
async fn only_a_verified_host_is_reached_at_an_address_that_dns_does_not_confirm() {
    let failure = || Err(io::Error::other(TEMPORARY_FAILURES[0]));
    let server = NameServer::new();
    let look_up = |kind| server.resolver.look_up(HOST, 7000, kind);
    server.answer(Ok(vec![address(1)])).await;
    server.answer(failure()).await;

    assert_eq!(look_up(HostKind::Verified).await, Ok(address(1).into()));
    server.answers.send(failure()).unwrap();
    let refused = look_up(HostKind::Unverified).await;
    assert!(matches!(refused, Err(DnsError::Failed(_))), "{refused:?}");

    server.answers.send(Ok(vec![address(2)])).unwrap();
    assert_eq!(look_up(HostKind::Unverified).await, Ok(address(2).into()));
}

#[tokio::test]
async fn an_unverified_host_has_no_address_while_dns_is_silent() {
    let server = NameServer::new();
    server.answer(Ok(vec![address(1)])).await;
    server.expire();

    let found = server.resolver.look_up(HOST, 7000, HostKind::Unverified);
    assert_eq!(found.await, Err(DnsError::Silent));
    assert!(server.resolver.is_waiting_for(HOST));
}
