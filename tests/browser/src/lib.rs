//! Renders a page in headless Chromium, for the tests of dashboards and reports.

use std::ffi::OsStr;
use std::process::Command;

/// A page after its scripts have run for 5 s of the browser's virtual time.
#[derive(Debug)]
pub struct Rendered {
    pub html: String,
    /// What the page has written to the console, including the browser's errors.
    pub messages: Vec<String>,
}

impl Rendered {
    /// Returns the HTML.
    ///
    /// # Panics
    /// If the page has written to the console.
    #[must_use]
    #[track_caller]
    pub fn without_messages(self) -> String {
        assert!(self.messages.is_empty(), "{:#?}", self.messages);
        self.html
    }
}

/// Renders a URL or a file, with further `options` for Chromium. Without Chromium, it reports the test as skipped and
/// returns `None`.
///
/// # Panics
/// If no temporary directory can be created.
#[must_use]
pub fn render(page: impl AsRef<OsStr>, options: &[&str]) -> Option<Rendered> {
    let profile = tempfile::tempdir().expect("a directory for the profile");
    let mut browser = Command::new("chromium");
    browser.args([
        "--headless",
        "--disable-gpu",
        "--disable-quic",
        "--disable-background-networking",
        "--disable-component-update",
        "--disable-sync",
        "--no-first-run",
        "--enable-logging=stderr",
        "--log-level=0",
        "--virtual-time-budget=5000",
        "--dump-dom",
    ]);
    if rustix::process::geteuid().is_root() {
        // Chromium's sandbox does not work as root.
        browser.arg("--no-sandbox");
    }
    browser.arg(format!("--user-data-dir={}", profile.path().display()));
    let Ok(output) = browser.args(options).arg(page).output() else {
        eprintln!("skipped: no chromium on PATH");
        return None;
    };
    let log = String::from_utf8_lossy(&output.stderr);
    // Chromium's own pages log to the same console, for example when a busy machine delays their fonts.
    let is_of_page = |line: &&str| line.contains("CONSOLE") && !line.contains("source: chrome://");
    Some(Rendered {
        html: String::from_utf8_lossy(&output.stdout).into_owned(),
        messages: log.lines().filter(is_of_page).map(str::to_owned).collect(),
    })
}
