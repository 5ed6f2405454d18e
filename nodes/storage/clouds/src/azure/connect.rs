//! Connects to a container: the login, and the names of its images.

use std::sync::Arc;
use std::time::Duration;

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use object_store::StaticCredentialProvider;
use object_store::azure::{
    AzureAccessKey, AzureCredential, AzureCredentialProvider, MicrosoftAzureBuilder,
    authority_hosts,
};
use roadstead_config::{AzureCredentials, AzureSettings, AzureVariables};
use roadstead_http_client::TlsTrust;
use roadstead_objects::{Bucket, Failure, ObjectDriver, ObjectKeys, ServiceProfile};
use roadstead_storage_driver::StorePath;
use tokio::sync::Mutex;

use super::AzureService;
use super::sas::SasSigner;
use crate::client::{CredentialsClient, StoreClient, StoreClientOptions, credentials_retries};
use crate::connect::{CloudConnectError, has_objects, unanswered};

const PROFILE: ServiceProfile = ServiceProfile {
    name: "azure",
    signing_role: "the role Storage Blob Delegator on the storage account",
    part_size: 10 << 20,
    most_parts: 50_000,
    needs_parts_in_order: false,
    // Each source ends with a short block. The full ones of the largest layer, 32,768, must fit beside these.
    most_sources: 16_000,
    has_strict_conditions: true,
    reports_missing_deletes: true,
    versions_are_checksums: false,
    largest_conditional_copy: 0,
};

/// In the reference, `retry_delay` governs only the wait for a copy. So a configuration that was copied from it may have a
/// delay that no request has time for.
const LONGEST_FIRST_DELAY: Duration = Duration::from_secs(5);

/// The domains of sovereign clouds, and their Microsoft Entra ID.
const AUTHORITIES: [(&str, &str); 2] = [
    (".core.chinacloudapi.cn", authority_hosts::AZURE_CHINA),
    (".core.usgovcloudapi.net", authority_hosts::AZURE_GOVERNMENT),
];

/// The driver for a container. Lists it, to find out under which names it has images. An error names the setting that is most
/// likely wrong.
pub async fn connect_azure(
    settings: &AzureSettings,
    variables: &AzureVariables,
) -> Result<ObjectDriver, CloudConnectError> {
    validate_azure(settings)?;
    let mut service = connect(settings, variables)?;
    service.bucket.keys = keys(&service, &settings.root).await?;
    Ok(ObjectDriver::new(Arc::new(service)))
}

/// The same without a request. `key_prefix` is the root directory of an earlier driver's keys.
pub fn connect_azure_unchecked(
    settings: &AzureSettings,
    variables: &AzureVariables,
    key_prefix: &str,
) -> Result<ObjectDriver, CloudConnectError> {
    let mut service = connect(settings, variables)?;
    service.bucket.keys = match key_prefix {
        "/" => ObjectKeys::with_leading_slash(),
        _ => ObjectKeys::new(&settings.root),
    };
    Ok(ObjectDriver::new(Arc::new(service)))
}

/// Fails for settings with which no container can be used. Sends no request.
pub fn validate_azure(settings: &AzureSettings) -> Result<(), CloudConnectError> {
    if let AzureCredentials::SharedKey(key) = &settings.credentials {
        account_key(key.expose().trim())?;
    }
    if super::is_altered(&settings.root) {
        return Err(CloudConnectError::AzureRoot);
    }
    Ok(())
}

fn account_key(text: &str) -> Result<Vec<u8>, CloudConnectError> {
    let bytes = BASE64_STANDARD.decode(text).ok();
    let bytes = bytes.filter(|bytes| !bytes.is_empty());
    bytes.ok_or(CloudConnectError::AccountKey)
}

fn connect(
    settings: &AzureSettings,
    variables: &AzureVariables,
) -> Result<AzureService, CloudConnectError> {
    let trust = if settings.skip_verify {
        TlsTrust::unverified()
    } else {
        let trust = TlsTrust::system();
        if settings.service_url.starts_with("https") {
            trust.load().map_err(|source| CloudConnectError::Trust {
                section: "storage.azure",
                source,
            })?;
        }
        trust
    };
    let options = StoreClientOptions {
        user_agent: None,
        retries: settings.retries,
        delay: settings.retry_delay.min(LONGEST_FIRST_DELAY),
        at_once: usize::MAX,
    };
    let client = StoreClient::new(trust, options);
    let (credentials, signer) = match &settings.credentials {
        AzureCredentials::SharedKey(key) => {
            let key = key.expose().trim();
            let bytes = account_key(key)?;
            let key =
                AzureAccessKey::try_new(key).map_err(|_no_base64| CloudConnectError::AccountKey)?;
            let key = StaticCredentialProvider::new(AzureCredential::AccessKey(key));
            let key: AzureCredentialProvider = Arc::new(key);
            (key, SasSigner::Account(bytes))
        }
        login => {
            let tokens = tokens(settings, login, variables, client.for_credentials());
            let tokens = tokens.map_err(|source| CloudConnectError::Credentials {
                section: "storage.azure",
                source,
            })?;
            (tokens, SasSigner::Delegated(Mutex::default()))
        }
    };
    Ok(AzureService {
        bucket: Bucket::new(PROFILE, ObjectKeys::new(&settings.root)),
        client,
        account: settings.account.clone(),
        container: settings.container.clone(),
        url: settings.service_url.clone(),
        credentials,
        signer,
    })
}

