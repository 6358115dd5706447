//! Notices statements that change rows without logging them, by comparing two states of the catalog.
//!
//! | statement | what differs |
//! |---|---|
//! | a table or partition is dropped, detached, renamed or swapped | a part is gone |
//! | a partition is attached, or a table is restored or published | a part is new |
//! | a column is dropped or renamed, or gets another type | a fact about it is gone |
//! | `ALTER COLUMN … USING` | the file and the definition of a column, together |
//!
//! `VACUUM FULL`, indexes, constraints, privileges and new columns without a default keep all keys.

use std::collections::{BTreeMap, BTreeSet};

use changes::Table;
use serde::{Deserialize, Serialize};

use super::catalog::{Catalog, Relation};
use super::plugin::Plugin;

/// The file in the state directory with the last layout for which all keys are deleted.
pub(super) const FILE: &str = "database-tables.json";

/// A table that holds rows for a rule.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct Part {
    /// The schema and name of the table that has the rule.
    root: Vec<String>,
    oid: u32,
    /// If one of these no longer holds, rows may have changed.
    facts: BTreeSet<String>,
    /// The publications that contain the table. Each text changes if the table is removed and added again.
    sources: BTreeSet<String>,
    /// Whether the log contains all rows since the table was created.
    is_logged_from_start: bool,
    /// Whether `TRUNCATE` or `REFRESH` replace the file without a trace in the log.
    has_silent_files: bool,
    file: u32,
    /// For each column number, the transaction that last changed its definition.
    versions: BTreeMap<i32, String>,
    with_default: BTreeSet<i32>,
}

/// The tables that held the rows of each rule at one moment.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Layout {
    pub slot: String,
    parts: BTreeMap<String, Part>,
}

/// How two layouts differ. Tables are those that have the rules.
#[derive(Debug, Default)]
pub(super) struct Differences {
    pub changed: Vec<Table>,
    /// Tables with a part that the log has only just begun to show, and the part's OID.
    pub joined: Vec<(Table, u32)>,
}

impl Part {
    fn new(catalog: &Catalog, root: &Relation, relation: &Relation, plugin: Plugin) -> Self {
        let mut facts = BTreeSet::from([relation.quoted(), format!("logged {}", relation.is_logged)]);
        facts.extend(relation.roots.get(&root.oid).cloned());
        for column in &relation.columns {
            facts.insert(format!("{} {} {}", column.number, column.name, column.type_oid));
            facts.extend(column.labels.iter().cloned());
        }
        let mut sources = BTreeSet::new();
        let mut is_inherited = plugin == Plugin::TestDecoding;
        if plugin == Plugin::PgOutput {
            for (publication, listed) in catalog.published(relation) {
                let listed = listed.map_or("", |listed| &listed.version);
                sources.insert(format!("{} {} {listed}", publication.name, publication.version));
                is_inherited |= !publication.tables.contains_key(&relation.oid);
            }
        }
        let columns = || relation.columns.iter();
        Self {
            root: root.table().parts,
            oid: relation.oid,
            facts,
            sources,
            is_logged_from_start: is_inherited && relation.is_created_as_part && relation.oid != root.oid,
            has_silent_files: relation.kind == 'm' || !relation.is_logged || catalog.version < 110_000,
            file: relation.file,
            versions: columns()
                .map(|column| (column.number, column.version.clone()))
                .collect(),
            with_default: columns()
                .filter(|column| column.has_default)
                .map(|column| column.number)
                .collect(),
        }
    }

    fn has_changed_since(&self, before: &Self) -> bool {
        let mut versions = before.versions.iter();
        let is_redefined = versions.any(|(number, version)| self.versions.get(number) != Some(version));
        let is_rewritten = self.file != before.file && (self.has_silent_files || is_redefined);
        let is_filled = self
            .with_default
            .iter()
            .any(|number| !before.versions.contains_key(number));
        is_rewritten || is_filled || !before.facts.is_subset(&self.facts)
    }
}

impl Layout {
    pub(super) fn new(catalog: &Catalog, plugin: Plugin, slot: &str) -> Self {
        let mut parts = BTreeMap::new();
        for relation in catalog.relations.values().filter(|relation| relation.kind != 'p') {
            for root in catalog.roots(relation) {
                let name = format!("{} {}", root.quoted(), relation.oid);
                parts.insert(name, Part::new(catalog, root, relation, plugin));
            }
        }
        let slot = slot.to_owned();
        Self { slot, parts }
    }

    pub(super) fn since(&self, before: &Self) -> Differences {
        let table = |parts: &Vec<String>| Table { parts: parts.clone() };
        let mut changed = BTreeSet::new();
        let mut joined = Vec::new();
        for (name, before) in &before.parts {
            if self
                .parts
                .get(name)
                .is_none_or(|part| part.has_changed_since(before))
            {
                changed.insert(&before.root);
            }
        }
        for (name, part) in &self.parts {
            let has_joined = match before.parts.get(name) {
                Some(before) => part.sources != before.sources,
                // A part of a new table is new too, even if it was created with it.
                None => {
                    !part.is_logged_from_start || !before.parts.values().any(|other| other.root == part.root)
                }
            };
            joined.extend(has_joined.then(|| (table(&part.root), part.oid)));
        }
        let changed = changed.into_iter().map(table).collect();
        Differences { changed, joined }
    }
}
