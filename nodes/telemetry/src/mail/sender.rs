//! Sends mails by SMTP, with one connection each.

use std::net::IpAddr;
use std::time::Duration;

use lettre::message::header::ContentType;
use lettre::message::{Mailbox, MessageBuilder};
use lettre::transport::smtp::Error as SmtpError;
use lettre::transport::smtp::authentication::Credentials;
use lettre::transport::smtp::client::{CertificateStore, Tls, TlsParameters};
use lettre::transport::smtp::extension::ClientId;
use lettre::{Message, SmtpTransport, Transport as _};
use roadstead_config::{MailHook, Secret};
use roadstead_util::{Backoff, FailureStreak};

use super::MailError;
use super::message::MailMessage;
use super::queue::MailQueue;

/// The timeout for the mail server's responses.
const TIMEOUT: Duration = Duration::from_secs(30);
/// The pause between retries.
const BACKOFF: Backoff = Backoff::new(Duration::from_secs(1), Duration::from_mins(1));

/// The SMTP transport, with sender and recipients.
pub(super) struct SmtpSender {
    server: SmtpTransport,
    /// A message without subject and body.
    message: MessageBuilder,
}

/// Why a mail was not sent.
enum SendFailure {
    /// A retry may succeed.
    Transient(String),
    /// The server rejects this mail for good.
    Permanent(String),
}

impl SmtpSender {
    pub(super) fn new(hook: &MailHook) -> Result<Self, MailError> {
        let mut message = Message::builder().from(mailbox(&hook.from)?);
        for to in &hook.to {
            message = message.to(mailbox(to)?);
        }
        let tls = |trusted| {
            TlsParameters::builder(hook.host.clone())
                .certificate_store(trusted)
                .dangerous_accept_invalid_certs(hook.insecure)
                .dangerous_accept_invalid_hostnames(hook.insecure)
                .build()
        };
        // A system without trusted certificates (some containers) can still use mail servers without TLS.
        let tls = tls(CertificateStore::Default)
            .or_else(|_none_trusted| tls(CertificateStore::None))
            .map_err(MailError::Tls)?;
        // A password must not cross a network unencrypted, even if the server offers no TLS.
        let tls = if hook.username.is_some() && !is_this_machine(&hook.host) {
            Tls::Required(tls)
        } else {
            Tls::Opportunistic(tls)
        };
        // The "dangerous" builder starts without TLS, which is set next.
        let mut server = SmtpTransport::builder_dangerous(hook.host.clone())
            .port(hook.port)
            .tls(tls)
            .hello_name(ClientId::Domain("localhost".to_owned()))
            .timeout(Some(TIMEOUT));
        if let Some(user) = &hook.username {
            let password = hook.password.as_ref().map_or("", Secret::expose);
            server = server.credentials(Credentials::new(user.clone(), password.to_owned()));
        }
        Ok(Self {
            server: server.build(),
            message,
        })
    }

    /// Connects and logs in, and sends no mail.
    pub(super) fn try_server(&self) -> Result<(), String> {
        match self.server.test_connection() {
            Ok(true) => Ok(()),
            Ok(false) => Err("the server closed the connection".to_owned()),
            Err(error) => Err(error.to_string()),
        }
    }

    /// Sends mails until the queue is closed, or is closing while the server fails.
    pub(super) fn run(self, queue: &MailQueue) {
        let (failures, mut backoff) = (FailureStreak::default(), BACKOFF);
        while let Some((mail, unmailed)) = queue.next() {
            match self.send(&mail, unmailed) {
                Ok(()) => {
                    queue.sent(unmailed);
                    if failures.end() {
                        tracing::info!("log.hooks: the mail server accepts mails again");
                    }
                    backoff.reset();
                }
                Err(failed) => {
                    let (SendFailure::Transient(error) | SendFailure::Permanent(error)) = &failed;
                    if failures.begin() {
                        tracing::warn!(error, "log.hooks: could not send a mail");
                    }
                    match failed {
                        SendFailure::Permanent(_) => queue.lost(),
                        SendFailure::Transient(_) if queue.pause(backoff.next_delay()) => {}
                        SendFailure::Transient(_) => break,
                    }
                }
            }
        }
        queue.close();
    }

    fn send(&self, mail: &MailMessage, unmailed: u64) -> Result<(), SendFailure> {
        let message = self.message.clone().message_id(None);
        let message = message
            .subject(&mail.subject)
            .header(ContentType::TEXT_PLAIN)
            .body(mail.body(unmailed))
            .map_err(|error| SendFailure::Permanent(error.to_string()))?;
        match self.server.send(&message) {
            Ok(_) => Ok(()),
            Err(error) if is_final(&error) => Err(SendFailure::Permanent(error.to_string())),
            Err(error) => Err(SendFailure::Transient(error.to_string())),
        }
    }
}

pub(super) fn mailbox(address: &str) -> Result<Mailbox, MailError> {
    let parsed = address.parse();
    let email = parsed.map_err(|error| MailError::Address(address.to_owned(), error))?;
    Ok(Mailbox { name: None, email })
}

/// Whether a retry would get the same answer.
fn is_final(error: &SmtpError) -> bool {
    error.is_permanent() || error.is_client() || error.is_response()
}

/// Connections to this machine cross no network.
fn is_this_machine(host: &str) -> bool {
    let address = host.parse::<IpAddr>();
    host == "localhost" || address.is_ok_and(|address| address.is_loopback())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn passwords_are_sent_unencrypted_to_this_machine_only() {
        for host in ["localhost", "127.0.0.1", "127.1.2.3", "::1"] {
            assert!(is_this_machine(host), "{host}");
        }
        for host in [
            "mail.example",
            "192.0.2.1",
            "localhost.example",
            "127.0.0.1.example",
        ] {
            assert!(!is_this_machine(host), "{host}");
        }
    }

    #[test]
    fn an_invalid_address_is_an_error_at_the_start() {
        let hook = |from: &str| MailHook {
            levels: Vec::new(),
            host: "mail.example".to_owned(),
            port: 25,
            username: Some("user".to_owned()),
            password: Some(Secret::from("hunter2".to_owned())),
            insecure: false,
            from: from.to_owned(),
            to: vec!["errors@example.com".to_owned()],
        };
        SmtpSender::new(&hook("registry@localhost")).expect("an address without a dot");
        let error = SmtpSender::new(&hook("a..b@@c")).err().expect("no address");
        assert_eq!(error.to_string(), "\"a..b@@c\" is not a valid mail address");
        assert!(!format!("{:?}", hook("a@b")).contains("hunter2"));
    }
}
