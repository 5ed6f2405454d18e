//! Connects the pull times and the quotas to the changes of content, and to the lead of the cluster.

use std::sync::Arc;

use futures::future::BoxFuture;
use roadstead_pulls::PullRecorder;
use roadstead_quotas::{Leadership, Quotas};

use crate::backend::Backend;
use crate::changes::{ChangeListener, ContentChange};

impl ChangeListener for PullRecorder {
    fn changed(self: Arc<Self>, change: ContentChange<'_>) -> BoxFuture<'_, ()> {
        if let ContentChange::Tags(context, changes) = change {
            self.links_changed(&context.repository, changes);
        }
        Box::pin(async {})
    }
}

impl ChangeListener for Quotas {
    fn changed(self: Arc<Self>, change: ContentChange<'_>) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            let ContentChange::Tags(context, [first, ..]) = change else {
                return;
            };

            let name = &context.repository;
            let size = context
                .manifest
                .as_ref()
                .map_or(0, |manifest| manifest.size);
            match &first.new {
                Some(digest) => self.manifest_pushed(name, digest, size).await,
                None => self.images_released(name).await,
            }
        })
    }
}

impl Leadership for Backend {
    async fn leads(&self) -> bool {
        self.collection.is_leader(&self.lease).await
    }

    fn last_collection(&self) -> Option<u64> {
        let stamp = self.collection.view().stamp;
        stamp.is_over.then_some(stamp.version)
    }
}
