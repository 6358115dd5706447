//! Parses YAML into a tree in which each value has its line number. It reads both the router's files and
//! twemproxy's.

use saphyr_parser::{Event, Parser, ScalarStyle};

/// Maximum nesting of lists and mappings. Callers walk the tree by recursion.
const DEPTH_MAX: usize = 256;

/// A value and the line on which it begins.
#[derive(Debug)]
pub(super) struct Node {
    pub line: usize,
    pub content: Content,
}

#[derive(Debug)]
pub(super) enum Content {
    /// An unquoted YAML scalar, which may also be a number, a boolean or null.
    Plain(String),
    /// A scalar in quotes, or a block of text.
    Quoted(String),
    List(Vec<Node>),
    Mapping(Vec<Entry>),
}

/// A name in a mapping, with its line and its value.
#[derive(Debug)]
pub(super) struct Entry {
    pub line: usize,
    pub name: String,
    pub value: Node,
}

/// Reads one document. Returns `None` if the text has only comments.
///
/// # Errors
/// Returns a message with the line number for invalid YAML, for an alias, and for a key that is not a scalar.
pub(super) fn read(text: &str) -> Result<Option<Node>, String> {
    let text = text
        .trim_start_matches('\u{feff}')
        .replace("\r\n", "\n")
        .replace('\r', "\n");
    // The unfinished lists and mappings: the line of each, and the number of values before it.
    let mut open: Vec<(usize, usize)> = Vec::new();
    let mut values: Vec<Node> = Vec::new();
    for event in Parser::new_from_str(&text) {
        let (event, span) = event.map_err(|why| format!("line {}: {}", why.marker().line(), why.info()))?;
        let line = span.start.line();
        let wrong = |why: &str| Err(format!("line {line}: {why}"));
        let (line, content) = match event {
            Event::DocumentStart(_) if !values.is_empty() => {
                return wrong("expected one document, and another one begins here");
            }
            Event::Alias(_) => return wrong("aliases such as *name are not supported; write the value"),
            Event::SequenceStart(..) | Event::MappingStart(..) => {
                if open.len() == DEPTH_MAX {
                    return wrong("recursion limit exceeded");
                }
                open.push((line, values.len()));
                continue;
            }
            Event::Scalar(text, ScalarStyle::Plain, ..) => (line, Content::Plain(text.to_string())),
            Event::Scalar(text, ..) => (line, Content::Quoted(text.to_string())),
            Event::SequenceEnd | Event::MappingEnd => {
                let (line, before) = open.pop().unwrap_or_default();
                let inside = values.split_off(before);
                match event {
                    Event::SequenceEnd => (line, Content::List(inside)),
                    _ => (line, Content::Mapping(entries(inside)?)),
                }
            }
            Event::Nothing
            | Event::StreamStart
            | Event::StreamEnd
            | Event::DocumentStart(_)
            | Event::DocumentEnd => continue,
        };
        values.push(Node { line, content });
    }
    Ok(values.pop())
}

/// Pairs the names and values of a mapping, which alternate in `nodes`.
fn entries(nodes: Vec<Node>) -> Result<Vec<Entry>, String> {
    let mut nodes = nodes.into_iter();
    let pairs = std::iter::from_fn(|| nodes.next().zip(nodes.next()));
    pairs
        .map(|(Node { line, content }, value)| match content {
            Content::Plain(name) | Content::Quoted(name) => Ok(Entry { line, name, value }),
            Content::List(_) | Content::Mapping(_) => Err(format!("line {line}: expected a name")),
        })
        .collect()
}
