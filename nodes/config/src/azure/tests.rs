//! `storage.azure`, key by key.

use std::time::Duration;

use super::{AzureCredentials, AzureSettings};
use crate::secret::Secret;
use crate::{Config, DriverKind};

fn read(azure: &str) -> Result<AzureSettings, Vec<String>> {
    let text = format!("version: 0.1\nstorage: {{azure: {{{azure}}}}}\n");
    let loaded = Config::load(&text, []);
    let loaded = loaded.map_err(|mistakes| {
        let lines = mistakes.to_string();
        assert!(!lines.contains("hunter2"), "{lines}");
        lines.lines().map(str::to_owned).collect::<Vec<_>>()
    })?;
    assert_eq!(loaded.warnings.len(), 0, "{:?}", loaded.warnings);
    match loaded.config.storage.driver {
        DriverKind::Azure(azure) => Ok(*azure),
        other => panic!("{other:?}"),
    }
}

fn key() -> AzureCredentials {
    AzureCredentials::SharedKey(Secret::from("hunter2".to_owned()))
}

#[test]
fn settings_of_release_2_are_enough() {
    let azure = read("accountname: a, accountkey: hunter2, container: c").unwrap();
    assert_eq!(azure, AzureSettings::new("a", "c", key()));
    assert_eq!(azure.service_url, "https://a.blob.core.windows.net");
    let china =
        read("accountname: a, accountkey: hunter2, container: c, realm: core.chinacloudapi.cn");
    assert_eq!(
        china.unwrap().service_url,
        "https://a.blob.core.chinacloudapi.cn"
    );
}

#[test]
fn settings_of_release_3_are_read() {
    let azure = read(
        "accountname: a, container: c, serviceurl: 'http://127.0.0.1:10000/a/', rootdirectory: /x/y/, \
         credentials: {type: default_credentials}, max_retries: -1, retry_delay: 2s, skipverify: true",
    );
    let expected = AzureSettings {
        service_url: "http://127.0.0.1:10000/a".to_owned(),
        root: "x/y".to_owned(),
        skip_verify: true,
        retries: 0,
        retry_delay: Duration::from_secs(2),
        ..AzureSettings::new("a", "c", AzureCredentials::Default)
    };
    assert_eq!(azure.unwrap(), expected);
    let azure = read(
        "accountname: a, container: c, credentials: {type: client_secret, clientid: i, tenantid: t, secret: hunter2}",
    );
    let login = AzureCredentials::ClientSecret {
        client_id: "i".to_owned(),
        tenant_id: "t".to_owned(),
        secret: Secret::from("hunter2".to_owned()),
    };
    assert_eq!(azure.unwrap().credentials, login);
}

#[test]
fn mistakes_are_reported_together() {
    let reported = read(
        "accountname: a, credentials: {type: client_secret, clientid: i, secret: hunter2}, \
         retry_delay: soon, serviceurl: blob, accountkey: [hunter2]",
    );
    let expected = [
        "storage.azure.accountkey (line 2): expected a single value, found a list",
        "storage.azure.container (line 2): is missing; write the name of a container that exists",
        "storage.azure.serviceurl (line 2): \"blob\" is not a URL; write for example https://registry.example",
        "storage.azure.retry_delay (line 2): \"soon\" is not a duration; write for example 90s, 1h30m, 30d or 2w",
        "storage.azure.credentials.tenantid (line 2): is missing; a login by client_secret needs it",
    ];
    assert_eq!(reported.unwrap_err(), expected);
    let reported =
        read("accountname: a, container: c, credentials: {type: shared-key, secret: hunter2}");
    let expected = "storage.azure.credentials.type (line 2): \"shared-key\" is not one of shared_key, \
                    client_secret, default_credentials; did you mean shared_key?";
    assert_eq!(reported.unwrap_err(), [expected]);
    for login in ["", ", credentials: {type: shared_key}"] {
        let reported = read(&format!("accountname: a, container: c{login}"));
        let expected = "storage.azure.accountkey (line 2): is missing; write it, or credentials.type: \
                        default_credentials for the identity of this machine";
        assert_eq!(reported.unwrap_err(), [expected]);
    }
}

