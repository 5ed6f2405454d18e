//! Reads `config.yml` and the `REGISTRY_*` variables into one typed [`Config`]. No other crate reads the environment.
//!
//! The text becomes a tree ([`node`]); the variables are applied to it ([`environment`]); the tree is checked against
//! the table of all keys ([`schema`]); and each section reads its settings ([`reader`]). All mistakes are reported at
//! once, each with its key, its line and a remedy.
//!
//! Other crates use the types of their sections directly: a setting is defined here and nowhere else. `DESIGN.md`
//! says how to add one.

mod access;
mod auth;
mod azure;
mod blocked;
mod checks;
mod cluster;
mod disk_cache;
mod environment;
mod findings;
mod gateway;
mod gc;
mod gcs;
mod headers;
mod health;
mod http;
mod immutable;
mod installation;
mod letsencrypt;
mod limits;
mod log;
mod middleware;
mod mirror;
mod mistake;
mod notifications;
mod oidc;
mod omitted;
mod patterns;
mod policy;
mod quota;
mod reader;
mod redis;
mod replication;
mod retention;
mod s3;
mod schema;
mod secret;
mod storage;
mod suspect;
mod tls;
mod trusted_proxies;
mod ui;
mod validation;
mod verify;
mod written;
mod yaml;

use std::path::PathBuf;

use yaml::{address, node, pasted, scalar, suggest, url};

pub use access::{
    AccessAction, AccessRule, AccessSettings, IdentityRule, ROBOT_PREFIX, is_token_name,
};
pub use address::{HostPort, HostPortError, ListenAddr};
pub use auth::{AuthSettings, Jwks, TokenSettings};
pub use azure::{AzureCredentials, AzureSettings};
pub use blocked::BlockedDigests;
pub use cluster::{
    ClusterCredentials, ClusterMachines, ClusterSettings, ClusterTls, MetadataMember,
};
pub use disk_cache::DiskCacheSettings;
pub use environment::{
    AzureVariables, GoogleVariables, PATH_VARIABLE, ProxyVariables, RemoteVariables,
    SHORT_TIMES_VARIABLE, SystemdVariables, TraceCollector, account_name, aws_ca_bundle,
    azure_variables, data_directories, google_variables, proxy_variables, registry_variables,
    remote_variables, state_directories, systemd_variables, trace_collector, wants_short_times,
};
pub use gateway::{
    ExpectedStatus, GatewayHealth, GatewayLimits, GatewayRetries, GatewaySettings, GatewayTimeouts,
    GatewayUpstream, ProxyProtocol, ProxyProtocolVersion, UpstreamTls,
};
pub use gc::GcSettings;
pub use gcs::{GcsCredentials, GcsSettings};
pub use health::{CheckSchedule, FileCheck, HealthSettings, HttpCheck, TcpCheck};
pub use http::{DebugServer, HttpSettings, PreviousHttpSecret};
pub use immutable::ImmutableRule;
pub use installation::{MARK_OF_IMAGE, PACKAGE_CONFIG, ProgramName, RELEASE_2_CONFIG};
pub use letsencrypt::{Challenge, ExternalAccount, LetsEncryptSettings};
pub use limits::{ClientLimits, RequestLimits};
pub use log::{HookLevel, LogFormat, LogLevel, LogSettings, MailHook};
pub use middleware::{
    CloudFrontSettings, IpRangeSettings, RedirectSettings, RedirectTarget, UrlRewrite,
};
pub use mirror::{AnonymousPulls, MirrorCredentials, MirrorSettings};
pub use mistake::{Mistake, Mistakes, ValueOrigin, Warning, without_password};
pub use node::MAX_BYTES;
pub use notifications::{Endpoint, EventAction, NotificationSettings};
pub use oidc::{IssuerConnection, OIDC_PREFIX, OidcClientAuth, OidcSettings};
pub use omitted::OmittedSettings;
pub use patterns::as_expressions;
pub use quota::{QuotaRules, QuotaSettings};
pub use redis::{
    RedisCredentials, RedisIdentity, RedisServers, RedisSettings, RedisTimeouts, RedisTls,
};
pub use replication::{Deletions, PeerSettings, PullRule, ReplicationSettings};
pub use retention::{HistorySettings, KeepSettings, RetentionRule, RetentionSettings};
pub use s3::{S3Credentials, S3Encryption, S3Parts, S3Settings, S3Variants};
pub use scalar::parse_period;
pub use schema::{Sensitivity, Setting, is_file_content, settings};
pub use secret::{Secret, SecretSource};
pub use storage::{CacheKind, DriverKind, StorageSettings, UploadPurging};
pub use suspect::{SuspectSetting, SuspectSettings};
pub use tls::{
    CertificateFiles, CertificateSource, ClientAuth, ClientCertificates, TlsSettings, TlsVersion,
};
pub use trusted_proxies::{ProbeMode, ProbeSettings, TrustedProxies};
pub use ui::UiSettings;
pub use url::HttpUrl;
pub use validation::{
    ManifestUrls, PlatformName, RequiredPlatforms, UrlPattern, ValidationSettings,
};
pub use verify::VerifySettings;
pub use written::WrittenSettings;

