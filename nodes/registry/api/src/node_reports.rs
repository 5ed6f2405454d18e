//! Problems that only one node sees. It [announces](crate::cluster_state) them, so that Status is the same at all nodes.

use std::collections::{BTreeMap, BTreeSet};

use roadstead_config::{Config, MirrorSettings, QuotaRules};
use roadstead_retention::retention_fingerprint;
use roadstead_storage_state::PushRefusal;
use roadstead_util::{Problem, Severity, fingerprint};
use serde::{Deserialize, Serialize};

use crate::failed_requests::FailureSeries;
use crate::state::Api;

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct NodeReport {
    /// By prefix: whether the mirrored registry answered the last request. A mirror that has asked nothing is absent.
    pub mirrors: BTreeMap<String, bool>,
    pub refuses_pushes: bool,
    pub failing_checks: Vec<String>,
    /// Sentences that other nodes may report, too.
    pub problems: BTreeSet<String>,
}

/// The subject of the htpasswd file in [`NodeDetails::settings`].
pub(crate) const USERS: &str = "users or passwords";

/// The facts that a node announces beside its [`NodeReport`].
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct NodeDetails {
    /// Its bucket returns no objects.
    pub(crate) fails_reads: bool,
    pub(crate) failed_requests: Option<FailureSeries>,
    pub(crate) is_read_only: bool,
    /// Its certificate has expired, or was not issued yet.
    pub(crate) lacks_certificate: bool,
    /// The kinds of the problems in its report.
    pub(crate) problem_kinds: BTreeSet<String>,
    /// The sentences of its report, by their kind.
    pub(crate) problems: BTreeMap<String, BTreeSet<String>>,
    pub(crate) push_refusal: Option<RefusalScope>,
    /// The prefixes of the mirrors whose upstream refuses their login.
    pub(crate) refused_logins: BTreeSet<String>,
    /// By prefix: a sentence about each quota that is nearly full.
    pub(crate) quotas: BTreeMap<String, String>,
    /// A fingerprint of each thing that all nodes must have alike, by its name in a sentence.
    pub(crate) settings: BTreeMap<String, String>,
    /// The fingerprint of its settings for retention.
    pub(crate) retention: Option<String>,
    pub(crate) setup: Option<ServerSetup>,
}

/// The nodes at which pushes fail if the storage refuses them at one.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum RefusalScope {
    ThisNode,
    AllNodes,
}

impl RefusalScope {
    fn of(refusal: &PushRefusal) -> Self {
        if refusal.is_for_space() {
            Self::AllNodes
        } else {
            Self::ThisNode
        }
    }
}

/// A quota that a server enforces.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct QuotaLimit {
    /// As in `team/`, or `/`.
    prefix: String,
    limit: u64,
}

/// The settings that Status shows. A command may lack the server's variables, so it prefers the server's word.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct ServerSetup {
    pub configuration: Option<String>,
    pub login: String,
    pub has_tls: bool,
    /// Nodes of 1.2.0 do not tell.
    #[serde(default)]
    pub(crate) quotas: Option<Vec<QuotaLimit>>,
}

impl ServerSetup {
    pub(crate) fn of(config: &Config) -> Self {
        let file = config
            .file
            .as_ref()
            .and_then(|file| std::path::absolute(file).ok());
        let listed = config.quotas.listed.iter().map(|quota| QuotaLimit {
            prefix: quota.label(),
            limit: quota.limit,
        });
        let default = config.quotas.default.map(|limit| QuotaLimit {
            prefix: QuotaRules::DEFAULT_LABEL.to_owned(),
            limit,
        });
        let quotas = listed.chain(default);

        Self {
            configuration: file.map(|file| file.display().to_string()),
            login: config.auth.kind().to_owned(),
            has_tls: config.http.tls.is_some(),
            quotas: Some(quotas.collect()),
        }
    }
}

