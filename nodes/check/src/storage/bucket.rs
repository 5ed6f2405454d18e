//! The checks of a bucket.

use std::time::Duration;

use roadstead_config::Config;
use roadstead_objects::{Failure, ObjectDriver, fence, list};
use roadstead_server::wiring::bucket::{self, BucketLocation, Writers};
use roadstead_storage_driver::budget::{BudgetOptions, RequestBudget};

use super::operation::{Operation, Refusal, RefusalKind};
use super::trial::{self, BucketTrial, OF_PUSHES};
use super::{READ_ONLY, pulls, redirect};
use crate::finding::{Finding, failed, skipped, warning};

const LIST: &str = "storage: list";
const OTHERS: &str = "storage: other operations";
const SIGNED_URL: &str = "storage: signed URL";

/// With one retry of each request, as for a client: further ones would hide the store's error behind the time limit.
pub(super) async fn check(config: &Config, limit: Duration) -> Vec<Finding> {
    let budget = RequestBudget::new(BudgetOptions {
        limit: limit * 2,
        has_retry: true,
        ..BudgetOptions::default()
    });
    RequestBudget::scope(Some(budget), Box::pin(all(config, limit))).await
}

async fn all(config: &Config, limit: Duration) -> Vec<Finding> {
    let kind = &config.storage.driver;
    let is_node = roadstead_server::wiring::metadata::is_cluster(config);
    let writers = if is_node {
        Writers::Several
    } else {
        Writers::Command
    };
    let location = BucketLocation::of(kind).map_or_default(|it| it.to_string());
    let driver = match crate::within(limit, Box::pin(bucket::checked(kind, writers))).await {
        Ok(Some(driver)) => driver,
        Ok(None) => return Vec::new(),
        Err(error) => {
            let remedy =
                format!("check the address, the credentials and the network path for {location}");
            let others = Finding::of(OTHERS, skipped("the bucket cannot be listed"));
            return vec![Finding::failed(LIST, error, remedy), others];
        }
    };
    let mut findings = vec![Finding::passed(LIST, location)];
    let vetting = bucket::vet(config, &driver, Writers::Command);
    if let Ok(Err(error)) = tokio::time::timeout(limit, Box::pin(vetting)).await {
        let remedy = "the registry would not start: change that property, or use another bucket";
        findings.push(Finding::failed("storage: properties", error, remedy));
    } else if config.storage.read_only {
        findings.extend(Box::pin(read_existing(config, &driver, limit)).await);
        findings.push(Finding::of("storage: write", skipped(READ_ONLY)));
        if Box::pin(pulls::are_needed(config, &driver)).await {
            findings.push(Box::pin(pulls::in_bucket(&driver, limit)).await);
        }
    } else {
        findings.extend(Box::pin(read_and_write(config, &driver, limit)).await);
    }
    findings
}

fn finding(operation: Operation, driver: &str, ended: Result<(), Refusal>) -> Finding {
    let name = format!("storage: {}", operation.name());
    let purpose = operation.purpose();
    let Err(refusal) = ended else {
        return Finding::passed(&name, purpose);
    };
    let detail = format!("{}; this operation {purpose}", refusal.error);
    if matches!(
        operation,
        Operation::ConditionalWrite | Operation::ConditionalReplace
    ) && refusal.kind == RefusalKind::Unsupported
        && driver == "s3aws"
    {
        let remedy = "none is needed, the registry works without it; a newer release of the store may have it";
        return Finding::of(name, warning(detail, remedy));
    }
    let only_cleans = matches!(operation, Operation::Abort | Operation::ListUploads);
    Finding::of(name, failed(detail, refusal.remedy(operation, driver))).excused_if(only_cleans)
}

fn untried(operation: Operation) -> Finding {
    let name = format!("storage: {}", operation.name());
    Finding::of(name, skipped("an earlier operation has failed"))
}

