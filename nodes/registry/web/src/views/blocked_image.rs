//! A blocked image. The view has nothing of its content, which may hold a secret.

use askama::Template;
use roadstead_images::BlockedContent;
use roadstead_oci::{Digest, Name, Reference};

use super::image::image_title;
use crate::frame::Frame;

#[derive(Debug, Template)]
#[template(path = "blocked-image.html")]
pub(crate) struct BlockedImageView<'a> {
    pub frame: &'a Frame,
    pub name: &'a Name,
    /// As in the path: a tag or a digest.
    pub reference: &'a Reference,
    pub digest: &'a Digest,
    pub blocked: BlockedContent,
    pub may_delete: bool,
}

impl BlockedImageView<'_> {
    fn title(&self) -> String {
        image_title(self.name, self.reference)
    }

    /// The entry of the list, if that is not the image itself.
    fn entry(&self) -> Option<String> {
        let listed = &self.blocked.listed;
        (listed != self.digest).then(|| crate::format::short(listed))
    }
}
