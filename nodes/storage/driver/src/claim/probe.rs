//! Checks whether the owner of a claim is alive, without taking the claim.

use super::ClaimError;
use super::question::LivenessQuestion;
use super::record::{self, ClaimRecord};
use crate::Driver;

/// A live owner shows itself within one beat.
#[derive(Debug)]
pub struct OwnerProbe {
    seen: Option<ClaimRecord>,
    question: Option<LivenessQuestion>,
}

impl OwnerProbe {
    pub async fn begin(store: &dyn Driver, host: &str) -> Result<Self, ClaimError> {
        let seen = record::read(store).await?;
        let question = match &seen {
            Some(seen) if seen.answers => Some(LivenessQuestion::ask(store, host).await?),
            Some(_) | None => None,
        };
        Ok(Self { seen, question })
    }

    /// Whether the owner has answered or renewed its claim since the probe began.
    pub async fn is_alive(&self, store: &dyn Driver) -> Result<bool, ClaimError> {
        if let Some(question) = &self.question
            && question.is_answered(store).await?
        {
            return Ok(true);
        }
        let now = record::read(store).await?;
        // A server that starts writes its claim, too, but without a beat.
        Ok(now != self.seen && now.is_some_and(|now| now.beat > 0))
    }

    pub async fn end(self, store: &dyn Driver) -> Result<(), ClaimError> {
        match self.question {
            Some(question) => Ok(question.withdraw(store).await?),
            None => Ok(()),
        }
    }
}
