//! Connects to a bucket: the login, and the address.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use http::HeaderValue;
use object_store::StaticCredentialProvider;
use object_store::gcp::{GcpCredentialProvider, GcpSigningCredential, GoogleCloudStorageBuilder};
use parking_lot::Mutex;
use roadstead_config::{GcsCredentials, GcsSettings, GoogleVariables, Secret};
use roadstead_http_client::TlsTrust;
use roadstead_objects::{Bucket, Failure, ObjectDriver, ObjectKeys, ServiceProfile};
use roadstead_storage_driver::StorePath;

use super::federation::{FederatedLogin, TokenGrant};
use super::login::{FileLogin, LoginFile, account_key};
use super::{GoogleService, LoginRights};
use crate::client::{StoreClient, StoreClientOptions, credentials_retries};
use crate::connect::{CloudConnectError, has_objects, unanswered};

const URL: &str = "https://storage.googleapis.com";
/// Retries of a request, and the delay before the first: about five seconds in all.
const RETRIES: u32 = 5;
const DELAY: Duration = Duration::from_millis(250);

/// The driver for a bucket. Lists it; an error names the setting that is most likely wrong.
pub async fn connect_gcs(
    settings: &GcsSettings,
    variables: &GoogleVariables,
) -> Result<ObjectDriver, CloudConnectError> {
    let service = connect(settings, variables)?;
    let root = service.bucket.keys.directory(&StorePath::root());
    has_objects(&service, &root, explain).await?;
    Ok(ObjectDriver::new(Arc::new(service)))
}

/// The same without a request.
pub fn connect_gcs_unchecked(
    settings: &GcsSettings,
    variables: &GoogleVariables,
) -> Result<ObjectDriver, CloudConnectError> {
    Ok(ObjectDriver::new(Arc::new(connect(settings, variables)?)))
}

fn bucket(settings: &GcsSettings) -> Bucket {
    let profile = ServiceProfile {
        name: "gcs",
        signing_role: "its service account the role Service Account Token Creator on itself",
        part_size: usize::try_from(settings.chunk).unwrap_or(usize::MAX),
        most_parts: u32::MAX,
        needs_parts_in_order: true,
        // The limit of a composition.
        most_sources: 32,
        has_strict_conditions: true,
        reports_missing_deletes: true,
        versions_are_checksums: false,
        largest_conditional_copy: 0,
    };
    Bucket::new(profile, ObjectKeys::new(&settings.root))
}

fn connect(
    settings: &GcsSettings,
    variables: &GoogleVariables,
) -> Result<GoogleService, CloudConnectError> {
    let emulator = variables.emulator.as_deref().map(|address| {
        let (scheme, host) = address.split_once("://").unwrap_or(("http", address));
        let host = host.split('/').next().unwrap_or_default();
        format!("{scheme}://{host}")
    });
    let is_emulator = emulator.is_some();
    let url = emulator.unwrap_or_else(|| URL.to_owned());
    let trust = TlsTrust::system();
    if url.starts_with("https") {
        trust.load().map_err(|source| CloudConnectError::Trust {
            section: "storage.gcs",
            source,
        })?;
    }
    let agent = settings.user_agent.as_deref().map(HeaderValue::from_str);
    let agent = agent.transpose();
    let options = StoreClientOptions {
        user_agent: agent.map_err(|_invalid| CloudConnectError::UserAgent)?,
        retries: RETRIES,
        delay: DELAY,
        at_once: settings.at_once,
    };
    let client = StoreClient::new(trust, options);
    let login = |source| CloudConnectError::Credentials {
        section: "storage.gcs",
        source,
    };
    let account = GoogleCloudStorageBuilder::new()
        .with_bucket_name(&settings.bucket)
        .with_base_url(&url)
        .with_http_connector(client.for_credentials())
        .with_retry(credentials_retries());
    let found = find_login(&settings.credentials, variables)?;
    let (account, rights) = match found {
        // An emulator wants no token.
        None | Some(FileLogin::User(..)) if is_emulator => (account, LoginRights::Anonymous),
        None => (account, LoginRights::SignedByGoogle),
        Some(found) => log_in(account, found, &client).map_err(login)?,
    };
    Ok(GoogleService {
        bucket: bucket(settings),
        client,
        url,
        name: settings.bucket.clone(),
        account: account.build().map_err(login)?,
        rights,
        checksums: Mutex::default(),
    })
}