#[test]
fn a_service_url_is_read_in_usual_forms() {
    let url = |url: &str| {
        let azure = read(&format!(
            "accountname: a, container: c, accountkey: hunter2, serviceurl: '{url}'"
        ));
        azure.map(|azure| azure.service_url)
    };
    for given in [
        "https://a.example",
        "https://a.example/",
        "HTTPS://a.example//",
    ] {
        assert_eq!(url(given).unwrap(), "https://a.example", "{given}");
    }
    assert_eq!(
        url("http://[::1]:10000/a/").unwrap(),
        "http://[::1]:10000/a"
    );
    let reported = url("a.blob.core.windows.net").unwrap_err();
    let expected = "storage.azure.serviceurl (line 2): \"a.blob.core.windows.net\" has no scheme; did you mean \
                    https://a.blob.core.windows.net?";
    assert_eq!(reported, [expected]);
    let reported = url("https://a.example/?sv=1&sig=hunter2").unwrap_err();
    assert!(
        reported[0].contains("(SAS) are not supported"),
        "{reported:?}"
    );
}

#[test]
fn logins_are_named_in_usual_forms() {
    let azure = read("accountname: a, container: c, credentials: {type: default}");
    assert_eq!(azure.unwrap().credentials, AzureCredentials::Default);
    let reported =
        read("accountname: a, container: c, credentials: {clientid: i, secret: hunter2}");
    let expected = "storage.azure.credentials.type (line 2): is missing; write client_secret for the login of an \
                    application";
    assert_eq!(reported.unwrap_err(), [expected]);
}

#[test]
fn each_setting_has_a_variable() {
    let variables = [
        ("REGISTRY_STORAGE", "azure"),
        ("REGISTRY_STORAGE_AZURE_ACCOUNTNAME", "a"),
        ("REGISTRY_STORAGE_AZURE_ACCOUNTKEY", "unused"),
        ("REGISTRY_STORAGE_AZURE_CONTAINER", "c"),
        ("REGISTRY_STORAGE_AZURE_REALM", "core.usgovcloudapi.net"),
        ("REGISTRY_STORAGE_AZURE_ROOTDIRECTORY", "/x"),
        ("REGISTRY_STORAGE_AZURE_CREDENTIALS_TYPE", "client_secret"),
        ("REGISTRY_STORAGE_AZURE_CREDENTIALS_CLIENTID", "i"),
        ("REGISTRY_STORAGE_AZURE_CREDENTIALS_TENANTID", "t"),
        ("REGISTRY_STORAGE_AZURE_CREDENTIALS_SECRET", "hunter2\n"),
        ("REGISTRY_STORAGE_AZURE_MAX_RETRIES", "7"),
        ("REGISTRY_STORAGE_AZURE_RETRY_DELAY", "1s"),
        ("REGISTRY_STORAGE_AZURE_SKIPVERIFY", "true"),
    ];
    let variables = variables.map(|(name, value)| (name.to_owned(), value.to_owned()));
    let text = "version: 0.1\nstorage: {filesystem: {rootdirectory: /old}}\n";
    let loaded = Config::load(text, variables).unwrap();
    assert_eq!(loaded.warnings, []);
    let login = AzureCredentials::ClientSecret {
        client_id: "i".to_owned(),
        tenant_id: "t".to_owned(),
        secret: Secret::from("hunter2".to_owned()),
    };
    let expected = AzureSettings {
        service_url: "https://a.blob.core.usgovcloudapi.net".to_owned(),
        root: "x".to_owned(),
        retries: 7,
        retry_delay: Duration::from_secs(1),
        skip_verify: true,
        ..AzureSettings::new("a", "c", login)
    };
    assert_eq!(
        loaded.config.storage.driver,
        DriverKind::Azure(Box::new(expected))
    );
}
