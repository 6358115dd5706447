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

use super::units::{Quantity, Unit};

/// The meaning of a trace column.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Column {
    Time,
    /// The day of a time that has none.
    Date,
    Key,
    /// The size of key and value together.
    Size,
    ValueSize,
    /// The length of the real key, for which the trace may have a shorter stand-in.
    KeySize,
    Op,
    Ttl,
    /// The number of identical requests that the row stands for.
    Times,
}

impl Column {
    pub(super) const COUNT: usize = 9;

    const fn name(self) -> &'static str {
        match self {
            Self::Time => "time",
            Self::Date => "date",
            Self::Key => "key",
            Self::Size => "size",
            Self::ValueSize => "value size",
            Self::KeySize => "key size",
            Self::Op => "command",
            Self::Ttl => "TTL",
            Self::Times => "repeat count",
        }
    }

    const fn quantity(self) -> Option<Quantity> {
        match self {
            Self::Time | Self::Ttl => Some(Quantity::Seconds),
            Self::Size | Self::ValueSize | Self::KeySize => Some(Quantity::Bytes),
            Self::Date | Self::Key | Self::Op | Self::Times => None,
        }
    }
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
    ("key_size", Some(Column::KeySize)),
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

/// What log tools and applications call these columns, the likeliest first and without `_`. An export can have several
/// of them, so one counts only if the heading has no such column of [`NAMES`].
const OTHER_NAMES: [(Column, &str); 6] = [
    (
        Column::Time,
        "@timestamp time timestamp ts datetime eventtime logtime timegenerated timeiso8601 loggedat createdat date \
         timelocal timestampms timestampus timestampns timems timeus timens tsms unixtime epoch epochms msec \
         timedays seconds",
    ),
    (Column::Date, "date day"),
    (Column::Key, "cachekey memcachedkey itemkey keyname objectid"),
    (Column::ValueSize, "valuesize valuebytes valuelen valuelength"),
    (
        Column::Size,
        "sizebytes itemsize objectsize bytes length len bodybytessent",
    ),
    (Column::Ttl, "ttlseconds ttlsec ttls expiresin"),
];

/// Names of a column that may hold commands, or anything else, such as `POST`. Its values decide.
const MAYBE_COMMANDS: &str =
    "cmd optype opcode action verb method requestmethod requesttype type event eventtype";

/// The most ignored columns that are named to the user.
const IGNORED_SHOWN_MAX: usize = 20;

/// Only names of up to this length, in the first columns, are taken for misspellings. The search is slow.
const NAME_LEN_MAX: usize = 32;
const EXAMINED_MAX: usize = 64;

const OURS: &str = "time_s,key,size[,op,ttl]";
/// The columns of Twitter's headerless trace format, by position.
const TWITTER: [Option<Column>; 7] = [
    Some(Column::Time),
    Some(Column::Key),
    Some(Column::KeySize),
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
    /// Whether the TTL is memcached's `exptime`, which is a Unix time above 30 days.
    pub(super) has_exptime: bool,
    /// Whether this is our own format, where a TTL of 0 on a get means that its fill never expires.
    pub(super) is_ours: bool,
    by_position: Vec<Option<Column>>,
    /// The unit of each [`Column`].
    units: [Unit; Column::COUNT],
    /// The names as written in the header, if there is one.
    written: Vec<String>,
}

/// Normalizes a column name for lookup in [`NAMES`]. For example, `Size (bytes)` becomes `size`.
fn plain(name: &str) -> String {
    let name = name.trim().trim_start_matches(['#', '\u{feff}']).trim();
    let name = name.split(['(', '[']).next().unwrap_or_default().trim();
    name.to_lowercase().replace([' ', '-', '.'], "_")
}

/// The entry of [`NAMES`] for a normalized name.
fn listed(name: &str) -> Option<Option<Column>> {
    let (_, column) = NAMES.iter().find(|(known, _)| *known == name)?;
    Some(*column)
}

/// The meaning of a name of [`NAMES`] with a unit behind it, such as `ttl_ms`.
fn with_unit(name: &str) -> Option<Column> {
    let (stem, unit) = name.rsplit_once('_')?;
    let column = listed(stem)??;
    column.quantity()?.unit_called(unit).map(|_| column)
}

