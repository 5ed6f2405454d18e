//! Requests on the blocks of which a large object is made.

use bytes::Bytes;
use http::Method;
use roadstead_objects::{Failure, escaped};

use super::{AzureService, BLOB_CONTENT_TYPE, answers};
use crate::call::{Call, OCTETS};

impl AzureService {
    /// A block of an object that is being written.
    pub(super) fn block(&self, key: &str, id: &str) -> Call {
        let url = format!("{}?comp=block&blockid={}", self.object(key), escaped(id));
        Call::new(Method::PUT, url)
    }

    pub(super) async fn put_block(
        &self,
        key: &str,
        id: &str,
        content: Bytes,
    ) -> Result<(), Failure> {
        let call = self.block(key, id).checked_body(content).await;
        let sent = self.call(format!("azure put block {key}"), call);
        sent.await.map(drop)
    }

    /// Makes the blocks an object, and returns its version.
    pub(super) async fn put_block_list(
        &self,
        key: &str,
        ids: &[String],
    ) -> Result<String, Failure> {
        let mut body = "<?xml version=\"1.0\" encoding=\"utf-8\"?><BlockList>".to_owned();
        for id in ids {
            body.extend(["<Latest>", id, "</Latest>"]);
        }
        body.push_str("</BlockList>");
        let call = Call::new(Method::PUT, format!("{}?comp=blocklist", self.object(key)));
        let call = call.header(BLOB_CONTENT_TYPE, OCTETS).body(body.into());
        let what = format!("azure put block list {key}");
        answers::version(&self.call(what, call.copying()).await?)
    }
}
