use base64::Engine as _;
use base64::engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD};
use serde_json::{Value, json};

use super::*;

/// Reads the text in pieces of three bytes.
fn read(text: &str) -> Option<Report> {
    let mut reader = ReportReader::default();
    text.as_bytes()
        .chunks(3)
        .try_for_each(|it| reader.read(it))?;
    reader.finish()
}

fn findings(document: &Value) -> Vec<(&'static str, usize)> {
    read(&format!("{document:#}")).expect("a report").findings()
}

fn trivy() -> Value {
    json!({"SchemaVersion": 2, "ArtifactName": "a", "CreatedAt": "2026-01-02T03:04:05.6+01:00", "Results": [
        {"Vulnerabilities": [{"Severity": "HIGH", "Title": "\"}] ü \\ ???>>>"}, {"Severity": "CRITICAL"}, {}],
         "Secrets": [{"Severity": "CRITICAL"}]},
        {"Vulnerabilities": null},
        {"Vulnerabilities": [{"CVSS": {"Severity": "LOW"}, "Severity": "HIGH"}]},
    ]})
}

const OF_TRIVY: [(&str, usize); 3] = [("critical", 1), ("high", 2), ("unknown", 1)];

#[test]
fn trivy_is_counted_alone_and_in_each_wrapping_of_cosign() {
    let predicate = json!({"scanner": {"uri": "pkg:github/aquasecurity/trivy", "result": trivy()}});
    for inner in [
        trivy(),
        predicate,
        json!({"Data": format!("{:#}\n", trivy())}),
    ] {
        let statement = json!({"_type": "https://in-toto.io/Statement/v1", "predicate": inner});
        assert_eq!(findings(&statement), OF_TRIVY);
        for engine in [STANDARD, URL_SAFE_NO_PAD] {
            let envelope =
                json!({"payload": engine.encode(statement.to_string()), "signatures": []});
            assert_eq!(findings(&envelope), OF_TRIVY);
            assert_eq!(findings(&json!({"dsseEnvelope": envelope})), OF_TRIVY);
        }
    }
    let report = read(&trivy().to_string()).unwrap();
    assert_eq!(report.scanner, "Trivy");
    assert_eq!(report.scanned, creation_time("2026-01-02T02:04:05.6Z"));
}

#[test]
fn a_report_of_trivy_without_results_is_blank() {
    for (results, is_blank) in [
        ("", true),
        (r#","Results":null"#, true),
        (r#","Results":[]"#, true),
        (r#","Results":[{"Target":"a","Class":"os-pkgs"}]"#, false),
    ] {
        let text = format!(r#"{{"SchemaVersion":2,"ArtifactName":"a"{results}}}"#);
        let report = read(&text).unwrap();
        assert_eq!((report.findings(), report.is_blank), (Vec::new(), is_blank));
    }
}

#[test]
fn grype_is_counted_without_ignored_and_related_findings() {
    let found = |severity| json!({"vulnerability": {"severity": severity}, "relatedVulnerabilities": [{"severity": "Critical"}]});
    let report = json!({"matches": [found("Negligible"), found("Medium")], "ignoredMatches": [found("High")]});
    assert_eq!(findings(&report), [("medium", 1), ("negligible", 1)]);
    assert_eq!(
        findings(&json!({"matches": [], "descriptor": {"name": "grype"}})),
        []
    );
}

#[test]
fn sarif_takes_the_word_of_the_scanner_then_the_score_then_the_level() {
    let rules = json!([
        {"id": "a", "properties": {"security-severity": "9.8", "tags": ["vulnerability", "LOW"]}},
        {"id": "b", "properties": {"security-severity": 9.0}},
        {"id": "c", "defaultConfiguration": {"level": "warning"}},
        {"id": "d", "properties": {"tags": ["secret", "CRITICAL"]}},
        {"id": "e", "shortDescription": {"text": "CVE-1 low vulnerability for z package"}, "properties": {"security-severity": "7.5"}},
    ]);
    let results = json!([
        {"ruleId": "a"}, {"ruleId": "a", "ruleIndex": 1}, {"ruleIndex": 1, "level": "note"}, {"ruleId": "c"},
        {"ruleId": "d"}, {"ruleId": "e"}, {"ruleId": "x", "level": "error"}, {"ruleId": "b", "kind": "pass"},
    ]);
    let tool = json!({"driver": {"name": "Trivy", "rules": rules}});
    for run in [
        format!(r#"{{"tool":{tool},"results":{results}}}"#),
        format!(r#"{{"results":{results},"tool":{tool}}}"#),
    ] {
        let report = read(&format!(r#"{{"runs":[{run}]}}"#)).unwrap();
        assert_eq!(
            report.findings(),
            [("critical", 1), ("high", 1), ("medium", 1), ("low", 3)]
        );
        assert_eq!(report.scanner, "Trivy, SARIF");
    }
}

#[test]
fn a_broken_report_or_another_document_is_no_clean_scan() {
    let whole = trivy().to_string();
    for end in (0..whole.len()).filter_map(|end| whole.get(..end)) {
        assert_eq!(read(end), None, "{end}");
        assert_eq!(
            read(&json!({"payload": STANDARD.encode(end)}).to_string()),
            None
        );
    }
    for text in [
        "<html>",
        "[]",
        "{}{}",
        r#"{"Results":[]}"#,
        r#"{"matches":[]}"#,
        r#"{"runs":[]}"#,
        r#"{"runs":[{"results":null}]}"#,
        r#"{"runs":[{"results":[],"invocations":[{"executionSuccessful":false}]}]}"#,
        &format!(r#"{{"a":{}"#, "[".repeat(1000)),
    ] {
        assert_eq!(read(text), None, "{text}");
    }
}

#[test]
fn long_keys_and_values_are_not_kept() {
    let long = "x".repeat(100_000);
    let mut reader = ReportReader::default();
    let start = format!(r#"{{"SchemaVersion":2,"ArtifactName":"{long}","{long}":{{"a":"{long}"#);
    reader.read(start.as_bytes()).unwrap();
    assert!(format!("{reader:?}").len() < 5000);
    reader.read(br#""}}"#).unwrap();
    assert!(reader.finish().is_some());
}
