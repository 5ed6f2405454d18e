//! Calls of nodes: proposals and linearizable reads.

use std::collections::BTreeSet;
use std::pin::Pin;
use std::time::Duration;

use futures::future::try_join_all;
use futures::{Stream, stream};
use roadstead_machine::{
    ClusterCommand, ClusterOutcome, CollectionStamp, Command, FormatError, InvalidationReader,
    Machine, NodeId, Nodes, Outcome, Session, SessionId, Timestamp, decode_command,
    encode_access_tokens, encode_collection, encode_invalidated, encode_nodes, encode_outcome,
    encode_session_status,
};
use roadstead_metadata_client::{MAX_DEFERRED, SealedRecords, SigningSecrets, nodes_digest};
use roadstead_proto::metadata::v1 as wire;
use roadstead_proto::metadata::v1::metadata_server::Metadata;
use roadstead_util::{OutdatedProcess, is_outdated, millis};
use tokio::time::{Instant, sleep, timeout};
use tonic::{Request, Response, Status, Streaming};

use crate::raft_member::RaftMember;

/// Segments or staging keys in one message of a stream: far below its limit.
const ITEMS: usize = 256;

/// Bytes of one command at most.
const COMMAND_BYTES: usize = 1 << 20;

/// Staging keys in one request at most: they are held in memory.
const MAX_KEYS: usize = 4_000_000;

/// Bytes of content in one message of a stream.
const PIECE: usize = 256 << 10;

/// How long a request may wait for a change of the collection, and how often the local state is checked meanwhile.
const WAIT: Duration = Duration::from_secs(5);
const POLL_INTERVAL: Duration = Duration::from_millis(100);

type ResponseStream<T> = Pin<Box<dyn Stream<Item = Result<T, Status>> + Send>>;

impl RaftMember {
    fn present(&self) -> u64 {
        let clock = Timestamp::from((self.settings.clock)());
        self.store.read(|machine| machine.present(clock)).0
    }

    /// Logs an encoded command. The encoded outcome is empty if the deadline had passed.
    async fn log(
        &self,
        encoded: &[u8],
        until: Timestamp,
        relays_tags: bool,
    ) -> Result<Vec<u8>, Status> {
        if encoded.len() > COMMAND_BYTES {
            return Err(Status::out_of_range("the command is too large"));
        }
        let command = decode_command(encoded).map_err(invalid)?;
        if !relays_tags || joins_outdated(&command) {
            return refuse_outdated(&command);
        }
        let outcome = self.proposer.propose(command, encoded.len(), until).await?;
        let encoded = outcome.as_ref().map(encode_outcome).transpose();
        Ok(encoded.map_err(internal)?.unwrap_or_default())
    }

    /// Reads the state after everything that was acknowledged before is applied.
    async fn read<T>(&self, read: impl FnOnce(&Machine) -> T) -> Result<T, Status> {
        self.reads.confirm().await?;
        Ok(self.store.read(read))
    }

    /// Waits for up to `wait` milliseconds while the caller knows the state. Then encodes it; empty if it is still known.
    async fn changed(
        &self,
        wait: u64,
        is_known: impl Fn(&Machine) -> bool + Send + Sync,
        encode: fn(&Machine) -> Result<Vec<u8>, FormatError>,
    ) -> Result<Vec<u8>, Status> {
        // A follower refuses at once.
        self.read(|_machine| ()).await?;
        let until = Instant::now() + Duration::from_millis(wait).min(WAIT);
        while self.store.read(&is_known) && Instant::now() < until {
            sleep(POLL_INTERVAL).await;
        }
        let found = self.read(|machine| (!is_known(machine)).then(|| encode(machine)));
        let content = found.await?.transpose().map_err(internal)?;
        Ok(content.unwrap_or_default())
    }
}

fn joins_outdated(command: &Command) -> bool {
    use ClusterCommand::{Join, JoinChanging, JoinOver};
    match command {
        Command::Cluster(
            Join { version, .. } | JoinOver { version, .. } | JoinChanging { version, .. },
        ) => is_outdated(version),
        _ => false,
    }
}

/// Answers without a log entry. A starting node retries after any error, but ends at this outcome, and prints it.
fn refuse_outdated(command: &Command) -> Result<Vec<u8>, Status> {
    let refusal = OutdatedProcess("the caller of the metadata service".to_owned());
    let Command::Cluster(_) = command else {
        return Err(invalid(refusal));
    };
    tracing::warn!("{refusal}");
    let settings = vec![refusal.to_string()];
    encode_outcome(&Outcome::Cluster(ClusterOutcome::Refused { settings })).map_err(internal)
}