impl NodeReport {
    pub(crate) fn of(api: &Api, problems: &[Problem]) -> Self {
        let mirrors = api.registry.mirrors.states();
        let mirrors =
            mirrors.filter_map(|(settings, works)| Some((mirror_prefix(settings), works?)));

        let refusal = api.backend().push_refusal();
        let sentences = problems.iter().map(|problem| problem.sentence.clone());

        Self {
            mirrors: mirrors.collect(),
            refuses_pushes: refusal.is_some(),
            failing_checks: api
                .options
                .health
                .obstacles(api.registry.config().probes.ready),
            problems: sentences
                .chain(refusal.as_ref().map(PushRefusal::sentence))
                .collect(),
        }
    }
}

impl NodeDetails {
    pub(crate) fn sentences_of(&self, kind: &str) -> impl Iterator<Item = &String> {
        self.problems.get(kind).into_iter().flatten()
    }

    pub(crate) fn of(api: &Api, problems: &[Problem]) -> Self {
        let backend = api.backend();
        let policy = api.registry.policy();
        let refusal = backend.push_refusal();
        let has = |kind: &str| problems.iter().any(|problem| problem.kind == kind);
        let quotas = api.registry.content.quotas.last_counted().into_iter();
        let quotas =
            quotas.filter_map(|quota| quota.warning().map(|sentence| (quota.prefix, sentence)));

        Self {
            fails_reads: backend.store.health().is_failing(),
            failed_requests: api.failed_requests.recent(),
            is_read_only: backend.is_read_only(),
            lacks_certificate: has("certificate"),
            problem_kinds: problems
                .iter()
                .map(|problem| problem.kind.to_owned())
                .collect(),
            problems: by_kind(problems, refusal.as_ref()),
            push_refusal: refusal.as_ref().map(RefusalScope::of),
            refused_logins: api
                .registry
                .mirrors
                .with_refused_login()
                .map(mirror_prefix)
                .collect(),
            quotas: quotas.collect(),
            settings: shared_settings(api),
            retention: Some(fingerprint(&retention_fingerprint(&policy).to_string())),
            setup: Some(ServerSetup::of(&policy)),
        }
    }
}

fn by_kind(
    problems: &[Problem],
    refusal: Option<&PushRefusal>,
) -> BTreeMap<String, BTreeSet<String>> {
    let refusal = refusal.map(|refusal| Problem::outage(PushRefusal::KIND, refusal.sentence()));

    let mut sentences = BTreeMap::<String, BTreeSet<String>>::new();
    for problem in problems.iter().chain(&refusal) {
        let of_kind = sentences.entry(problem.kind.to_owned()).or_default();
        of_kind.insert(problem.sentence.clone());
    }
    sentences
}

pub(crate) fn mirror_prefix(settings: &MirrorSettings) -> String {
    settings.prefix.as_ref().map_or_default(ToString::to_string)
}

/// The settings that decide a client's answer, but which the cluster does not enforce when a node joins.
fn shared_settings(api: &Api) -> BTreeMap<String, String> {
    let config = api.registry.policy();
    let mirrors = config.mirrors.iter().chain(&config.proxy);
    let mirrors: BTreeSet<_> = mirrors.map(mirror_prefix).collect();

    let mut settings = vec![
        (
            "blocked digests",
            api.backend().rules().blocked.fingerprint(),
        ),
        ("immutable tags", fingerprint(&config.immutable)),
        ("quotas", quotas_fingerprint(&config.quotas)),
        ("mirrors", fingerprint(&mirrors)),
        ("`history.undo`", fingerprint(&config.history.undo)),
        ("`http.prefix`", fingerprint(&config.http.prefix)),
    ];
    if !config.storage.read_only {
        settings.push((
            "`storage.delete`",
            fingerprint(&config.storage.delete_enabled),
        ));
    }
    if let Some(rules) = api.options.authenticator.access_rules() {
        settings.push(("access rules", rules.fingerprint()));
    }
    if let Some(users) = api.observed.lock().users.clone() {
        settings.push((USERS, users));
    }

    settings
        .into_iter()
        .map(|(subject, value)| (subject.to_owned(), value))
        .collect()
}

