//! What the commands say about a coordinator that is one of the routers.

use admin_api::coordinator::{Coordinator, How, Promotion};

use crate::text::paragraph;

/// What a promotion would do, or why it must not happen.
pub(crate) fn plan(plan: &Promotion) -> Result<String, String> {
    let risk = format!(
        "{} reaches fewer than half of the servers, and will serve all the same until another one answers. If the other \
         machines run beyond a network partition, clients on both sides can read stale values. So can \
         those of machines that return with their items while this one is off. Keys without a replica here cannot be \
         stored until you remove the other machines.",
        plan.name
    );
    Ok(move_of_role(plan)? + &String::from_iter(plan.in_minority.then(|| paragraph("Warning: ", &risk))))
}

fn move_of_role(plan: &Promotion) -> Result<String, String> {
    let name = &plan.name;
    let former = plan
        .former
        .as_ref()
        .map_or("The coordinator", |former| &former.name);
    let mut facts = match plan.how {
        How::Unchanged => return Ok(paragraph("", &format!("{name} is the coordinator already."))),
        How::HandOver => {
            return Ok(paragraph(
                "",
                &format!("{former} hands the coordinator's role over to {name}."),
            ));
        }
        How::Upgrade => {
            let servers = plan.unreachable.join(", ");
            let warning = "If such a machine runs 0.6.0 now or later, its clients can read stale values. Upgrade it before it starts.";
            let facts =
                format!("{name} waits for the upgrade of the machines of {servers}, which do not answer.");
            return Ok(paragraph("", &facts) + &paragraph("Warning: ", warning));
        }
        How::TakeOver if former == name => paragraph(
            "",
            &format!(
                "Too few voters answer. {name} takes over, with the newest records of the routers that it reaches."
            ),
        ),
        How::TakeOver => paragraph(
            "",
            &format!(
                "{former} is unreachable. {name} takes over, with the newest records of the routers that it reaches."
            ),
        ),
        _ => {
            return Err(format!(
                "{name} reaches no router that has a cluster's records, so it would found a second cluster. Promote a router that has served, or repair the network of this one"
            ));
        }
    };
    if !plan.unreachable.is_empty() {
        facts += &paragraph(
            "Present or former routers that do not answer: ",
            &plan.unreachable.join(", "),
        );
    }
    if !plan.still_following.is_empty() {
        let routers = plan.still_following.join(", ");
        let warning =
            format!("{routers} can still reach the coordinator, so the fault may be the network of {name}.");
        facts += &paragraph("Warning: ", &warning);
    }
    let warning = "If the former coordinator still runs, and reaches no router or server of this side, it keeps serving. Its clients can then read stale values until the partition ends, so stop it or keep clients away from it.";
    Ok(facts + &paragraph("Warning: ", warning))
}

pub(crate) fn done(promotion: &Promotion) -> String {
    let term = promotion
        .coordinator
        .as_ref()
        .map_or(0, |coordinator| coordinator.term);
    let text = format!(
        "{} is the coordinator, in term {term}. The other routers follow without a restart.",
        promotion.name
    );
    paragraph("", &text)
}

/// A note if the coordinator runs on the machine of one of these servers, each given by its name and address.
pub(crate) fn on_machine_of<'s>(
    coordinator: &Coordinator,
    mut servers: impl Iterator<Item = (&'s str, &'s str)>,
) -> Option<String> {
    let host = |address: &str| match address.rsplit_once("]:") {
        Some((ipv6, _)) => ipv6.to_owned(),
        None => address
            .split([':', '/'])
            .next()
            .unwrap_or_default()
            .to_lowercase(),
    };
    let hosts = Vec::from_iter(
        coordinator
            .address
            .iter()
            .chain([&coordinator.name])
            .map(|address| host(address)),
    );
    let (server, _) = servers.find(|(_, address)| {
        let own = host(address);
        // A server may have the full name of the machine whose short name the router has.
        hosts.iter().any(|candidate| {
            *candidate == own
                || own
                    .strip_prefix(candidate)
                    .is_some_and(|rest| rest.starts_with('.'))
        })
    })?;
    Some(format!(
        "the coordinator, {}, runs on the machine of {server}. Before you switch off that machine, run `hearth promote` at a router on another one",
        coordinator.name
    ))
}

#[cfg(test)]
mod tests {

    use super::{Coordinator, on_machine_of};

    #[test]
    fn the_coordinators_machine_is_known_by_its_address_or_its_name() {
        let coordinator = Coordinator {
            name: "web1:9311".to_owned(),
            address: Some("10.0.0.1:9311".to_owned()),
            ..Default::default()
        };
        for (address, is_there) in [
            ("10.0.0.1:11211", true),
            ("10.0.0.1:11211:ascii:tls", true),
            ("WEB1:11211", true),
            ("web1.example.com:11211", true),
            ("10.0.0.11:11211", false),
            ("web10:11211", false),
            ("[::1]:11211", false),
        ] {
            let note = on_machine_of(&coordinator, [("a", address)].into_iter());
            assert_eq!(note.is_some(), is_there, "{address}");
        }
    }
}