/// The nodes that a [`wire::NodesRequest`] asks for.
fn selected(nodes: &Nodes, oldest_and: Option<u64>) -> Nodes {
    let oldest = nodes.values().map(|node| node.epoch).min();
    let is_wanted = |epoch| oldest_and.is_none() || [oldest, oldest_and].contains(&Some(epoch));
    let wanted = nodes.iter().filter(|(_, node)| is_wanted(node.epoch));
    wanted.map(|(id, node)| (*id, node.clone())).collect()
}

fn session_id(bytes: &[u8]) -> Result<SessionId, Status> {
    let id = bytes.try_into();
    id.map(SessionId)
        .map_err(|_length| Status::invalid_argument("a session's id has 16 bytes"))
}

fn invalid(error: impl std::fmt::Display) -> Status {
    Status::invalid_argument(error.to_string())
}

fn internal(error: impl std::fmt::Display) -> Status {
    Status::internal(error.to_string())
}

/// Streams content that may exceed one message, with `most` items in each.
fn in_pieces<I: Send + 'static, T: Send + 'static>(
    content: Vec<I>,
    most: usize,
    piece: fn(Vec<I>) -> T,
) -> Response<ResponseStream<T>> {
    let mut content = content.into_iter();
    let pieces = std::iter::from_fn(move || {
        let part: Vec<I> = content.by_ref().take(most).collect();
        (!part.is_empty()).then(|| Ok(piece(part)))
    });
    Response::new(Box::pin(stream::iter(pieces)))
}

#[async_trait::async_trait]
impl Metadata for RaftMember {
    async fn propose(
        &self,
        request: Request<wire::ProposeRequest>,
    ) -> Result<Response<wire::ProposeResponse>, Status> {
        let wire::ProposeRequest {
            command,
            until,
            deferred,
            relays_tags,
        } = request.into_inner();
        if deferred.len() > MAX_DEFERRED {
            return Err(Status::out_of_range("too many deferred commands"));
        }
        let until = Timestamp(if until == 0 { u64::MAX } else { until });
        // All are queued at once and in this order, so that they share a log entry.
        let commands = deferred.iter().chain([&command]);
        let proposals = commands.map(|command| self.log(command, until, relays_tags));
        let mut outcomes = try_join_all(proposals).await?;
        let outcome = outcomes.pop().unwrap_or_default();
        Ok(Response::new(wire::ProposeResponse {
            outcome,
            present: self.present(),
            deferred: outcomes,
        }))
    }

    async fn present(
        &self,
        _request: Request<wire::PresentRequest>,
    ) -> Result<Response<wire::PresentResponse>, Status> {
        self.read(|_machine| ()).await?;
        let present = self.present();
        Ok(Response::new(wire::PresentResponse { present }))
    }

    async fn session(
        &self,
        request: Request<wire::SessionRequest>,
    ) -> Result<Response<wire::SessionResponse>, Status> {
        let id = session_id(&request.into_inner().session)?;
        let found = self.read(|machine| machine.session(id).map(Session::status));
        let encoded = found.await?.as_ref().map(encode_session_status).transpose();
        let status = encoded.map_err(internal)?;
        Ok(Response::new(wire::SessionResponse {
            standing: status.unwrap_or_default(),
            present: self.present(),
        }))
    }

    type SegmentsStream = ResponseStream<wire::SegmentsPiece>;

    async fn segments(
        &self,
        request: Request<wire::SegmentsRequest>,
    ) -> Result<Response<Self::SegmentsStream>, Status> {
        let id = session_id(&request.into_inner().session)?;
        let held = |machine: &Machine| Some(machine.session(id)?.segments().to_vec());
        let segments = self.read(held).await?.unwrap_or_default().into_iter();
        let segments = segments.map(|segment| wire::Segment {
            place: segment.staging_key,
            length: segment.length,
        });
        let piece = |segments| wire::SegmentsPiece { segments };
        Ok(in_pieces(segments.collect(), ITEMS, piece))
    }

    async fn open_sessions(
        &self,
        _request: Request<wire::OpenSessionsRequest>,
    ) -> Result<Response<wire::OpenSessionsResponse>, Status> {
        let sessions = self.read(Machine::open_sessions).await?;
        Ok(Response::new(wire::OpenSessionsResponse {
            sessions: sessions as u64,
            present: self.present(),
        }))
    }

    async fn is_fresh(
        &self,
        request: Request<wire::IsFreshRequest>,
    ) -> Result<Response<wire::IsFreshResponse>, Status> {
        let opened = Timestamp(request.into_inner().opened);
        let now = Timestamp::from((self.settings.clock)());
        let fresh = self.read(|machine| machine.is_fresh(opened, now)).await?;
        Ok(Response::new(wire::IsFreshResponse {
            fresh,
            present: self.present(),
        }))
    }

