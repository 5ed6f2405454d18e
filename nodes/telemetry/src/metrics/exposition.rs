//! Prometheus' text format 0.0.4, which the CNCF registry serves and every scraper reads.
//!
//! The library writes `OpenMetrics`, which differs: no `_total` in the description of counters, an additional full stop
//! after each help text, bounds as `1.0` where Go writes `1`, and an end marker. Rules and dashboards for the CNCF
//! registry match names, types and bounds as text.

use std::collections::HashSet;
use std::fmt::Write as _;

use prometheus_client::encoding::text::encode;
use prometheus_client::registry::Registry;

/// The content type of what [`super::Metrics::render`] returns.
pub const CONTENT_TYPE: &str = "text/plain; version=0.0.4; charset=utf-8";

pub(crate) fn render(registry: &Registry) -> String {
    let mut written = String::new();
    // Writing to a `String` cannot fail, and neither do this crate's collectors.
    let _infallible = encode(&mut written, registry);
    translate(&written)
}

/// Joins the metrics of a process with several roles. A scraper refuses a family that comes twice, so the first one counts.
pub fn join_metrics(texts: &[String]) -> String {
    let mut joined = String::new();
    let mut families = HashSet::new();
    let mut is_new = true;

    for line in texts.iter().flat_map(|text| text.split_inclusive('\n')) {
        if let Some(described) = line.strip_prefix("# HELP ") {
            is_new = families.insert(described.split(' ').next());
        }
        if is_new {
            joined.push_str(line);
        }
    }
    joined
}

/// Translates the library's `OpenMetrics` to the older format.
fn translate(written: &str) -> String {
    let mut out = String::with_capacity(written.len());
    let mut help = None;
    for line in written.lines() {
        if let Some(described) = line.strip_prefix("# HELP ") {
            help = described.split_once(' ');
        } else if let Some(described) = line.strip_prefix("# TYPE ") {
            let (name, kind) = described.split_once(' ').unwrap_or((described, "untyped"));
            let suffix = if kind == "counter" { "_total" } else { "" };
            if let Some((_, text)) = help.take() {
                let text = text.strip_suffix('.').unwrap_or(text);
                let _infallible = writeln!(out, "# HELP {name}{suffix} {text}");
            }
            let _infallible = writeln!(out, "# TYPE {name}{suffix} {kind}");
        } else if !line.starts_with('#') {
            write_sample(&mut out, line);
        }
    }
    out
}

/// Writes a sample, with its bound in Go's format.
fn write_sample(out: &mut String, line: &str) {
    // Only bounds are called `le`, and they hold only numbers.
    let bound = ["{le=\"", ",le=\""]
        .iter()
        .find_map(|mark| line.find(mark).map(|at| at + mark.len()))
        .and_then(|at| line.split_at_checked(at))
        .and_then(|(before, rest)| Some((before, rest.split_once('"')?)));
    match bound {
        Some((before, (bound, after))) => {
            out.push_str(before);
            write_bound(out, bound);
            out.push('"');
            out.push_str(after);
        }
        None => out.push_str(line),
    }
    out.push('\n');
}

/// Writes a bound like the CNCF registry: the shortest digits, with a two-digit exponent from a million on.
fn write_bound(out: &mut String, bound: &str) {
    match bound.parse::<f64>() {
        Ok(value) if value.is_finite() && value >= 1e6 => {
            let scientific = format!("{value:e}");
            let (digits, exponent) = scientific.split_once('e').unwrap_or((&scientific, "0"));
            let _infallible = write!(out, "{digits}e+{exponent:0>2}");
        }
        Ok(value) if value.is_finite() => {
            let _infallible = write!(out, "{value}");
        }
        _ => out.push_str(bound),
    }
}
