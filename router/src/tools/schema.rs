//! The JSON Schema of configuration files, for editors. It is generated from the types that read the file.

use schemars::JsonSchema;
use schemars::generate::SchemaSettings;
use serde_json::{Value, json};

use proxy::route::config::check::REMARKS;
use proxy::route::config::pool_settings::PoolSettings;
use proxy::route::handles::HANDLES;

/// Generates the JSON Schema that is published as `ops/config/router.schema.json`.
pub(crate) fn schema() -> String {
    let mut generator = SchemaSettings::draft2020_12().into_generator();
    let handles: Vec<Value> = HANDLES
        .iter()
        .map(|handle| {
            let mut schema = Value::from((handle.schema)(&mut generator));
            schema["description"] = handle.about.trim().into();
            schema["properties"]["type"] = json!({"const": handle.name});
            schema["properties"]["name"] = json!({"type": "string"});
            schema
        })
        .collect();
    let names: Vec<&str> = HANDLES.iter().map(|handle| handle.name).chain(["Pool"]).collect();
    let mut pool = Value::from(PoolSettings::json_schema(&mut generator));
    for key in ["name", "inherit"] {
        pool["properties"][key] = json!({"type": "string"});
    }
    // No setting of a pool is required in the schema, because a pool can inherit all of them from another
    // pool.
    pool["required"] = json!([]);
    let mut definitions = json!({
        "pool": pool,
        "poolOrName": {"anyOf": [{"type": "string"}, {"$ref": "#/$defs/pool"}]},
        "routes": {"anyOf": [{"$ref": "#/$defs/route"}, {"type": "array", "items": {"$ref": "#/$defs/routes"}}]},
        "routesByName": {"type": "object", "additionalProperties": {"$ref": "#/$defs/route"}},
        "route": {"anyOf": [
            {"type": "string", "title": "a named handle, a handle's type, or Type|argument"},
            {"type": "object", "required": ["type"], "properties": {"type": {"enum": names}}, "anyOf": handles}]}
    });
    for (name, mut settings) in generator.take_definitions(true) {
        // A settings object may be abbreviated to the value of its first key.
        let first = settings["properties"]
            .as_object()
            .and_then(|keys| keys.values().next().cloned());
        if let Some(first) = first {
            settings = json!({"anyOf": [settings, first]});
        }
        definitions[name] = settings;
    }
    let mut schema = json!({
        "$schema": "https://json-schema.org/draft/2020-12/schema",
        "title": "router configuration",
        "description": "Configuration file of the router, in mcrouter's format. The schema applies after macros are expanded.",
        "type": "object",
        "properties": {
            "pools": {"type": "object", "additionalProperties": {"anyOf": [
                {"$ref": "#/$defs/pool"}, {"type": "string", "pattern": "^file:"}]}},
            "route": {"$ref": "#/$defs/route"},
            "routes": {"anyOf": [
                {"$ref": "#/$defs/routesByName"},
                {"type": "array", "items": {"type": "object", "required": ["aliases", "route"],
                    "properties": {"aliases": {"type": "array", "items": {"type": "string"}}, "route": {"$ref": "#/$defs/route"}}}}]},
            "named_handles": {"anyOf": [{"$ref": "#/$defs/routesByName"}, {"type": "array", "items": {"$ref": "#/$defs/route"}}]},
            "macros": true
        },
        "$defs": definitions
    });
    tighten(&mut schema);
    format!("{schema:#}\n")
}

