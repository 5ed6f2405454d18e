//! Signatures: OCI referrers, and cosign's tags.

use http::Method;

use super::Client;
use super::push::BYTES;
use crate::image::{Image, MANIFEST};
use crate::model::Span;
use crate::world::clock;

impl Client<'_> {
    /// Returns whether the image has a signature, and its push was acknowledged.
    pub(crate) async fn sign(self, image: &Image) -> bool {
        let Some(signature) = &image.signature else {
            return false;
        };
        let began = clock::now();

        for part in &signature.parts {
            let path = format!(
                "/v2/{}/blobs/uploads/?digest={}",
                image.repository, part.digest
            );
            let answer = self
                .send(Method::POST, &path, BYTES, part.content.clone())
                .await;
            if answer.status != 201 {
                return false;
            }
        }

        let manifest = &signature.manifest;
        let reference = match &signature.tag {
            Some(tag) => tag.name.as_str(),
            None => manifest.digest.as_str(),
        };
        let path = format!("/v2/{}/manifests/{reference}", image.repository);
        let answer = self
            .send(Method::PUT, &path, MANIFEST, manifest.content.clone())
            .await;
        answer.note("sign", image.id);

        let is_acknowledged = answer.status == 201;
        if is_acknowledged {
            let ended = answer.span.ended;
            self.site
                .model
                .borrow_mut()
                .signings
                .push((image.id, Span { began, ended }));
        }
        is_acknowledged
    }

    /// Looks for the signature as a verifier does.
    pub(crate) async fn finds_signature(self, image: &Image) -> bool {
        let Some(signature) = &image.signature else {
            return false;
        };

        if let Some(tag) = &signature.tag {
            let path = format!("/v2/{}/manifests/{}", tag.repository, tag.name);
            return self.ask(Method::GET, &path).await.body == signature.manifest.content;
        }
        let path = format!("/v2/{}/referrers/{}", image.repository, image.top.digest);
        let listed = self.ask(Method::GET, &path).await.body;
        String::from_utf8_lossy(&listed).contains(signature.manifest.digest.as_str())
    }
}
