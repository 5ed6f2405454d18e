//! `preview`, `verify`, `wait` and `fetch`: this process compares the storage with the peers. Only `fetch` needs a registry.

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Result, bail};
use roadstead_commands::ImageName;
use roadstead_config::{Config, DriverKind};
use roadstead_replication::{Arrival, Fetched, Peer, Report, WantedImage, arrival, loss_record};
use roadstead_storage_driver::{Driver, MemoryDriver};
use roadstead_util::{Backoff, counted};
use serde_json::json;
use tokio::time::{Instant, sleep, timeout};

use super::{Outcome, PROBLEM, RunningSite, UNCHECKED, open_to_read};
use crate::table::period;
use crate::{admin, log, progress};

/// Each look costs the peer some requests.
const PAUSES: Backoff = Backoff::new(Duration::from_millis(200), Duration::from_secs(3));

/// The last look may outlast the timeout by this much, so that a short timeout still gets a result.
const LAST_LOOK: Duration = Duration::from_secs(10);

const SILENT: &str = "; the peer does not respond, so its signatures were not compared";

/// The peers with rules; only the named one if there is a name.
fn peers(config: &Config, only: Option<&str>) -> Result<Vec<Arc<Peer>>> {
    let mut peers = Peer::all(config)?;
    peers.retain(|it| !it.settings.pull.is_empty() && only.is_none_or(|name| name == it.name));
    if peers.is_empty() {
        let from = only.unwrap_or("any peer");
        bail!("this site has no rule to pull from {from}; run the command at the site that pulls");
    }
    Ok(peers)
}

pub(super) async fn preview(config: &Config, only: Option<&str>) -> Result<Outcome> {
    let peers = peers(config, only)?;
    let store: Arc<dyn Driver> = match (&config.storage.driver, admin::check_storage(config)) {
        (DriverKind::Filesystem { .. } | DriverKind::InMemory, Err(_no_content)) => {
            let location = roadstead_server::serve::storage_location(&config.storage);
            log::warn(&format!(
                "{location} has no images yet, so all count as missing"
            ));
            Arc::new(MemoryDriver::new())
        }
        _ => open_to_read(config).await?,
    };
    let mut reports = Vec::new();
    for peer in &peers {
        progress::step(&format!("comparing with {}", peer.name));
        reports.push(roadstead_replication::preview(peer, &store).await);
    }
    Ok(outcome(&reports, 0))
}

pub(super) async fn verify(config: &Config, only: Option<&str>) -> Result<Outcome> {
    let (peers, store) = (peers(config, only)?, open_to_read(config).await?);
    let mut reports = Vec::new();
    for peer in &peers {
        progress::step(&format!("comparing with {}", peer.name));
        let report = roadstead_replication::verify(peer, &store).await;
        if let Err(error) = Box::pin(save_loss(config, &*store, &report)).await {
            log::warn(&format!("the status will not show this result: {error}"));
        }
        reports.push(report);
    }
    Ok(outcome(&reports, PROBLEM))
}

/// The leader knows of no loss that came after a copy. Only a complete comparison takes one back.
async fn save_loss(config: &Config, store: &dyn Driver, report: &Report) -> Result<()> {
    let record = loss_record(&report.peer)?;
    let saved = record.load_lenient(store).await?.flatten();
    if saved != report.loss && (report.is_complete() || report.loss.is_some()) {
        let writable = RunningSite::connect(config).await?.store;
        record.save(&*writable, &report.loss).await?;
    }
    Ok(())
}

/// `if_different` is the exit code of a complete comparison that has found differences.
fn outcome(reports: &[Report], if_different: u8) -> Outcome {
    let is_equal = reports.iter().all(Report::is_equal);
    let is_complete = reports.iter().all(Report::is_complete);
    let texts: Vec<String> = reports.iter().map(Report::to_string).collect();
    Outcome {
        text: texts.join("\n\n"),
        json: json!({"equal": is_equal, "complete": is_complete, "peers": reports}),
        code: match (is_complete, is_equal) {
            (false, _) => UNCHECKED,
            (true, false) => if_different,
            (true, true) => 0,
        },
    }
}

