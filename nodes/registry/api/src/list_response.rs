//! Responses with lists of tags, repositories or referrers, which can be long and are made as a whole before they are
//! sent.

use axum::body::Body;
use http::{Response, header};
use roadstead_content::{MemoryBudget, RegistryError, SMALL};
use serde::Serialize;

use crate::error::HandlerResult;
use crate::responses::{json_line, set};

/// KiB of long lists that are being sent.
const SENT_AT_ONCE: u32 = 16 * 1024;

/// Bounds the memory of lists that are being sent.
#[derive(Debug)]
pub(crate) struct ListResponses(MemoryBudget);

impl ListResponses {
    pub(crate) fn new() -> Self {
        Self(MemoryBudget::of_kib(SENT_AT_ONCE))
    }

    /// 200 with a JSON document.
    pub(crate) fn json(
        &self,
        document: &impl Serialize,
        media_type: &'static str,
    ) -> HandlerResult {
        let mut response = Response::new(self.body(json_line(document))?);
        set(&mut response, header::CONTENT_TYPE, media_type);
        Ok(response)
    }

    /// A body. A long one counts against the budget until its client has read it.
    pub(crate) fn body(&self, mut bytes: Vec<u8>) -> Result<Body, RegistryError> {
        if bytes.len() <= SMALL {
            return Ok(Body::from(bytes));
        }
        bytes.shrink_to_fit();
        let permitted = self.0.hold(bytes);
        let permitted =
            permitted.ok_or(RegistryError::Busy("too many long lists are being sent"))?;
        Ok(Body::from(permitted))
    }
}
