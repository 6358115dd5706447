//! Error messages for scenarios. Each shows the problem, its location, what was expected and the nearest
//! valid name.

use std::fmt::{self, Display, Formatter};
use std::ops::Range;
use std::sync::Arc;

use service::nearest;

/// A text that scenario values came from: a file, a built-in scenario or a command-line flag.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Source {
    /// The source's name in error messages, such as a path, `builtin:smoke` or `--set`.
    pub name: String,
    pub text: String,
    /// Whether error messages show a line number. False for command-line flags.
    pub has_lines: bool,
}

/// The location of a key or value: a byte range in its source text.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Origin {
    pub source: Arc<Source>,
    pub span: Range<usize>,
}

impl Origin {
    /// Narrows the span to its first line, so that an error does not underline a whole table.
    #[must_use]
    pub(crate) fn first_line(&self) -> Self {
        let text = &self.source.text;
        let start = self.span.start.min(text.len());
        let end = text[start..].find('\n').map_or(text.len(), |at| start + at);
        Self {
            source: self.source.clone(),
            span: start..end.min(self.span.end.max(start)),
        }
    }

    /// Returns a part of this span. `inner` is a byte range that starts counting after the first `prefix`
    /// bytes of the span, such as an opening quote.
    #[must_use]
    pub(crate) fn narrowed(&self, prefix: usize, inner: Range<usize>) -> Self {
        let at = |offset: usize| (self.span.start + prefix + offset).min(self.span.end);
        Self {
            source: self.source.clone(),
            span: at(inner.start)..at(inner.end),
        }
    }
}

/// A scenario error, with enough detail to fix it without the manual.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Diagnostic {
    pub origin: Origin,
    /// The error message, such as "unknown key `vnode` in [cluster]".
    pub message: String,
    /// The hint printed beside the caret. May be empty.
    pub expected: String,
}

impl Diagnostic {
    #[must_use]
    pub(crate) fn new(origin: &Origin, message: impl Into<String>, expected: impl Into<String>) -> Self {
        Self {
            origin: origin.clone(),
            message: message.into(),
            expected: expected.into(),
        }
    }
}

impl std::error::Error for Diagnostic {}

impl Display for Diagnostic {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        let Source {
            name,
            text,
            has_lines,
        } = &*self.origin.source;
        // The user has not typed a built-in scenario, so its lines would only confuse.
        if name.starts_with("builtin:") {
            let colon = if self.expected.is_empty() { "" } else { ": " };
            return write!(f, "{name}: {}{colon}{}", self.message, self.expected);
        }
        let start = floor_boundary(text, self.origin.span.start);
        let line_start = text[..start].rfind('\n').map_or(0, |at| at + 1);
        let line_end = text[start..].find('\n').map_or(text.len(), |at| start + at);
        let line = text[line_start..line_end].trim_end_matches('\r');
        let line_number = text[..line_start].matches('\n').count() + 1;
        if *has_lines {
            writeln!(f, "{name}:{line_number}: {}", self.message)?;
        } else {
            writeln!(f, "{name}: {}", self.message)?;
        }
        let gutter = if *has_lines {
            line_number.to_string()
        } else {
            String::from(">")
        };
        let margin = " ".repeat(gutter.len());
        // Keep tabs in the indentation, so that the caret lines up at any tab width.
        let indent: String = text[line_start..start]
            .chars()
            .map(|c| if c == '\t' { '\t' } else { ' ' })
            .collect();
        let end = floor_boundary(text, self.origin.span.end).clamp(start, line_start + line.len());
        let width = text[start..end].chars().count().max(1);
        writeln!(f, "  {gutter} | {line}")?;
        write!(f, "  {margin} | {indent}{}", "^".repeat(width))?;
        if !self.expected.is_empty() {
            write!(f, " {}", self.expected)?;
        }
        Ok(())
    }
}

fn floor_boundary(text: &str, at: usize) -> usize {
    let mut at = at.min(text.len());
    while !text.is_char_boundary(at) {
        at -= 1;
    }
    at
}

/// Builds the hint for an unknown name: `did you mean X? expected one of: A, B, C`.
#[must_use]
pub(crate) fn one_of(word: &str, candidates: &[&str]) -> String {
    let list = candidates.join(", ");
    match nearest(word, candidates.iter().copied()) {
        Some(near) => format!("did you mean `{near}`? expected one of: {list}"),
        None => format!("expected one of: {list}"),
    }
}