/// Without a default, it is that of the list alone, which is all that a node of 1.2.0 has.
fn quotas_fingerprint(quotas: &QuotaRules) -> String {
    match quotas.default {
        None => fingerprint(&quotas.listed),
        Some(_) => fingerprint(quotas),
    }
}

/// Reads the sources of logins, so that their problems and the users' fingerprint are current.
pub(crate) async fn check_logins(api: &Api) {
    check_users(api).await;
    Box::pin(api.options.authenticator.check_sources()).await;
}

pub(crate) async fn check_users(api: &Api) {
    if let Some(file) = api.options.authenticator.accounts() {
        let accounts = file.current().await;
        api.observed.lock().users = Some(accounts.fingerprint_of_all().to_owned());
    }
}

/// The problems of this server's own parts. While it lacks its storage or its lease, most parts fail, and are left out.
pub(crate) fn own_problems(api: &Api) -> Vec<Problem> {
    let backend = api.backend();
    let mut problems = backend.health().problems.all();
    problems.extend(doubtful_settings(api));
    problems.extend(waiting_notifications(api));
    problems.extend(
        api.registry
            .content
            .quotas
            .refusals()
            .into_iter()
            .map(|sentence| Problem::warning("quota", sentence)),
    );
    if api.registry.logins.access_tokens.need_review() {
        let sentence = "The storage is a restored copy, so revoked access tokens may work again: see `roadstead token list`";
        problems.push(Problem::warning("access tokens", sentence));
    }

    if let Some(refusal) = backend.storage.refusals.record_refusal() {
        let sentence = format!(
            "The storage refuses some of the registry's own records: {}",
            refusal.detail
        );
        problems.push(Problem::warning("storage records", sentence));
    }

    let has_outage = api.options.health.is_degraded()
        || !backend.lease.is_held()
        || backend.push_refusal().is_some()
        || api.observed.lock().lacks_storage;
    if has_outage {
        problems.retain(|problem| problem.severity != Severity::Symptom);
    }

    let mirrors = &api.registry.mirrors;
    let has_failing_mirror = mirrors.states().any(|(_, works)| works == Some(false))
        || mirrors.with_refused_login().next().is_some();
    api.failed_requests
        .observe_other_problem(has_outage || has_failing_mirror);
    problems
}

fn doubtful_settings(api: &Api) -> impl Iterator<Item = Problem> {
    let policy = api.registry.policy();
    let suspects = policy.suspects.all().iter();
    let sections: BTreeSet<_> = suspects
        .map(|suspect| suspect.section().to_owned())
        .collect();

    sections.into_iter().map(|section| {
        let sentence = format!("The section {section} of the configuration has a doubtful setting, which roadstead check names");
        Problem::warning("configuration", sentence)
    })
}

fn waiting_notifications(api: &Api) -> Option<Problem> {
    let events = &api.backend().notifier()?.events;
    let set_aside: u64 = events
        .stats()
        .iter()
        .map(|endpoint| endpoint.metrics.set_aside)
        .sum();
    let count = set_aside + events.orphaned();

    let sentence = format!(
        "Notifications ({count}) wait for an endpoint that refuses them or was removed; the log names it"
    );
    (count > 0).then(|| Problem::warning("notifications", sentence))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_format_of_a_report_is_frozen() {
        let frozen = r#"{"mirrors":{"docker.io":false},"refuses_pushes":true,"failing_checks":["a"],"problems":["b"]}"#;
        let report: NodeReport = serde_json::from_str(frozen).unwrap();
        assert_eq!(serde_json::to_string(&report).unwrap(), frozen);
    }
}
