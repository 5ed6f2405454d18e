//! Errors that prevent the start of the driver.

use roadstead_http_client::NoSystemCertificates;
use roadstead_pem::FileError;

use crate::failure::Failure;
use crate::google::LoginFault;
use crate::service::{ObjectListing, ObjectService};

/// Errors that prevent the start of the driver.
#[derive(Debug, thiserror::Error)]
pub enum CloudConnectError {
    /// The store's certificate cannot be verified.
    #[error("{section}: {source}")]
    Trust {
        /// The driver's.
        section: &'static str,
        /// The reason.
        source: NoSystemCertificates,
    },
    /// The configured key is not one.
    #[error("storage.azure.accountkey: is not the key of a storage account, which is Base64")]
    AccountKey,
    /// Azure would store the objects under another root directory.
    #[error(
        "storage.azure.rootdirectory: Azure drops the dots at the end of each part of a name: write the directory without them"
    )]
    AzureRoot,
    /// The configured `User-Agent` is not valid in an HTTP header.
    #[error("storage.gcs.useragent: is not a header's value")]
    UserAgent,
    /// The file with the login cannot be read.
    #[error("{setting}: {source}")]
    File {
        /// The setting or variable that names it.
        setting: &'static str,
        /// The reason.
        source: FileError,
    },
    /// The login is not one.
    #[error("{place} {fault}")]
    Login {
        /// The setting, and the file that it names.
        place: String,
        /// The reason.
        fault: LoginFault,
    },
    /// The login cannot be used.
    #[error("{section}.credentials: {source}")]
    Credentials {
        /// The driver's.
        section: &'static str,
        /// The reason.
        source: object_store::Error,
    },
    /// The login cannot sign requests.
    #[error(
        "storage.{driver}.credentials: the nodes of a cluster sign their requests, and this login cannot ({said})"
    )]
    Unsigned {
        /// The driver.
        driver: &'static str,
        /// The error.
        said: String,
    },
    /// The bucket or container cannot be used.
    #[error("storage.{driver}.{setting}: {reason} ({said})")]
    Bucket {
        /// The driver.
        driver: &'static str,
        /// The setting that is most likely wrong.
        setting: &'static str,
        /// Its mistake.
        reason: &'static str,
        /// The error of the store, or of the connection.
        said: String,
    },
}

/// Whether there are objects with this prefix. An error names the setting that is most likely wrong.
pub(crate) async fn has_objects(
    service: &dyn ObjectService,
    prefix: &str,
) -> Result<bool, CloudConnectError> {
    let listing = ObjectListing {
        prefix: prefix.to_owned(),
        page: Some(1),
        ..ObjectListing::default()
    };
    let listed = service.list(&listing, None).await;
    let page = listed.map_err(|failure| {
        let (setting, reason) = service.explain(&failure);
        CloudConnectError::Bucket {
            driver: service.name(),
            setting,
            reason,
            said: failure.other().to_string(),
        }
    })?;
    Ok(!page.objects.is_empty())
}

/// Known causes of unanswered requests: a word of the error, and the reason.
const CAUSES: [(&str, &str); 4] = [
    (
        "no credentials",
        "no login to the store: neither the configuration nor the environment nor this machine has a valid one",
    ),
    (
        "InvalidContentType",
        "the store speaks plain HTTP: write http:// before its address",
    ),
    (
        "UnknownIssuer",
        "the store's certificate is signed by an authority that this machine does not know",
    ),
    (
        "not valid for name",
        "the store's certificate is for another name than the one in its address",
    ),
];

/// Why no answer came.
pub(crate) fn unanswered(failure: &Failure) -> &'static str {
    let known = CAUSES.iter().find(|(word, _)| failure.mentions(word));
    known.map_or("the store cannot be reached", |(_, reason)| *reason)
}
