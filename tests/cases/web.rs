//! The web UI at `/ui/`.

mod access;
pub(crate) mod administration;
mod answers;
mod browser;
mod buttons;
mod cluster;
mod content;
mod deletion;
mod first_hour;
mod free_space;
mod history;
mod images;
mod later_undo;
mod logout;
mod oidc;
mod problems;
mod providers;
mod proxies;
mod reload;
mod repeated_forms;
mod search;
mod space;
mod tokens;
mod undo;
mod untagged;
mod without_login;

use roadstead_tests::{Answer, Client, Options, Registry};
use tempfile::TempDir;

/// Ann may do everything, bob may pull from `shop/`, and anonymous visitors may pull from `public/`.
struct Guarded {
    registry: Registry,
    _home: TempDir,
}

impl Guarded {
    fn start() -> Self {
        Self::with(Options::default())
    }

    fn with(options: Options) -> Self {
        let rules = "
    - {users: [ann], repositories: ['**'], actions: ['*']}
    - {users: [bob], repositories: ['shop/**'], actions: [pull]}
    - {anonymous: true, repositories: ['public/**'], actions: [pull]}";
        Self::with_rules(options, rules)
    }

    fn with_rules(options: Options, rules: &str) -> Self {
        let home = roadstead_tests::scratch();
        let file = home.path().join("htpasswd");
        let line = |user: &str| {
            let hash = bcrypt::hash("secret", 4).expect("a hash");
            format!("{user}:{hash}\n")
        };
        std::fs::write(&file, line("ann") + &line("bob")).expect("a file");
        let yaml = format!(
            "auth: {{htpasswd: {{realm: r, path: '{}'}}}}
access:
  rules:{rules}",
            file.display()
        );
        Self {
            registry: Registry::roadstead(options.yaml(&yaml)),
            _home: home,
        }
    }
}

/// A visitor with the cookie of a login.
pub(crate) struct Visitor {
    client: Client,
    cookie: String,
}

impl Visitor {
    pub(crate) fn anonymous(client: Client) -> Self {
        let cookie = String::new();
        Self { client, cookie }
    }

    /// Logs in with the form of the page.
    #[track_caller]
    pub(crate) fn log_in(client: Client, user: &str, password: &str) -> Self {
        let mut visitor = Self::anonymous(client);
        let form = visitor.get("/ui/-/login").expect_status(200);
        let fields = [("user", user), ("password", password), ("then", "/")];
        let answer = visitor.submit(&form, "/ui/-/login", &fields);
        visitor.keep_cookie(&answer.expect_status(303));
        visitor
    }

    /// Replaces the visitor's cookie by the first one of an answer.
    #[track_caller]
    fn keep_cookie(&mut self, answer: &Answer) {
        let cookie = answer.headers["set-cookie"].to_str().expect("text");
        let (pair, attributes) = cookie.split_once("; ").expect("attributes");
        for attribute in ["HttpOnly", "SameSite=Lax", "Path=/ui"] {
            assert!(attributes.contains(attribute), "{cookie}");
        }
        pair.clone_into(&mut self.cookie);
    }

    #[track_caller]
    pub(crate) fn get(&self, path: &str) -> Answer {
        let call = self.client.call("GET", path);
        call.header("cookie", &self.cookie).send()
    }

    /// Sends a form with the token of its page, and with the id if the page has one, as a browser does.
    #[track_caller]
    pub(crate) fn submit(&self, page: &Answer, path: &str, fields: &[(&str, &str)]) -> Answer {
        let token = token_in(page);
        let id_field = "name=\"form\" value=\"";
        let has_id = page.text().contains(id_field);
        let id = has_id.then(|| between(page, id_field, '"'));

        let fields: Vec<(&str, &str)> = std::iter::once(("token", token.as_str()))
            .chain(id.as_deref().map(|id| ("form", id)))
            .chain(fields.iter().copied())
            .collect();
        self.post(path, &fields, &[])
    }

    #[track_caller]
    fn post(&self, path: &str, fields: &[(&str, &str)], headers: &[(&str, &str)]) -> Answer {
        let encode = |text: &str| {
            text.replace('%', "%25")
                .replace('&', "%26")
                .replace('+', "%2B")
        };
        let pairs = fields.iter();
        let pairs = pairs.map(|(name, value)| format!("{name}={}", encode(value)));
        let body = pairs.collect::<Vec<_>>().join("&");
        let mut call = self.client.call("POST", path);
        for (name, value) in headers {
            call = call.header(name, value);
        }
        call.header("cookie", &self.cookie)
            .header("content-type", "application/x-www-form-urlencoded")
            .body(body)
            .send()
    }
}

/// The cookie of a new session.
#[track_caller]
pub(crate) fn session_cookie(client: Client, user: &str, password: &str) -> String {
    Visitor::log_in(client, user, password).cookie
}

#[track_caller]
fn token_in(page: &Answer) -> String {
    between(page, "name=\"token\" value=\"", '"')
}

/// The first text between these marks.
#[track_caller]
pub(crate) fn between(page: &Answer, before: &str, end: char) -> String {
    let text = page.text();
    let found = text
        .split_once(before)
        .and_then(|(_, rest)| rest.split_once(end));
    let Some((found, _)) = found else {
        panic!("{before:?} is missing:\n{text}");
    };
    found.to_owned()
}

/// The places of these texts in a page, which must be in this order.
#[track_caller]
fn assert_in_order(page: &Answer, texts: &[&str]) {
    let text = page.text();
    let mut rest = text.as_str();
    for wanted in texts {
        let Some((_, after)) = rest.split_once(wanted) else {
            panic!("{wanted:?} is missing, or earlier than the others:\n{text}");
        };
        rest = after;
    }
}

/// Deletes a repository in the web UI.
pub(crate) fn delete_repository(client: Client, name: &str) {
    let visitor = Visitor::anonymous(client);
    let page = visitor.get(&format!("/ui/{name}"));
    let fields = [("name", name), ("what", "repository"), ("sure", "yes")];
    let answer = visitor.submit(&page, "/ui/-/delete", &fields);
    answer.expect_status(200);
}
