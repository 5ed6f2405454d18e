//! Changes of `http.secret` and `auth`.

use roadstead_machine::SecretId;

use super::*;
use crate::PreviousSecret;

/// Joins as node `n`, with the generated secret as the previous one or without.
async fn join(
    service: &Arc<Service>,
    n: u8,
    auth: &str,
    has_previous: bool,
) -> Result<LeaseRenewer, JoinError> {
    let mut description = joining("s");
    description.address = format!("{n}:5000");
    auth.clone_into(&mut description.fingerprint.authentication);
    description.fingerprint.secret = has_previous.then_some([1; 32]);
    let mut hooks = LeaseHooks::default();
    hooks.changes.previous_secret = has_previous.then(|| PreviousSecret {
        id: SecretId::Generated,
        signs: Arc::new(|_is_previous| {}),
    });
    let metadata: Arc<dyn Metadata> = Arc::<Service>::clone(service);
    LeaseRenewer::join(metadata, NodeId([n; 16]), description, elapsed(), hooks).await
}

async fn allow_no_auth(service: &Service) {
    let kind = "none".to_owned();
    let allow = Command::Cluster(ClusterCommand::AllowAuth { kind });
    service.local.propose(allow).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_weaker_auth_needs_a_permission_and_all_other_nodes_stopped() {
    let service = Service::new();
    join(&service, 1, "htpasswd", false).await.expect("alone");
    let told = join(&service, 1, "none", false).await.unwrap_err();
    assert!(told.to_string().contains("allow-auth none"), "{told}");

    allow_no_auth(&service).await;
    let told = join(&service, 2, "none", false).await.unwrap_err();
    assert!(told.to_string().contains("stop all nodes"), "{told}");
    join(&service, 1, "none", false).await.expect("alone");
}

#[tokio::test(start_paused = true)]
async fn an_open_node_that_missed_the_change_stops_serving_and_does_not_join_again() {
    let service = Service::new();
    let (open, ended) = (joined(&service).await, CancellationToken::new());
    let protected = join(&service, 2, "htpasswd", false).await.unwrap();
    let (node, auth) = (NodeId([1; 16]), open.hooks.changes.auth.clone());
    let expire = Command::Cluster(ClusterCommand::Leave { node, epoch: 1 });
    service.local.propose(expire).await.unwrap();
    protected.hooks.changes.auth.begin_serving();
    let kept = tokio::spawn(protected.keep(ended.clone()));
    tokio::time::sleep(RENEW_EVERY).await;
    ended.cancel();
    kept.await.unwrap();

    tokio::spawn(open.keep(CancellationToken::new()));
    until("it knows", || auth.superseded_for() > Some(LEASE)).await;
    assert_eq!(service.epochs().await, [0; 0]);
}

#[tokio::test(start_paused = true)]
async fn a_protected_node_that_returns_closes_a_cluster_that_an_open_node_has_begun() {
    let service = Service::new();
    let protected = join(&service, 2, "htpasswd", false).await.unwrap();
    let (node, auth) = (NodeId([2; 16]), protected.hooks.changes.auth.clone());
    auth.begin_serving();
    let expire = Command::Cluster(ClusterCommand::Leave { node, epoch: 1 });
    service.local.propose(expire).await.unwrap();
    allow_no_auth(&service).await;
    let open = join(&service, 1, "none", false).await.expect("alone");
    let open_auth = open.hooks.changes.auth.clone();

    for renewer in [protected, open] {
        tokio::spawn(renewer.keep(CancellationToken::new()));
    }
    until("it is closed", || open_auth.superseded_for().is_some()).await;
    assert_eq!(auth.superseded_for(), None);
}
