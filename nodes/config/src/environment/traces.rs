//! OpenTelemetry's variables for the export of traces.
//!
//! The library reads some of them itself: `OTEL_RESOURCE_ATTRIBUTES`, the headers, the sampler, the sizes of batches.
//! Variables that neither the library nor this process uses are named in a warning.

use std::path::PathBuf;
use std::time::Duration;

/// The collector's address, if a variable enables the export without naming one.
const DEFAULT_ENDPOINT: &str = "http://localhost:4318";

/// Prefixes of variables for traces.
const ABOUT_TRACES: [&str; 5] = [
    "OTEL_TRACES_",
    "OTEL_EXPORTER_OTLP_",
    "OTEL_EXPORTER_JAEGER_",
    "OTEL_EXPORTER_ZIPKIN_",
    "OTEL_PROPAGATORS",
];
/// Prefixes of variables for other signals.
const ABOUT_OTHERS: [&str; 2] = ["OTEL_EXPORTER_OTLP_METRICS_", "OTEL_EXPORTER_OTLP_LOGS_"];

/// Used suffixes of `OTEL_EXPORTER_OTLP_` and `OTEL_EXPORTER_OTLP_TRACES_`.
const USED_SUFFIXES: [&str; 4] = ["ENDPOINT", "HEADERS", "TIMEOUT", "CERTIFICATE"];

/// Values that match the present behaviour, or that the library handles.
const UNDERSTOOD: &[(&str, &[&str])] = &[
    ("OTEL_TRACES_EXPORTER", &["otlp", "none"]),
    ("PROTOCOL", &["http/protobuf"]),
    ("COMPRESSION", &["none"]),
    (
        "OTEL_PROPAGATORS",
        &[
            "tracecontext",
            "tracecontext,baggage",
            "baggage,tracecontext",
        ],
    ),
    (
        "OTEL_TRACES_SAMPLER",
        &[
            "always_on",
            "always_off",
            "traceidratio",
            "parentbased_always_on",
            "parentbased_always_off",
            "parentbased_traceidratio",
        ],
    ),
    ("OTEL_TRACES_SAMPLER_ARG", &[]),
];

/// The collector of traces.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TraceCollector {
    /// `OTEL_EXPORTER_OTLP_TRACES_ENDPOINT`, a complete URL, else `OTEL_EXPORTER_OTLP_ENDPOINT`.
    pub endpoint: String,
    /// Whether the endpoint is complete, so that no path is added.
    pub is_whole: bool,
    /// `OTEL_EXPORTER_OTLP_TRACES_CERTIFICATE`, else `OTEL_EXPORTER_OTLP_CERTIFICATE`: a PEM file of the authorities
    /// that may sign the collector's certificate, instead of the system's.
    pub certificate: Option<PathBuf>,
    /// `OTEL_EXPORTER_OTLP_TRACES_TIMEOUT`, else `OTEL_EXPORTER_OTLP_TIMEOUT`, in milliseconds: the time limit for
    /// one batch.
    pub timeout: Option<Duration>,
    /// `OTEL_SERVICE_NAME`: the name of the registry in traces.
    pub service: Option<String>,
    /// Variables for traces that have no effect.
    pub ignored: Vec<String>,
}

/// The collector that OpenTelemetry's variables name. Without an endpoint there is none, unless
/// `OTEL_TRACES_EXPORTER` asks for it; nor with `OTEL_TRACES_EXPORTER=none` or `OTEL_SDK_DISABLED=true`. The
/// CNCF registry always tries a collector on this machine.
pub fn trace_collector() -> Option<TraceCollector> {
    let texts = std::env::vars_os()
        .filter_map(|(name, value)| Some((name.into_string().ok()?, value.into_string().ok()?)));
    collector(&texts.collect::<Vec<_>>())
}

fn collector(variables: &[(String, String)]) -> Option<TraceCollector> {
    let value = |wanted: &str| {
        let found = variables.iter().find(|(name, _)| name == wanted);
        found
            .map(|(_, value)| value.trim())
            .filter(|value| !value.is_empty())
    };
    let of_exporter = |name: &str| {
        value(&format!("OTEL_EXPORTER_OTLP_TRACES_{name}"))
            .or_else(|| value(&format!("OTEL_EXPORTER_OTLP_{name}")))
    };
    let exporter = value("OTEL_TRACES_EXPORTER");
    let is_disabled =
        value("OTEL_SDK_DISABLED").is_some_and(|text| text.eq_ignore_ascii_case("true"));
    if exporter == Some("none") || is_disabled {
        return None;
    }
    let whole = value("OTEL_EXPORTER_OTLP_TRACES_ENDPOINT");
    let wanted = (exporter == Some("otlp")).then_some(DEFAULT_ENDPOINT);
    let endpoint = of_exporter("ENDPOINT").or(wanted)?;
    let timeout = of_exporter("TIMEOUT").and_then(|text| text.parse().ok());
    Some(TraceCollector {
        endpoint: endpoint.to_owned(),
        is_whole: whole.is_some(),
        certificate: of_exporter("CERTIFICATE").map(PathBuf::from),
        timeout: timeout.map(Duration::from_millis),
        service: value("OTEL_SERVICE_NAME").map(str::to_owned),
        ignored: ignored(variables),
    })
}

