//! The aims, as ratios and counts of one run.

use std::fmt::Write as _;

use serde::Serialize;

use crate::figures::short;
use crate::production::{DIRECTORY, EARLIER, FILES, PRODUCTION, WITHOUT_CACHES};
use crate::replication::SKOPEO;
use crate::report::Line;

/// A measured figure beside its aim.
#[derive(Debug, Serialize)]
pub(crate) struct Aim {
    what: String,
    measured: f64,
    bound: Bound,
    is_met: bool,
}

#[derive(Debug, Clone, Copy, Serialize)]
enum Bound {
    AtLeast(f64),
    AtMost(f64),
}

/// The least rate in a row, as a share of that of a server. Some need a peer of this name in `--more`.
const RATES: [(&str, &str, f64); 17] = [
    ("push-8", "registry 3", 1.1),
    ("base", "angos", 1.0),
    ("manifest-tag", "angos", 1.0),
    ("manifest-digest", "angos", 1.0),
    ("manifest-tag-head", "angos", 1.0),
    ("manifest-digest-head", "angos", 1.0),
    ("blob-head", "angos", 1.0),
    ("blob-1k", "angos", 1.0),
    ("blob-1k", FILES, 0.8),
    ("manifest-digest", FILES, 0.8),
    ("ranges", FILES, 0.8),
    ("pull-1", FILES, 0.95),
    ("proxy-manifest", "haproxy", 1.0),
    ("proxy-manifest-tls", "haproxy", 1.0),
    ("mirror-unlimited", "docker-registry", 1.0),
    ("production-mix", "docker-registry", 1.0),
    ("production-mix", FILES, 0.8),
];

/// The most processor time in a row, as a share of that of a server.
const COSTS: [(&str, &str, f64); 2] =
    [("push-1", "registry 3", 0.8), ("push-8", "registry 3", 1.0)];

/// The most sequential round trips to the bucket in a row.
const ROUND_TRIPS: [(&str, f64); 5] = [
    ("trips-push", 12.0),
    ("trips-cold-pull", 6.0),
    ("trips-warm-pull", 3.0),
    ("trips-tag-move", 4.0),
    ("trips-tag-undo", 4.0),
];

/// The aims whose rows and servers took part.
pub(crate) fn of(lines: &[Line]) -> Vec<Aim> {
    let line =
        |row: &str, server: &str| lines.iter().find(|it| it.row == row && it.server == server);
    let rates = RATES.into_iter().filter_map(|(row, server, least)| {
        let ratio = line(row, server)?.rate_ratio?.median;
        Some(Aim::new(
            &format!("{row}, to {server}"),
            ratio,
            Bound::AtLeast(least),
        ))
    });
    let round_trips = ROUND_TRIPS.into_iter().filter_map(|(row, most)| {
        let counted = line(row, PRODUCTION)?.rate.median;
        let what = format!("{row}, sequential round trips");
        Some(Aim::new(&what, counted, Bound::AtMost(most)))
    });
    let costs = COSTS.into_iter().filter_map(|(row, server, most)| {
        let ratio = line(row, server)?.cost_ratio?.median;
        let what = format!("{row}, CPU to {server}");
        Some(Aim::new(&what, ratio, Bound::AtMost(most)))
    });
    let cost = |row: &str| Some(line(row, "roadstead")?.cost.median);
    let streams = cost("push-8")
        .zip(cost("push-1"))
        .map(|(eight, one)| Aim::new("push-8, CPU to push-1", eight / one, Bound::AtMost(1.0)));
    let idle = line("start", "roadstead");
    rates
        .chain(costs)
        .chain(streams)
        .chain(idle.map(|it| Aim::new("idle memory in MiB", it.peak, Bound::AtMost(20.0))))
        .chain(round_trips)
        .chain(of_production(lines))
        .chain(of_replication(lines))
        .collect()
}