/// From the first peer that has the image.
pub(super) async fn fetch(config: &Config, image: &ImageName, limit: Duration) -> Result<Outcome> {
    let deadline = (!limit.is_zero()).then(|| Instant::now() + limit);
    let peers = peers(config, None)?;
    let site = RunningSite::connect(config).await?;
    let send = async |request| {
        site.send(request)
            .await
            .map(drop)
            .map_err(|error| error.to_string())
    };

    let mut failure = None;
    for peer in &peers {
        progress::step(&format!("fetching {image} from {}", peer.name));
        match Box::pin(roadstead_replication::fetch(
            peer,
            &site.store,
            image,
            deadline,
            &send,
        ))
        .await
        {
            Ok(Some(fetched)) => return Ok(outcome_of_fetch(image, &fetched)),
            Ok(None) => {}
            Err(error) => failure = Some(format!("peer {}: {error}", peer.name)),
        }
    }
    bail!(failure.unwrap_or_else(|| format!(
        "no peer has {image}, or no pull rule selects it; write its name at this site, with the rule's prefix \
         (`roadstead replication preview` lists the names)"
    )))
}

fn outcome_of_fetch(image: &ImageName, fetched: &Fetched) -> Outcome {
    let count = counted(fetched.count, "tag or manifest", "tags and manifests");
    let (peer, left) = (&fetched.peer, &fetched.differences);
    let mut lines: Vec<String> = left.iter().map(ToString::to_string).collect();
    lines.extend(fetched.failures.iter().map(|it| format!("error: {it}")));
    let is_whole = lines.is_empty();
    let note = |it| format!("note: {it} is blocked at the peer, and was left out");
    lines.extend(fetched.blocked.iter().map(note));
    lines.push(if is_whole {
        format!("{image} is whole here; fetched {count} from {peer}")
    } else {
        format!("fetched {count} from {peer}. No tag is replaced, and `roadstead replication status` shows the copies in progress")
    });
    Outcome {
        text: lines.join("\n"),
        json: json!(fetched),
        code: if is_whole { 0 } else { PROBLEM },
    }
}

pub(super) async fn wait(config: &Config, image: &WantedImage, limit: Duration) -> Result<Outcome> {
    let (peers, store) = (peers(config, None)?, open_to_read(config).await?);
    let (began, mut pauses) = (Instant::now(), PAUSES);
    let left = || limit.saturating_sub(began.elapsed());
    progress::step(&format!("looking for {image}"));
    loop {
        let looking = Box::pin(arrival(&peers, &store, image));
        let arrived = |digest, remark: &str| Outcome {
            text: format!("{image} has arrived: {digest}{remark}"),
            json: json!({"arrived": true, "digest": digest, "compared": remark.is_empty()}),
            code: 0,
        };
        let reason = match timeout(left().max(LAST_LOOK), looking).await {
            Ok(Arrival::Arrived(digest)) => return Ok(arrived(digest, "")),
            Ok(Arrival::Stored(digest)) if left().is_zero() => return Ok(arrived(digest, SILENT)),
            Ok(Arrival::Stored(_)) => "the peer does not respond".to_owned(),
            Ok(Arrival::NotSelected) => bail!(
                "no pull rule selects {image}; write its name at this site, with the rule's prefix \
                 (`roadstead replication preview` lists the names)"
            ),
            Ok(Arrival::Pending(reason)) => reason,
            Err(_elapsed) => "a peer or the storage does not respond".to_owned(),
        };
        if left().is_zero() {
            let waited = period(limit.as_secs());
            return Ok(Outcome {
                text: format!(
                    "{image} has not arrived within {waited}: {reason}\n\
                     `roadstead replication status` shows whether replication works"
                ),
                json: json!({"arrived": false, "reason": reason}),
                code: PROBLEM,
            });
        }
        progress::update(|| format!("waiting for {image}: {reason}"));
        sleep(pauses.next_delay().min(left())).await;
    }
}
