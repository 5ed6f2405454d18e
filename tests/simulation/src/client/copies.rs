//! Pulls of the remote registry's images, through the mirror or from the second site.

use std::rc::Rc;

use super::pull::STALE;
use super::{Answer, Client};
use crate::image::{Blob, Image, ImageId, Tag};
use crate::model::Span;
use crate::remote::mirror::FRESHNESS;
use crate::settings::MIRROR;
use crate::site::Site;
use crate::world::trace;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum CopySource {
    Mirror,
    Replication,
}

impl CopySource {
    fn prefix(self) -> String {
        match self {
            Self::Mirror => format!("/v2/{MIRROR}"),
            Self::Replication => "/v2".to_owned(),
        }
    }
}

impl<'a> Client<'a> {
    /// Returns whether all of the tag's image has arrived.
    pub(crate) async fn pull_copy(self, source: CopySource, tag: &Tag) -> bool {
        match self.resolve_copy(source, tag).await {
            Some(image) => self.pull_copied_parts(source, &image).await,
            None => false,
        }
    }

    pub(crate) async fn resolve_copy(self, source: CopySource, tag: &Tag) -> Option<Rc<Image>> {
        let path = format!(
            "{}/{}/manifests/{}",
            source.prefix(),
            tag.repository,
            tag.name
        );
        let answer = self.get(&path).await;
        let digest = answer.header("docker-content-digest").unwrap_or_default();
        let image = self.remote().model.borrow().image_with(digest);

        let found = image
            .as_ref()
            .map_or_else(|| "no image".to_owned(), ToString::to_string);
        answer.note(
            &format!("pull by {source:?}"),
            format_args!("{tag}, which is {found}"),
        );
        if !matches!(answer.status, 200 | 404) {
            return None;
        }

        if !self.may_serve(source, tag, image.as_ref().map(|image| image.id), &answer) {
            let problem = format!("{} serves {found} as a copy of {tag}", answer.from);
            trace::violated(&[tag.to_string()], problem);
        }
        image.filter(|image| is_intact(image, &image.top, &answer))
    }

    /// The remote registry removes no image, so each part has to exist.
    pub(crate) async fn pull_copied_parts(self, source: CopySource, image: &Image) -> bool {
        for part in image.parts.iter().rev() {
            let path = format!("{}/{}", source.prefix(), image.path_of(part));
            let answer = self.get(&path).await;

            // A site may collect an image whose tag has moved on.
            let may_be_collected =
                source == CopySource::Replication && self.site.model.borrow().may_collect_untagged;
            if answer.status == 404 && !may_be_collected {
                let problem = format!(
                    "{} lacks {} of its copy of {image}",
                    answer.from, part.digest
                );
                trace::violated(&[image.to_string()], problem);
            }
            if !is_intact(image, part, &answer) {
                return false;
            }
        }
        true
    }

    fn may_serve(
        self,
        source: CopySource,
        tag: &Tag,
        found: Option<ImageId>,
        answer: &Answer,
    ) -> bool {
        let origin = self.remote().model.borrow();
        let own = self.site.model.borrow();
        let recently = Span {
            began: answer
                .span
                .began
                .saturating_sub(FRESHNESS + own.tolerance()),
            ended: answer.span.ended,
        };
        let current = origin.answers_for(tag, recently);

        // A mirror serves a tag for a week after its upstream has withdrawn it.
        let may_be_behind = source == CopySource::Replication
            || own.faults.overlap(recently)
            || answer.header(STALE).is_some()
            || current.contains(&None);
        match found {
            _ if current.contains(&found) => true,
            Some(image) => may_be_behind && origin.has_had(tag, image),
            None => source == CopySource::Replication,
        }
    }

    fn remote(self) -> &'a Site {
        self.site
            .remote
            .as_deref()
            .expect("a history with a remote registry")
    }
}

/// Returns whether the blob has arrived.
fn is_intact(image: &Image, blob: &Blob, answer: &Answer) -> bool {
    if answer.status == 200 && answer.body != blob.content {
        let problem = format!(
            "{} sends other bytes for {} of its copy of {image}",
            answer.from, blob.digest
        );
        trace::violated(&[image.to_string()], problem);
    }
    answer.status == 200
}