async fn read_and_write(config: &Config, driver: &ObjectDriver, limit: Duration) -> Vec<Finding> {
    let mut trial = BucketTrial::new(driver, limit);
    let name = trial.driver();
    let written = trial.run(Operation::Write).await;
    let is_written = written.is_ok();
    let mut findings = vec![finding(Operation::Write, name, written)];
    if !is_written {
        let _most_likely_never_written = trial.run(Operation::Delete).await;
        findings.extend(Box::pin(read_existing(config, driver, limit)).await);
        findings.push(Finding::of(OTHERS, skipped("no object can be written")));
        return findings;
    }
    let mut operations = OF_PUSHES.to_vec();
    operations.extend([Operation::Join, Operation::ConditionalWrite]);
    // Azure and Google have reliable conditions, join blobs of all sizes alike, and remove unfinished uploads themselves.
    if name == "s3aws" {
        operations.extend([
            Operation::ConditionalReplace,
            Operation::PartCopy,
            Operation::Abort,
            Operation::ListUploads,
        ]);
    }
    let (mut has_parts, mut is_silent) = (true, false);
    for operation in operations {
        let needs_parts = matches!(operation, Operation::PartCopy | Operation::Abort);
        if is_silent || (needs_parts && !has_parts) {
            findings.push(untried(operation));
            continue;
        }
        let ended = trial.run(operation).await;
        has_parts &= operation != Operation::Multipart || ended.is_ok();
        is_silent = matches!(&ended, Err(refusal) if refusal.error == crate::no_answer(limit));
        findings.push(finding(operation, name, ended));
    }
    let key = trial.key(Operation::Write);
    let redirected = Box::pin(redirect::check(config, driver, Some(&key), limit)).await;
    findings.push(Finding::of(SIGNED_URL, redirected));
    let deleted = trial.run(Operation::Delete).await;
    let can_collect = deleted.is_ok() && !is_silent;
    let mut deleted = finding(Operation::Delete, name, deleted);
    if let Some(remedy) = &mut deleted.remedy {
        *remedy = format!("{remedy}; then remove the objects {}.*", trial.prefix);
    }
    findings.push(deleted);

    findings.push(if can_collect {
        Box::pin(collection(config, driver, &mut trial)).await
    } else {
        untried(Operation::Collection)
    });
    findings
}

/// Tries what a garbage collection needs beside pushes.
async fn collection(config: &Config, driver: &ObjectDriver, trial: &mut BucketTrial) -> Finding {
    let name = trial.driver();
    let proved = trial.run(Operation::Collection).await;
    if proved.is_err() {
        let _the_first_error_counts = trial.run(Operation::Delete).await;
    }

    // At Azure and Google, a registry whose login cannot sign is collected while it is stopped.
    let cannot_sign = name != "s3aws" && !fence::is_required(driver.service());
    let collects_by_itself =
        config.gc.interval.is_some() || config.proxy.is_some() || !config.mirrors.is_empty();
    finding(Operation::Collection, name, proved).excused_if(cannot_sign && !collects_by_itself)
}

/// Reads a blob, if the bucket has one.
async fn read_existing(config: &Config, driver: &ObjectDriver, limit: Duration) -> Vec<Finding> {
    let service = driver.service();
    let reading = async {
        let blobs = service.bucket().keys.blobs();
        let found = list::first_key(service, &blobs).await?;
        let found = found.filter(|key| key.ends_with("/data"));
        let key = found
            .clone()
            .unwrap_or_else(|| format!("{blobs}{}", crate::random_name()));
        match service.get(&key, None).await {
            Ok(_unread) => Ok::<_, Failure>(found),
            Err(failure) if failure.is_absent() => Ok(None),
            Err(failure) => Err(failure),
        }
    };
    let read = trial::within(limit, Box::pin(reading)).await;
    let key = read.as_ref().ok().cloned().flatten();
    let name = service.bucket().profile.name;
    let read = finding(Operation::Read, name, read.map(drop));
    let redirected = Box::pin(redirect::check(config, driver, key.as_deref(), limit)).await;
    vec![read, Finding::of(SIGNED_URL, redirected)]
}
