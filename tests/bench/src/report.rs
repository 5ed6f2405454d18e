//! The result table: medians, and Roadstead relative to each peer, round by round.

use std::fmt::Write as _;

use serde::Serialize;

use crate::aims::{self, Aim};
use crate::figures::{Quartiles, short};
use crate::measure::Sample;
use crate::rows::{ROWS, Row};
use crate::server::OF_EARLIER_BUILD;

/// Above this share of the machine, other processes distort the result.
const OTHERS_DISTURB: f64 = 0.1;
/// If the quartiles are further apart than this share of the median, the result is unreliable.
const WIDE: f64 = 0.25;

/// All measurements.
#[derive(Debug, Serialize)]
pub(crate) struct Report {
    pub(crate) machine: String,
    pub(crate) version: String,
    pub(crate) notes: Vec<String>,
    pub(crate) lines: Vec<Line>,
    pub(crate) aims: Vec<Aim>,
    pub(crate) samples: Vec<Sample>,
}

/// The results of one server in one row.
#[derive(Debug, Clone, Serialize)]
pub(crate) struct Line {
    pub(crate) row: &'static str,
    pub(crate) server: String,
    pub(crate) ours: bool,
    pub(crate) rate: Quartiles,
    pub(crate) rate_unit: &'static str,
    pub(crate) cost: Quartiles,
    pub(crate) cost_unit: &'static str,
    pub(crate) p99: Option<f64>,
    pub(crate) peak: f64,
    /// Roadstead's rate divided by this server's, in the same round: above one, Roadstead is faster.
    pub(crate) rate_ratio: Option<Quartiles>,
    /// Roadstead's cost divided by this server's: below one, Roadstead is cheaper.
    pub(crate) cost_ratio: Option<Quartiles>,
    /// Requests to the store per unit.
    pub(crate) asked_store: Option<f64>,
    /// Of a roll-out: how often each node has read the image from the store.
    pub(crate) copies: Option<f64>,
    pub(crate) noisy: bool,
}

impl Report {
    pub(crate) fn of(samples: Vec<Sample>, ours: &[&str], notes: Vec<String>) -> Self {
        let mut lines = Vec::new();
        for row in ROWS {
            let of_row: Vec<&Sample> = samples
                .iter()
                .filter(|sample| sample.row == row.name)
                .collect();
            let mut servers: Vec<&str> = Vec::new();
            for sample in &of_row {
                if !servers.contains(&sample.server.as_str()) {
                    servers.push(&sample.server);
                }
            }
            lines.extend(
                servers
                    .iter()
                    .filter_map(|server| line(row, server, &of_row, ours)),
            );
        }
        Self {
            machine: crate::machine::description(),
            version: env!("CARGO_PKG_VERSION").to_owned(),
            notes,
            aims: aims::of(&lines),
            lines,
            samples,
        }
    }

    /// As text, formatted as a Markdown table.
    pub(crate) fn table(&self) -> String {
        let mut text = format!("{}\n\n", self.machine);
        for note in &self.notes {
            let _infallible = writeln!(text, "{note}.");
        }
        text.push_str(
            "\n| work | server | rate | CPU each | p99, ms | peak RSS, MiB | our rate to its | our CPU to its |\n\
             |---|---|---|---|---|---|---|---|\n",
        );
        for line in &self.lines {
            let what = line.of().map_or("", |row| row.what);
            let noisy = if line.noisy { " (noisy)" } else { "" };
            let _infallible = writeln!(
                text,
                "| {what} | {}{noisy} | {} {} | {} {} | {} | {:.0} | {} | {} |",
                line.server,
                short(line.rate.median),
                line.rate_unit,
                short(line.cost.median),
                line.cost_unit,
                line.p99.map_or_else(String::new, short),
                line.peak,
                ratio(line.rate_ratio),
                ratio(line.cost_ratio),
            );
        }
        text.extend(self.lines.iter().filter_map(Line::store_traffic));
        text.extend(
            self.lines
                .iter()
                .filter_map(|line| self.beside_greedy(line)),
        );
        text.push_str(&aims::table(&self.aims));
        if self.lines.iter().any(|line| line.noisy) {
            text.push_str(
                "\nnoisy: others took more than a tenth of the machine, or the rounds disagree by more than a quarter. \
                 Such a line tells little.\n",
            );
        }
        text
    }

    /// The failures of all rounds and both p99s, if the line is of the row with a greedy client.
    fn beside_greedy(&self, line: &Line) -> Option<String> {
        let samples = self
            .samples
            .iter()
            .filter(|sample| sample.row == line.row && sample.server == line.server);
        let rounds = samples.filter_map(|sample| sample.neighbour);
        let usual = Quartiles::of(rounds.clone().map(|round| round.usual_p99))?.median;
        Some(format!(
            "\n{}, beside a greedy client: {} failures; p99 {} ms, {} times the usual {} ms.\n",
            line.server,
            rounds.map(|round| round.failures).sum::<usize>(),
            short(line.rate.median),
            short(line.rate.median / usual),
            short(usual),
        ))
    }
}

