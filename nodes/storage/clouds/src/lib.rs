//! The drivers `azure` and `gcs`: Azure Blob Storage and Google Cloud Storage as services of [`roadstead_objects`].
//!
//! [`azure`] and [`google`] have the requests of each store. They share the HTTP [`client`] and the [`fence`] for removals.

mod azure;
mod call;
mod client;
mod connect;
mod fence;
mod google;
mod start;

pub use azure::{connect_azure, connect_azure_unchecked, validate_azure};
pub use connect::CloudConnectError;
pub use google::{LoginFault, connect_gcs, connect_gcs_unchecked, validate_gcs};
pub use start::{check_deletions, check_signatures, require_fences};
