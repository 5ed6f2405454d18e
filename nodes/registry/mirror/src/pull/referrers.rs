//! Lists of referrers. Like a tag, the last one is served while it is fresh, and while the upstream fails.

use std::sync::Arc;

use roadstead_content::ReferrersQuery;
use roadstead_images::Page;
use roadstead_oci::{Descriptor, Digest, Name};
use roadstead_upstream::PullError;
use roadstead_util::SingleFlight;

use super::answers::{LastAnswer, Question};
use super::lists::merged_referrers;
use super::{MirroredRepository, stopping};
use crate::error::MirrorError;

/// Names these requests in the upstream's health.
const CONTENT: &str = "list of referrers";

type Listed = Result<Arc<[Descriptor]>, PullError>;

/// By repository and subject.
pub(super) type ReferrerCalls = SingleFlight<(Name, Digest), Listed>;

impl MirroredRepository {
    /// The referrers of a digest, in the order of their digests. An empty list means that there are none, so it needs the
    /// present or the last response of the mirrored registry.
    pub async fn referrers(
        &self,
        query: ReferrersQuery<'_>,
    ) -> Result<Page<Descriptor>, MirrorError> {
        let (stored, listed) = tokio::join!(
            self.content().referrers.list(&self.name, query),
            Box::pin(self.listed_referrers(query.subject))
        );
        let stored = stored?;

        match listed {
            Ok(listed) => Ok(merged_referrers(stored, listed.to_vec(), query)),
            Err(error) if stored.items.is_empty() && query.last.is_none() => Err(error.into()),
            Err(_) => Ok(stored),
        }
    }

    pub(super) async fn listed_referrers(&self, subject: &Digest) -> Listed {
        let last = self
            .last_answer(&Question::Referrers(subject.clone()))
            .await;
        let asking = self.ask_for_referrers(subject, last.has_entries());
        let LastAnswer::Known(last) = last else {
            return self.wait_for_list(asking).await;
        };

        if !self.is_fresh_answer(&last)
            && let Some(Ok(listed)) = self.wait_with_cached(&CONTENT, asking).await
        {
            return Ok(listed);
        }
        Ok(last.listed.into())
    }

    /// Concurrent callers share the request, and a late answer serves the next client.
    async fn ask_for_referrers(&self, subject: &Digest, had_entries: bool) -> Listed {
        let key = (self.name.clone(), subject.clone());
        let repository = self.clone();
        let subject = subject.clone();
        let call = move || async move { repository.request_referrers(subject, had_entries).await };

        let spawn = |task| {
            self.mirror
                .shared
                .downloads
                .tasks
                .spawn("mirrored referrers", task);
        };
        let listed = self.mirror.referrer_calls.join(key, spawn, call);
        listed.wait().await.unwrap_or_else(|| Err(stopping()))
    }

    async fn request_referrers(&self, subject: Digest, had_entries: bool) -> Listed {
        let listed = match Box::pin(self.mirror.upstream.referrers(&self.upstream, &subject)).await
        {
            Err(PullError::Denied(why)) if had_entries => Err(PullError::Failed(format!(
                "it refuses the referrers that it listed before: {why}"
            ))),
            // Registries refuse an API or a repository that they lack.
            Err(PullError::Denied(_) | PullError::NotFound) => Ok(Vec::new()),
            listed => listed,
        };
        self.record_result(&CONTENT, &listed);

        let answer = self.answer_now(listed?);
        self.remember(&Question::Referrers(subject), &answer).await;
        Ok(answer.listed.into())
    }
}
