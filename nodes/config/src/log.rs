//! `log`: levels, formats and additional fields of log lines, and mails about them.

use crate::reader::SettingReader;
use crate::scalar::{self, InvalidValue};
use crate::secret::Secret;

/// Settings under `log`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LogSettings {
    /// `loglevel` (word): old name of `log.level`, which takes precedence.
    /// `level` (`error`, `warn`, `info`, `debug`): lowest logged severity; [audit lines](monitoring.md#audit-log) are
    /// always written. Default: `info`.
    pub level: LogLevel,
    /// `formatter` (`text`, `json`, `logstash`): format of a line. Default: `text`.
    pub formatter: LogFormat,
    /// `fields` (map of texts): added to each line. Default: none. In the order of the file.
    pub fields: Vec<(String, String)>,
    /// `accesslog.disabled` (boolean): no access log. Default: false.
    pub access_log_disabled: bool,
    /// `reportcaller` (boolean): adds the source location to each line. Default: false.
    pub report_caller: bool,
    /// Without disabled ones.
    pub hooks: Vec<MailHook>,
}

/// An item of `log.hooks`: lines of some levels are sent by mail.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MailHook {
    /// `levels` (list of words): each level to mail: `panic`, `fatal`, `error`, `warn`, `info`, `debug`, `trace`.
    pub levels: Vec<HookLevel>,
    /// `options.smtp.addr` (`host:port`): mail server. Required.
    pub host: String,
    pub port: u16,
    /// `options.smtp.username` (text): login at the mail server. Default: none.
    pub username: Option<String>,
    /// `options.smtp.password` (text): its password. Default: none.
    pub password: Option<Secret>,
    /// `options.smtp.insecure` (boolean): accepts any certificate (the CNCF registry ignores this). Default: false.
    pub insecure: bool,
    /// `options.from` (address): sender: `name@example.com`. Required.
    pub from: String,
    /// `options.to` (list of addresses): recipients. Required.
    pub to: Vec<String>,
}

/// The levels of the CNCF registry's logging library, which has more than [`LogLevel`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum HookLevel {
    /// The process panicked.
    Panic,
    /// The process ends because of an error.
    Fatal,
    /// Something failed.
    Error,
    /// Something may fail later.
    Warn,
    /// Normal operation.
    Info,
    /// Details of operation.
    Debug,
    /// More details. No line has this level.
    Trace,
}

const HOOK_LEVELS: &[(&str, HookLevel)] = &[
    ("panic", HookLevel::Panic),
    ("fatal", HookLevel::Fatal),
    ("error", HookLevel::Error),
    ("warn", HookLevel::Warn),
    ("warning", HookLevel::Warn),
    ("info", HookLevel::Info),
    ("debug", HookLevel::Debug),
    ("trace", HookLevel::Trace),
];

/// The least severe level that is logged.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum LogLevel {
    /// Only errors.
    Error,
    /// Also warnings.
    Warn,
    /// Also normal operation: enough to follow it, little enough to keep.
    #[default]
    Info,
    /// Also details.
    Debug,
}

/// The format of log lines.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum LogFormat {
    /// `key=value`; on a terminal, a shorter form with colours.
    #[default]
    Text,
    /// One JSON object per line.
    Json,
    /// JSON with the names that Logstash expects.
    Logstash,
}

const LEVELS: &[(&str, LogLevel)] = &[
    ("error", LogLevel::Error),
    ("warn", LogLevel::Warn),
    ("info", LogLevel::Info),
    ("debug", LogLevel::Debug),
];

const FORMATTERS: &[(&str, LogFormat)] = &[
    ("text", LogFormat::Text),
    ("json", LogFormat::Json),
    ("logstash", LogFormat::Logstash),
];

impl LogSettings {
    pub(crate) fn read(reader: &mut SettingReader<'_>) -> Self {
        let old_level = reader.choice("loglevel", LEVELS);
        let level = reader.choice("log.level", LEVELS).or(old_level);
        let formatter = reader.choice("log.formatter", FORMATTERS);
        Self {
            level: level.unwrap_or_default(),
            formatter: formatter.unwrap_or_default(),
            fields: reader.each_entry("log.fields", |name, value| {
                (name.to_owned(), value.text("").unwrap_or_default())
            }),
            access_log_disabled: reader.flag("log.accesslog.disabled"),
            report_caller: reader.flag("log.reportcaller"),
            hooks: reader.each("log.hooks", MailHook::read),
        }
    }
}

/// The consequence for a hook that cannot work, with which the CNCF registry starts, too.
const NOT_MAILED: &str = "nothing is mailed";

