//! Keeps a page open in headless Chromium, in real time, through the DevTools protocol.

use std::{
    io::{BufRead as _, BufReader, Write as _},
    net::SocketAddr,
    process::{Child, ChildStdout, Command, Stdio},
    time::Duration,
};

use serde_json::{Value, json};
use tempfile::TempDir;

use crate::{eventually, process::on_path};

const TIMEOUT: Duration = Duration::from_secs(90);

/// A page in a browser of its own.
#[derive(Debug)]
pub struct Tab {
    browser: Child,
    replies: BufReader<ChildStdout>,
    session: Option<Value>,
    calls: u64,
    _profile: TempDir,
}

impl Tab {
    /// Opens the dashboard at `admin` on a phone in India. `None` without a browser.
    pub fn open(admin: SocketAddr) -> Option<Self> {
        let chromium = on_path("chromium")
            .inspect_err(|why| eprintln!("skipped: {why}"))
            .ok()?;
        let profile = TempDir::new().expect("a folder");
        let mut command = Command::new("sh");
        // Chromium reads commands from descriptor 3, and replies on 4.
        command
            .args(["-c", r#"exec "$0" "$@" 3<&0 4>&1 </dev/null >/dev/null 2>&1"#])
            .arg(chromium);
        command.args([
            "--headless",
            "--disable-gpu",
            "--disable-background-networking",
            "--remote-debugging-pipe",
        ]);
        command.args([
            "--disable-quic",
            "--disable-component-update",
            "--disable-sync",
            "--no-first-run",
        ]);
        if rustix::process::geteuid().is_root() {
            command.arg("--no-sandbox");
        }
        command.arg(format!("--user-data-dir={}", profile.path().display()));
        let mut browser = command
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .expect("a shell");
        let mut tab = Self {
            replies: BufReader::new(browser.stdout.take().expect("a pipe")),
            browser,
            session: None,
            calls: 0,
            _profile: profile,
        };
        let target = tab.call("Target.createTarget", &json!({"url": "about:blank"}));
        let attached = tab.call(
            "Target.attachToTarget",
            &json!({"targetId": target["targetId"], "flatten": true}),
        );
        tab.session = Some(attached["sessionId"].clone());
        let phone = json!({"width": 400, "height": 800, "deviceScaleFactor": 1, "mobile": true});
        tab.call("Emulation.setDeviceMetricsOverride", &phone);
        tab.call(
            "Emulation.setTimezoneOverride",
            &json!({"timezoneId": "Asia/Kolkata"}),
        );
        tab.call("Page.navigate", &json!({"url": format!("http://{admin}/")}));
        Some(tab)
    }

    fn call(&mut self, method: &str, params: &Value) -> Value {
        self.calls += 1;
        let mut call = json!({"id": self.calls, "method": method, "params": params});
        if let Some(session) = &self.session {
            call["sessionId"] = session.clone();
        }
        write!(self.browser.stdin.as_mut().expect("a pipe"), "{call}\0").expect("the browser runs");
        loop {
            let mut reply = Vec::new();
            self.replies.read_until(0, &mut reply).expect("the browser runs");
            reply.pop();
            let mut reply: Value = serde_json::from_slice(&reply).expect("JSON");
            if reply["id"] == self.calls {
                return reply["result"].take();
            }
        }
    }

    /// The value of a JavaScript expression in the page.
    pub fn value(&mut self, expression: &str) -> Value {
        self.call("Runtime.evaluate", &json!({"expression": expression}))["result"]["value"].take()
    }

    /// Waits until a JavaScript expression is true in the page.
    #[track_caller]
    pub fn until(&mut self, condition: &str) {
        eventually(TIMEOUT, condition, || match self.value(condition) == true {
            true => Ok(()),
            false => Err(self.value("document.body?.innerText").to_string()),
        });
    }
}

impl Drop for Tab {
    /// Chromium ends with all its processes when its input closes.
    fn drop(&mut self) {
        drop(self.browser.stdin.take());
        let _ended = self.browser.wait();
    }
}
