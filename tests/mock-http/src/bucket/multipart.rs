//! Multipart uploads, within the limits that Amazon documents. As at Cloudflare R2, all parts but the last must be equal.

use std::collections::BTreeMap;
use std::time::SystemTime;

use super::content::Content;
use super::{Objects, error, key_of, now, rfc3339, xml};
use crate::{Request, Response};

const MOST_PARTS: u32 = 10_000;
const SMALLEST_PART: u64 = 5 << 20;
pub(super) const LARGEST_PART: u64 = 5 << 30;

type Answer = Result<Response, Box<Response>>;

#[derive(Debug)]
pub(super) struct Upload {
    key: String,
    began: SystemTime,
    /// With their entity tags.
    parts: BTreeMap<u32, (String, Content)>,
}

impl Objects {
    pub(super) fn multipart(&mut self, key: &str, request: &Request, body: Content) -> Answer {
        let Some(id) = request.field("uploadId") else {
            return Ok(match request.method.as_str() {
                "POST" => self.create_upload(key),
                _ => self.list_uploads(&request.field("prefix").unwrap_or_default()),
            });
        };
        let upload = self.uploads.get(&id).filter(|upload| upload.key == key);
        let upload = upload.ok_or_else(|| error(404, "NoSuchUpload"))?;

        match request.method.as_str() {
            "PUT" => self.add_part(&id, request, body),
            "POST" => {
                let content = upload.joined(&request.text())?;
                self.uploads.remove(&id);
                let etag = self.put(key, content);
                Ok(xml(
                    "CompleteMultipartUploadResult",
                    &format!("<ETag>{etag}</ETag>"),
                ))
            }
            "DELETE" => {
                self.uploads.remove(&id);
                Ok(Response::new(204))
            }
            _ => Ok(upload.list_parts(request)),
        }
    }

    fn create_upload(&mut self, key: &str) -> Response {
        self.begun_uploads += 1;
        let id = self.begun_uploads.to_string();
        let upload = Upload {
            key: key.to_owned(),
            began: now(),
            parts: BTreeMap::new(),
        };
        self.uploads.insert(id.clone(), upload);
        xml(
            "InitiateMultipartUploadResult",
            &format!("<Key>{key}</Key><UploadId>{id}</UploadId>"),
        )
    }

    fn list_uploads(&self, prefix: &str) -> Response {
        let uploads = self
            .uploads
            .iter()
            .filter(|(_, upload)| upload.key.starts_with(prefix));
        let entries = uploads.map(|(id, Upload { key, began, .. })| {
            let began = rfc3339(*began);
            format!("<Upload><Key>{key}</Key><UploadId>{id}</UploadId><Initiated>{began}</Initiated></Upload>")
        });
        let entries = Vec::from_iter(entries).concat();
        xml(
            "ListMultipartUploadsResult",
            &(entries + "<IsTruncated>false</IsTruncated>"),
        )
    }

    fn add_part(&mut self, id: &str, request: &Request, body: Content) -> Answer {
        let number = request
            .field("partNumber")
            .and_then(|number| number.parse().ok());
        let number = number.filter(|number| (1..=MOST_PARTS).contains(number));
        let number = number.ok_or_else(|| error(400, "InvalidArgument"))?;

        let source = request.header("x-amz-copy-source");
        let content = match source {
            None => body,
            Some(source) => self.copied_part(source, request)?,
        };
        if content.length() > LARGEST_PART {
            return Err(error(400, "EntityTooLarge").into());
        }

        let etag = content.etag("");
        let response = match source {
            None => Response::new(200).header("ETag", &etag),
            Some(_) => xml("CopyPartResult", &format!("<ETag>{etag}</ETag>")),
        };
        if let Some(upload) = self.uploads.get_mut(id) {
            upload.parts.insert(number, (etag, content));
        }
        Ok(response)
    }

    fn copied_part(&self, source: &str, request: &Request) -> Result<Content, Box<Response>> {
        let source = self.by_key.get(&key_of(source));
        let source = source.ok_or_else(|| error(404, "NoSuchKey"))?;
        if request
            .header("x-amz-copy-source-if-match")
            .is_some_and(|etag| etag != source.etag)
        {
            return Err(error(412, "PreconditionFailed").into());
        }

        // Amazon copies a range only of an object above 5 MB.
        let range = request.header("x-amz-copy-source-range");
        if range.is_some() && source.content.length() <= 5_000_000 {
            return Err(error(400, "InvalidRequest").into());
        }
        Ok(source.content.slice(range))
    }
}

impl Upload {
    /// The object that a completion with this body makes.
    fn joined(&self, completion: &str) -> Result<Content, Box<Response>> {
        let mut parts = Vec::new();
        let mut previous = 0;
        for named in completion.split("<Part>").skip(1) {
            let number = named
                .split_once("<PartNumber>")
                .and_then(|(_, rest)| rest.split('<').next()?.parse().ok());
            let number = number.filter(|number| *number > previous);
            previous = number.ok_or_else(|| error(400, "InvalidPartOrder"))?;

            let part = self
                .parts
                .get(&previous)
                .filter(|(etag, _)| named.contains(etag.trim_matches('"')));
            parts.push(&part.ok_or_else(|| error(400, "InvalidPart"))?.1);
        }

        let (last, others) = parts
            .split_last()
            .ok_or_else(|| error(400, "MalformedXML"))?;
        if others.iter().any(|part| part.length() < SMALLEST_PART) {
            return Err(error(400, "EntityTooSmall").into());
        }
        if others
            .iter()
            .any(|part| part.length() != parts[0].length() || part.length() < last.length())
        {
            return Err(error(400, "InvalidPart").into());
        }
        Ok(Content::joined(&parts))
    }

    fn list_parts(&self, request: &Request) -> Response {
        let after = request
            .field("part-number-marker")
            .and_then(|marker| marker.parse().ok());
        let mut parts = self.parts.range(after.unwrap_or(0_u32) + 1..);

        let mut last = 0;
        let entries = parts.by_ref().take(1000).map(|(number, (etag, content))| {
            last = *number;
            let size = content.length();
            format!("<Part><PartNumber>{number}</PartNumber><ETag>{etag}</ETag><Size>{size}</Size></Part>")
        });
        let entries = Vec::from_iter(entries).concat();

        let has_more = parts.next().is_some();
        let end = format!(
            "<NextPartNumberMarker>{last}</NextPartNumberMarker><IsTruncated>{has_more}</IsTruncated>"
        );
        xml("ListPartsResult", &(entries + &end))
    }
}
