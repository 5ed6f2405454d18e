//! Log lines compared with the CNCF registry's.

mod injection;
mod text_parser;

use std::sync::Mutex;
use std::time::{Duration, UNIX_EPOCH};

use roadstead_config::LogFormat;
use roadstead_util::Clock;
use serde_json::Value as Json;

use self::text_parser::parse_text;
use super::*;
use crate::request::{
    RequestFields, ResponseError, ResponseFields, RouteFields, authorized, authorizing, of_command,
    unauthorized,
};

fn options(formatter: LogFormat) -> LogOptions {
    LogOptions {
        settings: LogSettings {
            level: LogLevel::Debug,
            formatter,
            fields: vec![("service".to_owned(), "registry".to_owned())],
            ..LogSettings::default()
        },
        is_terminal: false,
        identity: ProcessIdentity {
            version: "1.2.3".to_owned(),
            instance: "884e7567-a782-48c0-a19a-cb0faf6a1e32".to_owned(),
        },
    }
}

fn on_terminal() -> LogOptions {
    LogOptions {
        is_terminal: true,
        ..options(LogFormat::Text)
    }
}

/// The lines that `act` logs.
fn logged(options: &LogOptions, act: impl FnOnce()) -> String {
    let written = Arc::new(Mutex::new(Vec::new()));
    let clock: Clock = Arc::new(|| UNIX_EPOCH + Duration::new(1_795_257_174, 157_825_200));
    let output: Output = {
        let written = Arc::clone(&written);
        Arc::new(move |_priority, line| written.lock().unwrap().extend_from_slice(line.as_bytes()))
    };
    let subscriber = tracing_subscriber::registry()
        .with(filter(options.settings.level, LevelFilter::OFF))
        .with(LogLayer::new(options, clock, output, Arc::default()));
    tracing::subscriber::with_default(subscriber, act);
    let written = written.lock().unwrap().clone();
    String::from_utf8(written).unwrap()
}

fn whole_request() {
    RequestFields {
        host: "127.0.0.1:5987",
        id: "c77808d9",
        method: "GET",
        remote_addr: "127.0.0.1:51090",
        uri: "/v2/a/blobs/uploads/1?_state=hush&digest=sha256:00",
        user_agent: Some("x\"y\\z\tt"),
        referer: Some("ref\"é"),
        content_type: None,
        route: RouteFields {
            name: Some("foo"),
            reference: Some("latest"),
            ..RouteFields::default()
        },
    }
    .context()
    .in_scope(steps_of_a_request);
}

fn steps_of_a_request() {
    authorizing();
    crate::request::authenticated("al ice", None);
    authorized();
    let response = ResponseFields {
        status: 404,
        written: 96,
        content_type: Some("application/json; charset=utf-8"),
        duration: Duration::from_nanos(1_028_549),
    };
    response.completed();
    response.completed_with_error(&ResponseError {
        code: "manifest unknown",
        message: "manifest unknown",
        detail: None,
        cause: None,
        explanation: None,
        is_normal: false,
    });
    unauthorized("basic authentication challenge for realm \"r\"");
}

#[test]
fn text_lines_equal_the_cncf_registrys() {
    let lines = logged(&options(LogFormat::Text), || {
        tracing::info!("redis not configured");
        tracing::info!("listening on {}", "[::]:5000");
        tracing::warn!(environment = "dev test", empty = "", "GetImageManifest");
        fatal(&"cannot listen");
        tracing::error!(target: PANIC, place = "a.rs:1", "gone");
    });
    let own = "go.version=rust1.100 instance.id=884e7567-a782-48c0-a19a-cb0faf6a1e32 service=registry version=1.2.3";
    let time = "time=\"2026-11-21T10:32:54.1578252Z\"";
    let expected = [
        format!("{time} level=info msg=\"redis not configured\" {own}\n"),
        format!("{time} level=info msg=\"listening on [::]:5000\" {own}\n"),
        format!(
            "{time} level=warning msg=GetImageManifest empty= environment=\"dev test\" {own}\n"
        ),
        format!("{time} level=fatal msg=\"cannot listen\" {own}\n"),
        format!(
            "{time} level=panic msg=gone {} place=\"a.rs:1\" {}\n",
            "go.version=rust1.100 instance.id=884e7567-a782-48c0-a19a-cb0faf6a1e32",
            "service=registry version=1.2.3"
        ),
    ];
    assert_eq!(lines, expected.concat());
}

