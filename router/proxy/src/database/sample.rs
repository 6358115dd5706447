//! Implements `--row-keys`, which prints the cache keys of a sample row so that operators can check their
//! rules.

use std::path::Path;

use changes::{Change, Row, Rules, Table, Value};
use serde_json::Value as Json;

/// Parses a sample row from the command line: a JSON object, or `id=7,mail=ann@example.com`.
fn row(text: &str) -> Result<Row, String> {
    let columns = match serde_json::from_str(text) {
        Ok(Json::Object(columns)) => columns
            .into_iter()
            .map(|(name, value)| match value {
                Json::Null => (name, Value::Null),
                Json::String(text) => (name, Value::Text(text.into_bytes())),
                other => (name, Value::Text(other.to_string().into_bytes())),
            })
            .collect(),
        _ => text
            .split(',')
            .map(|column| match column.split_once('=') {
                Some((name, value)) => Ok((name.trim().to_owned(), Value::from(value.trim()))),
                None => Err(format!(
                    "--row-keys: {column:?} is not COLUMN=VALUE; write id=7,mail=ann@example.com or a JSON object"
                )),
            })
            .collect::<Result<_, _>>()?,
    };
    let is_whole = true;
    Ok(Row { columns, is_whole })
}

/// Returns the cache keys that the rules produce for a sample row, one on each line.
pub fn keys(rules: Option<&Path>, table: &str, columns: &str) -> Result<String, String> {
    let path = rules.ok_or("--row-keys: add --invalidation-rules FILE")?;
    let rules =
        Rules::read(path).map_err(|error| format!("--invalidation-rules {}: {error}", path.display()))?;
    let new = Some(row(columns)?);
    let table = Table::new(table.split('.').map(|part| part.trim_matches(['"', '`'])));
    if rules.of(&table).next().is_none() {
        return Err(format!("{}: no rule for table {table}", path.display()));
    }
    let change = Change::Row {
        table,
        old: None,
        new,
    };
    let affected = rules.affected(&change);
    if let Some(problem) = affected.problems.first() {
        return Err(format!("{}: {problem}", path.display()));
    }
    Ok(affected
        .keys
        .iter()
        .map(|key| format!("{}\n", String::from_utf8_lossy(key)))
        .collect())
}

#[cfg(test)]
mod tests {
    use super::keys;

    #[test]
    fn a_sample_row_has_the_keys_of_its_rules() {
        let directory = tempfile::TempDir::new().expect("a scratch folder");
        let path = directory.path().join("rules.toml");
        std::fs::write(
            &path,
            "[[rule]]\ntable = 'public.users'\nkeys = ['user:{id}', 'mail:{mail}']\n",
        )
        .expect("written");
        let keys = |table: &str, row: &str| keys(Some(&path), table, row);
        for row in [r#"{"id": 7, "mail": "a@x"}"#, "id=7,mail=a@x", "ID = 7, mail=a@x"] {
            assert_eq!(keys("public.users", row).expect(row), "mail:a@x\nuser:7\n");
        }
        for (table, row, parts) in [
            ("public.users", "id=7,e_mail=a@x", &["\"mail\"", "`e_mail`"][..]),
            ("public.orders", "id=7", &["no rule", "public.orders"]),
            ("public.users", "7", &["COLUMN=VALUE"]),
        ] {
            let error = keys(table, row).expect_err(row);
            for part in parts {
                assert!(error.contains(part), "{error}");
            }
        }
    }
}