use findings::Findings;
use node::{ConfigNode, NodeValue};
use reader::SettingReader;
use suspect::StrictSection;

/// The only version of the format.
const VERSION: &str = "0.1";

/// Without a file, only clients on this machine may connect, and deletion is allowed, since there is one user.
const WITHOUT_FILE: &str = "{storage: {filesystem: ~, delete: {enabled: true}}, http: {addr: 'localhost:5000'}, ui: {enabled: true}}";

/// The configuration, by sections.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Config {
    pub log: LogSettings,
    pub storage: StorageSettings,
    /// `middleware.storage`.
    pub redirects: RedirectSettings,
    pub http: HttpSettings,
    pub auth: AuthSettings,
    pub access: Option<AccessSettings>,
    /// `access.blocked`.
    pub blocked: BlockedDigests,
    pub proxies: TrustedProxies,
    pub probes: ProbeSettings,
    pub health: HealthSettings,
    pub notifications: NotificationSettings,
    pub redis: Option<RedisSettings>,
    pub proxy: Option<MirrorSettings>,
    pub mirrors: Vec<MirrorSettings>,
    pub replication: Option<ReplicationSettings>,
    /// `catalog.maxentries` (number): the most repositories on [a page](api.md#lists). Default: 1000.
    pub catalog_max_entries: usize,
    /// `catalog.challenge` (boolean): Roadstead only; every client needs a token for the catalog, so that it [sends its
    /// login](authentication.md#anonymous-pulls). Default: false.
    pub catalog_challenges: bool,
    /// `tags.maxtags` (number): the most tags on [a page](api.md#lists), if a client names a size (`n`). Default: 1000.
    pub tags_max: usize,
    pub validation: ValidationSettings,
    pub limits: RequestLimits,
    pub immutable: Vec<ImmutableRule>,
    pub quotas: QuotaRules,
    pub retention: Option<RetentionSettings>,
    pub history: HistorySettings,
    pub gc: GcSettings,
    pub verify: VerifySettings,
    pub ui: UiSettings,
    pub cluster: Option<ClusterSettings>,
    pub metadata: Option<MetadataMember>,
    pub gateway: Option<GatewaySettings>,
    /// `metadata.dir`, also for processes that are no members.
    pub metadata_dir: Option<PathBuf>,
    pub omitted: OmittedSettings,
    /// The file that these settings were read from. The code that reads the file sets it.
    pub file: Option<PathBuf>,
    /// The doubtful settings, whose sections remove nothing.
    pub suspects: SuspectSettings,
}

