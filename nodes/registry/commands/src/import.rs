//! `roadstead import`.

use std::ops::Range;

use roadstead_oci::Digest;
use serde::{Deserialize, Serialize};

/// The command for the registry.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ImportBatch {
    pub staging_key: String,
    /// The place of the list of images in the file.
    pub list: Range<u64>,
    pub overwrite: bool,
}

/// The registry's answer for one image.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ImageReply {
    /// Its position in the list.
    pub image: usize,
    pub status: ImageStatus,
    /// It failed since the registry lacks a part, or no longer has it.
    pub lacks_part: bool,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum ImageStatus {
    Exported,
    /// The image, its tag or an attachment is new.
    Imported,
    /// The tag had this other image.
    Replaced(Digest),
    Unchanged,
    /// With cause and remedy.
    Failed(String),
}