#[test]
fn startup_messages_are_the_cncf_registrys() {
    use crate::startup;
    let lines = logged(&options(LogFormat::Text), || {
        startup::secret_made_up();
        startup::no_redis();
        startup::descriptor_cache("inmemory");
        startup::upload_purge_in(Duration::from_mins(55));
        startup::listening(&"[::]:5000", true);
        startup::listening(&"127.0.0.1:5987", false);
        startup::debug_listening(&"127.0.0.1:5988");
        startup::metrics_on("/metrics");
    });
    let messages = lines
        .split_inclusive('\n')
        .map(|line| parse_text(line).unwrap())
        .map(|line| format!("{} {}", line["level"], line["msg"]))
        .collect::<Vec<_>>();
    assert!(messages[0].starts_with("info No HTTP secret provided - generated random secret."));
    assert_eq!(
        messages[1..],
        [
            "info redis not configured",
            "info using inmemory blob descriptor cache",
            "info Starting upload purge in 55m0s",
            "info listening on [::]:5000, tls",
            "info listening on 127.0.0.1:5987",
            "info debug server listening 127.0.0.1:5988",
            "info providing prometheus metrics on /metrics",
        ]
    );
}

#[test]
fn each_line_of_a_request_has_its_fields() {
    let lines = logged(&options(LogFormat::Text), whole_request);
    let request = "go.version=rust1.100 http.request.host=\"127.0.0.1:5987\" http.request.id=c77808d9 \
        http.request.method=GET http.request.referer=\"ref\\\"é\" http.request.remoteaddr=\"127.0.0.1:51090\" \
        http.request.uri=\"/v2/a/blobs/uploads/1?_state=REDACTED&digest=sha256:00\" \
        http.request.useragent=\"x\\\"y\\\\z\\tt\"";
    let response = "http.response.contenttype=\"application/json; charset=utf-8\" \
        http.response.duration=1.028549ms http.response.status=404 http.response.written=96";
    let own = "instance.id=884e7567-a782-48c0-a19a-cb0faf6a1e32 service=registry";
    let vars = "vars.name=foo vars.reference=latest version=1.2.3";
    let time = "time=\"2026-11-21T10:32:54.1578252Z\"";
    let user = "auth.user.name=\"al ice\"";
    let expected = [
        format!("{time} level=debug msg=\"authorizing request\" {request} {own} {vars}\n"),
        format!("{time} level=info msg=\"authorized request\" {user} {request} {own} {vars}\n"),
        format!(
            "{time} level=info msg=\"response completed\" {user} {request} {response} {own} {vars}\n"
        ),
        format!(
            "{time} level=error msg=\"response completed with error\" {user} err.code=\"manifest unknown\" \
             err.message=\"manifest unknown\" {request} {response} {own} {vars}\n"
        ),
        format!(
            "{time} level=warning msg=\"error authorizing context: basic authentication challenge for realm \
             \\\"r\\\"\" {user} {request} {own} {vars}\n"
        ),
    ];
    assert_eq!(lines, expected.concat());
}

#[test]
fn json_has_the_names_and_types_of_logrus() {
    let lines = logged(&options(LogFormat::Json), || {
        tracing::info!(
            msg = "mine",
            level = 1,
            http.response.status = 200,
            left = -1,
            is = true,
            "said <&>"
        );
    });
    assert_eq!(
        lines,
        "{\"fields.level\":1,\"fields.msg\":\"mine\",\"go.version\":\"rust1.100\",\"http.response.status\":200,\
         \"instance.id\":\"884e7567-a782-48c0-a19a-cb0faf6a1e32\",\"is\":true,\"left\":-1,\"level\":\"info\",\
         \"msg\":\"said <&>\",\"service\":\"registry\",\"time\":\"2026-11-21T10:32:54.1578252Z\",\
         \"version\":\"1.2.3\"}\n"
    );
}

