//! `roadstead usage`: the space of repositories and quotas, counted in the storage.

mod quotas_in_force;

use std::cmp::Reverse;
use std::path::PathBuf;
use std::process::ExitCode;

use anyhow::Result;
use clap::Args;
use roadstead_config::Config;
use roadstead_images::{NamespaceShare, SpaceUsage, UsageReport};
use roadstead_oci::Name;
use roadstead_quotas::{HeldBytes, QuotaStatus, SpaceReport, UsageCounter};
use roadstead_server::storage;
use roadstead_storage_driver::DiskSpace;
use serde_json::{Value, json};

use crate::output::{self, Output};
use crate::table::{Table, columns, or, size};
use crate::{admin, caller, configuration, process, progress, untagged};

#[derive(Debug, Args)]
pub(crate) struct UsageArguments {
    /// List untagged images instead, and show why and how long each is kept.
    #[arg(long)]
    untagged: bool,
    /// Add columns for the space that no tagged image uses: untagged, restorable and in use.
    #[arg(long, conflicts_with = "untagged")]
    wide: bool,
}

struct CountedSpace {
    all: UsageReport,
    /// `None` if the records of retention cannot be read.
    untagged: Option<SpaceReport>,
    disk: Option<DiskSpace>,
    quotas: Vec<QuotaStatus>,
}

/// The space of one repository, or the sum of all.
struct RepositoryRow<'a> {
    name: &'a str,
    usage: &'a SpaceUsage,
    /// `None` if the images without a tag could not be counted.
    held: Option<HeldBytes>,
}

impl RepositoryRow<'_> {
    /// The output has no separate column or field for garbage, so it counts as untagged.
    fn untagged(&self) -> Option<u64> {
        self.held.map(|held| held.untagged + held.garbage)
    }

    fn restorable(&self) -> Option<u64> {
        self.held.map(|held| held.restorable)
    }

    fn in_use(&self) -> Option<u64> {
        self.held.map(|held| held.in_use)
    }

    /// Adds the space of the images without a tag to a JSON object.
    fn add_held_bytes(&self, mut object: Value) -> Value {
        object["untagged"] = json!(self.untagged());
        object["restorable"] = json!(self.restorable());
        object["inuse"] = json!(self.in_use());
        object
    }
}

impl CountedSpace {
    /// Sorted by name.
    fn repositories(&self) -> impl Iterator<Item = RepositoryRow<'_>> {
        self.all.repositories.iter().map(|(name, usage)| {
            let held = self
                .untagged
                .as_ref()
                .and_then(|report| report.repositories.get(name));
            RepositoryRow {
                name: name.as_str(),
                usage,
                held: held.copied(),
            }
        })
    }

    fn total(&self) -> RepositoryRow<'_> {
        RepositoryRow {
            name: "(all)",
            usage: &self.all.total,
            held: self.untagged.as_ref().map(|report| report.total),
        }
    }
}

pub(crate) fn run(
    arguments: &UsageArguments,
    path: Option<PathBuf>,
    output: &Output,
) -> Result<ExitCode> {
    let mut config = configuration::load_for_command(path)?;
    admin::check_storage(&config)?;
    if !arguments.untagged {
        config.quotas = quotas_in_force::of(&config);
    }
    let _progress = progress::start("counting");

    if arguments.untagged {
        list_untagged_images(&config, output)?;
    } else {
        report_space(&config, arguments.wide, output)?;
    }
    Ok(ExitCode::SUCCESS)
}

fn list_untagged_images(config: &Config, output: &Output) -> Result<()> {
    if output.is_json {
        let images = process::block_on(untagged::objects(config))?;
        output.finish(&json!({"images": images}), Ok(()))?;
    } else {
        process::block_on(untagged::print_all(config))?;
    }
    Ok(())
}

fn report_space(config: &Config, is_wide: bool, output: &Output) -> Result<()> {
    let counted = process::block_on(count(config))?;

    // The namespaces come first, so that the last line stays the one that scripts read.
    let mut text = repository_table(&counted, is_wide);
    let namespaces = counted.all.largest_namespaces();
    if !namespaces.is_empty() {
        text = format!("{}\n\n{text}", namespace_table(&namespaces));
    }
    if !counted.quotas.is_empty() {
        text = format!("{text}\n\n{}", quota_table(&counted.quotas));
    }
    if is_wide {
        text = format!("{text}\n{}", storage_table(&counted));
    }
    output.report(text, &json_report(&counted))?;

    // Scripts read the last line of the plain output, so there the storage's table goes to standard error.
    if !is_wide && !output.is_json {
        output::note(storage_table(&counted));
    }
    Ok(())
}

