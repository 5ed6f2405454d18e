//! Subject and body, as in the CNCF registry's mails.

use std::fmt::Write as _;

use roadstead_util::mask_tokens;

use crate::log::line::LogLine;

/// The maximum length of a subject: messages have no limit.
const LONGEST_SUBJECT: usize = 256;
/// The maximum length of a body: fields can hold long values from clients.
const LONGEST_BODY: usize = 32 * 1024;

/// A mail about one line.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct MailMessage {
    pub(super) subject: String,
    body: String,
}

impl MailMessage {
    /// `host` is the mail server, which the CNCF registry puts into the subject.
    pub(super) fn about(line: &LogLine<'_>, host: &str) -> Self {
        let level = line.severity.name();
        let mut subject = format!("[{level}] {host}: {}", mask_tokens(line.message));
        cut(&mut subject, LONGEST_SUBJECT);
        // A line end would start another header.
        let subject = subject.replace(char::is_control, " ");
        let mut body = format!("\n\t{}\n\n\t", line.message);
        for (name, value) in line.fields {
            // Writing to a `String` cannot fail.
            let _infallible = write!(body, "\n\t{name}: {value}\n\t");
        }
        body.push_str("\n\t");
        let mut body = mask_tokens(&body).into_owned();
        cut(&mut body, LONGEST_BODY);
        Self { subject, body }
    }

    /// The body, with the number of earlier lines that were not mailed.
    pub(super) fn body(&self, unmailed: u64) -> String {
        match unmailed {
            0 => self.body.clone(),
            _ => format!("{}\n\tnot mailed before this: {unmailed}\n", self.body),
        }
    }
}

fn cut(text: &mut String, longest: usize) {
    if text.len() > longest {
        text.truncate(text.floor_char_boundary(longest));
        text.push('…');
    }
}

#[cfg(test)]
mod tests {
    use std::time::UNIX_EPOCH;

    use super::*;
    use crate::log::line::{Severity, Value};

    fn message(message: &str) -> MailMessage {
        let field = |name, value| (name, Value::Text(value));
        let line = LogLine {
            time: UNIX_EPOCH,
            severity: Severity::Warning,
            message,
            caller: None,
            fields: &[field("instance.id", "one"), field("service", "registry")],
            own: &[],
        };
        MailMessage::about(&line, "mail.example")
    }

    #[test]
    fn subject_and_body_equal_the_cncf_registrys() {
        let message = message("the disk is full");
        assert_eq!(message.subject, "[warning] mail.example: the disk is full");
        let body =
            "\n\tthe disk is full\n\n\t\n\tinstance.id: one\n\t\n\tservice: registry\n\t\n\t";
        assert_eq!(message.body(0), body);
        assert_eq!(
            message.body(7),
            format!("{body}\n\tnot mailed before this: 7\n")
        );
    }

    #[test]
    fn a_message_cannot_add_headers() {
        let forged = message("a\r\nBcc: eve@example.com\r\n\r\nb");
        assert_eq!(
            forged.subject,
            "[warning] mail.example: a  Bcc: eve@example.com    b"
        );
        let long = message(&"ä".repeat(LONGEST_BODY));
        assert!(long.subject.len() <= LONGEST_SUBJECT + "…".len());
        assert!(long.body(0).len() <= LONGEST_BODY + "…".len());
    }
}
