//! Debian's Chromium without a window, driven by the `DevTools` protocol over two named pipes.

use std::fs::File;
use std::io::{BufRead as _, BufReader, Write as _};
use std::process::Command;
use std::sync::mpsc::{Receiver, channel};
use std::time::Duration;

use serde_json::{Value, json};
use tempfile::TempDir;

use crate::process::Process;
use crate::run::Run;
use crate::wait::wait_until;

/// The time for a page or an answer. A browser that starts beside a compiler takes several seconds.
const WITHIN: Duration = Duration::from_mins(1);

/// The browser reads commands from file descriptor 3 and writes to 4. It starts when both pipes are open. It reaches
/// only this machine.
const START: &str = r#"exec chromium --headless --no-sandbox --disable-gpu --remote-debugging-pipe \
    --no-proxy-server --host-resolver-rules="MAP * ~NOTFOUND, EXCLUDE 127.*" \
    --user-data-dir="$1/profile" 3<"$1/commands" 4>"$1/messages""#;

/// Marks a page, so that the next one is recognized.
const LEAVE: &str = "window.isLeft = true";
const ARRIVED: &str = "!window.isLeft && document.readyState === 'complete'";

/// A browser with one page.
#[derive(Debug)]
pub struct Browser {
    commands: File,
    messages: Receiver<Value>,
    sent: u64,
    page: Value,
    /// The browser's errors: scripts that fail, and everything that the page's policy forbids.
    problems: Vec<String>,
    process: Process,
    _home: TempDir,
}

impl Browser {
    #[track_caller]
    pub fn start() -> Self {
        let home = crate::scratch();
        let (commands, messages) = (home.path().join("commands"), home.path().join("messages"));
        Run::new("mkfifo").arg(&commands).arg(&messages).ok();
        let mut command = Command::new("sh");
        command.args(["-c", START, "sh"]).arg(home.path());
        let process = Process::start(command, &home.path().join("log"));
        let opened = File::options().write(true).open(&commands);
        let (sender, receiver) = channel();
        let output = File::open(&messages).expect("a pipe from the browser");
        std::thread::spawn(move || {
            // Messages end with a zero byte.
            for message in BufReader::new(output).split(0).map_while(Result::ok) {
                let message = serde_json::from_slice(&message).expect("a message in JSON");
                if sender.send(message).is_err() {
                    return;
                }
            }
        });
        let mut browser = Self {
            commands: opened.expect("a pipe to the browser"),
            messages: receiver,
            sent: 0,
            page: Value::Null,
            problems: Vec::new(),
            process,
            _home: home,
        };
        let target = browser.command("Target.createTarget", &json!({"url": "about:blank"}));
        let target = json!({"targetId": target["targetId"], "flatten": true});
        browser.page = browser.command("Target.attachToTarget", &target)["sessionId"].clone();
        for domain in ["Log", "Runtime"] {
            browser.command(&format!("{domain}.enable"), &json!({}));
        }
        browser
    }

    /// Opens a URL, and returns when the page is complete.
    #[track_caller]
    pub fn open(&mut self, url: &str) {
        self.evaluate(LEAVE);
        self.command("Page.navigate", &json!({ "url": url }));
        self.wait_for_page();
    }

    /// Evaluates an expression in the page.
    #[track_caller]
    pub fn evaluate(&mut self, expression: &str) -> Value {
        let asked = json!({"expression": expression, "returnByValue": true, "awaitPromise": true});
        let answer = self.command("Runtime.evaluate", &asked);
        assert!(
            answer["exceptionDetails"].is_null(),
            "{expression}: {answer}"
        );
        answer["result"]["value"].clone()
    }

    /// Clicks on the first element that matches a selector and leads to another page.
    #[track_caller]
    pub fn follow(&mut self, selector: &str) {
        self.evaluate(LEAVE);
        self.click(selector);
        self.wait_for_page();
    }

    /// Evaluates an expression that leads to another page.
    #[track_caller]
    pub fn leave_by(&mut self, expression: &str) {
        self.evaluate(LEAVE);
        self.evaluate(expression);
        self.wait_for_page();
    }

    #[track_caller]
    pub fn click(&mut self, selector: &str) {
        let selector = Value::from(selector);
        self.evaluate(&format!("document.querySelector({selector}).click()"));
    }

    /// Types text into the field that has the focus.
    #[track_caller]
    pub fn type_text(&mut self, text: &str) {
        self.command("Input.insertText", &json!({ "text": text }));
    }

    /// Presses the tabulator key, which moves the focus.
    #[track_caller]
    pub fn press_tab(&mut self) {
        for kind in ["keyDown", "keyUp"] {
            let key =
                json!({"type": kind, "key": "Tab", "code": "Tab", "windowsVirtualKeyCode": 9});
            self.command("Input.dispatchKeyEvent", &key);
        }
    }

    /// Shows pages as on a screen of this size.
    #[track_caller]
    pub fn resize(&mut self, width: u32, height: u32) {
        let size = json!({"width": width, "height": height, "deviceScaleFactor": 1, "mobile": width < 600});
        self.command("Emulation.setDeviceMetricsOverride", &size);
    }

    /// # Panics
    /// When the browser has complained about a page.
    #[track_caller]
    pub fn assert_no_problems(&self) {
        assert!(self.problems.is_empty(), "{:#?}", self.problems);
    }

    /// Waits for another page than the one that was left.
    #[track_caller]
    fn wait_for_page(&mut self) {
        let asked = json!({"expression": ARRIVED, "returnByValue": true});
        wait_until("the next page is complete", WITHIN, || {
            // Without a result while the browser changes pages.
            let answer = self.ask("Runtime.evaluate", &asked);
            answer["result"]["result"]["value"] == true
        });
    }

    #[track_caller]
    fn command(&mut self, method: &str, parameters: &Value) -> Value {
        let answer = self.ask(method, parameters);
        assert!(answer["error"].is_null(), "{method}: {answer}");
        answer["result"].clone()
    }

    #[track_caller]
    fn ask(&mut self, method: &str, parameters: &Value) -> Value {
        self.sent += 1;
        let mut command = json!({"id": self.sent, "method": method, "params": parameters});
        if !self.page.is_null() {
            command["sessionId"] = self.page.clone();
        }
        let sent = write!(self.commands, "{command}\0");
        assert!(sent.is_ok(), "{method}: {sent:?}\n{}", self.process.log());
        loop {
            let message = self.receive();
            if message["id"] == self.sent {
                return message;
            }
        }
    }

    #[track_caller]
    fn receive(&mut self) -> Value {
        let Ok(message) = self.messages.recv_timeout(WITHIN) else {
            panic!("the browser says nothing:\n{}", self.process.log());
        };
        let event = &message["params"];
        match message["method"].as_str() {
            Some("Log.entryAdded") if event["entry"]["level"] == "error" => {
                self.problems.push(event["entry"].to_string());
            }
            Some("Runtime.exceptionThrown") => self.problems.push(event.to_string()),
            _ => {}
        }
        message
    }
}
