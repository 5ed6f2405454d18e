//! `roadstead usage`: the space of repositories and quotas, counted in the storage.

use std::cmp::Reverse;
use std::path::PathBuf;
use std::process::ExitCode;
use std::sync::Arc;

use anyhow::Result;
use clap::Args;
use roadstead_config::{Config, QuotaSettings};
use roadstead_content::{HeldBytes, SpaceReport, SpaceUsage, UsageCounter, UsageReport};
use roadstead_server::storage;
use roadstead_storage_driver::DiskSpace;
use serde_json::{Value, json};

use crate::output::{self, Output};
use crate::table::{columns, size};
use crate::{admin, configuration, process, progress, untagged};

#[derive(Debug, Args)]
pub(crate) struct UsageArguments {
    /// List the images without a tag instead, and why each stays.
    #[arg(long)]
    untagged: bool,
    /// Add the parts of each size that no tag needs: untagged, restorable and in use.
    #[arg(long, conflicts_with = "untagged")]
    wide: bool,
}

/// A quota with its used bytes.
type UsedQuota<'a> = (&'a QuotaSettings, u64);

struct CountedSpace {
    all: UsageReport,
    /// `None` if the records of retention cannot be read.
    untagged: Option<SpaceReport>,
    disk: Option<DiskSpace>,
}

impl CountedSpace {
    fn untagged_in_all(&self) -> Option<HeldBytes> {
        Some(self.untagged.as_ref()?.total)
    }

    /// By name.
    fn repositories(&self) -> impl Iterator<Item = (&str, &SpaceUsage, Option<HeldBytes>)> {
        self.all.repositories.iter().map(|(name, usage)| {
            let untagged = self
                .untagged
                .as_ref()
                .and_then(|it| it.repositories.get(name));
            (name.as_str(), usage, untagged.copied())
        })
    }
}

pub(crate) fn run(
    arguments: &UsageArguments,
    path: Option<PathBuf>,
    output: &Output,
) -> Result<ExitCode> {
    let config = configuration::load_for_command(path)?;
    admin::check_storage(&config)?;
    let _progress = progress::start("counting");
    if !arguments.untagged {
        let (report, quotas) = process::block_on(count(&config))?;
        let mut text = tables(&report, &quotas, arguments.wide);
        if arguments.wide {
            text = format!("{text}\n{}", storage_table(&report));
        }
        output.report(text, &object(&report, &quotas))?;
        // Scripts read the last line of the plain output.
        if !arguments.wide && !output.is_json {
            output::note(storage_table(&report));
        }
    } else if output.is_json {
        let images = process::block_on(untagged::objects(&config))?;
        output.finish(&json!({"images": images}), Ok(()))?;
    } else {
        process::block_on(untagged::print_all(&config))?;
    }
    Ok(ExitCode::SUCCESS)
}

async fn count(config: &Config) -> Result<(CountedSpace, Vec<UsedQuota<'_>>)> {
    let store = progress::metered(storage::open_unclaimed(config).await?);
    let mut quotas = Vec::new();
    for quota in &config.quotas {
        progress::step(&format!("counting the quota {}", quota.label()));
        let counter = UsageCounter::new(Arc::clone(&store)).for_quota(quota, config);
        quotas.push((quota, counter.count().await?.total.bytes));
    }
    let disk = store.disk_space().await;
    let counter = UsageCounter::new(store);
    progress::step("counting the repositories");
    let all = counter.count().await?;
    progress::step("counting the images without a tag");
    let untagged = counter.count_untagged(config).await;
    if let Err(error) = &untagged {
        output::note(format!("could not count untagged images: {error}"));
    }
    let untagged = untagged.ok();
    untagged
        .iter()
        .flat_map(|it| &it.failure)
        .for_each(output::note);
    Ok((
        CountedSpace {
            all,
            untagged,
            disk,
        },
        quotas,
    ))
}

