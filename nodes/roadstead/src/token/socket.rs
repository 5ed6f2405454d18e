//! The access tokens of a running registry, through the socket beside its log.

use std::time::Duration;

use async_trait::async_trait;
use roadstead_admin::{AdminClient, AdminCommand, AdminReply};
use roadstead_metadata_client::{
    AccessTokenCommand, AccessTokenOutcome, AccessTokens, Unavailable, decode_access_tokens,
};
use roadstead_tokens::AccessTokenLog;
use tokio::time::timeout;

const TIMEOUT: Duration = Duration::from_secs(30);

#[derive(Debug)]
pub(super) struct SocketLog(pub(super) AdminClient);

impl SocketLog {
    async fn send(&self, command: AdminCommand) -> Result<Option<AdminReply>, Unavailable> {
        let mut last = None;
        let mut on_reply = |reply| {
            last = Some(reply);
            Ok(())
        };
        match timeout(TIMEOUT, self.0.send(command, &mut on_reply)).await {
            Ok(Ok(())) => Ok(last),
            Ok(Err(error)) => Err(unanswered(&error.to_string())),
            Err(elapsed) => Err(unanswered(&elapsed.to_string())),
        }
    }
}

fn unanswered(reason: &str) -> Unavailable {
    Unavailable::because(format!(
        "the running registry did not answer ({reason}); see its log"
    ))
}

#[async_trait]
impl AccessTokenLog for SocketLog {
    async fn propose(
        &self,
        command: AccessTokenCommand,
    ) -> Result<AccessTokenOutcome, Unavailable> {
        let command = AdminCommand::ChangeTokens(Box::new(command));
        match self.send(command).await? {
            Some(AdminReply::TokensChanged(outcome)) => Ok(outcome),
            _ => Err(unanswered("unexpected reply")),
        }
    }

    async fn read(&self) -> Result<AccessTokens, Unavailable> {
        match self.send(AdminCommand::ReadTokens).await? {
            Some(AdminReply::Tokens(it)) => decode_access_tokens(&it).map_err(Unavailable::because),
            _ => Err(unanswered("unexpected reply")),
        }
    }
}