/// Tokens of Microsoft Entra ID. The order of the default ones is that of Azure's libraries.
fn tokens(
    settings: &AzureSettings,
    login: &AzureCredentials,
    variables: &AzureVariables,
    client: CredentialsClient,
) -> object_store::Result<AzureCredentialProvider> {
    let mut builder = MicrosoftAzureBuilder::new()
        .with_account(&settings.account)
        .with_container_name(&settings.container)
        .with_http_connector(client)
        .with_retry(credentials_retries());
    let authority = variables.authority.as_deref();
    if let Some(authority) = authority.or_else(|| sovereign_authority(&settings.service_url)) {
        builder = builder.with_authority_host(authority.trim_end_matches('/'));
    }
    let AzureVariables {
        client_id,
        tenant_id,
        client_secret,
        token_file,
        ..
    } = variables;
    builder = match (login, client_id, tenant_id) {
        (
            AzureCredentials::ClientSecret {
                client_id,
                tenant_id,
                secret,
            },
            ..,
        ) => builder
            .with_client_secret_authorization(client_id, secret.expose().trim(), tenant_id)
            .with_credential_type("client_secret"),
        (_, Some(client_id), Some(tenant_id)) if client_secret.is_some() => {
            let secret = client_secret.as_ref().map_or("", |secret| secret.expose());
            builder
                .with_client_secret_authorization(client_id, secret, tenant_id)
                .with_credential_type("client_secret")
        }
        (_, Some(client_id), Some(tenant_id)) if token_file.is_some() => builder
            .with_client_id(client_id)
            .with_tenant_id(tenant_id)
            .with_federated_token_file(token_file.as_deref().unwrap_or_default())
            .with_credential_type("workload_identity"),
        (_, client_id, _) => {
            if let Some(client_id) = client_id {
                builder = builder.with_client_id(client_id);
            }
            if let Some(endpoint) = &variables.identity_endpoint {
                builder = builder.with_msi_endpoint(endpoint);
            }
            builder.with_credential_type("managed_identity")
        }
    };
    Ok(Arc::clone(builder.build()?.credentials()))
}

fn sovereign_authority(service_url: &str) -> Option<&'static str> {
    let url: http::Uri = service_url.parse().ok()?;
    let host = url.host()?;
    let known = AUTHORITIES
        .iter()
        .find(|(domain, _)| host.ends_with(domain));
    known.map(|(_, authority)| *authority)
}

/// The names of objects. Release 2 of the reference began them with a slash, and release 3 does not find them. A container
/// keeps its names.
async fn keys(service: &AzureService, root: &str) -> Result<ObjectKeys, CloudConnectError> {
    let keys = ObjectKeys::new(root);
    let docker = format!("{}docker/", keys.directory(&StorePath::root()));
    let has_images = has_objects(service, &docker, explain).await?;
    if (has_images && !root.is_empty()) || !has_objects(service, "/docker/", explain).await? {
        return Ok(keys);
    }
    let what = match (has_images, root) {
        (false, "") => return Ok(ObjectKeys::with_leading_slash()),
        (true, _) => "there are newer ones under docker: serving only those",
        (false, _) => "that release ignored rootdirectory: remove the setting to serve them",
    };
    tracing::warn!(
        "the container has images of release 2 of the CNCF registry under /docker, and {what}"
    );
    Ok(keys)
}

/// The setting that a failed listing at the start is most likely due to, and its mistake.
fn explain(failure: &Failure) -> (&'static str, &'static str) {
    match (failure.code.as_str(), failure.status) {
        (_, None) if failure.message.contains("no credentials") => {
            ("credentials", unanswered(failure))
        }
        (_, None) => ("serviceurl", unanswered(failure)),
        ("ContainerNotFound" | "InvalidResourceName", _) => (
            "container",
            "there is no such container in this account: create it, or correct the name",
        ),
        (code, _)
            if code.starts_with("Authentication") || failure.message.contains("authenticate") =>
        {
            (
                "accountkey",
                "the store does not accept the login: its key is another, or this machine's clock is wrong",
            )
        }
        ("AuthorizationFailure", _) => (
            "accountname",
            "the account's firewall does not let this machine in",
        ),
        ("KeyBasedAuthenticationNotPermitted", _) => (
            "accountkey",
            "the account accepts no keys: write credentials.type: default_credentials",
        ),
        ("AccountIsDisabled", _) => (
            "accountname",
            "the account is disabled: check it and its subscription",
        ),
        (code, _) if !code.is_empty() && failure.lacks_permission() => (
            "credentials",
            "the login may not list the container: it needs the role Storage Blob Data Contributor",
        ),
        _ => ("container", "the container cannot be listed"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_account_of_a_sovereign_cloud_logs_in_there() {
        let of = |realm: &str| sovereign_authority(&format!("https://a.blob.{realm}"));
        let china = "https://login.chinacloudapi.cn";
        assert_eq!(of("core.chinacloudapi.cn"), Some(china));
        let government = "https://login.microsoftonline.us";
        assert_eq!(of("core.usgovcloudapi.net:443"), Some(government));
        assert_eq!(of("core.windows.net"), None);
    }

    #[test]
    fn only_a_missing_permission_is_blamed_on_a_role() {
        let names_role = |code| {
            explain(&Failure::refused("list", 403, code, ""))
                .1
                .contains("role")
        };
        assert!(names_role("AuthorizationPermissionMismatch"));
        for code in ["AccountIsDisabled", "InsufficientAccountPermissions", ""] {
            assert!(!names_role(code), "{code}");
        }
    }
}