fn tables(counted: &CountedSpace, quotas: &[UsedQuota<'_>], is_wide: bool) -> String {
    let row = |(name, it, untagged): (&str, &SpaceUsage, Option<HeldBytes>)| {
        let part = |part: fn(HeldBytes) -> u64| {
            untagged.map_or_else(|| "?".to_owned(), |it| size(part(it)))
        };
        [
            name.to_owned(),
            it.tags.to_string(),
            it.manifests.to_string(),
            size(it.bytes),
            part(|it| it.untagged + it.garbage),
            part(|it| it.restorable),
            part(|it| it.in_use),
        ]
    };
    let mut rows = vec![
        [
            "REPOSITORY",
            "TAGS",
            "MANIFESTS",
            "SIZE",
            "UNTAGGED",
            "RESTORABLE",
            "IN USE",
        ]
        .map(str::to_owned),
    ];
    let mut largest: Vec<_> = counted.repositories().collect();
    largest.sort_by_key(|(_, usage, _)| Reverse(usage.bytes));
    largest.push(("(all)", &counted.all.total, counted.untagged_in_all()));
    rows.extend(largest.into_iter().map(row));
    let repositories = if is_wide {
        columns(&rows, [false, true, true, true, true, true, true])
    } else {
        // Scripts read SIZE as the fourth column, or as the last.
        let rows = rows.iter().filter_map(|row| row.first_chunk().cloned());
        columns(&rows.collect::<Vec<_>>(), [false, true, true, true])
    };
    if quotas.is_empty() {
        return repositories;
    }
    let mut rows = vec![["QUOTA", "USED", "ALLOWED", "FREE"].map(str::to_owned)];
    rows.extend(quotas.iter().map(|(quota, used)| {
        let free = quota.limit.saturating_sub(*used);
        [quota.label(), size(*used), size(quota.limit), size(free)]
    }));
    format!(
        "{repositories}\n\n{}",
        columns(&rows, [false, true, true, true])
    )
}

fn storage_table(counted: &CountedSpace) -> String {
    let mut rows = vec![["SPACE", "SIZE"].map(str::to_owned)];
    let parts = counted.untagged.iter().flat_map(|it| it.storage.parts());
    rows.extend(parts.map(|(label, bytes)| [label.to_owned(), size(bytes)]));
    let table = columns(&rows, [false, true]);
    let free = counted.disk.map(|disk| format!("\n\nFree space: {disk}"));
    format!("\n{table}{}", free.unwrap_or_default())
}

fn object(counted: &CountedSpace, quotas: &[UsedQuota<'_>]) -> Value {
    let report = &counted.all;
    let sums = |name: &str, it: &SpaceUsage| json!({"name": name, "bytes": it.bytes, "tags": it.tags, "manifests": it.manifests});
    let with_untagged = |mut object: Value, bytes: Option<HeldBytes>| {
        object["untagged"] = json!(bytes.map(|it| it.untagged + it.garbage));
        object["restorable"] = json!(bytes.map(|it| it.restorable));
        object["inuse"] = json!(bytes.map(|it| it.in_use));
        object
    };
    let repositories = counted.repositories();
    let repositories = repositories.map(|(name, it, bytes)| with_untagged(sums(name, it), bytes));
    let namespaces = report
        .namespaces
        .iter()
        .map(|(name, it)| sums(name.as_str(), it));
    let quotas = quotas
        .iter()
        .map(|(it, used)| json!({"prefix": it.label(), "used": used, "limit": it.limit}));
    let all = json!({
        "bytes": report.total.bytes,
        "storage": counted.untagged.as_ref().map(|it| it.storage),
        "disk": counted.disk,
        "repositories": repositories.collect::<Value>(),
        "namespaces": namespaces.collect::<Value>(),
        "quotas": quotas.collect::<Value>(),
    });
    with_untagged(all, counted.untagged_in_all())
}
