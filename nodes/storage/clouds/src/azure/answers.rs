//! The answers of Azure Blob Storage: headers and XML.

use std::time::SystemTime;

use http::header::{ETAG, LAST_MODIFIED};
use roadstead_objects::{Failure, ListPage, ObjectInfo};
use serde::Deserialize;

use crate::client::{Answer, decode_md5};

/// An entity tag without quotes: headers have them, and listings do not.
pub(super) fn version(answer: &Answer) -> Result<String, Failure> {
    let tag = answer.required(ETAG.as_str())?;
    Ok(tag.trim_matches('"').to_owned())
}

pub(super) fn head(key: &str, answer: &Answer) -> Result<ObjectInfo, Failure> {
    Ok(ObjectInfo {
        key: key.to_owned(),
        size: answer.length()?,
        version: version(answer)?,
        modified: answer.header(LAST_MODIFIED.as_str()).and_then(date),
        md5: None,
    })
}

fn date(text: &str) -> Option<SystemTime> {
    httpdate::parse_http_date(text).ok()
}

/// `List Blobs`.
#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Enumeration {
    blobs: ListedBlobs,
    #[serde(default)]
    next_marker: String,
}

#[derive(Deserialize)]
struct ListedBlobs {
    #[serde(rename = "$value", default)]
    entries: Vec<BlobListEntry>,
}

#[derive(Deserialize)]
enum BlobListEntry {
    Blob(Blob),
    BlobPrefix(BlobPrefix),
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct BlobPrefix {
    name: String,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Blob {
    name: String,
    properties: Properties,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Properties {
    #[serde(rename = "Last-Modified", default)]
    last_modified: String,
    etag: String,
    #[serde(rename = "Content-Length")]
    content_length: u64,
    #[serde(rename = "Content-MD5", default)]
    content_md5: Option<String>,
}

pub(super) fn page(what: &str, xml: &[u8]) -> Result<ListPage, Failure> {
    let listed: Enumeration = quick_xml::de::from_reader(xml)
        .map_err(|error| Failure::invalid(what, format!("the listing is not valid: {error}")))?;
    let mut page = ListPage {
        next: Some(listed.next_marker).filter(|next| !next.is_empty()),
        ..ListPage::default()
    };
    for entry in listed.blobs.entries {
        match entry {
            BlobListEntry::BlobPrefix(prefix) => page.directories.push(prefix.name),
            BlobListEntry::Blob(Blob { name, properties }) => page.objects.push(ObjectInfo {
                key: name,
                size: properties.content_length,
                version: properties.etag.trim_matches('"').to_owned(),
                modified: date(&properties.last_modified),
                md5: properties.content_md5.as_deref().and_then(decode_md5),
            }),
        }
    }
    Ok(page)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_listing_has_blobs_and_prefixes_in_any_order() {
        let xml = r#"<?xml version="1.0" encoding="utf-8"?><EnumerationResults ServiceEndpoint="https://a" ContainerName="c">
            <Prefix>d/</Prefix><MaxResults>3</MaxResults><Delimiter>/</Delimiter><Blobs>
            <BlobPrefix><Name>d/a/</Name></BlobPrefix>
            <Blob><Name>d/b &amp; c</Name><Properties><Creation-Time>Tue, 01 Jan 2030 00:00:00 GMT</Creation-Time>
            <Last-Modified>Tue, 01 Jan 2030 00:00:01 GMT</Last-Modified><Etag>0x8D1</Etag>
            <Content-Length>7</Content-Length><Content-MD5>rL0Y20zC+Fzt72VPzMSk2A==</Content-MD5>
            <BlobType>BlockBlob</BlobType></Properties><OrMetadata /></Blob>
            <BlobPrefix><Name>d/c/</Name></BlobPrefix></Blobs><NextMarker>more</NextMarker></EnumerationResults>"#;
        let page = page("list", xml.as_bytes()).unwrap();
        assert_eq!(page.directories, ["d/a/", "d/c/"]);
        assert_eq!(page.next.as_deref(), Some("more"));
        let object = &page.objects[0];
        assert_eq!(object.key, "d/b & c");
        assert_eq!(object.size, 7);
        assert_eq!(object.version, "0x8D1");
        let md5 = 0xacbd_18db_4cc2_f85c_edef_654f_ccc4_a4d8_u128;
        assert_eq!(object.md5, Some(md5.to_be_bytes()));
        let modified = object.modified.unwrap();
        assert_eq!(
            modified,
            httpdate::parse_http_date("Tue, 01 Jan 2030 00:00:01 GMT").unwrap()
        );
        let empty = r"<EnumerationResults><Blobs /><NextMarker /></EnumerationResults>";
        let empty = super::page("list", empty.as_bytes()).unwrap();
        assert!(empty.objects.is_empty() && empty.next.is_none());
    }
}
