//! What the servers hold under one key, as text.

use std::collections::BTreeSet;

use admin_api::keys::{Inspection, Item, Place};
use service::number::bytes;
use service::text::shortened;

use crate::text::{WIDTH, paragraph, printable, table, time};

fn row(place: &Place) -> [String; 7] {
    let state = match (&place.item, &place.error) {
        (_, Some(_)) => "down",
        (Some(_), None) if !place.readable => "blocked",
        (Some(_), None) => "hit",
        (None, None) => "miss",
    };
    let of_item = |cell: fn(&Item) -> String| place.item.as_ref().map(cell).unwrap_or_default();
    [
        place.server.clone(),
        if place.address == place.server {
            ""
        } else {
            &place.address
        }
        .to_owned(),
        state.to_owned(),
        of_item(|item| bytes(item.bytes)),
        of_item(|item| item.flags.to_string()),
        of_item(|item| match item.ttl_seconds.map(u64::try_from) {
            Some(Ok(seconds)) => format!("in {}", time(seconds)),
            Some(Err(_)) => "never".to_owned(),
            None => "?".to_owned(),
        }),
        of_item(|item| item.checksum.chars().take(8).collect()),
    ]
}

pub(crate) fn text(inspection: &Inspection) -> String {
    if inspection.copies.is_empty() {
        return "The routes send this key to no server.\n".to_owned();
    }
    let headings = [
        "SERVER", "ADDRESS", "STATE", ">SIZE", ">FLAGS", "EXPIRES", "CHECKSUM",
    ];
    let mut out = table(headings, &Vec::from_iter(inspection.copies.iter().map(row))) + "\n";
    let mut values = BTreeSet::new();
    for copy in &inspection.copies {
        if let Some(item) = copy
            .item
            .as_ref()
            .filter(|item| values.insert((&item.checksum, item.flags)))
        {
            let line = printable(&format!("Value at {}: {}", copy.server, item.start));
            let more = if item.bytes > 64 { "…" } else { "" };
            out += &(shortened(&(line + more), WIDTH) + "\n");
        }
    }
    let mut notes = Vec::new();
    for copy in &inspection.copies {
        let server = &copy.server;
        notes.extend(
            copy.error
                .as_ref()
                .map(|why| format!("{server} is down at {}: {why}", copy.address)),
        );
        if copy.key != inspection.key {
            notes.push(format!("{server} gets this key as {}", copy.key));
        }
        if copy.item.is_some() && !copy.readable {
            notes.push(format!(
                "The item at {server} may be old. Clients do not get it, and the router will delete it."
            ));
        }
    }
    let readable = inspection.copies.iter().filter(|copy| copy.readable);
    let readable = readable.filter_map(|copy| copy.item.as_ref());
    notes.extend(
        match BTreeSet::from_iter(readable.map(|item| (&item.checksum, item.flags))).len() {
            0 => Some("Clients get a miss.".to_owned()),
            1 => None,
            _ => Some("The replicas DIFFER. A write may be under way: look again.".to_owned()),
        },
    );
    out.extend(notes.iter().map(|note| paragraph("", note)));
    out
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, from_value, json};

    use super::Inspection;

    fn text(replicas: &[(&str, bool)]) -> String {
        let copy = |(value, readable): &(&str, bool)| -> Value {
            let item = json!({"bytes": 3, "ttl_seconds": -1, "checksum": value, "start": value});
            json!({"server": "a", "key": "k", "readable": readable, "item": item})
        };
        let answer = json!({"key": "k", "copies": Vec::from_iter(replicas.iter().map(copy))});
        super::text(&from_value::<Inspection>(answer).unwrap())
    }

    #[test]
    fn only_copies_that_clients_can_read_count_as_different() {
        assert!(text(&[("old", true), ("new", true)]).contains("DIFFER"));
        assert_eq!(text(&[("new", true), ("new", true)]).matches("Value").count(), 1);
        let blocked = text(&[("old", false), ("new", true)]);
        assert!(
            blocked.contains("blocked") && !blocked.contains("DIFFER"),
            "{blocked}"
        );
        assert!(text(&[("old", false)]).contains("Clients get a miss"));
    }
}
