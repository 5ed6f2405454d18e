//! `roadstead cluster allow-auth`.

use std::process::ExitCode;

use anyhow::{Result, bail};
use roadstead_metadata_client::{
    AUTH_ALLOWED_FOR, ClusterCommand, ClusterOutcome, Command, Metadata as _, Outcome,
    RemoteMetadata, is_weaker_auth,
};
use roadstead_util::system_clock;
use serde_json::json;

use crate::output::{Output, rfc3339};

pub(super) async fn run(remote: &RemoteMetadata, kind: &str, output: &Output) -> Result<ExitCode> {
    let allow = ClusterCommand::AllowAuth {
        kind: kind.to_owned(),
    };
    let current = match remote.propose(Command::Cluster(allow)).await? {
        Outcome::Cluster(ClusterOutcome::Auth { kind }) => kind,
        other => bail!("unexpected reply from the metadata service: {other:?}"),
    };
    let allowed = current
        .as_ref()
        .is_some_and(|it| it != kind)
        .then_some(kind);
    let until = allowed.and_then(|_| rfc3339(system_clock()() + AUTH_ALLOWED_FOR));
    let fields = json!({"current": current, "allowed": allowed, "until": until});
    let minutes = AUTH_ALLOWED_FOR.as_secs() / 60;
    let text = match current {
        None => "no node has joined yet: the first one may have any kind of auth".to_owned(),
        Some(current) if current == kind => {
            format!(
                "the cluster has auth {kind}; an earlier permission for another kind is withdrawn"
            )
        }
        Some(current) if is_weaker_auth(kind, &current) => format!(
            "auth may change from {current} to {kind} within {minutes} minutes: stop all nodes, then start them with it.\n\
             The registry will then admit every client that can connect."
        ),
        Some(current) => format!(
            "auth may change from {current} to {kind} within {minutes} minutes: restart one node at a time with it.\n\
             The first of them gets all requests, and the others none until their restart."
        ),
    };
    output.report(text, &fields)?;
    Ok(ExitCode::SUCCESS)
}