/// Adds schema rules that the Rust types do not express: unknown keys are errors, comments are allowed
/// everywhere, and an optional value is omitted instead of null.
fn tighten(schema: &mut Value) {
    match schema {
        Value::Object(fields) => {
            fields.shift_remove("format");
            if let Some(Value::Array(kinds)) = fields.get_mut("type") {
                kinds.retain(|kind| kind != "null");
                if let [only] = kinds.as_slice() {
                    fields["type"] = only.clone();
                }
            }
            if let Some(Value::Array(choices)) = fields.get_mut("anyOf") {
                choices.retain(|choice| *choice != json!({"type": "null"}));
            }
            // The schema that lists all handle types must accept the keys of every type, so it allows unknown
            // keys.
            if fields.contains_key("properties") && !fields.contains_key("anyOf") {
                let remarks = format!("^({})", REMARKS.join("|"));
                fields.insert("patternProperties".to_owned(), json!({remarks: true}));
                fields.insert("additionalProperties".to_owned(), json!(false));
            }
            fields.values_mut().for_each(tighten);
        }
        Value::Array(list) => list.iter_mut().for_each(tighten),
        _ => {}
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use serde_json::Value;

    use super::schema;

    fn published(path: &str) -> String {
        let root = concat!(env!("CARGO_MANIFEST_DIR"), "/../");
        std::fs::read_to_string(format!("{root}{path}")).expect("it is published")
    }

    #[test]
    fn the_published_schema_is_what_this_router_reads() {
        assert_eq!(
            published("ops/config/router.schema.json"),
            schema(),
            "run: router --schema > ops/config/router.schema.json"
        );
    }

    /// Builds the documentation table, with a row for each route handle and one for pools. Each setting is
    /// described in the first row that has it.
    fn table() -> String {
        let schema: Value = serde_json::from_str(&schema()).expect("JSON");
        let text = |value: &Value| {
            value
                .as_str()
                .unwrap_or_default()
                .replace('\n', " ")
                .replace('|', "\\|")
        };
        let about = |key: &Value| {
            let kind = key["$ref"]
                .as_str()
                .or(key["anyOf"][0]["$ref"].as_str())
                .unwrap_or("#/none");
            let kind = schema
                .pointer(kind.trim_start_matches('#'))
                .unwrap_or(&Value::Null);
            let settings = &kind["anyOf"][0];
            let description = [
                &key["description"],
                &kind["description"],
                &settings["description"],
            ];
            let inside = settings["properties"]
                .as_object()
                .into_iter()
                .flat_map(|keys| keys.keys());
            let inside: Vec<String> = inside.map(|key| format!("`{key}`")).collect();
            let description = description
                .map(text)
                .into_iter()
                .find(|description| !description.is_empty())
                .unwrap_or_default();
            match inside.as_slice() {
                [] => description,
                keys => format!("{description} ({})", keys.join(", "))
                    .trim_start()
                    .to_owned(),
            }
        };
        let mut described = BTreeSet::new();
        let mut row = |name: &str, of: &Value| {
            let mut plain = Vec::new();
            let mut description = String::new();
            for (key, value) in of["properties"].as_object().expect("keys") {
                match about(value) {
                    _ if ["type", "name"].contains(&key.as_str()) => {}
                    about if about.is_empty() || !described.insert((key.clone(), about.clone())) => {
                        plain.push(format!("`{key}`"))
                    }
                    about => description += &format!("<br>`{key}`: {about}"),
                }
            }
            let plain = match plain.join(", ") {
                none if none.is_empty() => none,
                keys => format!(" [{keys}]"),
            };
            format!("| {name} | {}{plain}{description} |\n", text(&of["description"]))
        };
        let handles = schema["$defs"]["route"]["anyOf"][1]["anyOf"]
            .as_array()
            .expect("handles");
        let handles = handles.iter().map(|handle| {
            let name = text(&handle["properties"]["type"]["const"]);
            row(&format!("`{name}`"), handle)
        });
        let rows: String = handles.collect();
        rows + &row("a pool", &schema["$defs"]["pool"])
    }

    #[test]
    fn the_handles_and_their_keys_are_in_the_documentation() {
        let table = table();
        let documented = published("docs/reference/route-settings.md").contains(&table);
        assert!(
            documented,
            "the table of docs/reference/route-settings.md has to be:\n{table}"
        );
    }
}
