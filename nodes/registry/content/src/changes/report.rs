//! The webhook and the audit line of each cause.

use roadstead_journal::{Cause, ChangeContext, LinkChange};
use roadstead_metadata_client::Timestamp;
use roadstead_oci::{Digest, Reference};
use roadstead_util::system_clock;
use roadstead_webhooks::{EventKind, EventTarget, Notifier};
use sha2::{Digest as _, Sha256};
use tracing::field::display;
use uuid::Uuid;

/// Describes the changes of one record.
#[derive(Clone, Copy)]
pub(crate) struct Report<'a> {
    pub(crate) context: &'a ChangeContext,
    /// The bytes of a pushed manifest, for the references in its event.
    pub(crate) manifest: &'a [u8],
    /// Set if the report completes an interrupted change. Its request has ended, so the log no longer knows its user.
    pub(crate) happened_at: Option<Timestamp>,
}

impl<'a> Report<'a> {
    /// Queues the webhook events of these changes, and returns when they are on the disk.
    pub(crate) async fn send_webhooks(&self, notifier: Option<&Notifier>, changes: &[LinkChange]) {
        let context = self.context;
        let action = match context.cause {
            Cause::Push | Cause::Import | Cause::TagReferrers | Cause::Replica | Cause::Restore => {
                EventKind::Push
            }
            Cause::Deletion | Cause::WebDeletion | Cause::PeerDeletion | Cause::Retention => {
                EventKind::Delete
            }
            Cause::Repair
            | Cause::Mirror
            | Cause::Eviction
            | Cause::Outside
            | Cause::Collection => return,
        };
        let Some(notifier) = notifier else {
            return;
        };
        if context.reporting.is_quiet {
            return;
        }

        // Consecutive tag removals are queued together to share disk syncs. Other events go singly, to keep their order.
        let is_untagging = |change: &LinkChange| change.new.is_none() && change.tag().is_some();
        let groups = changes.chunk_by(|one, next| is_untagging(one) && is_untagging(next));
        let groups: Vec<&[LinkChange]> = groups.collect();
        let time = self
            .happened_at
            .map_or_else(|| system_clock()(), Into::into);
        for group in groups {
            let events = group
                .iter()
                .map(|change| (self.event_id(change), self.target(notifier, change)))
                .collect();
            notifier
                .record_with_ids(&context.actor, action, time, events)
                .await;
        }
    }

    /// The same in each process that reports the change, so that a receiver recognizes a repetition.
    fn event_id(&self, change: &LinkChange) -> Uuid {
        let hash = Sha256::new()
            .chain_update(self.context.id)
            .chain_update(change.reference.to_string())
            .finalize();

        let mut bytes = uuid::Bytes::default();
        let length = bytes.len();
        bytes.copy_from_slice(&hash[..length]);
        uuid::Builder::from_random_bytes(bytes).into_uuid()
    }

    fn target(&self, notifier: &Notifier, change: &LinkChange) -> EventTarget {
        let context = self.context;
        let image = (&context.repository, &change.reference);

        let mut target = match (&context.manifest, &change.new) {
            (Some(summary), Some(digest)) => EventTarget {
                size: summary.size,
                ..notifier.manifest(
                    &context.actor,
                    image,
                    digest,
                    &summary.media_type,
                    self.manifest,
                )
            },
            _ => EventTarget::of(&context.repository, &change.reference),
        };
        target.previous_digest = change.previous().cloned();
        target
    }

    /// Writes the audit line. The request's log context adds the user, the access token, the client's address and the
    /// request's id.
    pub(crate) fn audit(&self, change: &LinkChange) {
        let context = self.context;
        let repository = &context.repository;
        let reference = &change.reference;
        let cause = context.cause;
        let previous_digest = change.previous().map(Digest::as_str);
        let digest = change.new.as_ref().map(display);
        let (tag, deleted) = match reference {
            Reference::Tag(tag) => (Some(tag.as_str()), None),
            Reference::Digest(digest) => (None, Some(digest.as_str())),
        };

        let late = |text: &'a str| (self.happened_at.is_some() && !text.is_empty()).then_some(text);
        let user = late(&context.actor.user.name);
        let token = late(&context.actor.user.token);

        // A change without an audit line is logged at the debug level, by the last arm.
        let is_audited = !context.reporting.is_quiet && !context.reporting.has_own_audit;
        let audited_cause = is_audited.then_some(cause);
        match audited_cause {
            Some(Cause::Push) => {
                tracing::info!(audit = "push", %repository, %reference, digest, previous_digest, auth.user.name = user, auth.token.name = token, "manifest pushed");
            }
            Some(Cause::Import | Cause::TagReferrers) => {
                tracing::info!(audit = "push", %repository, %reference, digest, previous_digest, auth.user.name = user, auth.token.name = token, "manifest imported");
            }
            Some(Cause::Deletion | Cause::WebDeletion) => {
                tracing::info!(audit = "delete", %repository, tag, digest = deleted, previous_digest, auth.user.name = user, auth.token.name = token, "content deleted");
            }
            Some(Cause::Retention) => {
                tracing::info!(audit = "retention", %repository, tag, digest = previous_digest, reason = change.reason.as_deref(), previous_digest, "retention: removed a tag");
            }
            Some(Cause::Restore) => {
                tracing::info!(audit = "restore", %repository, tag, digest, previous_digest, auth.user.name = user, auth.token.name = token, "image restored");
            }
            Some(Cause::PeerDeletion) => {
                let image = reference.in_repository(repository);
                tracing::info!(audit = "replication", peer = context.actor.peer.as_deref(), %image, previous_digest, "replication: followed a peer's deletion; `roadstead retention restore` undoes it");
            }
            Some(Cause::Repair) => {
                tracing::warn!(audit = "repair", %repository, tag, digest, previous_digest, "rewrote the damaged link of a tag");
            }
            Some(Cause::Replica) if tag.is_some() && change.old != change.new => {
                let image = format!("{repository}:{reference}");
                tracing::info!(audit = "replication", peer = context.actor.peer.as_deref(), %image, digest, previous_digest, "replication: followed a peer's push");
            }
            Some(Cause::Mirror) if previous_digest.is_some() => {
                tracing::info!(audit = "mirror", %repository, tag, digest, previous_digest, "mirror: moved a tag");
            }
            Some(Cause::Eviction) if tag.is_some() => {
                tracing::info!(audit = "mirror", %repository, tag, previous_digest, "mirror: evicted a tag");
            }
            Some(
                Cause::Mirror
                | Cause::Eviction
                | Cause::Replica
                | Cause::Outside
                | Cause::Collection,
            )
            | None => {
                tracing::debug!(?cause, %repository, %reference, digest, previous_digest, "link changed");
            }
        }
    }
}
