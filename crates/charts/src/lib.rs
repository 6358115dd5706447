//! Line charts over time, and the common look of the programs' web pages.
//!
//! [`Page`] makes a whole page in one file. It needs no network, and its Content-Security-Policy permits only its own script
//! and style:
//!
//! ```
//! let page = charts::Page {
//!     title: "Example",
//!     style: "",
//!     body: r#"<main><div class="card"><h2>Hit rate</h2><div id="hits"></div></div></main>"#,
//!     script: r#"
//!         const { times, hits } = pageData();
//!         chart(document.getElementById("hits"), {
//!             label: "Hit rate", unit: "percent", times, series: [{ name: "main", values: hits, tone: "good" }],
//!             marks: [{ at: 20, text: "cache2 does not answer", tone: "bad" }],
//!         });
//!     "#,
//! };
//! let html = page.html(&serde_json::json!({"times": [0, 10, 20, 30], "hits": [0.98, 0.99, null, 0.97]}));
//! assert!(html.starts_with("<!doctype html>"));
//! ```
//!
//! The top of `charts.js` describes `chart` and the other functions for scripts. `charts.css` has classes for cards
//! (`card`, `cards`, `head`), figures (`big`, `biggest`), colours (`good`, `warn`, `bad`, `dim`) and tables (`scroll`, `text`).
//!
//! Names and keys come from users. Put them into the data, never into `body`, and show them with `make` or `textContent`.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde::Serialize;
use sha2::{Digest as _, Sha256};

/// The JavaScript that all status pages share. It defines `chart`, `amount`, `moment`, `make` and `pageData`.
const SCRIPT: &str = include_str!("charts.js");

/// Colours for light and dark mode, cards, tables and charts.
const STYLE: &str = include_str!("charts.css");

/// The charts that the status pages of the router and of cache-node share. A page puts this HTML, CSS and
/// JavaScript before its own.
pub mod dashboard {
    /// The dashboard's HTML, which goes at the top of `<main>`. The page must add an element with the id
    /// `events`.
    pub const BODY: &str = include_str!("dashboard.html");
    /// CSS for the dashboard's HTML, and for tables with bars.
    pub const STYLE: &str = include_str!("dashboard.css");
    /// JavaScript that defines `dashboard` and helpers for tables. They are documented at the top of the
    /// script.
    pub const SCRIPT: &str = include_str!("dashboard.js");

    /// The memory limits for which `memoryTable` shows an estimate: 1 GiB less than the current limit, the
    /// current limit, 1 GiB more, and twice the limit. Below 2 GiB, the step is half the limit.
    #[must_use]
    pub const fn memory_limits(limit: u64) -> [u64; 4] {
        let step = if limit >= 2 << 30 { 1 << 30 } else { limit / 2 };
        [limit - step, limit, limit + step, 2 * limit]
    }
}

/// The parts that differ between web pages. They are not escaped, so they must never contain user input.
#[derive(Debug, Clone, Copy)]
pub struct Page<'p> {
    /// Title until the script sets another one.
    pub title: &'p str,
    /// CSS that follows the common style.
    pub style: &'p str,
    /// HTML of the body, without scripts and `style` attributes.
    pub body: &'p str,
    /// JavaScript that runs after the body has loaded.
    pub script: &'p str,
}

impl Page<'_> {
    /// Renders the whole HTML page. The page's script gets `data` by calling `pageData()`.
    ///
    /// # Panics
    /// Panics if `data` cannot be written as JSON, because a map has keys that are not text.
    #[must_use]
    pub fn html(&self, data: &impl Serialize) -> String {
        let style = format!("{STYLE}{}", self.style);
        let script = format!("{SCRIPT}{}", self.script);
        let policy = policy(&style, &script);
        let json = serde_json::to_string(data).expect("data with text as keys");
        // Escape `<`, so that the data cannot close its `<script>` element.
        let json = json.replace('<', "\\u003c");
        let Self { title, body, .. } = self;
        format!(
            r#"<!doctype html>
<html lang="en">
<head>
<meta charset="utf-8">
<meta http-equiv="Content-Security-Policy" content="{policy}">
<meta name="viewport" content="width=device-width, initial-scale=1">
<title>{title}</title>
<link rel="icon" href="data:,">
<style>{style}</style>
</head>
<body>
{body}
<script type="application/json" id="data">{json}</script>
<script>{script}</script>
</body>
</html>
"#
        )
    }
}

/// Builds a Content-Security-Policy that allows only this style, this script and requests to the page's own
/// server.
fn policy(style: &str, script: &str) -> String {
    let hash = |text: &str| STANDARD.encode(Sha256::digest(text.as_bytes()));
    format!(
        "default-src 'none'; style-src 'sha256-{}'; script-src 'sha256-{}'; img-src data:; connect-src 'self'; \
         base-uri 'none'; form-action 'none'",
        hash(style),
        hash(script)
    )
}

#[cfg(test)]
mod tests {
    use super::dashboard::memory_limits;
    use super::{Page, SCRIPT, STYLE};

    const PAGE: Page<'_> = Page {
        title: "t",
        style: "",
        body: "<main></main>",
        script: "",
    };

    #[test]
    fn memory_is_compared_with_a_gibibyte_more_or_half_of_a_small_limit() {
        assert_eq!(
            memory_limits(64 << 20).map(|limit| limit >> 20),
            [32, 64, 96, 128]
        );
        assert_eq!(
            memory_limits(64 << 30).map(|limit| limit >> 30),
            [63, 64, 65, 128]
        );
        assert_eq!(memory_limits(2 << 30).map(|limit| limit >> 30), [1, 2, 3, 4]);
    }

    #[test]
    fn the_pages_have_the_words_of_the_commands_for_each_reason() {
        let script = SCRIPT.to_lowercase();
        for reason in miss_reason::Reason::ALL {
            let entry = format!("{}: [\"{}\", ", reason.name(), reason.words());
            assert!(script.contains(&entry), "{entry}");
        }
    }

    #[test]
    fn nothing_in_the_data_can_end_the_element_that_contains_it() {
        let html = PAGE.html(&["</script><script>alert(1)</script><!--"]);
        assert!(!html.contains("alert(1)<") && !html.contains("<!--"), "{html}");
        assert_eq!(html.matches("</script>").count(), 2);
    }

    #[test]
    fn the_common_parts_need_no_permission_beyond_their_hash() {
        for forbidden in [
            "eval(",
            "new Function",
            "innerHTML",
            "setAttribute(\"style\"",
            "://",
        ] {
            let found = SCRIPT
                .replace("http://www.w3.org/2000/svg", "")
                .contains(forbidden);
            assert!(!found && !STYLE.contains(forbidden), "{forbidden}");
        }
        assert!(!SCRIPT.contains("</") && !STYLE.contains("</"));
    }
}
