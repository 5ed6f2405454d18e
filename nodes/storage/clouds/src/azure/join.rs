//! Publishing blobs: copies within the store.

use std::ops::Range;
use std::time::Duration;

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use http::{HeaderName, HeaderValue, Method};
use roadstead_objects::fence::validity;
use roadstead_objects::{Failure, ObjectInfo, all_unordered, read};
use sha2::{Digest as _, Sha256};

use super::sas::Permission;
use super::signed::header;
use super::{AzureService, COPY_SOURCE, SOURCE_IF_MATCH, tag};
use crate::call::Call;
use crate::client::RequestTimeout;

/// The largest object that Azure copies in one request before it answers.
const MOST_COPY: u64 = 256 << 20;
/// Bytes of a copied block. Up to 50,000 make an object: 3 TiB.
const BLOCK: u64 = 64 << 20;
/// Longer than any copy takes.
const SOURCE_VALID: Duration = Duration::from_hours(2);

/// The id of a part that is sent in order. All ids of an object have the same length.
pub(super) fn numbered(number: u32) -> String {
    BASE64_STANDARD.encode(format!("{number:08}"))
}

/// A range of a source, as a block. The id depends on the content: two nodes that publish the same blob share the blocks of a
/// name, and may send the same ones.
struct CopiedBlock<'a> {
    id: String,
    source: &'a ObjectInfo,
    url: &'a str,
    range: Range<u64>,
}

impl AzureService {
    pub(super) async fn join_sources(
        &self,
        sources: &[ObjectInfo],
        key: &str,
    ) -> Result<(), Failure> {
        let valid = validity(self, SOURCE_VALID).await?;
        let mut urls = Vec::with_capacity(sources.len());
        for source in sources {
            urls.push(self.signed(&source.key, Permission::Read, valid).await?);
        }
        if let ([source], [url]) = (sources, urls.as_slice())
            && source.size <= MOST_COPY
        {
            return self.copy(source, url, key).await;
        }
        let blocks: Vec<CopiedBlock<'_>> = sources
            .iter()
            .zip(&urls)
            .flat_map(|(source, url)| blocks(source, url))
            .collect();
        let copies = blocks.iter().map(|block| self.copy_block(key, block));
        all_unordered(copies.collect()).await?;
        let ids: Vec<String> = blocks.into_iter().map(|block| block.id).collect();
        self.put_block_list(key, &ids).await.map(drop)
    }

    async fn copy(&self, source: &ObjectInfo, url: &str, key: &str) -> Result<(), Failure> {
        let call = Call::new(Method::PUT, self.object(key));
        let call = call.header(COPY_SOURCE, header(url)?);
        let call = call.header(SOURCE_IF_MATCH, tag(&source.version));
        let sync = HeaderName::from_static("x-ms-requires-sync");
        let call = call.header(sync, HeaderValue::from_static("true"));
        let copied = self.call(format!("azure copy {key}"), RequestTimeout::Copying, call);
        copied.await.map(drop)
    }

    async fn copy_block(&self, key: &str, block: &CopiedBlock<'_>) -> Result<(), Failure> {
        let (source, range) = (block.source, block.range.clone());
        let from = (block.url, source);
        match self
            .put_block_from(key, &block.id, from, range.clone())
            .await
        {
            // Emulators read no URLs.
            Err(failure) if failure.status == Some(501) => {
                let content = read::range(self, source, range).await?;
                self.put_block(key, &block.id, content).await
            }
            copied => copied,
        }
    }
}

fn blocks<'a>(source: &'a ObjectInfo, url: &'a str) -> impl Iterator<Item = CopiedBlock<'a>> {
    let size = source.size;
    (0..size.div_ceil(BLOCK)).map(move |number| {
        let start = number * BLOCK;
        let content = format!("{} {} {start}", source.key, source.version);
        CopiedBlock {
            id: BASE64_STANDARD.encode(Sha256::digest(content)),
            source,
            url,
            range: start..size.min(start + BLOCK),
        }
    })
}
