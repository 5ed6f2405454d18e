//! Processes from before the oldest peer release are refused. The tests send what 1.1.0 sends.

use std::time::Duration;

use roadstead_http_server::{GATEWAY_REPORT, GatewayReport, ReceiptKey};
use roadstead_metadata_client::transport::{ClusterIdentity, Connect as _, incoming};
use roadstead_metadata_client::{
    ClusterCommand, ClusterId, ClusterOutcome, Command, ConfigFingerprint, Metadata as _, NodeId,
    Outcome, decode_outcome, encode_command,
};
use roadstead_proto::metadata::v1 as wire;
use roadstead_proto::metadata::v1::cluster_server::{self, ClusterServer};
use roadstead_proto::metadata::v1::metadata_client::MetadataClient;
use roadstead_tests::registry::built;
use roadstead_tests::{Image, Run, free_port, wait_until};
use roadstead_util::system_clock;
use tokio::runtime::Runtime;
use tonic::{Request, Response, Status};

use super::nodes::{Cluster, DEADLINE};
use crate::metadata::group::{Group, SECRET};

const WAY: &str = "upgrade through 1.2.0, or stop the cluster";
const VERSION: &str = "1.1.0+8bb8d02";

fn identity() -> ClusterIdentity {
    ClusterIdentity::from_secrets(SECRET.as_bytes(), None).expect("an identity")
}

struct OutdatedMember(u64);

type Reply<T> = Result<Response<T>, Status>;

#[tonic::async_trait]
impl cluster_server::Cluster for OutdatedMember {
    async fn status(&self, _: Request<wire::StatusRequest>) -> Reply<wire::StatusResponse> {
        Ok(Response::new(wire::StatusResponse {
            id: self.0,
            version: VERSION.to_owned(),
            ..wire::StatusResponse::default()
        }))
    }
    async fn add_member(
        &self,
        _: Request<wire::AddMemberRequest>,
    ) -> Reply<wire::AddMemberResponse> {
        Err(Status::failed_precondition("another member leads"))
    }
    async fn remove_member(
        &self,
        _: Request<wire::RemoveMemberRequest>,
    ) -> Reply<wire::RemoveMemberResponse> {
        Err(Status::failed_precondition("another member leads"))
    }
    async fn retire(&self, _: Request<wire::RetireRequest>) -> Reply<wire::RetireResponse> {
        Err(Status::unimplemented(""))
    }
    async fn rejoin(&self, _: Request<wire::RejoinRequest>) -> Reply<wire::RejoinResponse> {
        Err(Status::failed_precondition("another member leads"))
    }
}

/// Answers until the runtime is dropped.
fn outdated_member(id: u64, addr: &str) -> Runtime {
    let runtime = Runtime::new().expect("a runtime");
    let listener = runtime.block_on(tokio::net::TcpListener::bind(addr));
    let listener = listener.expect("the member's port");
    runtime.spawn(async move {
        let service = ClusterServer::new(OutdatedMember(id));
        let server = tonic::transport::Server::builder().add_service(service);
        server
            .serve_with_incoming(incoming(listener, &identity()))
            .await
    });
    runtime
}

const NODE: NodeId = NodeId([1; 16]);

fn outdated_join() -> ClusterCommand {
    ClusterCommand::JoinOver {
        node: NODE,
        address: "127.0.0.1:1".to_owned(),
        version: VERSION.to_owned(),
        fingerprint: ConfigFingerprint {
            store: "filesystem".to_owned(),
            secret: None,
            authentication: "none".to_owned(),
            redis: None,
        },
        over: 0,
    }
}

#[test]
fn an_outdated_node_gets_no_lease() {
    let mut cluster = Cluster::start(0);
    let addr = cluster.group().peers[&1].clone();
    let identify = ClusterCommand::Identify {
        id: ClusterId([1; 16]),
    };
    let join = outdated_join();
    Runtime::new().expect("a runtime").block_on(async {
        let mut leader = MetadataClient::new(identity().connect(&addr).expect("an address"));
        for (command, relays_tags) in [(identify, false), (join.clone(), false), (join, true)] {
            let request = wire::ProposeRequest {
                command: encode_command(&Command::Cluster(command)).expect("bytes"),
                relays_tags,
                ..wire::ProposeRequest::default()
            };
            let answer = leader.propose(request).await.expect("an answer");
            let printed = format!("{:?}", decode_outcome(&answer.get_ref().outcome));
            assert!(printed.contains(WAY), "{printed}");
        }
    });
    assert!(cluster.nodes().is_empty());
}

