//! Describes an event in a short clause, such as "node5 joined". Reports use it after "when" and as a chart
//! label.

use super::label::{Label, Restart, Target};
use super::outcome::EventSummary;
use super::result::RunResult;

/// A clause names at most this many kinds of overlapping events.
const NAMED_MAX: usize = 3;

/// Describes `event`, which is one of the run's events, together with the later events that share its price.
pub(crate) fn happened_together(run: &RunResult, event: &EventSummary) -> String {
    let mut events = run.events().skip_while(|(other, _)| !std::ptr::eq(*other, event));
    let mut all = Vec::from_iter(
        events
            .next()
            .map(|(_, facts)| (event.action.as_str(), facts.label.clone())),
    );
    let later = events.filter(|(other, facts)| other.is_change() && !facts.label.is_announcement());
    for (other, facts) in later.take_while(|(other, _)| other.shares_price()) {
        let label = facts.label.clone();
        let alike = all.iter_mut().find(|(action, one)| {
            *action == other.action && one.restart() == label.restart() && !one.servers().is_empty()
        });
        match (alike, label.servers()) {
            (Some((_, alike)), more @ [_, ..]) if !alike.servers().ends_with(more) => {
                more.iter().for_each(|name| alike.add_server(name));
            }
            _ => all.push((other.action.as_str(), label)),
        }
    }
    let mut clauses: Vec<String> = all.iter().map(|(action, label)| clause(action, label)).collect();
    if clauses.len() > NAMED_MAX {
        let more = clauses.split_off(NAMED_MAX - 1).len();
        clauses.push(format!("{more} more events followed"));
    }
    match &clauses[..] {
        [others @ .., last] if !others.is_empty() => format!("{} and {last}", others.join(", ")),
        _ => clauses.concat(),
    }
}

/// Describes an event with this action and this label.
pub(crate) fn clause(action: &str, label: &Label) -> String {
    let servers = label.servers();
    let with = |did: &str| {
        let names = match servers {
            [] => "a server".to_owned(),
            [one] => one.clone(),
            [others @ .., last] => format!("{} and {last}", others.join(", ")),
        };
        match did.strip_prefix("was ") {
            Some(done) if servers.len() > 1 => format!("{names} were {done}"),
            _ => format!("{names} {did}"),
        }
    };
    match action {
        "add_node" => with("joined"),
        "remove_node" => with("left"),
        // The event is the stop, and its figures include the time until the restart.
        "stop_node" => match (label.target(), label.restart()) {
            (Some(zone @ Target::Zone(_)), Some(Restart::WithItems)) => {
                format!("{zone} went down and came back with its items")
            }
            (Some(zone @ Target::Zone(_)), Some(Restart::Empty)) => {
                format!("{zone} went down and came back empty")
            }
            (Some(zone @ Target::Zone(_)), None) => format!("{zone} was lost"),
            (_, Some(Restart::Empty)) => with("went down and came back empty"),
            (_, Some(Restart::WithItems)) if servers.len() > 1 => {
                with("went down and came back with their items")
            }
            (_, Some(Restart::WithItems)) => with("went down and came back with its items"),
            (_, None) => with("stopped"),
        },
        "start_node" => with("started again"),
        "replace_node" => with("was replaced"),
        "flush" if servers.is_empty() => "all servers were emptied".to_owned(),
        "flush" => with("was emptied"),
        "network" if !servers.is_empty() => with("lost its network"),
        "outage" if label.target() == Some(&Target::Router) => "the router stopped answering".to_owned(),
        "outage" => with("stopped answering"),
        "down" => with("was down from the start"),
        "warmup_route" if servers.is_empty() => "the old servers left".to_owned(),
        "warmup_route" => "new servers joined".to_owned(),
        "expire" => "keys expired".to_owned(),
        "popularity" => "other keys became popular".to_owned(),
        "set_hash" => match label {
            Label::Hash(name) => format!("the hash changed to {name}"),
            other => format!("the hash changed to {other}"),
        },
        "load" => format!("the load changed to {label}"),
        "backend" => "the database changed".to_owned(),
        "exec" => "the command ran".to_owned(),
        _ => label.to_string(),
    }
}