/// A valid configuration with its warnings.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LoadedConfig {
    pub config: Config,
    /// In the order in which they were found.
    pub warnings: Vec<Warning>,
    /// Keys that name a file, with their values.
    pub files: Vec<(String, String)>,
    /// The text of the file, for a comparison with later ones. The code that reads the file sets it.
    pub text: Option<Secret>,
}

impl LoadedConfig {
    /// Fails if a setting is doubtful.
    pub fn without_suspects(self) -> Result<Self, Mistakes> {
        if self.config.suspects.all().is_empty() {
            return Ok(self);
        }
        let mistakes = self.config.suspects.after(Vec::new());
        let mut warnings = self.warnings;
        warnings.retain(|warning| !mistakes.iter().any(|it| warning.is_about_key_of(it)));
        Err(Mistakes { mistakes, warnings })
    }
}

impl Default for Config {
    /// The configuration of a file that says only `storage: inmemory`.
    fn default() -> Self {
        Self::with_findings(built_in("storage: inmemory"), [], None, Findings::default()).0
    }
}

impl Config {
    /// `cluster.machines`, with the settings that belong to it.
    pub fn machines(&self) -> Option<&ClusterMachines> {
        self.cluster.as_ref()?.machines.as_ref()
    }

    /// This process's own entry in `cluster.machines`, if it runs all roles.
    pub fn machine(&self) -> Option<&str> {
        self.machines()?.own.as_deref()
    }

    /// Reads the text of a file and applies the variables; other variables than `REGISTRY_*` are ignored.
    pub fn load(
        text: &str,
        env: impl IntoIterator<Item = (String, String)>,
    ) -> Result<LoadedConfig, Mistakes> {
        Self::load_as(text, env, |_tree| {})
    }

    /// As [`load`](Self::load), for a gateway: the file need not have `storage`.
    pub fn load_for_gateway(
        text: &str,
        env: impl IntoIterator<Item = (String, String)>,
    ) -> Result<LoadedConfig, Mistakes> {
        Self::load_as(text, env, store_nothing)
    }

    /// As [`load`](Self::load), or as [`load_for_gateway`](Self::load_for_gateway) for a file with `gateway` and
    /// without `storage`.
    pub fn load_to_check(
        text: &str,
        env: impl IntoIterator<Item = (String, String)>,
    ) -> Result<LoadedConfig, Mistakes> {
        Self::load_as(text, env, |tree| {
            if tree.get("gateway").is_some() {
                store_nothing(tree);
            }
        })
    }

    fn load_as(
        text: &str,
        env: impl IntoIterator<Item = (String, String)>,
        complete: impl FnOnce(&mut ConfigNode),
    ) -> Result<LoadedConfig, Mistakes> {
        if let Some((line, reason)) = pasted::refusal(text) {
            return Err(Mistake::new("configuration", ValueOrigin::Line(line), reason).into());
        }

        let mut findings = Findings::default();
        let text = &*pasted::repaired(text, |line, warning| {
            findings.warning("configuration", &ValueOrigin::Line(line), warning);
        });
        let document = node::parse(text, &ValueOrigin::Line).map_err(|fault| {
            let reason = format!("{}{}", fault.reason, pasted::hint(text, &fault));
            Mistake::new("configuration", ValueOrigin::Line(fault.line), reason)
        })?;
        if let Some(line) = document.ignored_from {
            let warning = "a second document starts here; only the first is read";
            findings.warning("configuration", &ValueOrigin::Line(line), warning);
            checks::ignored_sections(text, line, &mut findings);
        }
        for repeated in &document.repeated {
            checks::repeated_key(
                repeated.key.trim_start_matches('.'),
                repeated,
                &mut findings,
            );
        }
        findings.anchor_holders = document.anchor_holders;
        for (line, text) in document.warnings {
            findings.warning("configuration", &ValueOrigin::Line(line), text);
        }
        schema::warn_of_comments(text, &document.root, &mut findings);
        check_version(&document.root)?;
        let mut root = document.root;
        complete(&mut root);
        Self::from_tree(root, env, None, findings)
    }

