//! Changes in Debezium's JSON, as its HTTP sink and Kafka Connect's send them.
//!
//! A body holds one event, a list of events, or one event on each line. An event may stand inside `payload` (with a schema) or inside
//! the `data` of a CloudEvent. See "Change events" and "CloudEvents" in Debezium's manual.

use std::collections::BTreeSet;

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use serde_json::{Map, Value as Json};

use crate::json_stream::Splitter;
use crate::row::{Change, Row, Table, Value};
use crate::rules::{ColumnProblem, Rules};

/// Debezium's text for a large value that did not change and is not in the log.
const UNAVAILABLE: &str = "__debezium_unavailable_value";
/// Maximum nesting depth of the wrappers around an event.
const WRAPPERS_MAX: usize = 4;

/// Why a request body cannot be parsed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum DebeziumError {
    /// The body is not valid JSON.
    #[error("the request is no valid JSON: {0}")]
    Json(String),
    /// An event in the body is not a valid change event.
    #[error("event {number}: {why}")]
    Event {
        /// The event's position in the body, starting at 1.
        number: usize,
        /// What is wrong with the event.
        why: String,
    },
}

/// Parses a request body into row changes. Events that concern no row, such as heartbeats and tombstones, are
/// left out.
///
/// # Errors
/// Returns an error for the first event that cannot be parsed.
pub fn changes(body: &[u8]) -> Result<Vec<Change>, DebeziumError> {
    let mut reader = Reader::default();
    let mut changes = reader.read(body)?;
    changes.extend(reader.finish()?);
    Ok(changes)
}

/// Parses a request body piece by piece. It keeps only the event that is not complete yet.
#[derive(Debug, Default)]
pub struct Reader {
    splitter: Splitter,
    events: usize,
}

impl Reader {
    /// Returns the changes of the events that end in the next piece of the body.
    ///
    /// # Errors
    /// Returns an error for the first event that cannot be parsed.
    pub fn read(&mut self, mut piece: &[u8]) -> Result<Vec<Change>, DebeziumError> {
        let mut changes = Vec::new();
        while let Some(event) = self.splitter.next(&mut piece).map_err(|why| self.invalid(why))? {
            changes.extend(self.parse(event)?);
        }
        Ok(changes)
    }

    /// Ends the body, and returns the change of its last event if that had not ended before.
    ///
    /// # Errors
    /// Returns an error if the body ends inside an event or a list.
    pub fn finish(mut self) -> Result<Option<Change>, DebeziumError> {
        let event = self.splitter.finish().map_err(|why| self.invalid(why))?;
        event.map_or(Ok(None), |event| self.parse(event))
    }

    fn parse(&mut self, text: Vec<u8>) -> Result<Option<Change>, DebeziumError> {
        let event: Json = serde_json::from_slice(&text).map_err(|error| self.invalid(error))?;
        drop(text);
        self.events += 1;
        let number = self.events;
        change(&event).map_err(|why| DebeziumError::Event { number, why })
    }

    fn invalid(&self, why: impl std::fmt::Display) -> DebeziumError {
        DebeziumError::Json(format!("event {}: {why}", self.events + 1))
    }
}

/// Returns the columns that a rule needs and whose old values a change from Debezium lacks. Keys with the old
/// values of these columns are not deleted.
///
/// Debezium sends a changed primary key as a delete and an insert, so its old value is never needed. An event
/// does not name the primary key, so a column called `id` or `_id` is taken for it.
#[must_use]
pub fn lacking_old_values(rules: &Rules, change: &Change) -> BTreeSet<ColumnProblem> {
    let Change::Row {
        table,
        old: Some(old),
        new,
    } = change
    else {
        return BTreeSet::new();
    };
    let is_lacking = |column: &&str| match old.get(column) {
        Some(value) => !old.is_whole && is_blank(value),
        None => new.as_ref().is_some_and(|new| new.get(column).is_some()),
    };
    let is_key = |column: &str| column.trim_start_matches('_').eq_ignore_ascii_case("id");
    let columns = rules.of(table).flat_map(|template| template.columns());
    let columns = columns.filter(|column| !is_key(column)).filter(is_lacking);
    columns
        .map(|column| ColumnProblem::NotLogged {
            table: table.to_string(),
            column: column.to_owned(),
        })
        .collect()
}

