//! Publishing blobs: copies and compositions within the store, which take no time for the bytes.

use http::Method;
use http::header::CONTENT_TYPE;
use roadstead_objects::{Failure, ObjectInfo, escaped};

use super::answers::{FIELDS, Rewrite, json, object};
use super::{GoogleService, JSON};
use crate::call::Call;

impl GoogleService {
    pub(super) async fn join_sources(
        &self,
        sources: &[ObjectInfo],
        key: &str,
    ) -> Result<(), Failure> {
        match sources {
            [source] => self.copy(source, key).await,
            _ => self.compose(sources, key).await.map(drop),
        }
    }

    async fn compose(&self, sources: &[ObjectInfo], key: &str) -> Result<ObjectInfo, Failure> {
        let what = format!("gcs compose {key}");
        let component = |source: &ObjectInfo| {
            serde_json::json!({
                "name": source.key,
                "objectPreconditions": {"ifGenerationMatch": source.version},
            })
        };
        let body = serde_json::json!({
            "sourceObjects": sources.iter().map(component).collect::<Vec<_>>(),
            "destination": {"contentType": roadstead_objects::CONTENT_TYPE},
        });
        let url = format!("{}/compose?fields={FIELDS}", self.object(key));
        let call = Call::new(Method::POST, url)
            .header(CONTENT_TYPE, JSON)
            .body(body.to_string().into());
        let answer = self.call(what.clone(), call.copying()).await?;
        object(&what, key, answer).await
    }

    async fn copy(&self, source: &ObjectInfo, key: &str) -> Result<(), Failure> {
        let what = format!("gcs copy {key}");
        let url = format!(
            "{}/rewriteTo/b/{}/o/{}?ifSourceGenerationMatch={}&fields=done,rewriteToken",
            self.object(&source.key),
            escaped(&self.name),
            escaped(key),
            source.version
        );
        let mut token = String::new();
        // The store copies a large object in several steps if it has to move it.
        loop {
            let url = match token.as_str() {
                "" => url.clone(),
                token => format!("{url}&rewriteToken={}", escaped(token)),
            };
            let call = Call::new(Method::POST, url);
            let answer = self.call(what.clone(), call.copying()).await?;
            let state: Rewrite = json(&what, answer).await?;
            match state.rewrite_token {
                Some(next) if !state.done => token = next,
                _ => return Ok(()),
            }
        }
    }
}