    /// The configuration without a file, with the variables applied. The content is in `root`.
    pub fn load_without_file(
        root: PathBuf,
        env: impl IntoIterator<Item = (String, String)>,
    ) -> Result<LoadedConfig, Mistakes> {
        Self::from_tree(built_in(WITHOUT_FILE), env, Some(root), Findings::default())
    }

    fn from_tree(
        tree: ConfigNode,
        env: impl IntoIterator<Item = (String, String)>,
        root: Option<PathBuf>,
        findings: Findings,
    ) -> Result<LoadedConfig, Mistakes> {
        let (config, findings) = Self::with_findings(tree, env, root, findings);
        let (mistakes, warnings) = (findings.mistakes, findings.warnings);
        if mistakes.is_empty() {
            Ok(LoadedConfig {
                config,
                warnings,
                files: findings.files,
                text: None,
            })
        } else {
            let mistakes = config.suspects.after(mistakes);
            Err(Mistakes { mistakes, warnings })
        }
    }

    /// Reads all sections in spite of mistakes. The result must not be used before the findings are checked.
    fn with_findings(
        mut tree: ConfigNode,
        env: impl IntoIterator<Item = (String, String)>,
        root: Option<PathBuf>,
        mut findings: Findings,
    ) -> (Self, Findings) {
        checks::expand_single_words(&mut tree);
        schema::complete_lists(&mut tree);
        checks::protections::written("", &tree, &mut findings);
        // Also before the variables: the storage stays Harbor's if a variable replaces the login.
        checks::protections::guard_harbor_storage(&tree, &mut findings);
        environment::apply(&mut tree, env, &mut findings);
        blocked::expand_digests(&mut tree, &["access", "blocked"]);
        schema::complete_lists(&mut tree);
        checks::check(&tree, &mut findings);
        checks::empty_keys(&tree, &mut findings);
        checks::placeholders::check(&tree, &mut findings);
        checks::protections::guard_harbor_storage(&tree, &mut findings);
        let reader = &mut SettingReader::new(&tree, &mut findings);
        let mut config = Self::read(reader, root);
        let others = replication::OtherSections {
            is_proxy: config.proxy.is_some(),
            host: config.http.host.as_deref(),
            mirrors: &config.mirrors,
        };
        config.replication = ReplicationSettings::read(reader, &others);
        if let Some(cluster) = &config.cluster {
            cluster.warn_of_hidden_node(reader, &config.http.addr);
        }
        replication::refuse_unknown_keys(&mut findings);
        checks::settle_guards(&tree, &config.auth, config.access.is_some(), &mut findings);
        switch_off(&mut config, std::mem::take(&mut findings.suspects));
        findings.mistakes.extend(config.suspects.of_mirror_access());
        (config, findings)
    }

