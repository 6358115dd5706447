//! Describes an event in a short clause, such as "node5 joined". Reports use it after "when" and as a chart
//! label.

use super::outcome::EventSummary;

#[must_use]
pub fn happened(event: &EventSummary) -> String {
    let action = event.action.replace('_', " ");
    let servers: Vec<&str> = event
        .label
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
        format!("{names} {did}")
    };
    match event.action.as_str() {
        "add_node" => with("joined"),
        "remove_node" => with("left"),
        "stop_node" if servers.first() == Some(&"zone") => format!("{} was lost", servers.join(" ")),
        "stop_node" => with("stopped"),
        "start_node" => with("started again"),
        "replace_node" => with("was replaced"),
        "flush" if servers.is_empty() => "all servers were emptied".to_owned(),
        "flush" => with("was emptied"),
        "network" => with("lost its network"),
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
