//! Pulls, by tag and by digest.

use std::rc::Rc;

use http::Method;

use super::{Answer, Client};
use crate::image::{Blob, Image, Tag};
use crate::model::Pull;
use crate::world::trace;

/// Marks an answer from a node's memory during an outage of the bucket, for which the manual allows an old tag.
pub(super) const STALE: &str = "roadstead-stale";

impl Client<'_> {
    /// Reads only the tag's manifest.
    pub(crate) async fn resolve(self, tag: &Tag) -> Option<Rc<Image>> {
        let answer = self
            .get(&format!("/v2/{}/manifests/{}", tag.repository, tag.name))
            .await;
        let digest = answer.header("docker-content-digest").unwrap_or_default();
        let image = self.site.model.borrow().image_with(digest);
        match &image {
            Some(image) => answer.note("pull", format_args!("{tag}, which is {}", image.id)),
            None => answer.note("pull", tag),
        }

        match (answer.status, image) {
            (404, _) => self.site.check_tag(&answer.from, tag, None, answer.span),
            (200, None) => trace::violated(
                &[tag.to_string()],
                format_args!("no client has pushed {digest}"),
            ),
            (200, Some(image)) => {
                if answer.header(STALE).is_none() {
                    self.site
                        .check_tag(&answer.from, tag, Some(image.id), answer.span);
                }
                self.check_blob(&image, &image.top, &answer);
                self.record_pull(&image, Some(tag), &answer);
                return Some(image);
            }
            _unavailable => {}
        }
        None
    }

    /// Returns whether all of the image has arrived.
    pub(crate) async fn pull_by_digest(self, image: &Image) -> bool {
        self.pull_manifest(image).await && self.pull_parts(image).await
    }

    pub(crate) async fn pull_manifest(self, image: &Image) -> bool {
        let answer = self.download(image, &image.top).await;
        answer.note("pull", image.id);
        if !self.check_blob(image, &image.top, &answer) {
            return false;
        }

        if self.site.model.borrow().is_deleted(image.id, answer.span) {
            self.site.violated(
                image.id,
                format_args!("{} serves {} after its deletion", answer.from, image.id),
            );
        }
        self.record_pull(image, None, &answer);
        true
    }

    pub(crate) async fn pull_parts(self, image: &Image) -> bool {
        for part in image.parts.iter().rev() {
            if !self.check_blob(image, part, &self.download(image, part).await) {
                return false;
            }
        }
        true
    }

    async fn download(self, image: &Image, blob: &Blob) -> Answer {
        let answer = self.get(&format!("/v2/{}", image.path_of(blob))).await;

        if blob.is_manifest() {
            self.site.model.borrow_mut().digest_requests.push(Pull {
                image: image.id,
                tag: None,
                span: answer.span,
            });
        }
        answer
    }

    pub(super) async fn get(mut self, path: &str) -> Answer {
        self.writes = false;
        self.ask(Method::GET, path).await
    }

    /// Returns whether the blob has arrived.
    fn check_blob(self, image: &Image, blob: &Blob, answer: &Answer) -> bool {
        let Answer { from, status, .. } = answer;
        if *status == 200 && answer.body != blob.content {
            self.site.violated(
                image.id,
                format_args!(
                    "{from} sends other bytes for {} of {}",
                    blob.digest, image.id
                ),
            );
        }
        if *status == 404
            && let Some(reason) = self.site.model.borrow().why_pullable(image.id, answer.span)
        {
            self.site.violated(
                image.id,
                format_args!(
                    "{from} lacks {} of {}, although {reason}",
                    blob.digest, image.id
                ),
            );
        }
        *status == 200
    }

    fn record_pull(self, image: &Image, tag: Option<&Tag>, answer: &Answer) {
        self.site.model.borrow_mut().new_pulls.push(Pull {
            image: image.id,
            tag: tag.cloned(),
            span: answer.span,
        });
    }
}