async fn count(config: &Config) -> Result<CountedSpace> {
    let store = progress::metered(storage::open_unclaimed(config).await?);
    let administered = caller::administered();
    let disk = store.disk_space().await.filter(|_| administered.is_none());

    progress::step("counting the repositories");
    let counter = UsageCounter::of_one_listing(store)
        .await?
        .within(administered);
    let all = counter.count().await?;

    let quotas = counter.count_quotas(config).await?;

    progress::step("counting the images without a tag");
    let untagged = counter.count_untagged(config).await;
    match &untagged {
        Ok(report) => report.failure.iter().for_each(output::note),
        Err(error) => output::note(format!("could not count untagged images: {error}")),
    }

    Ok(CountedSpace {
        all,
        untagged: untagged.ok(),
        disk,
        quotas,
    })
}

/// The largest repository comes first, and the sum last.
fn repository_table(counted: &CountedSpace, is_wide: bool) -> String {
    let mut rows: Vec<RepositoryRow<'_>> = counted.repositories().collect();
    rows.sort_by_key(|row| Reverse(row.usage.bytes));
    rows.push(counted.total());

    let mut table = Table::of(&rows)
        .left("REPOSITORY", |row| row.name)
        .right("TAGS", |row| row.usage.tags)
        .right("MANIFESTS", |row| row.usage.manifests)
        .right("SIZE", |row| size(row.usage.bytes));

    // Scripts read SIZE as the fourth column or as the last one, so further columns need an option.
    if is_wide {
        let size_if_known = |bytes: Option<u64>| or(bytes.map(size), "?");
        table = table
            .right("UNTAGGED", |row| size_if_known(row.untagged()))
            .right("RESTORABLE", |row| size_if_known(row.restorable()))
            .right("IN USE", |row| size_if_known(row.in_use()));
    }
    table.text()
}

fn namespace_table(namespaces: &[(Name, NamespaceShare)]) -> String {
    Table::of(namespaces)
        .left("NAMESPACE", |(name, _)| format!("{name}/"))
        .right("REPOSITORIES", |(_, share)| share.repositories)
        .right("OWN", |(_, share)| size(share.own))
        .right("SHARED", |(_, share)| size(share.shared))
        .text()
}

fn quota_table(quotas: &[QuotaStatus]) -> String {
    let used = |quota: &QuotaStatus| quota.used.unwrap_or_default();
    Table::of(quotas)
        .left("QUOTA", |quota| &quota.prefix)
        .right("USED", |quota| size(used(quota)))
        .right("ALLOWED", |quota| size(quota.limit))
        .right("FREE", |quota| {
            size(quota.limit.saturating_sub(used(quota)))
        })
        .text()
}

/// The parts of the whole storage, the dates at which they are freed, and the disk's free space.
fn storage_table(counted: &CountedSpace) -> String {
    let mut rows = vec![["SPACE", "SIZE"].map(str::to_owned)];
    let mut schedule = String::new();
    if let Some(report) = &counted.untagged {
        for (label, bytes) in report.storage.parts() {
            rows.push([label.to_owned(), size(bytes)]);
        }
        schedule = untagged::schedule_table(&report.schedule);
    }

    let table = columns(&rows, [false, true]);
    let free_space = counted.disk.map(|disk| format!("\n\nFree space: {disk}"));
    format!("\n{table}{schedule}{}", free_space.unwrap_or_default())
}

fn json_report(counted: &CountedSpace) -> Value {
    let repositories: Value = counted
        .repositories()
        .map(|row| row.add_held_bytes(json_sums(row.name, row.usage)))
        .collect();
    let namespaces: Value = counted
        .all
        .namespaces
        .iter()
        .map(|(name, usage)| json_sums(name.as_str(), usage))
        .collect();
    let quotas: Value = counted
        .quotas
        .iter()
        .map(|quota| json!({"prefix": quota.prefix, "used": quota.used, "limit": quota.limit}))
        .collect();

    let shares = counted.all.shares.iter().map(|(name, share)| {
        json!({"name": name, "repositories": share.repositories, "own": share.own, "shared": share.shared})
    });

    let space = counted.untagged.as_ref();
    counted.total().add_held_bytes(json!({
        "bytes": counted.all.total.bytes,
        "storage": space.map(|report| report.storage),
        "schedule": space.map(|report| untagged::schedule_objects(&report.schedule)),
        "disk": counted.disk,
        "repositories": repositories,
        "namespaces": namespaces,
        "shares": shares.collect::<Value>(),
        "quotas": quotas,
    }))
}

fn json_sums(name: &str, usage: &SpaceUsage) -> Value {
    json!({"name": name, "bytes": usage.bytes, "tags": usage.tags, "manifests": usage.manifests})
}
