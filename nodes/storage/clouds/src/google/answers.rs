//! The answers of Google Cloud Storage, in JSON.

use roadstead_objects::{Failure, ListPage, ObjectInfo};
use roadstead_util::parse_time;
use serde::Deserialize;
use serde::de::DeserializeOwned;

use crate::client::{Answer, decode_md5};

/// Bytes of an answer: a thousand objects with names of 1 KiB.
const MOST: usize = 8 << 20;

/// The facts that answers are asked for.
pub(super) const FIELDS: &str = "name,size,generation,updated,md5Hash";

/// An object. Numbers are texts.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Object {
    #[serde(default)]
    name: String,
    size: String,
    generation: String,
    updated: Option<String>,
    md5_hash: Option<String>,
}

impl Object {
    fn into_info(self, what: &str) -> Result<ObjectInfo, Failure> {
        let size = self.size.parse();
        Ok(ObjectInfo {
            key: self.name,
            size: size
                .map_err(|_invalid| Failure::invalid(what, "the answer has no valid size"))?,
            version: self.generation,
            modified: self.updated.as_deref().and_then(parse_time),
            md5: self.md5_hash.as_deref().and_then(decode_md5),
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
        let objects = self.items.into_iter().map(|object| object.into_info(what));
        Ok(ListPage {
            objects: objects.collect::<Result<_, _>>()?,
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

/// The object with this key that an answer describes.
pub(super) async fn object(what: &str, key: &str, answer: Answer) -> Result<ObjectInfo, Failure> {
    let name = key.to_owned();
    Object {
        name,
        ..json(what, answer).await?
    }
    .into_info(what)
}

pub(super) async fn json<T: DeserializeOwned>(what: &str, answer: Answer) -> Result<T, Failure> {
    let body = answer.bytes(MOST).await?;
    serde_json::from_slice(&body)
        .map_err(|error| Failure::invalid(what, format!("the answer is not valid: {error}")))
}
