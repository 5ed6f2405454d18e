//! Publishing blobs: copies within the store.

use std::ops::Range;
use std::time::Duration;

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use http::{HeaderName, HeaderValue, Method};
use roadstead_objects::fence::validity;
use roadstead_objects::{Failure, ObjectInfo, all_unordered, range_header, read};
use sha2::{Digest as _, Sha256};

use super::sas::{Permission, SasSigner};
use super::signed::header;
use super::{AzureService, COPY_SOURCE, SOURCE_AUTHORIZATION, SOURCE_IF_MATCH, tag};
use crate::call::{Call, value};

/// The largest object that Azure copies in one request before it answers.
const MOST_COPY: u64 = 256 << 20;
/// Bytes of a copied block. Up to 50,000 make an object: 3 TiB.
const BLOCK: u64 = 64 << 20;
/// As long as the attempts of a copy may take.
const SOURCE_VALID: Duration = Duration::from_mins(20);

const REQUIRES_SYNC: HeaderName = HeaderName::from_static("x-ms-requires-sync");
const SOURCE_RANGE: HeaderName = HeaderName::from_static("x-ms-source-range");

/// The id of a part that is sent in order. All ids of an object have the same length.
pub(super) fn numbered(number: u32) -> String {
    BASE64_STANDARD.encode(format!("{number:08}"))
}

/// A range of a source, as a block. The id depends on the content: two nodes that publish the same blob share the blocks of a
/// name, and may send the same ones.
struct CopiedBlock<'a> {
    id: String,
    source: &'a ObjectInfo,
    range: Range<u64>,
}

impl AzureService {
    pub(super) async fn join_sources(
        &self,
        sources: &[ObjectInfo],
        key: &str,
    ) -> Result<(), Failure> {
        if let [source] = sources
            && source.size <= MOST_COPY
        {
            let call = Call::new(Method::PUT, self.object(key));
            let call = call.header(REQUIRES_SYNC, HeaderValue::from_static("true"));
            if self.copy(format!("azure copy {key}"), call, source).await? {
                return Ok(());
            }
        }
        let blocks: Vec<CopiedBlock<'_>> = sources.iter().flat_map(blocks).collect();
        let copies = blocks.iter().map(|block| self.copy_block(key, block));
        all_unordered(copies.collect()).await?;
        let ids: Vec<String> = blocks.into_iter().map(|block| block.id).collect();
        self.put_block_list(key, &ids).await.map(drop)
    }

    /// Sends a request for which the store reads the source. False if the store cannot: an emulator may read no URLs, and an
    /// account's policy or firewall may refuse the store's own request.
    async fn copy(&self, what: String, call: Call, source: &ObjectInfo) -> Result<bool, Failure> {
        let (url, call) = match &self.signer {
            SasSigner::Account(_) => {
                let valid = validity(self, SOURCE_VALID).await?;
                let url = self.signed(&source.key, Permission::Read, valid).await?;
                (url, call)
            }
            // Each attempt fills in its token. A signature would need a role on the whole account.
            SasSigner::Delegated(_) => {
                let call = call.header(SOURCE_AUTHORIZATION, value(""));
                (self.object(&source.key), call)
            }
        };
        let call = call.header(COPY_SOURCE, header(&url)?);
        let call = call.header(SOURCE_IF_MATCH, tag(&source.version));
        let Err(failure) = self.call(what, call.copying()).await else {
            return Ok(true);
        };
        let is_unread = matches!(failure.status, Some(401 | 403 | 501))
            || failure.code == "CannotVerifyCopySource";
        if is_unread && !failure.is_transient() {
            Ok(false)
        } else {
            Err(failure)
        }
    }

    async fn copy_block(&self, key: &str, block: &CopiedBlock<'_>) -> Result<(), Failure> {
        let (source, range) = (block.source, block.range.clone());
        let call = self.block(key, &block.id);
        let call = call.header(SOURCE_RANGE, value(&range_header(&range)));
        let what = format!("azure put block from URL {key}");
        if self.copy(what, call, source).await? {
            return Ok(());
        }
        let _memory = self.bucket.reserve_memory(range.end - range.start).await;
        let content = read::range(self, source, range).await?;
        self.put_block(key, &block.id, content).await
    }
}

fn blocks(source: &ObjectInfo) -> impl Iterator<Item = CopiedBlock<'_>> {
    let size = source.size;
    (0..size.div_ceil(BLOCK)).map(move |number| {
        let start = number * BLOCK;
        let content = format!("{} {} {start}", source.key, source.version);
        CopiedBlock {
            id: BASE64_STANDARD.encode(Sha256::digest(content)),
            source,
            range: start..size.min(start + BLOCK),
        }
    })
}