/// Whether a value is one that Debezium puts in place of a column that PostgreSQL has not logged.
fn is_blank(value: &Value) -> bool {
    match value {
        Value::Text(text) => matches!(&text[..], b"" | b"0" | b"0.0" | b"false" | b"1970-01-01"),
        Value::Null => true,
        Value::NotLogged => false,
    }
}

/// Whether an old row looks like a primary key that is padded with blank columns.
fn is_only_a_key(row: &Row) -> bool {
    let filled = || row.columns.iter().filter(|(_, value)| !is_blank(value));
    filled().count() <= 1 || filled().all(|(name, _)| name.to_ascii_lowercase().ends_with("id"))
}

/// Returns the change that an event describes, or `None` if it changes no row.
fn change(event: &Json) -> Result<Option<Change>, String> {
    let mut schema = &Json::Null;
    let mut event = event;
    for _ in 0..WRAPPERS_MAX {
        let object = match event {
            // A null event is a Kafka tombstone, which describes no row change.
            Json::Null => return Ok(None),
            Json::Object(object) => object,
            _ => {
                return Err("expected a JSON object with the fields op, before, after and source".to_owned());
            }
        };
        if let Some(op) = object.get("op") {
            return envelope(object, op, schema);
        }
        if let Some(op) = object.get("iodebeziumop") {
            return cloud_event(object, op);
        }
        if let Some(payload) = object.get("payload") {
            schema = object.get("schema").unwrap_or(&Json::Null);
            event = payload;
        } else if let Some(data) = object.get("data")
            && object.contains_key("specversion")
        {
            event = data;
        } else if let Some(value) = object
            .get("value")
            .filter(|value| value.is_object() || object.contains_key("topic"))
        {
            event = value;
        } else if object.contains_key("__table") {
            return flattened(object);
        } else if is_about_no_row(object) {
            return Ok(None);
        } else {
            let fields: Vec<&str> = object.keys().map(String::as_str).take(8).collect();
            return Err(format!(
                "expected a change event with the fields op, before, after and source, not {}",
                fields.join(", ")
            ));
        }
    }
    Err("the event is wrapped too often".to_owned())
}

/// Whether an event is a heartbeat, a schema change or a transaction boundary. None of these changes a row.
fn is_about_no_row(object: &Map<String, Json>) -> bool {
    let has = |field: &str| object.contains_key(field);
    has("ddl") || has("tableChanges") || has("status") && has("id") || has("ts_ms") && object.len() == 1
}

/// Parses a Debezium event in CloudEvents format. Its `data` holds the row, and its attributes name the
/// table.
fn cloud_event(object: &Map<String, Json>, op: &Json) -> Result<Option<Change>, String> {
    let data = object.get("data").unwrap_or(&Json::Null);
    let (schema, row) = match data.get("payload") {
        Some(row) => (&data["schema"], row),
        None => (&Json::Null, data),
    };
    let mut source = Map::new();
    for field in ["db", "schema", "table", "collection"] {
        if let Some(value) = object.get(&format!("iodebezium{field}")) {
            source.insert(field.to_owned(), value.clone());
        }
    }
    let mut event = Map::new();
    for field in ["before", "after"] {
        event.insert(field.to_owned(), row[field].clone());
    }
    event.insert("source".to_owned(), Json::Object(source));
    envelope(&event, op, schema)
}