impl Line {
    fn store_traffic(&self) -> Option<String> {
        let (row, asked) = (self.of()?, short(self.asked_store?));
        let (server, what, unit) = (&self.server, row.what, row.unit.name());
        let copies = self.copies.map_or_else(String::new, |copies| {
            format!(", and {} copies of the image", short(copies))
        });
        Some(format!(
            "\n{server}, {what}: {asked} requests to the store for each {unit}{copies}.\n"
        ))
    }

    fn of(&self) -> Option<&'static Row> {
        ROWS.iter().find(|row| row.name == self.row)
    }
}

fn ratio(spread: Option<Quartiles>) -> String {
    spread.map_or_else(String::new, |spread| {
        format!(
            "**{}** ({} to {})",
            short(spread.median),
            short(spread.low),
            short(spread.high)
        )
    })
}

fn line(row: &Row, server: &str, of_row: &[&Sample], ours: &[&str]) -> Option<Line> {
    let of = |name: &str| -> Vec<&Sample> {
        of_row
            .iter()
            .copied()
            .filter(|sample| sample.server == name)
            .collect()
    };
    let theirs = of(server);
    // An earlier build is compared with the same server of this build. A Roadstead cluster is also compared with a single
    // Roadstead registry.
    let counterpart = server.strip_suffix(OF_EARLIER_BUILD);
    let reference = counterpart
        .iter()
        .chain(ours)
        .map(|name| (*name, of(name)))
        .find(|(_, samples)| !samples.is_empty());
    let own = reference.as_ref().is_some_and(|(name, _)| *name == server);
    let pairs = |value: fn(&Sample) -> f64| -> Option<Quartiles> {
        let (_, reference) = reference.as_ref().filter(|_| !own)?;
        let ratios = theirs.iter().filter_map(|theirs| {
            let ours = reference.iter().find(|ours| ours.round == theirs.round)?;
            Some(value(ours) / value(theirs))
        });
        Quartiles::of(ratios)
    };
    let rate = Quartiles::of(theirs.iter().map(|sample| sample.rate))?;
    let others = Quartiles::of(theirs.iter().map(|sample| sample.others))?;
    let rate_ratio = if row.unit.more_is_better() {
        pairs(|sample| sample.rate)
    } else {
        pairs(|sample| 1.0 / sample.rate)
    };
    Some(Line {
        row: row.name,
        server: server.to_owned(),
        ours: own,
        rate,
        rate_unit: row.unit.rate_name(),
        cost: Quartiles::of(theirs.iter().map(|sample| sample.cost))?,
        cost_unit: row.unit.cost_name(),
        p99: Quartiles::of(theirs.iter().filter_map(|sample| sample.p99))
            .map(|spread| spread.median),
        peak: theirs.iter().map(|sample| sample.peak).fold(0.0, f64::max),
        rate_ratio,
        cost_ratio: pairs(|sample| sample.cost),
        asked_store: Quartiles::of(theirs.iter().filter_map(|sample| sample.asked_store))
            .map(|spread| spread.median),
        copies: Quartiles::of(theirs.iter().filter_map(|sample| sample.copies))
            .map(|spread| spread.median),
        noisy: others.median > OTHERS_DISTURB || rate.width() > WIDE,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sample(server: &str, round: usize, rate: f64, cost: f64) -> Sample {
        Sample {
            row: "pull-1",
            server: server.to_owned(),
            round,
            units: 1.0,
            seconds: 1.0,
            cpu_seconds: 1.0,
            rate,
            cost,
            p99: None,
            peak: 10.0,
            resident: 5.0,
            private: 1.0,
            others: 0.0,
            asked_store: None,
            copies: None,
            neighbour: None,
        }
    }

    #[test]
    fn ratios_compare_results_of_the_same_round() {
        let samples = vec![
            sample("a", 0, 10.0, 1.0),
            sample("b", 0, 5.0, 2.0),
            // Both servers are slower in this round.
            sample("a", 1, 2.0, 5.0),
            sample("b", 1, 1.0, 10.0),
        ];
        let report = Report::of(samples, &["a"], Vec::new());
        let [ours, theirs] = report.lines.as_slice() else {
            panic!("{:?}", report.lines);
        };
        assert!(ours.ours && ours.rate_ratio.is_none());
        let (rate, cost) = (theirs.rate_ratio.unwrap(), theirs.cost_ratio.unwrap());
        assert_eq!((rate.low, rate.high), (2.0, 2.0));
        assert_eq!((cost.low, cost.high), (0.5, 0.5));
        assert!(ours.noisy, "the rounds disagree");
        assert!(
            report.table().contains("**2.00** (2.00 to 2.00)"),
            "{}",
            report.table()
        );
    }
}
