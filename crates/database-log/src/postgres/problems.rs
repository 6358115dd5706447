//! Compares the rules with PostgreSQL's catalog, and names the changes that the log does not show.

use std::collections::BTreeSet;

use changes::{ColumnProblem, Rules};

use super::catalog::{Catalog, Relation};
use super::plugin::Plugin;
use super::publication::may_publish_updates;

pub(super) fn of(catalog: &Catalog, rules: &Rules, plugin: Plugin, slot: &str) -> BTreeSet<ColumnProblem> {
    let mut problems = rules.without_table(&catalog.names());
    // A partitioned table has no rows of its own.
    for relation in catalog.relations.values().filter(|relation| relation.kind != 'p') {
        let table = relation.table().to_string();
        if let Some(why) = of_table(catalog, relation, plugin, slot) {
            problems.insert(ColumnProblem::Table { table, why });
            continue;
        }
        for name in key_columns(catalog, relation, rules) {
            problems.extend(of_column(catalog, relation, plugin, &name));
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

fn of_table(catalog: &Catalog, relation: &Relation, plugin: Plugin, slot: &str) -> Option<String> {
    let name = relation.quoted();
    let mut published = catalog
        .published(relation)
        .filter(|(publication, _)| publication.has_updates)
        .peekable();
    Some(match relation.kind {
        'v' | 'm' => "it is a view, and the log has no rows of views. Write rules for the tables that it reads".to_owned(),
        'f' => "it is a foreign table, whose changes are not in the log".to_owned(),
        _ if !relation.is_logged => format!("it is unlogged, so its changes are not in the log. Run ALTER TABLE {name} SET LOGGED"),
        _ if !relation.has_identity() => format!(
            "it has no replica identity, so the log does not show which rows were updated or deleted. \
             Add a primary key that is not deferrable, or run ALTER TABLE {name} REPLICA IDENTITY FULL"
        ),
        _ if plugin == Plugin::TestDecoding => return None,
        _ if !may_publish_updates(catalog, relation) => {
            "its replica identity contains a generated column that PostgreSQL does not publish. Use the primary key or an index as the identity".to_owned()
        }
        _ if published.peek().is_none() => format!(
            "it is not published, so its changes are not in the log. As its owner, run ALTER PUBLICATION {slot} ADD TABLE {name}"
        ),
        _ if published.any(|(publication, listed)| publication.is_complete && !listed.is_some_and(|listed| listed.is_filtered)) => return None,
        _ => format!(
            "the publication {slot} leaves out some of its changes. Publish all commands, rows and columns, without publish_via_partition_root"
        ),
    })
}

fn of_column(catalog: &Catalog, relation: &Relation, plugin: Plugin, name: &str) -> Option<ColumnProblem> {
    let table = relation.table().to_string();
    let Some(column) = relation.column(name) else {
        let columns: Vec<&str> = relation
            .columns
            .iter()
            .map(|column| column.name.as_str())
            .collect();
        let (column, advice) = (name.to_owned(), service::did_you_mean(name, &columns));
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
    } else {
        let column = (!column.is_identity).then(|| column.name.clone())?;
        return Some(ColumnProblem::NotLogged { table, column });
    };
    Some(ColumnProblem::Table { table, why })
}