fn envelope(object: &Map<String, Json>, op: &Json, schema: &Json) -> Result<Option<Change>, String> {
    let source = object.get("source").unwrap_or(&Json::Null);
    let part = |field: &str| source[field].as_str().unwrap_or_default();
    let table = match part("table") {
        "" => part("collection"),
        table => table,
    };
    let table = Table::new([part("db"), part("schema"), table]);
    let row = |field: &str| match object.get(field) {
        None | Some(Json::Null) => Ok(None),
        // The connector for MongoDB sends documents as text.
        Some(Json::String(text)) => match serde_json::from_str(text) {
            Ok(Json::Object(document)) => Ok(Some(row(&document, &Json::Null))),
            _ => Err(format!("{field}: expected a JSON object with the columns")),
        },
        Some(Json::Object(columns)) => Ok(Some(row(columns, types_of(schema, field)))),
        Some(_) => Err(format!("{field}: expected a JSON object with the columns")),
    };
    match op.as_str() {
        // Operation `m` is a message that an application wrote to the database log. It changes no row.
        Some("m") => return Ok(None),
        Some("c" | "u" | "d" | "r" | "t") => {}
        _ => return Err(format!("op: expected c, u, d, r or t, not {op}")),
    }
    if table.parts.is_empty() || part("table").is_empty() && part("collection").is_empty() {
        return Err("source: the field `table` is missing".to_owned());
    }
    if op == "t" {
        return Ok(Some(Change::Truncate { table }));
    }
    let mut old = row("before")?;
    let new = row("after")?;
    if old.is_none() && new.is_none() {
        return Err(format!(
            "op {op}: before and after are both empty. Give the table a primary key or REPLICA IDENTITY FULL"
        ));
    }
    if let Some(old) = &mut old {
        // Only PostgreSQL's connector pads old rows.
        old.is_whole = !(matches!(part("connector"), "postgresql" | "") && is_only_a_key(old));
    } else if op == "u" || op == "d" {
        old = Some(Row::default());
    }
    Ok(Some(Change::Row { table, old, new }))
}

/// Parses an event that Debezium's ExtractNewRecordState has flattened to a plain row. This needs the setting
/// `add.fields=op,table`.
fn flattened(object: &Map<String, Json>) -> Result<Option<Change>, String> {
    let part = |field: &str| object.get(field).and_then(Json::as_str).unwrap_or_default();
    let table = match part("__table") {
        "" => return Err("__table: expected the name of a table".to_owned()),
        table => Table::new([part("__db"), part("__schema"), table]),
    };
    if part("__op") == "t" {
        return Ok(Some(Change::Truncate { table }));
    }
    let columns = object.iter().filter(|(name, _)| !name.starts_with("__"));
    let columns: Map<String, Json> = columns
        .map(|(name, value)| (name.clone(), value.clone()))
        .collect();
    let mut row = row(&columns, &Json::Null);
    let (old, new) = match part("__op") {
        "c" | "r" => (None, Some(row)),
        "d" => {
            row.is_whole = !is_only_a_key(&row);
            (Some(row), None)
        }
        _ => (Some(Row::default()), Some(row)),
    };
    Ok(Some(Change::Row { table, old, new }))
}

/// Returns the column types that an event's schema lists for `before` or `after`.
fn types_of<'s>(schema: &'s Json, field: &str) -> &'s Json {
    let fields = schema["fields"].as_array();
    let found = fields.and_then(|fields| fields.iter().find(|known| known["field"] == field));
    found.map_or(&Json::Null, |found| &found["fields"])
}

fn row(columns: &Map<String, Json>, types: &Json) -> Row {
    let types = types.as_array().map(Vec::as_slice).unwrap_or_default();
    let value = |(name, value): (&String, &Json)| {
        let of = types.iter().find(|of| of["field"] == name.as_str());
        (name.clone(), text(value, of.unwrap_or(&Json::Null)))
    };
    Row {
        columns: columns.iter().map(value).collect(),
        is_whole: true,
    }
}

