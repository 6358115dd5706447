//! Compares the rules with PostgreSQL's catalog, and names the changes that the log does not show.

use std::collections::BTreeSet;

use changes::{ColumnProblem, Rules};

use super::catalog::{Catalog, Column, Relation};
use super::plugin::Plugin;
use super::publication::{awaited, may_be_identity, may_publish_updates};

pub(super) fn of(catalog: &Catalog, rules: &Rules, plugin: Plugin, slot: &str) -> BTreeSet<ColumnProblem> {
    let mut problems = rules.without_table(&catalog.names());
    let awaited = awaited(catalog, slot);
    // A partitioned table has no rows of its own.
    for relation in catalog.relations.values().filter(|relation| relation.kind != 'p') {
        let table = relation.table().to_string();
        let is_or_holds = |table: &&Relation| {
            table.oid == relation.oid || table.kind == 'p' && relation.roots.contains_key(&table.oid)
        };
        let is_awaited = plugin == Plugin::PgOutput && awaited.iter().any(is_or_holds);
        let why = match is_awaited {
            true => Some(format!(
                "it is not published yet, so its keys are misses unless max_delay is off. The router keeps trying. \
                 If this lasts, end the session that locks the table, or run as its owner ALTER PUBLICATION {slot} ADD TABLE {}",
                relation.quoted()
            )),
            false => {
                refused_updates(catalog, relation, slot).or_else(|| of_table(catalog, relation, plugin, slot))
            }
        };
        if let Some(why) = why {
            problems.insert(ColumnProblem::Table { table, why });
            continue;
        }
        for name in key_columns(catalog, relation, rules) {
            problems.extend(of_column(catalog, relation, (plugin, slot), &name));
        }
    }
    problems
}

/// The columns that the rules use for the rows of a table.
pub(super) fn key_columns(catalog: &Catalog, relation: &Relation, rules: &Rules) -> BTreeSet<String> {
    let mut columns = BTreeSet::new();
    for root in catalog.roots(relation).map(Relation::table) {
        columns.extend(
            rules
                .of(&root)
                .flat_map(|template| template.columns())
                .map(str::to_owned),
        );
    }
    columns
}

/// What to do about generated columns that PostgreSQL does not accept in a replica identity.
fn generated_remedy<'c>(mut columns: impl Iterator<Item = &'c Column>, slot: &str) -> String {
    match columns.any(|column| column.generated == "v") {
        true => "Use the primary key or a unique index as its replica identity, because it has a virtual generated column".to_owned(),
        false => format!("Run ALTER PUBLICATION {slot} SET (publish_generated_columns = stored)"),
    }
}

/// Reports a publication that makes the application's updates of a table fail.
fn refused_updates(catalog: &Catalog, relation: &Relation, slot: &str) -> Option<String> {
    let is_published = catalog
        .published(relation)
        .any(|(publication, _)| publication.has_updates);
    if !is_published || relation.kind != 'r' || !relation.is_logged || may_publish_updates(catalog, relation)
    {
        return None;
    }
    let refuses =
        format!("PostgreSQL refuses its UPDATE and DELETE, because it is in the publication {slot}");
    let identity = relation.columns.iter().filter(|column| column.is_identity);
    Some(match relation.has_identity() {
        true => format!(
            "{refuses} and its replica identity contains an unpublished generated column. {}",
            generated_remedy(identity, slot)
        ),
        false => format!(
            "{refuses} and has no replica identity. Add a primary key that is not deferrable, or remove the table from the publication"
        ),
    })
}

fn of_table(catalog: &Catalog, relation: &Relation, plugin: Plugin, slot: &str) -> Option<String> {
    let name = relation.quoted();
    let mut published = catalog
        .published(relation)
        .filter(|(publication, _)| publication.has_updates)
        .peekable();
    Some(match relation.kind {
        'v' | 'm' => {
            "it is a view, and the log has no rows of views. Write rules for the tables that it reads"
                .to_owned()
        }
        'f' => "it is a foreign table, whose changes are not in the log".to_owned(),
        _ if !relation.is_logged => {
            format!("it is unlogged, so its changes are not in the log. Run ALTER TABLE {name} SET LOGGED")
        }
        _ if !relation.has_identity() => format!(
            "it has no replica identity, so the log does not show which rows were updated or deleted. \
             Add a primary key that is not deferrable, or run ALTER TABLE {name} REPLICA IDENTITY FULL"
        ),
        _ if plugin == Plugin::TestDecoding => return None,
        _ if !may_publish_updates(catalog, relation) => {
            let remedy = generated_remedy(relation.columns.iter().filter(|column| column.is_identity), slot);
            format!(
                "its replica identity contains a generated column that PostgreSQL does not publish. {remedy}"
            )
        }
        _ if published.peek().is_none() => format!(
            "it is not published, so its changes are not in the log. As its owner, run ALTER PUBLICATION {slot} ADD TABLE {name}"
        ),
        _ if published.any(|(publication, listed)| {
            publication.is_complete && !listed.is_some_and(|listed| listed.is_filtered)
        }) =>
        {
            return None;
        }
        _ => format!(
            "the publication {slot} leaves out some of its changes. Publish all commands, rows and columns, without publish_via_partition_root"
        ),
    })
}

fn of_column(
    catalog: &Catalog,
    relation: &Relation,
    (plugin, slot): (Plugin, &str),
    name: &str,
) -> Option<ColumnProblem> {
    let table = relation.table().to_string();
    let Some(column) = relation.column(name) else {
        let columns: Vec<&str> = relation
            .columns
            .iter()
            .map(|column| column.name.as_str())
            .collect();
        let column = name.to_owned();
        let advice = service::did_you_mean(name, &columns);
        return Some(ColumnProblem::Unknown {
            table,
            column,
            advice,
        });
    };
    let is_test_decoding = plugin == Plugin::TestDecoding;
    let has_stored = is_test_decoding
        || catalog
            .published(relation)
            .any(|(publication, _)| publication.has_generated);
    let why = if column.generated == "v" || column.generated == "s" && !has_stored {
        format!("the log does not contain the generated column {name:?}. Use another column in the rule")
    } else if is_test_decoding && catalog.encoding != "UTF8" {
        "the plugin test_decoding does not convert text to UTF-8, so keys outside ASCII are not deleted. Move the slot to pgoutput".to_owned()
    } else if !is_test_decoding
        && !column.is_identity
        && !relation
            .columns
            .iter()
            .all(|column| may_be_identity(catalog, column))
    {
        format!(
            "the log does not contain the old value of column {name:?}, and REPLICA IDENTITY FULL would make its updates fail at present. {}",
            generated_remedy(relation.columns.iter(), slot)
        )
    } else {
        let column = (!column.is_identity).then(|| column.name.clone())?;
        return Some(ColumnProblem::NotLogged { table, column });
    };
    Some(ColumnProblem::Table { table, why })
}