impl MailHook {
    /// `None` for a disabled hook, which may be incomplete.
    fn read(hook: &mut SettingReader<'_>) -> Option<Self> {
        let disabled = hook.flag("disabled");
        let kind = hook.read_or_warn("type", NOT_MAILED, |text| scalar::word(text, &["mail"]));
        let levels = hook.list_or_warn("levels", "it is left out", |text| {
            scalar::one_of(text, HOOK_LEVELS)
        });
        let insecure = hook.flag("options.smtp.insecure");
        let to = hook.list_or_warn("options.to", "it gets no mail", mail_address);
        let username = hook.text("options.smtp.username");
        let password = hook.secret("options.smtp.password");
        if disabled {
            return None;
        }
        for (key, what_to_write) in [
            ("type", "write mail, the only type"),
            ("options.to", "write the recipients"),
            ("options.smtp.addr", "write host and port"),
            ("options.from", "write the sender"),
        ] {
            if !hook.is_set(key) {
                hook.warning(key, format!("is missing; {what_to_write}; {NOT_MAILED}"));
            }
        }
        let addr = hook.read_or_warn("options.smtp.addr", NOT_MAILED, host_and_port);
        let from = hook.read_or_warn("options.from", NOT_MAILED, mail_address);
        if !hook.is_set("levels") {
            hook.warning("levels", "names no level: nothing is mailed");
        }
        kind?;
        if to.is_empty() {
            return None;
        }
        let (host, port) = addr?;
        Some(Self {
            levels,
            host,
            port,
            username,
            password,
            insecure,
            from: from?,
            to,
        })
    }
}

fn host_and_port(text: &str) -> Result<(String, u16), InvalidValue> {
    let invalid = || InvalidValue::new("is not host:port, such as mail.example.com:587");
    let (host, port) = text.rsplit_once(':').ok_or_else(invalid)?;
    let port = port.parse().map_err(|_not_a_port| invalid())?;
    let bare = host
        .strip_prefix('[')
        .and_then(|host| host.strip_suffix(']'));
    match bare.unwrap_or(host) {
        host if host.is_empty() || (bare.is_none() && host.contains(':')) => Err(invalid()),
        host => Ok((host.to_owned(), port)),
    }
}

/// A rough check; the mail library parses the address.
fn mail_address(text: &str) -> Result<String, InvalidValue> {
    let is_plain = !text.contains(|c: char| c.is_whitespace() || matches!(c, '<' | '>' | ','));
    match text.rsplit_once('@') {
        Some((name, domain)) if is_plain && !name.is_empty() && !domain.is_empty() => {
            Ok(text.to_owned())
        }
        _ => Err(InvalidValue::new(
            "is not an address such as name@example.com",
        )),
    }
}

#[cfg(test)]
mod tests {
    use crate::Config;

    /// Mistakes in a hook, else warnings.
    fn reported(hook: &str) -> Vec<String> {
        let text = format!("version: 0.1\nstorage: inmemory\nlog:\n  hooks: [{{{hook}}}]\n");
        match Config::load(&text, []) {
            Ok(loaded) => loaded.warnings.iter().map(ToString::to_string).collect(),
            Err(refused) => refused.to_string().lines().map(str::to_owned).collect(),
        }
    }

    #[test]
    fn an_enabled_mail_hook_needs_recipients() {
        let expected = [
            "log.hooks[0].type (line 4): is missing; write mail, the only type; nothing is mailed",
            "log.hooks[0].options.to (line 4): is missing; write the recipients; nothing is mailed",
            "log.hooks[0].options.smtp.addr (line 4): is missing; write host and port; nothing is mailed",
            "log.hooks[0].options.from (line 4): is missing; write the sender; nothing is mailed",
            "log.hooks[0].levels (line 4): names no level: nothing is mailed",
        ];
        assert_eq!(reported("disabled: false"), expected);
        assert_eq!(reported("disabled: true"), Vec::<String>::new());
    }

    #[test]
    fn type_and_levels_of_a_hook_are_validated() {
        let reported = reported("disabled: true, type: fax, levels: [panik]");
        let expected = [
            "log.hooks[0].type (line 4): \"fax\" is not one of mail; nothing is mailed",
            "log.hooks[0].levels[0] (line 4): \"panik\" is not one of panic, fatal, error, warn, warning, \
             info, debug, trace; it is left out; did you mean panic?",
        ];
        assert_eq!(reported, expected);
    }

    #[test]
    fn mail_addresses_of_a_hook_are_validated() {
        let hook = |addr: &str, from: &str| {
            let reported = reported(&format!(
                "type: mail, levels: [error], options: {{smtp: {{addr: '{addr}'}}, from: '{from}', to: ['{from}']}}"
            ));
            reported.concat()
        };
        for addr in ["mail:25", "192.0.2.1:587", "[2001:db8::1]:25"] {
            assert_eq!(hook(addr, "registry@localhost"), "");
        }
        for addr in [
            "mail",
            "mail:smtp",
            ":25",
            "[]:25",
            "2001:db8::1:25",
            "mail:65536",
        ] {
            let reported = hook(addr, "a@b");
            assert!(
                reported.contains("options.smtp.addr") && reported.contains("host:port"),
                "{reported}"
            );
        }
        for from in ["registry", "@b", "a@", "Registry <a@b>", "a@b, c@d"] {
            let reported = hook("mail:25", from);
            assert!(
                reported.contains("options.from") && reported.contains("options.to[0]"),
                "{reported}"
            );
        }
    }

    #[test]
    fn a_password_of_the_wrong_type_is_not_printed() {
        let reported = reported("disabled: true, options: {smtp: {password: [hunter2]}}").concat();
        assert!(reported.contains("found a list"), "{reported}");
        assert!(!reported.contains("hunter2"), "{reported}");
    }
}