#[test]
fn logstash_lines_have_the_names_of_logstash() {
    let options = options(LogFormat::Logstash);
    let act = || {
        tracing::info!(
            message_id = 1,
            "type" = "mine",
            msg = "kept",
            "redis not configured"
        );
    };
    assert_eq!(
        logged(&options, act),
        "{\"@timestamp\":\"2026-11-21T10:32:54.1578252Z\",\"@version\":\"1\",\"go.version\":\"rust1.100\",\
         \"instance.id\":\"884e7567-a782-48c0-a19a-cb0faf6a1e32\",\"level\":\"info\",\
         \"message\":\"redis not configured\",\"message_id\":1,\"msg\":\"kept\",\"service\":\"registry\",\
         \"type\":\"mine\",\"version\":\"1.2.3\"}\n"
    );
}

#[test]
fn the_terminal_format_omits_fields_of_the_process() {
    let lines = logged(&on_terminal(), || {
        tracing::warn!(check = "a b", "it said \"no\"\x1b[2J\n");
    });
    assert_eq!(
        lines,
        "\x1b[2m10:32:54Z\x1b[0m \x1b[33mWARN \x1b[0m it said \"no\"\\x1b[2J\\n check=\"a b\"\n"
    );
}

#[test]
fn callers_are_logged_if_configured() {
    let mut options = options(LogFormat::Text);
    options.settings.report_caller = true;
    let act = || tracing::info!(func = "mine", "here");
    let line = parse_text(&logged(&options, act)).unwrap();
    assert_eq!(line["func"], "roadstead_telemetry::log::tests");
    assert!(line["file"].contains("log/tests.rs:"), "{}", line["file"]);
    assert_eq!(line["fields.func"], "mine");
    options.settings.formatter = LogFormat::Json;
    let line: Json = serde_json::from_str(&logged(&options, act)).unwrap();
    assert_eq!(line["func"], "roadstead_telemetry::log::tests");
}

#[test]
fn the_innermost_field_wins() {
    let lines = logged(&options(LogFormat::Text), || {
        let request = RequestFields {
            method: "1",
            id: "1",
            ..RequestFields::default()
        };
        let command = request.context().in_scope(|| of_command("2", "2", None));
        let task = command.around(async {
            tracing::info!(service = "event", http.request.remoteaddr = 3, "here");
        });
        let runtime = tokio::runtime::Builder::new_current_thread().build();
        runtime.unwrap().block_on(task);
    });
    let line = parse_text(&lines).unwrap();
    let values =
        ["method", "id", "remoteaddr"].map(|it| line[&format!("http.request.{it}")].as_str());
    assert_eq!(values, ["1", "2", "3"]);
    assert_eq!(line["service"], "event");
}

#[test]
fn libraries_log_from_warn_up_and_our_crates_at_the_level() {
    let act = || {
        for level in ["hyper", "h2", "rustls", "redb"] {
            match level {
                "hyper" => tracing::info!(target: "hyper::proto", "noise"),
                "h2" => tracing::debug!(target: "h2", "noise"),
                "rustls" => tracing::warn!(target: "rustls", "heard"),
                _ => tracing::error!(target: "redb", "heard"),
            }
        }
        tracing::error!("e");
        tracing::warn!("w");
        tracing::info!("i");
        tracing::debug!("d");
    };
    for (level, expected) in [
        (LogLevel::Error, "heard e"),
        (LogLevel::Warn, "heard heard e w"),
        (LogLevel::Info, "heard heard e w i"),
        (LogLevel::Debug, "heard heard e w i d"),
    ] {
        let mut options = options(LogFormat::Text);
        options.settings.level = level;
        let lines = logged(&options, act);
        let heard = lines
            .split_inclusive('\n')
            .map(|line| parse_text(line).unwrap()["msg"].clone())
            .collect::<Vec<_>>();
        assert_eq!(heard.join(" "), expected);
    }
}

#[test]
fn errors_have_their_request_at_every_level() {
    let mut options = options(LogFormat::Text);
    options.settings.level = LogLevel::Error;
    let lines = logged(&options, whole_request);
    let line = parse_text(&lines).expect("one line");
    assert_eq!(line["http.request.id"], "c77808d9");
}

#[test]
fn a_field_may_log_while_it_is_formatted() {
    struct Talker;
    impl fmt::Display for Talker {
        fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
            tracing::info!("within");
            out.write_str("talk")
        }
    }
    let lines = logged(
        &options(LogFormat::Text),
        || tracing::info!(value = %Talker, "around"),
    );
    let last = parse_text(lines.split_inclusive('\n').next_back().unwrap()).unwrap();
    assert_eq!(
        (last["msg"].as_str(), last["value"].as_str()),
        ("around", "talk")
    );
}