fn log_in(
    account: GoogleCloudStorageBuilder,
    login: FileLogin,
    client: &StoreClient,
) -> object_store::Result<(GoogleCloudStorageBuilder, LoginRights)> {
    let mut for_signatures = client.for_credentials();
    let (rights, email) = match &login {
        FileLogin::Key(key) => {
            return Ok((account.with_service_account_key(key), LoginRights::OwnKey));
        }
        FileLogin::User(_, file) => {
            return Ok((
                account.with_application_credentials(file),
                LoginRights::SignedByGoogle,
            ));
        }
        // Only a service account can sign.
        FileLogin::External(_) => (LoginRights::Unsigned, String::new()),
        FileLogin::Impersonated(_, target) => {
            for_signatures.google_iam = target.origin();
            (LoginRights::SignedByGoogle, target.email().to_owned())
        }
    };
    let signing = GcpSigningCredential {
        email,
        private_key: None,
    };
    let tokens = tokens(&account, login, client)?;
    let account = account
        .with_http_connector(for_signatures)
        .with_credentials(tokens)
        .with_signing_credentials(Arc::new(StaticCredentialProvider::new(signing)));
    Ok((account, rights))
}

fn tokens(
    account: &GoogleCloudStorageBuilder,
    login: FileLogin,
    client: &StoreClient,
) -> object_store::Result<GcpCredentialProvider> {
    let grant = match login {
        FileLogin::Key(key) => {
            let account = account.clone().with_service_account_key(key).build()?;
            return Ok(Arc::clone(account.credentials()));
        }
        FileLogin::External(external) => TokenGrant::External(external),
        FileLogin::User(user, _) => TokenGrant::User(user),
        FileLogin::Impersonated(source, target) => {
            TokenGrant::Impersonated(tokens(account, *source, client)?, target)
        }
    };
    Ok(Arc::new(FederatedLogin::new(
        grant,
        client.for_credentials(),
    )))
}

/// Fails for an unusable key in the settings. Reads no file.
pub fn validate_gcs(settings: &GcsSettings) -> Result<(), CloudConnectError> {
    if matches!(settings.credentials, GcsCredentials::Key(_)) {
        find_login(&settings.credentials, &GoogleVariables::default())?;
    }
    Ok(())
}

/// The login that the configuration or the environment names, or that of `gcloud`. Without one, the library asks the machine.
fn find_login(
    credentials: &GcsCredentials,
    variables: &GoogleVariables,
) -> Result<Option<FileLogin>, CloudConnectError> {
    let (setting, path) = match (credentials, &variables.credentials) {
        (GcsCredentials::KeyFile(path), _) => ("storage.gcs.keyfile", path.as_path()),
        (GcsCredentials::Key(key), _) => {
            let key = account_key(|name| key.get(name).map(Secret::expose));
            let key = key.map_err(|fault| CloudConnectError::Login {
                location: "storage.gcs.credentials:".to_owned(),
                fault,
            })?;
            return Ok(Some(FileLogin::Key(key)));
        }
        (GcsCredentials::Default, Some(path)) if roadstead_config::is_file_content(path) => {
            return Err(CloudConnectError::KeyAsPath);
        }
        (GcsCredentials::Default, Some(path)) => {
            ("GOOGLE_APPLICATION_CREDENTIALS", Path::new(path))
        }
        (GcsCredentials::Default, None) => match &variables.gcloud_login {
            Some(path) if path.is_file() => ("the login of gcloud", path.as_path()),
            _ => return Ok(None),
        },
    };
    LoginFile::read(setting, path)?.login().map(Some)
}

/// The setting that a failed listing at the start is most likely due to, and its mistake.
fn explain(failure: &Failure) -> (&'static str, &'static str) {
    match failure.status {
        None if failure.message.contains("no credentials") => ("credentials", unanswered(failure)),
        None => ("bucket", unanswered(failure)),
        Some(401) => (
            "credentials",
            "the store does not accept the login: its key was deleted, or this machine's clock is wrong",
        ),
        Some(403) if !failure.code.is_empty() && failure.lacks_permission() => (
            "credentials",
            "the login may not list the bucket: it needs the role Storage Object User",
        ),
        Some(404) => ("bucket", "there is no such bucket"),
        _ => ("bucket", "the bucket cannot be listed"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_missing_permission_is_blamed_on_a_role() {
        let names_role = |code, message| {
            explain(&Failure::refused("list", 403, code, message))
                .1
                .contains("role")
        };
        assert!(names_role(
            "forbidden",
            "a@b does not have storage.objects.list access"
        ));
        assert!(!names_role("forbidden", "The billing account is closed"));
        for code in ["UserProjectAccountProblem", "SecurityPolicyViolated", ""] {
            assert!(!names_role(code, ""), "{code}");
        }
    }

    #[test]
    fn a_key_in_the_variable_for_its_path_is_not_shown() {
        let variables = GoogleVariables {
            credentials: Some(r#"{"private_key": "hunter2"}"#.to_owned()),
            ..GoogleVariables::default()
        };
        let found = find_login(&GcsCredentials::Default, &variables);
        assert!(matches!(found, Err(CloudConnectError::KeyAsPath)));
    }
}
