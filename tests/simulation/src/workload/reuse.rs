//! Clients that want garbage back at the last moment. A request at a random time seldom falls between a mark and its removal.

use std::rc::Rc;
use std::time::Duration;

use futures::future::join_all;
use roadstead_seeded::chance;
use tokio::task::spawn_local;
use tokio::time::sleep;

use super::{Workload, has_moving_tags, moving_tag};
use crate::client::{Client, LayerSource, Push};
use crate::counts::count;
use crate::image::{Image, Repository};
use crate::settings::one_of;
use crate::site::SETTLING;
use crate::storage::traffic::Moment;
use crate::{inspection, operator};

/// Enough for a push, and too short for a timeout of the collection's request.
const STALL: Duration = Duration::from_millis(1_500);

/// Several clients wait at once, since most meet the first mark, or garbage that is gone already.
const CLIENTS: usize = 4;

/// The end of a mark, and the removals. A bucket's driver lists the directories that it is about to remove.
const MOMENTS: [Moment; 5] = [
    Moment("list", "/blobs/"),
    Moment("list", "/_layers/sha256/"),
    Moment("delete", "/revisions/"),
    Moment("delete", "/_layers/"),
    Moment("delete", "/blobs/"),
];

impl Workload {
    /// Makes garbage, and requests a collection. A client waits for that, also through the next rounds.
    pub(super) async fn begin_reuse(self: &Rc<Self>) {
        let site = &*self.site;
        let client = Client::behind_balancer(site);
        let image = site.model.borrow_mut().new_image(Repository::App);
        let tag = moving_tag(&image);
        self.push(&image, Some(tag.clone()), true).await;
        if chance::one_in(2) {
            client.delete_tag(&tag).await;
        } else {
            client.delete_image(&image).await;
        }

        // Or a client finds the layers just before the collection.
        if chance::one_in(4) {
            sleep(SETTLING * 2).await;
            let collecting = operator::collect(site, true, true);
            return Box::pin(self.build_on(&image, collecting)).await;
        }

        for _client in 0..CLIENTS {
            let workload = Rc::clone(self);
            let waiting =
                spawn_local(async move { Box::pin(workload.reuse_at_last_moment()).await });
            self.reusers.borrow_mut().push(waiting);
        }
        operator::collect(site, chance::one_in(2), chance::percent(70)).await;
    }

    pub(crate) async fn end_reuse(&self) {
        self.site.cluster.storage.traffic.lock().cancel_stalls();
        join_all(self.reusers.take()).await;
    }

    async fn reuse_at_last_moment(&self) {
        let site = &*self.site;
        let stalled = site.cluster.storage.traffic.lock().stall(
            one_of(&MOMENTS),
            one_of(&[0, 0, 0, 1, 1, 2, 4]),
            STALL,
        );
        let Ok(request) = stalled.await else {
            return;
        };

        let garbage = inspection::untagged_images(site);
        let is_concerned = |image: &&Rc<Image>| {
            image
                .blobs()
                .any(|blob| request.key.contains(blob.digest.hex()))
        };
        let Some(image) = garbage
            .iter()
            .find(is_concerned)
            .cloned()
            .or_else(|| chance::pick(&garbage))
        else {
            return;
        };
        count(&format!(
            "client: reuses garbage at a collection's {}",
            request.operation
        ));

        let client = Client::behind_balancer(site);
        match chance::within(0..5) {
            0 if has_moving_tags(&image) => {
                client.retag(&image, &moving_tag(&image)).await;
            }
            1 if has_moving_tags(&image) => {
                self.push(&image, Some(moving_tag(&image)), false).await;
            }
            _ => self.build_on(&image, sleep(STALL)).await,
        }
    }

    /// Sends the manifest only after `pause`, so that it cannot make up for the protection of the layers.
    async fn build_on<T>(&self, base: &Image, pause: impl Future<Output = T>) {
        let repository = one_of(&[Repository::App, Repository::Library]);
        let image = self
            .site
            .model
            .borrow_mut()
            .add_image(|id| Image::built_on(id, repository, base));
        let source = one_of(&[
            LayerSource::Any,
            LayerSource::Upload,
            LayerSource::Mount(base.repository),
        ]);

        let client = Client::behind_balancer(&self.site);
        let tag = moving_tag(&image);
        let push = Push::new(image, Some(tag), true, 1).with_layers_from(source);
        if let Some(push) = push.send_parts(client).await {
            pause.await;
            push.finish(client).await;
        }
    }
}
