//! Quotas and the largest repositories.

use askama::Template;
use roadstead_oci::Name;

use crate::frame::Frame;

#[derive(Debug)]
pub struct QuotaRow {
    pub prefix: String,
    /// `None` until the registry has counted it.
    pub used: Option<u64>,
    pub limit: u64,
}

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
    pub quotas: Vec<QuotaRow>,
    pub largest: Vec<UsageRow>,
}