#[test]
#[ignore = "needs an earlier release: tests/README.md"]
fn upgrades_stop_at_an_outdated_node_that_the_earlier_leader_admits() {
    let earlier = std::env::var_os("ROADSTEAD_OLD_BIN");
    let mut group = Group::new([1]);
    group.program = earlier
        .expect("ROADSTEAD_OLD_BIN names the earlier program")
        .into();
    group.start_all();
    group.leader(1, None);

    let (runtime, addr) = (Runtime::new().expect("a runtime"), &group.peers[&1]);
    runtime.block_on(async {
        let joined = group
            .remote()
            .propose(Command::Cluster(outdated_join()))
            .await;
        let Ok(Outcome::Cluster(ClusterOutcome::Joined { epoch, .. })) = joined else {
            panic!("{joined:?}");
        };
        let mut leader = MetadataClient::new(identity().connect(addr).expect("an address"));
        tokio::spawn(async move {
            let mut renewals = tokio::time::interval(Duration::from_millis(500));
            loop {
                renewals.tick().await;
                let node = NODE.0.to_vec();
                let _or_the_next = leader.renew(wire::RenewRequest { node, epoch }).await;
            }
        });
    });

    let config = group.home.path().join("gateway.yml");
    let text = format!(
        "version: 0.1\ncluster: {{secret: {SECRET}, metadata: ['{addr}']}}\ngateway: {{addr: '127.0.0.1:0'}}\n"
    );
    std::fs::write(&config, text).expect("a configuration");
    let start = Run::new(built("roadstead")).arg("gateway").arg(config);
    let printed = start
        .dir(group.home.path())
        .deadline(DEADLINE)
        .fails()
        .printed();
    assert!(
        printed.contains("the node at 127.0.0.1:1") && printed.contains(WAY),
        "{printed}"
    );
}

#[test]
fn no_process_starts_beside_outdated_members() {
    let group = Group::new([1, 2, 3]);
    let (_outdated, home) = (outdated_member(2, &group.peers[&2]), group.home.path());
    let (member, other) = (group.configure(1, SECRET), home.join("other.yml"));
    let text = format!(
        "version: 0.1\ncluster: {{secret: {SECRET}, metadata: ['{}']}}\nhttp: {{addr: '127.0.0.1:0'}}\n\
         gateway: {{addr: '127.0.0.1:0'}}\nstorage: {{filesystem: {{rootdirectory: {}/root}}}}\n",
        group.peers[&2],
        home.display()
    );
    std::fs::write(&other, text).expect("a configuration");
    for (role, config) in [
        ("metadata", &member),
        ("registry", &other),
        ("gateway", &other),
    ] {
        let start = Run::new(built("roadstead")).arg(role).arg(config).dir(home);
        let printed = start.deadline(DEADLINE).fails().printed();
        assert!(printed.contains(WAY), "{role}: {printed}");
    }
    assert!(!group.dir(1).join("raft.redb").try_exists().expect("a path"));
    assert!(
        !home
            .join("root/roadstead/server")
            .try_exists()
            .expect("a path")
    );
}

#[test]
fn an_outdated_member_is_kept_out_until_it_is_upgraded() {
    let mut group = Group::new([1, 2, 3]);
    group.start_all();
    group.leader(1, None);
    let added = format!("127.0.0.1:{}", free_port());
    let _further = outdated_member(4, &added);
    let printed = group.cluster(1, &["add", "4", &added]).fails().printed();
    assert!(printed.contains(WAY), "{printed}");

    group.kill(3);
    let outdated = outdated_member(3, &group.peers[&3]);
    wait_until("the others name the way", DEADLINE, || {
        let named = |log: String| {
            log.lines()
                .any(|line| line.contains("member 3") && line.contains(WAY))
        };
        group.running.values().all(|member| named(member.log()))
    });
    group.kill(2);
    group.start(2, &[]);
    drop(outdated);
    group.start(3, &[]);
    // Only with member 3 is there a quorum now.
    group.kill(2);
    let (cluster, image) = (Cluster::around(group, 1), Image::new(1).build());
    cluster.node(0).repository("app").push("v1", &image);
}

#[test]
fn the_health_check_of_an_outdated_gateway_fails() {
    let cluster = Cluster::start(1);
    for (version, status) in [(VERSION, 426), ("0.1.0", 426), ("1.2.0+1978eb5", 200)] {
        let report = GatewayReport {
            name: "gateway-1:443".to_owned(),
            version: version.to_owned(),
            is_draining: false,
            healthy_nodes: 0,
            nodes: 1,
            interval: Duration::from_secs(1),
        };
        let report = report.write(&ReceiptKey::of(SECRET.as_bytes()), system_clock()());
        let (report, check) = (
            report.expect("a header"),
            cluster.node(0).client().call("GET", "/v2/"),
        );
        let check = check.header(GATEWAY_REPORT.as_str(), report.to_str().expect("text"));
        check.send().expect_status(status);
    }
    wait_until("the node names the way", DEADLINE, || {
        cluster.node(0).has_logged(WAY)
    });
}