    async fn renew(
        &self,
        request: Request<wire::RenewRequest>,
    ) -> Result<Response<wire::RenewResponse>, Status> {
        let received_at = self.leases.now();
        let wire::RenewRequest { node, epoch } = request.into_inner();
        let node = node.as_slice().try_into().map(NodeId);
        let node = node.map_err(|_length| Status::invalid_argument("a node's id has 16 bytes"))?;
        self.callers.record_renewal(node);
        let known = |machine: &Machine| {
            let change = machine.node_change(node);
            (machine.nodes().clone(), machine.secret_since(), change)
        };
        let (nodes, secret_since, change) = self.read(known).await?;
        if let Some(node) = nodes.get(&node).filter(|node| is_outdated(&node.version)) {
            let name = format!("the node at {}", node.address);
            return Err(invalid(OutdatedProcess(name)));
        }
        let renewal = self.leases.renew(node, epoch, received_at, &nodes);
        Ok(Response::new(wire::RenewResponse {
            held: renewal.is_some(),
            draining: renewal.unwrap_or_default(),
            present: self.present(),
            secret_since: secret_since.0,
            signs_with_previous: change.signs_with_previous,
            superseded: change.is_superseded,
            members: self.store.members(),
        }))
    }

    async fn secrets(
        &self,
        _request: Request<wire::SecretsRequest>,
    ) -> Result<Response<wire::SecretsResponse>, Status> {
        let clock = Timestamp::from((self.settings.clock)());
        let known = self
            .read(|machine| SigningSecrets::of(machine, clock))
            .await?;
        let secrets = known.all.into_iter().map(|one| wire::Secret {
            secret: one.bytes,
            age: millis(one.age),
            good_for: one.good_for.map(millis),
        });
        Ok(Response::new(wire::SecretsResponse {
            secrets: secrets.collect(),
            since: known.since.0,
            present: self.present(),
        }))
    }

    async fn nodes(
        &self,
        request: Request<wire::NodesRequest>,
    ) -> Result<Response<wire::NodesResponse>, Status> {
        let wire::NodesRequest { oldest_and, known } = request.into_inner();
        let query = |machine: &Machine| {
            let authentication = machine.authentication().map(ToOwned::to_owned);
            let storage = machine.storage_id().map(ToOwned::to_owned);
            (
                selected(machine.nodes(), oldest_and),
                authentication,
                storage,
            )
        };
        let (nodes, authentication, storage) = self.read(query).await?;
        let encoded = encode_nodes(&nodes).map_err(internal)?;

        let mut response = wire::NodesResponse {
            present: self.present(),
            authentication,
            members: self.store.members(),
            storage,
            is_known: known.is_some_and(|known| known == nodes_digest(&encoded)),
            ..wire::NodesResponse::default()
        };
        if !response.is_known {
            let renewals = self.leases.last_renewals(&nodes).into_iter();
            let heard = renewals.map(|(node, ago)| wire::Heard {
                node: node.0.to_vec(),
                ago: millis(ago),
            });
            response.heard = heard.collect();
            response.nodes = encoded;
        }
        Ok(Response::new(response))
    }

    type CollectionStream = ResponseStream<wire::CollectionPiece>;

    async fn collection(
        &self,
        request: Request<wire::CollectionRequest>,
    ) -> Result<Response<Self::CollectionStream>, Status> {
        let wire::CollectionRequest { known, wait } = request.into_inner();
        let known = known.map(|stamp| CollectionStamp {
            version: stamp.version,
            is_over: stamp.is_over,
            term: stamp.term,
        });
        let is_known = |machine: &Machine| Some(machine.collection().stamp()) == known;
        let encode = |machine: &Machine| encode_collection(machine.collection());
        let content = self.changed(wait, is_known, encode).await?;
        let piece = |content| wire::CollectionPiece { content };
        Ok(in_pieces(content, PIECE, piece))
    }

    type InvalidationsStream = ResponseStream<wire::InvalidationsPiece>;

    async fn invalidations(
        &self,
        request: Request<wire::InvalidationsRequest>,
    ) -> Result<Response<Self::InvalidationsStream>, Status> {
        let wire::InvalidationsRequest {
            known,
            wait,
            epoch,
            observes,
        } = request.into_inner();
        let reader = match epoch {
            Some(epoch) => InvalidationReader::Node(epoch),
            None if observes => InvalidationReader::Observer,
            None => InvalidationReader::Any,
        };

        // A follower refuses at once.
        self.read(|_machine| ()).await?;
        let wait = Duration::from_millis(wait).min(WAIT);
        self.store.invalidated_since(reader, known, wait).await;

        let query = |machine: &Machine| {
            let all = machine.invalidations();
            (Some(all.version()) != known)
                .then(|| encode_invalidated(&all.update_for(reader, known)))
        };
        let encoded = self.read(query).await?.transpose();
        let content = encoded.map_err(internal)?;
        let piece = |content| wire::InvalidationsPiece { content };
        Ok(in_pieces(content.unwrap_or_default(), PIECE, piece))
    }

