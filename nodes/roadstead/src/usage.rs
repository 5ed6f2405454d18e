//! `roadstead usage`: the space of repositories and quotas, counted in the storage.

use std::io::Write as _;
use std::path::PathBuf;
use std::process::ExitCode;
use std::sync::Arc;

use anyhow::{Context as _, Result};
use clap::Args;
use roadstead_config::{Config, QuotaSettings};
use roadstead_registry::{SpaceUsage, UsageCounter, UsageReport};
use serde_json::{Value, json};

use crate::table::{columns, size};
use crate::wiring::storage;
use crate::{configuration, retention};

#[derive(Debug, Args)]
pub(crate) struct UsageArguments {
    /// The configuration file: that of the registry.
    #[arg(long, value_name = "FILE")]
    config: Option<PathBuf>,
    /// Print one JSON object, with sizes in bytes.
    #[arg(long)]
    json: bool,
}

/// A quota with its used bytes.
type UsedQuota<'a> = (&'a QuotaSettings, u64);

pub(crate) fn run(options: UsageArguments) -> Result<ExitCode> {
    let config = configuration::load(options.config)?.config;
    retention::check(&config)?;
    let (report, quotas) = tokio::runtime::Runtime::new()?.block_on(count(&config))?;
    let text = if options.json {
        object(&report, &quotas).to_string()
    } else {
        tables(&report, &quotas)
    };
    writeln!(std::io::stdout(), "{text}")?;
    Ok(ExitCode::SUCCESS)
}

async fn count(config: &Config) -> Result<(UsageReport, Vec<UsedQuota<'_>>)> {
    let store = storage::open_unclaimed(config).await?;
    let store = store.context(storage::NO_DRIVER)?;
    let mut quotas = Vec::new();
    for quota in &config.quotas {
        let mut counter = UsageCounter::new(Arc::clone(&store)).for_quota(quota, config);
        quotas.push((quota, counter.count().await?.total.bytes));
    }
    Ok((UsageCounter::new(store).count().await?, quotas))
}

fn tables(report: &UsageReport, quotas: &[UsedQuota<'_>]) -> String {
    let row = |name: &str, it: &SpaceUsage| {
        [
            name.to_owned(),
            it.tags.to_string(),
            it.manifests.to_string(),
            size(it.bytes),
        ]
    };
    let mut rows = vec![["REPOSITORY", "TAGS", "MANIFESTS", "SIZE"].map(str::to_owned)];
    rows.extend(
        report
            .largest_first()
            .into_iter()
            .map(|(name, it)| row(name.as_str(), it)),
    );
    rows.push(row("(all)", &report.total));
    let numbers = [false, true, true, true];
    let repositories = columns(&rows, numbers);
    if quotas.is_empty() {
        return repositories;
    }
    let mut rows = vec![["QUOTA", "USED", "ALLOWED", "FREE"].map(str::to_owned)];
    rows.extend(quotas.iter().map(|(quota, used)| {
        let free = quota.limit.saturating_sub(*used);
        [quota.label(), size(*used), size(quota.limit), size(free)]
    }));
    format!("{repositories}\n\n{}", columns(&rows, numbers))
}

fn object(report: &UsageReport, quotas: &[UsedQuota<'_>]) -> Value {
    let [repositories, namespaces] = [&report.repositories, &report.namespaces].map(|all| {
        let objects = all.iter().map(|(name, it)| {
            json!({"name": name.as_str(), "bytes": it.bytes, "tags": it.tags, "manifests": it.manifests})
        });
        objects.collect::<Value>()
    });
    let quotas = quotas
        .iter()
        .map(|(it, used)| json!({"prefix": it.label(), "used": used, "limit": it.limit}));
    json!({
        "bytes": report.total.bytes,
        "repositories": repositories,
        "namespaces": namespaces,
        "quotas": quotas.collect::<Value>(),
    })
}
