//! The answers of Google Cloud Storage, in JSON.

use std::time::SystemTime;

use serde::Deserialize;
use serde::de::DeserializeOwned;
use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;

use crate::client::Answer;
use crate::failure::Failure;
use crate::service::{ListPage, ListedObject, ObjectFacts, Source};

/// Bytes of an answer: a thousand objects with names of 1 KiB.
const MOST: usize = 8 << 20;

/// The facts that answers are asked for.
pub(super) const FIELDS: &str = "name,size,generation,updated,md5Hash";

/// An object. Numbers are texts.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Object {
    #[serde(default)]
    name: String,
    size: String,
    generation: String,
    updated: Option<String>,
    md5_hash: Option<String>,
}

impl Object {
    pub(super) fn head(&self, what: &str) -> Result<ObjectFacts, Failure> {
        let size = self.size.parse();
        let modified = self.updated.as_deref();
        let modified = modified.and_then(|text| OffsetDateTime::parse(text, &Rfc3339).ok());
        Ok(ObjectFacts {
            size: size.map_err(|_invalid| Failure::odd(what, "the answer has no valid size"))?,
            version: self.generation.clone(),
            modified: modified.map(SystemTime::from),
        })
    }
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Objects {
    #[serde(default)]
    items: Vec<Object>,
    #[serde(default)]
    prefixes: Vec<String>,
    next_page_token: Option<String>,
}

impl Objects {
    pub(super) fn page(self, what: &str) -> Result<ListPage, Failure> {
        let object = |object: Object| {
            let head = object.head(what)?;
            Ok(ListedObject {
                source: Source {
                    key: object.name,
                    head,
                },
                md5: object.md5_hash,
            })
        };
        Ok(ListPage {
            objects: self
                .items
                .into_iter()
                .map(object)
                .collect::<Result<_, _>>()?,
            directories: self.prefixes,
            next: self.next_page_token.filter(|next| !next.is_empty()),
        })
    }
}

/// The state of a copy.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Rewrite {
    pub(super) done: bool,
    pub(super) rewrite_token: Option<String>,
}

pub(super) async fn json<T: DeserializeOwned>(what: &str, answer: Answer) -> Result<T, Failure> {
    let body = answer.bytes(MOST).await?;
    serde_json::from_slice(&body)
        .map_err(|error| Failure::odd(what, format!("the answer is not valid: {error}")))
}