    type AccessTokensStream = ResponseStream<wire::AccessTokensPiece>;

    async fn access_tokens(
        &self,
        request: Request<wire::AccessTokensRequest>,
    ) -> Result<Response<Self::AccessTokensStream>, Status> {
        let wire::AccessTokensRequest { known, wait } = request.into_inner();
        let is_known = |machine: &Machine| Some(machine.access_tokens().version()) == known;
        let encode = |machine: &Machine| encode_access_tokens(machine.access_tokens());
        let content = self.changed(wait, is_known, encode).await?;
        let piece = |content| wire::AccessTokensPiece { content };
        Ok(in_pieces(content, PIECE, piece))
    }

    type CertificatesStream = ResponseStream<wire::CertificatesPiece>;

    async fn certificates(
        &self,
        request: Request<wire::CertificatesRequest>,
    ) -> Result<Response<Self::CertificatesStream>, Status> {
        let wire::CertificatesRequest { known, wait } = request.into_inner();
        let is_known = |machine: &Machine| Some(machine.certificates().version()) == known;
        let encode = |machine: &Machine| Ok(SealedRecords::of(machine).encode());
        let content = self.changed(wait, is_known, encode).await?;
        let piece = |content| wire::CertificatesPiece { content };
        Ok(in_pieces(content, PIECE, piece))
    }

    async fn last_known(
        &self,
        request: Request<wire::LastKnownRequest>,
    ) -> Result<Response<wire::LastKnownResponse>, Status> {
        let answer = self.last_known.answer(&self.store, request.into_inner());
        Ok(Response::new(answer.await?))
    }

    async fn announce(
        &self,
        request: Request<wire::AnnounceRequest>,
    ) -> Result<Response<wire::AnnounceResponse>, Status> {
        self.last_known.announce(request.into_inner())?;
        Ok(Response::new(wire::AnnounceResponse {}))
    }

    async fn poll_tags(
        &self,
        request: Request<wire::PollTagsRequest>,
    ) -> Result<Response<wire::PollTagsResponse>, Status> {
        let answer = self.tags.poll(request.into_inner()).await?;
        Ok(Response::new(answer))
    }

    async fn drop_tags(
        &self,
        request: Request<wire::DropTagsRequest>,
    ) -> Result<Response<wire::DropTagsResponse>, Status> {
        self.tags.relay(request.into_inner().changed).await?;
        Ok(Response::new(wire::DropTagsResponse {}))
    }

    async fn wake_nodes(
        &self,
        _request: Request<wire::WakeNodesRequest>,
    ) -> Result<Response<wire::WakeNodesResponse>, Status> {
        self.reads.confirm().await?;
        self.wakeups.send_modify(|count| *count += 1);
        Ok(Response::new(wire::WakeNodesResponse {}))
    }

    async fn wakeups(
        &self,
        request: Request<wire::WakeupsRequest>,
    ) -> Result<Response<wire::WakeupsResponse>, Status> {
        let wire::WakeupsRequest { known, wait } = request.into_inner();
        self.reads.confirm().await?;

        let mut counts = self.wakeups.subscribe();
        let wait = Duration::from_millis(wait).min(WAIT);
        let other = timeout(wait, counts.wait_for(|count| *count != known)).await;
        let count = other.ok().and_then(Result::ok).map_or(known, |it| *it);
        Ok(Response::new(wire::WakeupsResponse { count }))
    }

    type UnheldStream = ResponseStream<wire::UnheldPiece>;

    async fn unheld(
        &self,
        request: Request<Streaming<wire::UnheldPiece>>,
    ) -> Result<Response<Self::UnheldStream>, Status> {
        let mut pieces = request.into_inner();
        let mut staging_keys = BTreeSet::new();
        while let Some(piece) = pieces.message().await? {
            staging_keys.extend(piece.places);
            if staging_keys.len() > MAX_KEYS {
                return Err(Status::out_of_range("too many staging keys at once"));
            }
        }
        self.read(|_machine| ()).await?;
        // There may be millions of staging keys to compare.
        let query = move |machine: &Machine| {
            for held in machine.staging_keys() {
                staging_keys.remove(held);
            }
            Vec::from_iter(staging_keys)
        };
        let unheld = self.store.read_slowly(query).await.map_err(internal)?;
        let piece = |places| wire::UnheldPiece { places };
        Ok(in_pieces(unheld, ITEMS, piece))
    }
}
