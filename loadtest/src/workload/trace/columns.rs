//! Determines the meaning of each column of a text trace, from the header's names or, without a header, from
//! the number of columns.
//!
//! | whose | columns |
//! |---|---|
//! | ours | `time_s,key,size[,op,ttl]`: size of key and value |
//! | libCacheSim | `time,object,size,next_vtime`: a get each |
//! | Meta kvcache, 2022 to 2024 | `key,op,size,op_count,key_size[,ttl]`, with `op_time` and more from October 2022 on: size of the value; a row stands for `op_count` requests |
//! | Twitter | seven columns without a heading: time, key, key size, value size, client, op, TTL |

use service::nearest;

/// The meaning of a trace column.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Column {
    Time,
    Key,
    /// The size of key and value together.
    Size,
    ValueSize,
    Op,
    Ttl,
    /// The number of identical requests that the row stands for.
    Times,
}

impl Column {
    pub(super) const COUNT: usize = 7;
}

/// Normalized column names and their meaning. `None` marks a known column that is ignored.
const NAMES: [(&str, Option<Column>); 42] = [
    ("time_s", Some(Column::Time)),
    ("time", Some(Column::Time)),
    ("timestamp", Some(Column::Time)),
    ("op_time", Some(Column::Time)),
    ("clock_time", Some(Column::Time)),
    ("real_time", Some(Column::Time)),
    ("time_ms", Some(Column::Time)),
    ("time_us", Some(Column::Time)),
    ("key", Some(Column::Key)),
    ("anonymized_key", Some(Column::Key)),
    ("object", Some(Column::Key)),
    ("object_id", Some(Column::Key)),
    ("obj_id", Some(Column::Key)),
    ("lbn", Some(Column::Key)),
    ("size", Some(Column::Size)),
    ("obj_size", Some(Column::Size)),
    ("object_size", Some(Column::Size)),
    ("value_size", Some(Column::ValueSize)),
    ("val_size", Some(Column::ValueSize)),
    ("op", Some(Column::Op)),
    ("operation", Some(Column::Op)),
    ("command", Some(Column::Op)),
    ("ttl", Some(Column::Ttl)),
    ("exptime", Some(Column::Ttl)),
    ("time_to_live", Some(Column::Ttl)),
    ("op_count", Some(Column::Times)),
    ("key_size", None),
    ("next_vtime", None),
    ("next_access_vtime", None),
    ("cache_hits", None),
    ("usecase", None),
    ("sub_usecase", None),
    ("client", None),
    ("client_id", None),
    ("tenant", None),
    ("version", None),
    ("server", None),
    ("host", None),
    ("region", None),
    ("flags", None),
    ("status", None),
    ("id", None),
];

/// What log tools and databases call their time column, the likeliest first. An export can have several of them, so
/// one counts only if the heading has no time of [`NAMES`].
const LOG_TIMES: [&str; 14] = [
    "@timestamp",
    "_time",
    "__time",
    "_timestamp",
    "ts",
    "datetime",
    "date_time",
    "event_time",
    "log_time",
    "timegenerated",
    "time_iso8601",
    "logged_at",
    "created_at",
    "date",
];

/// Only names of up to this length, in the first columns, are taken for misspellings. The search is slow.
const NAME_LEN_MAX: usize = 32;
const EXAMINED_MAX: usize = 64;

const OURS: &str = "time_s,key,size[,op,ttl]";
/// The columns of Twitter's headerless trace format, by position.
const TWITTER: [Option<Column>; 7] = [
    Some(Column::Time),
    Some(Column::Key),
    None,
    Some(Column::ValueSize),
    None,
    Some(Column::Op),
    Some(Column::Ttl),
];
/// The columns of libCacheSim's plain text format, which has one key per line.
const KEYS_ONLY: [Option<Column>; 1] = [Some(Column::Key)];

/// The column layout of a text trace.
#[derive(Debug, Clone, Default)]
pub(super) struct Columns {
    /// Number of columns, up to the last one that has a name.
    pub(super) count: usize,
    /// The time column's name as written in the header, for error messages.
    pub(super) time_name: String,
    /// Seconds per unit of the time column.
    pub(super) time_unit: f64,
    /// Whether this is our own format, where a TTL of 0 on a get means that its fill never expires.
    pub(super) is_ours: bool,
    by_position: Vec<Option<Column>>,
}

/// Normalizes a column name for lookup in [`NAMES`]. For example, `Size (bytes)` becomes `size`.
fn plain(name: &str) -> String {
    let name = name.trim().trim_start_matches('#').trim();
    let name = name.split(['(', '[']).next().unwrap_or_default().trim();
    name.to_lowercase().replace([' ', '-', '.'], "_")
}

/// Whether `short` is `long` with one letter removed. Names under three letters are excluded, because they
/// would match too much.
fn lacks_a_letter(short: &str, long: &str) -> bool {
    long.len() > 2
        && long
            .char_indices()
            .any(|(at, letter)| format!("{}{}", &long[..at], &long[at + letter.len_utf8()..]) == short)
}