    fn read(reader: &mut SettingReader<'_>, root: Option<PathBuf>) -> Self {
        let log = LogSettings::read(reader);
        let storage = StorageSettings::read(reader, root);
        let http = HttpSettings::read(reader);
        let auth = AuthSettings::read(reader);
        auth::warn_of_plain_passwords(reader, &auth, &http);
        let access = AccessSettings::read(reader, &auth);
        let redis = RedisSettings::read(reader);
        let has_address = redis::has_address(&reader.below("redis"));
        if storage.cache == Some(CacheKind::Redis) && !has_address {
            let reason = "redis needs redis.addrs; write them, or inmemory here";
            reader.mistake("storage.cache.blobdescriptor", reason);
        }
        if storage.cache != Some(CacheKind::Redis) && redis.is_some() {
            let text = "has no effect without storage.cache.blobdescriptor: redis";
            reader.warning("redis", text);
        }
        let history = HistorySettings::read(reader);
        let ui = UiSettings::read(reader, &auth);
        Self {
            log,
            redirects: RedirectSettings::read(reader, &storage),
            storage,
            http,
            auth,
            access,
            blocked: blocked::read(reader),
            proxies: TrustedProxies::read(reader),
            probes: ProbeSettings::read(reader),
            health: HealthSettings::read(reader),
            notifications: NotificationSettings::read(reader),
            redis,
            proxy: MirrorSettings::read_proxy(reader),
            mirrors: MirrorSettings::read_mirrors(reader),
            replication: None,
            catalog_max_entries: limits::catalog_max_entries(reader),
            catalog_challenges: reader.flag("catalog.challenge"),
            tags_max: limits::tags_max(reader),
            validation: ValidationSettings::read(reader),
            limits: RequestLimits::read(reader),
            immutable: ImmutableRule::read_all(reader),
            quotas: QuotaRules::read(reader),
            retention: RetentionSettings::read(reader, &history),
            history,
            gc: GcSettings::read(reader),
            verify: VerifySettings::read(reader),
            ui,
            cluster: ClusterSettings::read(reader),
            metadata: MetadataMember::read(reader),
            gateway: GatewaySettings::read(reader),
            metadata_dir: reader.text("metadata.dir").map(PathBuf::from),
            omitted: OmittedSettings::read(reader),
            file: None,
            suspects: SuspectSettings::default(),
        }
    }
}

/// Adds `storage: inmemory` to a tree without storage.
fn store_nothing(tree: &mut ConfigNode) {
    if tree.get("storage").is_none()
        && let NodeValue::Map(entries) = &mut tree.kind
    {
        let storage = ConfigNode::scalar("inmemory", ValueOrigin::BuiltIn);
        entries.push(("storage".to_owned(), storage));
    }
}

/// Keys of an unknown version mean nothing, so no other mistake is reported.
fn check_version(root: &ConfigNode) -> Result<(), Mistake> {
    let node = root.get("version");
    let text = node.and_then(ConfigNode::text);
    // The CNCF registry has no machines, so such a file cannot be in one of its other formats.
    let machines = root.at("cluster.machines");
    if text == Some(VERSION) || (node.is_none() && machines.is_some()) {
        return Ok(());
    }
    let origin = node.map_or(ValueOrigin::Line(1), |node| node.origin.clone());
    let reason = match text {
        Some(_) => format!("is an unsupported version; write {VERSION}"),
        None => format!("unsupported version: there is none; write version: {VERSION}"),
    };
    let mut mistake = Mistake::new("version", origin, reason);
    mistake.value = text.map(str::to_owned);
    Err(mistake)
}

fn built_in(yaml: &'static str) -> ConfigNode {
    let document = node::parse(yaml, &|_line| ValueOrigin::BuiltIn);
    document.expect("a built-in configuration is YAML").root
}

/// Records the suspect settings, and changes their sections so that they remove nothing.
fn switch_off(config: &mut Config, suspects: Vec<(StrictSection, Mistake)>) {
    let mirrors = config.mirrors.iter();
    let mirrors: Vec<_> = mirrors.filter_map(|it| it.prefix.clone()).collect();
    let suspects = SuspectSettings::new(suspects, config.proxy.is_some(), &mirrors);
    if suspects.has(StrictSection::Retention)
        || suspects.has(StrictSection::Immutable) && config.retention.is_some()
    {
        config.retention = Some(RetentionSettings::keeping_all(config.retention.take()));
    }
    if suspects.collection().is_some() {
        config.gc.interval = None;
    }
    if suspects.has(StrictSection::UploadPurging) {
        config.storage.upload_purging.enabled = false;
    }
    for mirror in config.proxy.iter_mut().chain(&mut config.mirrors) {
        let is_doubtful = match &mirror.prefix {
            Some(prefix) => suspects.eviction(prefix).is_some(),
            None => suspects.has(StrictSection::Proxy),
        };
        if is_doubtful {
            (mirror.ttl, mirror.max_size) = (None, None);
        }
    }
    config.suspects = suspects;
}

#[cfg(test)]
mod tests;
