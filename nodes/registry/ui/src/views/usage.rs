//! Quotas and the largest repositories.

use askama::Template;
use roadstead_content::QuotaStatus;
use roadstead_oci::Name;

use crate::frame::Frame;

#[derive(Debug)]
pub struct UsageRow {
    pub name: Name,
    pub bytes: u64,
    pub tags: usize,
    pub manifests: usize,
}

#[derive(Debug, Template)]
#[template(path = "usage.html")]
pub struct UsageView<'a> {
    pub frame: &'a Frame,
    /// `None` until the registry has counted it.
    pub total: Option<u64>,
    pub quotas: Vec<QuotaStatus>,
    pub largest: Vec<UsageRow>,
}