impl Columns {
    /// Detects Twitter's headerless format from the first row: seven fields, with a number in the first and
    /// an operation in the last but one. Commas in the key make more fields.
    pub(super) fn without_heading(fields: &[&str]) -> Option<Self> {
        let is_request = fields.len() >= TWITTER.len()
            && fields[0].trim().parse::<f64>().is_ok()
            && super::operation(fields[fields.len() - 2].trim().as_bytes()).is_some();
        is_request.then(|| Self::by_number(&TWITTER))
    }

    /// Returns the layout of a trace that has only one key per line.
    pub(super) fn keys_only() -> Self {
        Self::by_number(&KEYS_ONLY)
    }

    fn by_number(columns: &[Option<Column>]) -> Self {
        Self {
            count: columns.len(),
            time_name: "the time".to_owned(),
            time_unit: 1.0,
            is_ours: false,
            by_position: columns.to_vec(),
        }
    }

    pub(super) fn from_heading(fields: &[&str]) -> Result<Self, String> {
        let names: Vec<String> = fields.iter().map(|name| plain(name)).collect();
        let count = names
            .iter()
            .rposition(|name| !name.is_empty())
            .map_or(0, |last| last + 1);
        let names = &names[..count];
        // In Meta's traces, `size` covers only the value, because `key_size` is a separate column.
        let value_only = names.iter().any(|name| name == "key_size");
        let listed = |name: &str| {
            NAMES
                .iter()
                .find(|(known, _)| *known == name)
                .map(|(_, column)| *column)
        };
        let has_time = names.iter().any(|name| listed(name) == Some(Some(Column::Time)));
        let log_time = LOG_TIMES
            .into_iter()
            .find(|time| !has_time && names.iter().any(|name| name == time));
        let known = |name: &str| listed(name).or((log_time == Some(name)).then_some(Some(Column::Time)));
        let mut columns = Self {
            count,
            time_name: "time_s".to_owned(),
            time_unit: 1.0,
            is_ours: names.iter().any(|name| name == "time_s"),
            by_position: Vec::with_capacity(count),
        };
        for (name, written) in names.iter().zip(fields) {
            let column = match known(name).flatten() {
                Some(Column::Size) if value_only => Some(Column::ValueSize),
                // Disk traces have their own operation codes. Ignore them and treat every row as a get.
                Some(Column::Op) if names.iter().any(|name| name == "lbn") => None,
                column => column,
            };
            if column.is_some() && columns.by_position.contains(&column) {
                return Err(format!(
                    "two columns say the {name}: {:?} is the second",
                    super::clip(written)
                ));
            }
            if column == Some(Column::Time) {
                columns.time_name = written.trim().to_owned();
                columns.time_unit = match written.to_lowercase() {
                    name if name.contains("ms") => 1e-3,
                    name if name.contains("us") || name.contains("µs") => 1e-6,
                    _ => 1.0,
                };
            }
            columns.by_position.push(column);
        }
        // Ignore an unknown column, unless it looks like a misspelling of a missing one.
        for (name, written) in names.iter().zip(fields).take(EXAMINED_MAX) {
            if name.is_empty() || name.len() > NAME_LEN_MAX || known(name).is_some() {
                continue;
            }
            let is_missing = |column: &Column| match column {
                Column::Size | Column::ValueSize => {
                    !columns.has(Column::Size) && !columns.has(Column::ValueSize)
                }
                column => !columns.has(*column),
            };
            let missing = NAMES
                .iter()
                .filter(|(_, column)| column.as_ref().is_some_and(is_missing))
                .map(|(name, _)| *name);
            let is_near = |known: &&str| lacks_a_letter(name, known) || lacks_a_letter(known, name);
            if let Some(near) = missing.clone().find(is_near).or_else(|| nearest(name, missing)) {
                return Err(format!(
                    "unknown column {:?}; did you mean `{near}`? Expected a heading like {OURS}",
                    super::clip(written)
                ));
            }
        }
        let missing = match () {
            () if !columns.has(Column::Key) => "key",
            () if !columns.has(Column::Size) && !columns.has(Column::ValueSize) => "size",
            // Meta's first format has no timestamps, so it needs no time column.
            () if !columns.has(Column::Time) && !columns.has(Column::Times) => "time_s",
            () => return Ok(columns),
        };
        Err(format!(
            "column {missing} is missing; expected a heading like {OURS}"
        ))
    }

    pub(super) fn at(&self, position: usize) -> Option<Column> {
        self.by_position.get(position).copied().flatten()
    }

    pub(super) fn position(&self, column: Column) -> Option<usize> {
        self.by_position.iter().position(|other| *other == Some(column))
    }

    pub(super) fn has(&self, column: Column) -> bool {
        self.by_position.contains(&Some(column))
    }
}
