//! Changes of tags and links, here and at other nodes, as the cache reports them before they are acknowledged.

use std::sync::Arc;

use futures::future::BoxFuture;
use roadstead_cache::{ContentKind, Dropped, TagChange};
use roadstead_content::{ChangeListener, ContentChange, LinkChange};
use roadstead_oci::{Digest, Name, Tag};

use crate::link::Link;
use crate::state::LastKnownState;
use crate::table::Finding;

impl ChangeListener for LastKnownState {
    fn changed(self: Arc<Self>, change: ContentChange<'_>) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            match change {
                ContentChange::BlobLinked(name, digest) => self.linked_blob(name, digest),
                ContentChange::RemovalsEnded => self.save().await,
                ContentChange::Tags(context, changes) => {
                    self.pinned.announce(&context.repository);
                    // A node asks the metadata service for the moves that its file lacks.
                    if !self.is_node() {
                        let written = changes.iter().filter(|it| it.new.is_some());
                        let tags: Vec<Tag> = written.filter_map(LinkChange::tag).collect();
                        self.save_moves(&context.repository, &tags).await;
                    }
                }
            }
        })
    }
}

impl LastKnownState {
    pub(crate) fn listen(self: &Arc<Self>) {
        let state = Arc::downgrade(self);
        self.backend().caches().lookups.listen(move |dropped| {
            if let Some(state) = state.upgrade() {
                state.apply_change(dropped);
            }
        });
        if self.disk.is_enabled() {
            self.backend().add_listener(self);
        }
    }

    fn apply_change(&self, dropped: Dropped<'_>) {
        match dropped {
            Dropped::Tag(name, tag, change) => {
                let link = Link::Tag(tag.clone());
                match change {
                    TagChange::Written => {
                        self.table.invalidate(name, true, |other, _| *other == link);
                    }
                    TagChange::Removed => self.table.remove(name, &link),
                }
                self.pinned.survey(name);
            }
            Dropped::Link(key) => match key.kind {
                ContentKind::Manifest => self.invalidate_manifest(&key.name, &key.digest),
                ContentKind::Blob => self.invalidate_blob(&key.name, &key.digest),
            },
            // Tags that were removed are announced as links, too. Moved ones are read from the metadata service.
            Dropped::AnyTag => self.recheck_all(),
            // Missed deletions are read from the metadata service, but long lists of condemned objects come only here.
            Dropped::AnyLink => self.invalidate_condemned(),
        }
    }

    /// Objects stay condemned for a day, and each start and each new lease reports them: all other entries must stay.
    fn invalidate_condemned(&self) {
        let (_, has_condemned) = self.backend().collection.version();
        if has_condemned {
            self.table.change_all(|name, link, entry| {
                if self.is_condemned(name, link) {
                    entry.invalidate();
                }
            });
            self.recheck.notify_one();
        }
    }

    /// The manifest may be gone, or any of its tags.
    pub(crate) fn invalidate_manifest(&self, name: &Name, digest: &Digest) {
        self.table
            .invalidate(name, false, |link, entry| match link {
                Link::Manifest(other) => other == digest,
                _ => entry.target.as_ref() == Some(digest),
            });
        self.pinned.survey(name);
    }

    pub(crate) fn invalidate_blob(&self, name: &Name, digest: &Digest) {
        let link = Link::Blob(digest.clone());
        self.table
            .invalidate(name, false, |other, _| *other == link);
        self.pinned.survey(name);
    }

    /// Nothing is served until the store has confirmed it again. With `needs_lookup`, link by link.
    pub(crate) fn unconfirm_all(&self, needs_lookup: bool) {
        self.table.change_all(|_, _, entry| {
            entry.confirmed = 0;
            entry.needs_lookup |= needs_lookup;
        });
        self.recheck_all();
    }

    /// An upload, a mount or a mirror has just written the link.
    fn linked_blob(&self, name: &Name, digest: &Digest) {
        let link = Link::Blob(digest.clone());
        self.confirm(self.stamp(), Finding::new(name, &link, None, self.now()));
        // Its layers come after its manifest.
        if self.backend().is_mirrored(name) {
            self.pinned.announce(name);
        }
    }
}