fn ignored(variables: &[(String, String)]) -> Vec<String> {
    let starts = |name: &str, with: &[&str]| with.iter().any(|start| name.starts_with(start));
    let is_used = |name: &str, value: &str| {
        let ending = name.strip_prefix("OTEL_EXPORTER_OTLP_").unwrap_or(name);
        let ending = ending.strip_prefix("TRACES_").unwrap_or(ending);
        let understood = UNDERSTOOD
            .iter()
            .find(|(known, _)| [name, ending].contains(known));
        match understood {
            Some((_, values)) => values.is_empty() || values.contains(&value),
            None => USED_SUFFIXES.contains(&ending),
        }
    };
    let mut ignored: Vec<_> = variables
        .iter()
        .filter(|(name, value)| !value.is_empty() && starts(name, &ABOUT_TRACES))
        .filter(|(name, _)| !starts(name, &ABOUT_OTHERS))
        .filter(|(name, value)| !is_used(name, value.trim()))
        .map(|(name, _)| name.clone())
        .collect();
    ignored.sort();
    ignored
}

#[cfg(test)]
mod tests {
    use super::{TraceCollector, collector};

    fn of(variables: &[(&str, &str)]) -> Option<TraceCollector> {
        let owned = |(name, value): &(&str, &str)| ((*name).to_owned(), (*value).to_owned());
        collector(&variables.iter().map(owned).collect::<Vec<_>>())
    }

    fn endpoint(variables: &[(&str, &str)]) -> Option<(String, bool)> {
        of(variables).map(|collector| (collector.endpoint, collector.is_whole))
    }

    const BASE: (&str, &str) = ("OTEL_EXPORTER_OTLP_ENDPOINT", "http://a:4318");

    #[test]
    fn the_most_specific_variable_sets_the_collector() {
        let whole = ("OTEL_EXPORTER_OTLP_TRACES_ENDPOINT", "http://b:1/in");
        assert_eq!(endpoint(&[]), None);
        assert_eq!(endpoint(&[BASE]), Some(("http://a:4318".to_owned(), false)));
        assert_eq!(
            endpoint(&[BASE, whole]),
            Some(("http://b:1/in".to_owned(), true))
        );
        let enabled = ("OTEL_TRACES_EXPORTER", "otlp");
        assert_eq!(
            endpoint(&[enabled]),
            Some(("http://localhost:4318".to_owned(), false))
        );
    }

    #[test]
    fn tracing_can_be_disabled() {
        for off in [
            ("OTEL_TRACES_EXPORTER", "none"),
            ("OTEL_SDK_DISABLED", "true"),
            ("OTEL_SDK_DISABLED", "TRUE"),
        ] {
            assert_eq!(of(&[BASE, off]), None, "{off:?}");
        }
        assert!(of(&[BASE, ("OTEL_SDK_DISABLED", "false")]).is_some());
    }

    #[test]
    fn variables_for_traces_override_those_for_all_signals() {
        let read = of(&[
            BASE,
            ("OTEL_SERVICE_NAME", "images"),
            ("OTEL_EXPORTER_OTLP_TIMEOUT", "1000"),
            ("OTEL_EXPORTER_OTLP_TRACES_TIMEOUT", "2500"),
            ("OTEL_EXPORTER_OTLP_CERTIFICATE", "/all.pem"),
            ("OTEL_EXPORTER_OTLP_TRACES_CERTIFICATE", "/traces.pem"),
        ])
        .unwrap();
        assert_eq!(read.service.as_deref(), Some("images"));
        assert_eq!(read.timeout.unwrap().as_millis(), 2500);
        assert_eq!(read.certificate.unwrap().to_str(), Some("/traces.pem"));
        assert_eq!(read.ignored, [""; 0]);
    }

    #[test]
    fn variables_without_effect_are_named() {
        let read = of(&[
            BASE,
            ("OTEL_TRACES_SAMPLER", "jaeger_remote"),
            ("OTEL_TRACES_SAMPLER_ARG", "0.5"),
            ("OTEL_EXPORTER_OTLP_PROTOCOL", "grpc"),
            ("OTEL_EXPORTER_OTLP_TRACES_CLIENT_KEY", "/key.pem"),
            ("OTEL_EXPORTER_OTLP_HEADERS", "authorization=hunter2"),
            ("OTEL_EXPORTER_OTLP_METRICS_ENDPOINT", "http://c"),
            ("OTEL_PROPAGATORS", "b3"),
            ("OTEL_RESOURCE_ATTRIBUTES", "zone=a"),
        ]);
        let expected = [
            "OTEL_EXPORTER_OTLP_PROTOCOL",
            "OTEL_EXPORTER_OTLP_TRACES_CLIENT_KEY",
            "OTEL_PROPAGATORS",
            "OTEL_TRACES_SAMPLER",
        ];
        assert_eq!(read.unwrap().ignored, expected);
    }
}