/// Formats a value as the database prints it. Some types can only be recognised from the schema.
fn text(value: &Json, of: &Json) -> Value {
    let logical = of["name"].as_str().unwrap_or_default();
    let printed = match (logical, value) {
        (_, Json::Null) => return Value::Null,
        (_, Json::String(text)) if text == UNAVAILABLE => return Value::NotLogged,
        ("org.apache.kafka.connect.data.Decimal", Json::String(number)) => {
            let scale = of["parameters"]["scale"]
                .as_str()
                .and_then(|scale| scale.parse().ok());
            decimal(number, scale.unwrap_or(0))
        }
        ("io.debezium.data.VariableScaleDecimal", Json::Object(number)) => {
            let scale = number
                .get("scale")
                .and_then(Json::as_u64)
                .and_then(|scale| usize::try_from(scale).ok());
            let unscaled = number.get("value").and_then(Json::as_str);
            unscaled.and_then(|unscaled| decimal(unscaled, scale?))
        }
        ("io.debezium.time.Date" | "org.apache.kafka.connect.data.Date", Json::Number(days)) => {
            days.as_i64().and_then(date)
        }
        _ => None,
    };
    let printed = printed.unwrap_or_else(|| match value {
        Json::String(text) => text.clone(),
        other => other.to_string(),
    });
    Value::Text(printed.into_bytes())
}

/// Decodes a Kafka Connect decimal: a base64 big-endian integer, with `scale` digits after the point.
fn decimal(unscaled: &str, scale: usize) -> Option<String> {
    let bytes = BASE64_STANDARD.decode(unscaled).ok()?;
    if bytes.is_empty() || bytes.len() > size_of::<i128>() || scale > 38 {
        return None;
    }
    let fill = if bytes[0] >= 0x80 { 0xFF } else { 0 };
    let mut whole = [fill; size_of::<i128>()];
    whole[size_of::<i128>() - bytes.len()..].copy_from_slice(&bytes);
    let number = i128::from_be_bytes(whole);
    let digits = format!("{:0>width$}", number.unsigned_abs(), width = scale + 1);
    let (before, after) = digits.split_at(digits.len() - scale);
    let sign = if number < 0 { "-" } else { "" };
    let point = if after.is_empty() { "" } else { "." };
    Some(format!("{sign}{before}{point}{after}"))
}

/// Formats the date `days` days after 1970-01-01.
fn date(days: i64) -> Option<String> {
    let days = jiff::Span::new().try_days(days).ok()?;
    let date = jiff::civil::date(1970, 1, 1).checked_add(days).ok()?;
    (date.year() >= 0).then(|| date.to_string())
}

#[cfg(test)]
mod tests {
    use super::{Reader, changes, date, lacking_old_values};
    use crate::row::{Change, Row, Value};
    use crate::rules::Rules;

    const SOURCE: &str =
        r#""source": {"connector": "postgresql", "db": "shop", "schema": "public", "table": "users"}"#;

    fn keys(body: &str) -> Vec<String> {
        let rules = "[[rule]]\ntable = 'public.users'\nkeys = ['user:{id}', 'mail:{mail}']";
        let rules = Rules::parse(rules).expect("valid");
        let changes = changes(body.as_bytes()).expect(body);
        let affected = changes.iter().flat_map(|change| rules.affected(change).keys);
        affected
            .map(|key| String::from_utf8(key).expect("text"))
            .collect()
    }

