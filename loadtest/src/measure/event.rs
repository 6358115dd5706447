//! Describes an event in a short clause, such as "node5 joined". Reports use it after "when" and as a chart
//! label.

use super::outcome::EventSummary;

/// A clause names at most this many kinds of overlapping events.
const NAMED_MAX: usize = 3;

/// The ends of the label of a stop whose servers come back.
pub(crate) const BACK_EMPTY: &str = " (back empty)";
pub(crate) const BACK_WITH_ITEMS: &str = " (back with items)";

/// Splits a label into its action with its servers, and its end. The end is empty unless the servers come back.
fn parts(label: &str) -> (&str, &'static str) {
    let mut ends = [BACK_EMPTY, BACK_WITH_ITEMS].into_iter();
    ends.find_map(|end| Some((label.strip_suffix(end)?, end)))
        .unwrap_or((label, ""))
}

/// Describes `event`, which is one of `events`, together with the later events that share its price.
pub(crate) fn happened_together(events: &[EventSummary], event: &EventSummary) -> String {
    let later = events
        .iter()
        .skip_while(|other| !std::ptr::eq(*other, event))
        .skip(1);
    let later = later.filter(|other| other.is_change() && !other.is_announcement());
    let mut all = vec![event.clone()];
    for other in later.take_while(|other| other.shares_price()) {
        let servers = |event: &EventSummary| {
            let servers = parts(&event.label)
                .0
                .strip_prefix(&event.action.replace('_', " "))?;
            (!servers.is_empty() && !servers.starts_with(" zone ") && servers != " the router")
                .then(|| servers.to_owned())
        };
        let end = parts(&other.label).1;
        let alike = all
            .iter_mut()
            .find(|one| one.action == other.action && parts(&one.label).1 == end && servers(one).is_some());
        match (alike, servers(other)) {
            (Some(alike), Some(more)) if !parts(&alike.label).0.ends_with(&more) => {
                alike.label.insert_str(alike.label.len() - end.len(), &more);
            }
            _ => all.push(other.clone()),
        }
    }
    let mut clauses: Vec<String> = all.iter().map(happened).collect();
    if clauses.len() > NAMED_MAX {
        let more = clauses.split_off(NAMED_MAX - 1).len();
        clauses.push(format!("{more} more events followed"));
    }
    match &clauses[..] {
        [others @ .., last] if !others.is_empty() => format!("{} and {last}", others.join(", ")),
        _ => clauses.concat(),
    }
}

#[must_use]
pub fn happened(event: &EventSummary) -> String {
    let action = event.action.replace('_', " ");
    let (label, end) = parts(&event.label);
    let servers: Vec<&str> = label
        .strip_prefix(&action)
        .unwrap_or_default()
        .split_whitespace()
        .collect();
    let with = |did: &str| {
        let names = match &servers[..] {
            [] => "a server".to_owned(),
            [one] => (*one).to_owned(),
            [others @ .., last] => format!("{} and {last}", others.join(", ")),
        };
        match did.strip_prefix("was ").filter(|_| servers.len() > 1) {
            Some(done) => format!("{names} were {done}"),
            None => format!("{names} {did}"),
        }
    };
    match event.action.as_str() {
        "add_node" => with("joined"),
        "remove_node" => with("left"),
        "stop_node" if servers.first() == Some(&"zone") => match end {
            BACK_WITH_ITEMS => format!("{} restarted with its items", servers.join(" ")),
            _ => format!("{} was lost", servers.join(" ")),
        },
        "stop_node" if end == BACK_EMPTY => with("restarted empty"),
        "stop_node" if end == BACK_WITH_ITEMS && servers.len() > 1 => with("restarted with their items"),
        "stop_node" if end == BACK_WITH_ITEMS => with("restarted with its items"),
        "stop_node" => with("stopped"),
        "start_node" => with("started again"),
        "replace_node" => with("was replaced"),
        "flush" if servers.is_empty() => "all servers were emptied".to_owned(),
        "flush" => with("was emptied"),
        "network" if !servers.is_empty() => with("lost its network"),
        "outage" if event.is_outage_of_router() => "the router stopped answering".to_owned(),
        "outage" => with("stopped answering"),
        "down" => with("was down from the start"),
        "warmup_route" if servers.is_empty() => "the old servers left".to_owned(),
        "warmup_route" => "new servers joined".to_owned(),
        "expire" => "keys expired".to_owned(),
        "popularity" => "other keys became popular".to_owned(),
        "set_hash" => format!("the hash changed to {}", event.label.trim_start_matches("hash ")),
        "load" => format!("the load changed to {}", event.label),
        "backend" => "the database changed".to_owned(),
        "exec" => "the command ran".to_owned(),
        _ => event.label.clone(),
    }
}

#[cfg(test)]
mod tests {
    use super::happened;
    use crate::measure::outcome::EventSummary;

    #[test]
    fn an_event_reads_as_half_a_sentence() {
        for (action, label, words) in [
            ("add_node", "add node node5", "node5 joined"),
            (
                "add_node",
                "add node node5 node6 node7",
                "node5, node6 and node7 joined",
            ),
            ("flush", "flush", "all servers were emptied"),
            ("set_hash", "hash modulo", "the hash changed to modulo"),
            ("mark", "deploy of 14:00", "deploy of 14:00"),
            ("stop_node", "stop node node2", "node2 stopped"),
            (
                "stop_node",
                "stop node node2 (back empty)",
                "node2 restarted empty",
            ),
            (
                "stop_node",
                "stop node a (back with items)",
                "a restarted with its items",
            ),
            ("stop_node", "stop node zone b (back empty)", "zone b was lost"),
            ("stop_node", "kill the third", "a server stopped"),
        ] {
            let event = EventSummary {
                action: action.to_owned(),
                label: label.to_owned(),
                ..EventSummary::default()
            };
            assert_eq!(happened(&event), words);
        }
    }
}