/// The position of the first name of `list` that the heading has, then that of the second, and so on.
fn positions_of<'a>(list: &'a str, names: &'a [String]) -> impl Iterator<Item = usize> + 'a {
    let has_letters =
        |name: &str, letters: &str| name.chars().filter(|letter| *letter != '_').eq(letters.chars());
    list.split_whitespace()
        .filter_map(move |letters| names.iter().position(|name| has_letters(name, letters)))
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
        let mut fields = fields;
        while fields.len() > TWITTER.len()
            && let [others @ .., last] = fields
            && last.trim().is_empty()
            && super::operation(others[others.len() - 1].trim().as_bytes()).is_none()
        {
            fields = others;
        }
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
        let mut columns = Self {
            count: columns.len(),
            time_name: "the time".to_owned(),
            by_position: columns.to_vec(),
            ..Self::default()
        };
        columns.set_time_unit(Unit::Of(1.0));
        columns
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
        let mut columns = Self {
            count,
            is_ours: names.iter().any(|name| name == "time_s"),
            written: fields[..count]
                .iter()
                .map(|name| name.trim().to_owned())
                .collect(),
            ..Self::default()
        };
        for (name, written) in names.iter().zip(fields) {
            let column = match listed(name).flatten() {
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
            columns.by_position.push(column);
        }
        for (column, list) in OTHER_NAMES {
            let found = positions_of(list, names).find(|position| columns.at(*position).is_none());
            if let Some(position) = found
                && columns.lacks(column)
            {
                columns.by_position[position] = Some(column);
            }
        }
        for (position, name) in names.iter().enumerate() {
            if let Some(column) = with_unit(name)
                && columns.at(position).is_none()
                && columns.lacks(column)
            {
                columns.by_position[position] = Some(column);
            }
        }
        // A size of key and value has the key's bytes already.
        if let Some(position) = columns.position(Column::KeySize)
            && !columns.has(Column::ValueSize)
        {
            columns.by_position[position] = None;
        }
        for (column, written) in columns.by_position.iter().zip(fields) {
            if let Some(column) = column
                && let Some(quantity) = column.quantity()
            {
                columns.units[*column as usize] = quantity.unit_in(written);
            }
        }
        if let Some(position) = columns.position(Column::Time) {
            columns.time_name = columns.name_at(position);
        }
        columns.has_exptime = columns
            .position(Column::Ttl)
            .is_some_and(|position| names[position].starts_with("exptime"));
        let (missing, name) = match () {
            () if !columns.has(Column::Key) => (Column::Key, "key"),
            () if columns.lacks(Column::Size) => (Column::Size, "size"),
            // Meta's first format has no timestamps, so it needs no time column.
            () if !columns.has(Column::Time) && !columns.has(Column::Times) => (Column::Time, "time_s"),
            () => return Ok(columns),
        };
        Err(match columns.resembling(missing) {
            Some((written, near)) => {
                format!("unknown column {written:?}; did you mean `{near}`? Expected a heading like {OURS}")
            }
            None => format!("column {name} is missing; expected a heading like {OURS}"),
        })
    }

    /// The first unknown column that looks like a misspelling of `wanted`, and the name that it resembles.
    fn resembling(&self, wanted: Column) -> Option<(String, &'static str)> {
        let is_wanted =
            |column: Column| column == wanted || (wanted, column) == (Column::Size, Column::ValueSize);
        let known = NAMES
            .iter()
            .filter(|(_, column)| column.is_some_and(is_wanted))
            .map(|(name, _)| *name);
        let maybe_commands = self.maybe_commands();
        for (position, written) in self.written.iter().enumerate().take(EXAMINED_MAX) {
            let name = plain(written);
            let is_known =
                listed(&name).is_some() || self.at(position).is_some() || maybe_commands.contains(&position);
            if name.is_empty() || name.len() > NAME_LEN_MAX || is_known {
                continue;
            }
            let is_near = |known: &&str| lacks_a_letter(&name, known) || lacks_a_letter(known, &name);
            if let Some(near) = known
                .clone()
                .find(is_near)
                .or_else(|| nearest(&name, known.clone()))
            {
                return Some((self.name_at(position), near));
            }
        }
        None
    }

    /// The seconds or bytes of one unit of a column, if its name states them. Fails if it states an unknown unit.
    pub(super) fn unit(&self, column: Column) -> Result<Option<f64>, String> {
        match (
            self.units[column as usize],
            self.position(column).zip(column.quantity()),
        ) {
            (Unit::Of(size), _) => Ok(Some(size)),
            (Unit::Unknown, Some((position, quantity))) => Err(format!(
                "column {:?} has an unknown unit; expected {} in its brackets",
                self.name_at(position),
                quantity.examples()
            )),
            (Unit::Unstated | Unit::Unknown, _) => Ok(None),
        }
    }

    pub(super) fn time_unit(&self) -> Unit {
        self.units[Column::Time as usize]
    }

    pub(super) fn set_time_unit(&mut self, unit: Unit) {
        self.units[Column::Time as usize] = unit;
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

    /// Whether no column has this meaning. Either kind of size is enough.
    fn lacks(&self, column: Column) -> bool {
        match column {
            Column::Size | Column::ValueSize => !self.has(Column::Size) && !self.has(Column::ValueSize),
            column => !self.has(column),
        }
    }

    /// The positions of the columns that may hold the commands, the likeliest first.
    pub(super) fn maybe_commands(&self) -> Vec<usize> {
        if self.has(Column::Op) {
            return Vec::new();
        }
        let names = Vec::from_iter(self.written.iter().map(|name| plain(name)));
        positions_of(MAYBE_COMMANDS, &names).collect()
    }

    /// Changes the meaning of a column, because its values have shown more than its name.
    pub(super) fn assign(&mut self, position: usize, column: Option<Column>) {
        self.by_position[position] = column;
    }

    pub(super) fn name_at(&self, position: usize) -> String {
        super::clip(&self.written[position])
    }

    /// Says which column is taken for what, and which are ignored. `None` without a header.
    pub(super) fn describe(&self) -> Option<String> {
        let mut taken = Vec::new();
        let mut ignored = Vec::new();
        for position in (0..self.written.len()).filter(|position| !self.written[*position].is_empty()) {
            let name = self.name_at(position);
            match self.at(position) {
                Some(column) => taken.push(format!("{} from {name:?}", column.name())),
                None => ignored.push(format!("{name:?}")),
            }
        }
        if taken.is_empty() {
            return None;
        }
        let mut text = format!("reads {}.", taken.join(", "));
        if ignored.len() > IGNORED_SHOWN_MAX {
            let more = ignored.split_off(IGNORED_SHOWN_MAX).len();
            ignored.push(format!("and {more} more"));
        }
        if !ignored.is_empty() {
            text += &format!(" Ignores {}.", ignored.join(", "));
        }
        if !self.has(Column::Op) {
            text += " No column has commands, so each row is a get.";
        }
        for column in [Column::Op, Column::Ttl] {
            if !self.has(column)
                && let Some((written, near)) = self.resembling(column)
            {
                text += &format!(" If {written:?} is the {}, call it `{near}`.", column.name());
            }
        }
        Some(text)
    }
}