fn of_production(lines: &[Line]) -> Vec<Aim> {
    use Bound::{AtLeast, AtMost};
    let line = |row: &str, server: &str| {
        let mut lines = lines.iter();
        lines.find(|it| it.row.strip_prefix("production-") == Some(row) && it.server == server)
    };
    let rate = |row: &str| Some(line(row, PRODUCTION)?.rate.median);
    let ratio = |row: &str, server: &str| Some(line(row, server)?.rate_ratio?.median);
    let mut aims = Vec::new();
    let mut add = |what: &str, measured: Option<f64>, bound: Bound| {
        aims.extend(measured.map(|measured| Aim::new(what, measured, bound)));
    };
    let time = ratio("rollout", FILES).map(f64::recip);
    add("roll-out, time to its limit", time, AtMost(1.4));
    for server in [PRODUCTION, WITHOUT_CACHES] {
        let line = line("rollout", server);
        let what = format!("roll-out, store requests for each node: {server}");
        add(&what, line.and_then(|it| it.asked_store), AtMost(20.0));
        let what = format!("roll-out, copies of the image for each node: {server}");
        add(&what, line.and_then(|it| it.copies), AtMost(1.2));
    }
    let what = "outage, % of pulls that succeed";
    add(what, rate("outage"), AtLeast(100.0));
    let what = "manifest by tag on the bucket, to a directory";
    add(what, ratio("manifest", DIRECTORY), AtLeast(0.5));
    let what = "large layer from the disk cache, to a directory";
    add(what, ratio("layer", DIRECTORY), AtLeast(0.9));
    let what = "time of a push that moves a tag, to the earlier build";
    add(
        what,
        ratio("tag-move", EARLIER).map(f64::recip),
        AtMost(1.1),
    );
    let longer = rate("tag-hang").zip(rate("tag-move"));
    let what = "a push that moves a tag, more ms while a node hangs";
    add(
        what,
        longer.map(|(hung, usual)| hung - usual),
        AtMost(1000.0),
    );
    let what = "store requests of an idle cluster in an hour";
    add(what, rate("idle"), AtMost(2500.0));
    aims
}

fn of_replication(lines: &[Line]) -> impl Iterator<Item = Aim> {
    use Bound::{AtLeast, AtMost};
    let line = |row: &str, server: &str| {
        let mut lines = lines.iter();
        lines.find(|it| it.row.strip_prefix("replication-") == Some(row) && it.server == server)
    };
    let lag = line("lag", "roadstead").and_then(|it| it.p99);
    let copy = line("copy", SKOPEO).and_then(|it| Some(it.rate_ratio?.median));
    let comparison = line("compare", "roadstead");
    let (requests, memory) = (
        comparison.and_then(|it| it.asked_store),
        comparison.map(|it| it.peak),
    );
    [
        ("lag of a small image, p99 in ms", lag, AtMost(2000.0)),
        ("first copy, to skopeo sync", copy, AtLeast(2.0)),
        ("comparison, store requests", requests, AtMost(2000.0)),
        ("comparison, peak memory in MiB", memory, AtMost(200.0)),
    ]
    .into_iter()
    .filter_map(|(what, measured, bound)| Some(Aim::new(what, measured?, bound)))
}

impl Aim {
    fn new(what: &str, measured: f64, bound: Bound) -> Self {
        Self {
            what: what.to_owned(),
            measured,
            bound,
            is_met: match bound {
                Bound::AtLeast(least) => measured >= least,
                Bound::AtMost(most) => measured <= most,
            },
        }
    }
}

/// As a Markdown table; empty without aims.
pub(crate) fn table(aims: &[Aim]) -> String {
    let mut text = String::new();
    if !aims.is_empty() {
        text.push_str("\n| aim | measured | wanted | met |\n|---|---|---|---|\n");
    }
    for aim in aims {
        let wanted = match aim.bound {
            Bound::AtLeast(least) => format!("at least {least}"),
            Bound::AtMost(most) => format!("at most {most}"),
        };
        let (what, measured) = (&aim.what, short(aim.measured));
        let met = if aim.is_met { "yes" } else { "**no**" };
        let _infallible = writeln!(text, "| {what} | {measured} | {wanted} | {met} |");
    }
    text
}