    #[test]
    fn each_kind_of_change_gives_its_keys() {
        let old = r#""before": {"id": 7, "mail": "a@x"}"#;
        let new = r#""after": {"id": 7, "mail": "b@x"}"#;
        for (event, expected) in [
            (
                format!(r#"{{"op": "c", "before": null, {new}, {SOURCE}}}"#),
                vec!["mail:b@x", "user:7"],
            ),
            (
                format!(r#"{{"op": "u", {old}, {new}, {SOURCE}}}"#),
                vec!["mail:a@x", "mail:b@x", "user:7"],
            ),
            (
                format!(r#"{{"op": "d", {old}, "after": null, {SOURCE}}}"#),
                vec!["mail:a@x", "user:7"],
            ),
            (
                format!(r#"{{"op": "r", {new}, {SOURCE}}}"#),
                vec!["mail:b@x", "user:7"],
            ),
            ("null".to_owned(), vec![]),
            (String::new(), vec![]),
            (r#"{"schema": null, "payload": null}"#.to_owned(), vec![]),
            (r#"{"ts_ms": 1700000000000}"#.to_owned(), vec![]),
            (
                r#"{"status": "BEGIN", "id": "571", "event_count": null}"#.to_owned(),
                vec![],
            ),
            (
                r#"{"source": {}, "databaseName": "shop", "ddl": "ALTER TABLE users"}"#.to_owned(),
                vec![],
            ),
        ] {
            assert_eq!(keys(&event), expected, "{event}");
            assert_eq!(
                keys(&format!(
                    r#"{{"schema": {{}}, "payload": {}}}"#,
                    if event.is_empty() { "null" } else { &event }
                )),
                expected
            );
            if !event.is_empty() {
                let twice: Vec<&str> = expected.iter().chain(&expected).copied().collect();
                assert_eq!(keys(&format!("[{event}, {event}]")), twice);
                assert_eq!(keys(&format!("\u{feff}{event}\r\n{event}\r\n")), twice);
            }
        }
    }

    #[test]
    fn other_wrappings_are_known() {
        let event = format!(r#"{{"op": "c", "after": {{"id": 7, "mail": null}}, {SOURCE}}}"#);
        assert_eq!(
            keys(&format!(
                r#"{{"specversion": "1.0", "id": "1", "data": {event}}}"#
            )),
            ["user:7"]
        );
        // These events follow Debezium's page "Emitting change event records in CloudEvents format", without
        // and with a schema.
        let row = r#"{"before": {"id": 7, "mail": null}, "after": {"id": 7, "mail": "a@x"}}"#;
        for data in [row.to_owned(), format!(r#"{{"schema": {{}}, "payload": {row}}}"#)] {
            let event = format!(
                r#"{{"id": "name:shop;lsn:29274832;txId:565", "source": "/debezium/postgresql/shop", "specversion": "1.0",
                "type": "io.debezium.connector.postgresql.DataChangeEvent", "iodebeziumop": "u", "iodebeziumdb": "shop",
                "iodebeziumschema": "public", "iodebeziumtable": "users", "iodebeziumtxid": "565", "data": {data}}}"#
            );
            assert_eq!(keys(&event), ["mail:a@x", "user:7"], "{event}");
        }
        let flat = r#"{"id": 7, "mail": "a@x", "__op": "u", "__table": "users", "__schema": "public"}"#;
        assert_eq!(keys(flat), ["mail:a@x", "user:7"]);
    }

    #[test]
    fn a_body_may_arrive_in_pieces_of_any_size() {
        let event = format!(r#"{{"op": "c", "after": {{"id": 7, "mail": "]}}\"\\"}}, {SOURCE}}}"#);
        let body = format!("\u{feff} [{event} , null,{event}] []\n{event}{event} null");
        let whole = changes(body.as_bytes()).expect("valid");
        assert_eq!(whole.len(), 4);
        for size in 1..20 {
            let mut reader = Reader::default();
            let pieces = body.as_bytes().chunks(size);
            let found: Vec<_> = pieces
                .flat_map(|piece| reader.read(piece).expect("valid"))
                .collect();
            assert_eq!((found, reader.finish()), (whole.clone(), Ok(None)));
        }
        for cut in ["[E", "[E,", "[E,]", "[E E]", "[,E]", "E,E", "E]", "[E}", "nul"] {
            assert!(changes(cut.replace('E', &event).as_bytes()).is_err(), "{cut}");
        }
    }

    #[test]
    fn an_event_without_old_values_is_noticed() {
        let rules = "[[rule]]\ntable = 'users'\nkeys = ['user:{id}', 'mail:{mail}']";
        let rules = Rules::parse(rules).expect("valid");
        let row = r#"{"id": 7, "mail": "b@x", "name": "B"}"#;
        let event = |op, old, new| format!(r#"{{"op": "{op}", "before": {old}, "after": {new}, {SOURCE}}}"#);
        for (event, is_lacking) in [
            (event("c", "null", row), false),
            (event("u", row, row), false),
            (
                event("d", r#"{"id": 7, "mail": null, "name": "B"}"#, "null"),
                false,
            ),
            (event("u", "null", row), true),
            (event("u", r#"{"id": 7}"#, row), true),
            (event("d", r#"{"id": 7, "mail": "", "name": null}"#, "null"), true),
            (
                r#"{"id": 7, "mail": "b@x", "__op": "u", "__table": "users"}"#.to_owned(),
                true,
            ),
        ] {
            let problems = lacking_old_values(&rules, &changes(event.as_bytes()).expect("valid")[0]);
            assert_eq!(problems.len(), usize::from(is_lacking), "{event}");
            assert!(
                problems
                    .iter()
                    .all(|problem| problem.to_string().contains("\"mail\""))
            );
        }
    }

    #[test]
    fn a_truncated_table_is_named() {
        let event = format!(r#"{{"op": "t", "before": null, "after": null, {SOURCE}}}"#);
        let found = changes(event.as_bytes()).expect("valid");
        assert!(
            matches!(&found[..], [Change::Truncate { table }] if table.to_string() == "shop.public.users")
        );
    }

    #[test]
    fn values_are_printed_as_the_database_prints_them() {
        let schema = r#"{"type": "struct", "fields": [{"field": "after", "type": "struct", "fields": [
            {"field": "price", "type": "bytes", "name": "org.apache.kafka.connect.data.Decimal", "parameters": {"scale": "2"}},
            {"field": "debt", "type": "bytes", "name": "org.apache.kafka.connect.data.Decimal", "parameters": {"scale": "0"}},
            {"field": "day", "type": "int32", "name": "io.debezium.time.Date"}]}]}"#;
        let after = r#"{"id": 9007199254740993, "ok": true, "price": "BQ==", "debt": "/w==", "day": 19789,
            "large": "__debezium_unavailable_value", "none": null}"#;
        let event =
            format!(r#"{{"schema": {schema}, "payload": {{"op": "c", "after": {after}, {SOURCE}}}}}"#);
        let found = changes(event.as_bytes()).expect("valid");
        let [
            Change::Row {
                new: Some(Row { columns, .. }),
                ..
            },
        ] = &found[..]
        else {
            panic!("{found:?}")
        };
        let values: Vec<_> = columns.iter().map(|(_, value)| value.clone()).collect();
        let text = |text: &str| Value::from(text);
        let expected = [
            text("9007199254740993"),
            text("true"),
            text("0.05"),
            text("-1"),
            text("2024-03-07"),
        ];
        assert_eq!(values[..5], expected);
        assert_eq!(values[5..], [Value::NotLogged, Value::Null]);
    }

    #[test]
    fn dates_count_from_1970() {
        for (days, text) in [
            (0, "1970-01-01"),
            (-1, "1969-12-31"),
            (11_016, "2000-02-29"),
            (19_789, "2024-03-07"),
        ] {
            assert_eq!(date(days).as_deref(), Some(text));
        }
        assert_eq!(date(i64::MAX), None);
    }

    #[test]
    fn an_invalid_event_is_refused_with_its_number() {
        let event = format!(r#"{{"op": "c", "after": {{"id": 7}}, {SOURCE}}}"#);
        for (body, parts) in [
            ("{", &["JSON"][..]),
            ("7", &["event 1", "op, before"]),
            (r#"{"id": 7}"#, &["event 1", "not id"]),
            (
                &format!(r#"[{event}, {{"op": "x", {SOURCE}}}]"#),
                &["event 2", "op"],
            ),
            (r#"{"op": "c", "after": {"id": 7}}"#, &["table"]),
            (
                &format!(r#"{{"op": "d", "before": null, {SOURCE}}}"#),
                &["REPLICA IDENTITY"],
            ),
        ] {
            let error = changes(body.as_bytes()).expect_err(body).to_string();
            for part in parts {
                assert!(error.contains(part), "{body}: {error}");
            }
        }
    }
}
