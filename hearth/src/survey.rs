//! Judges what the machines of `--join` answer: what is wrong, and whether a cluster may be founded.

use admin_api::member::{Code, Member, Problem, Stage};

/// What was found at one address of `--join`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Answer {
    /// The machine runs, and nothing listens there.
    Refused,
    /// With the error.
    Silent(String),
    /// Another program than `hearth serve`.
    Stranger,
    Member {
        member: Box<Member>,
        /// Why its server cannot be reached from here.
        server_error: Option<String>,
    },
}

/// The answers of the other machines, each with its address.
#[derive(Debug, Clone, Default)]
pub(crate) struct Survey(pub Vec<(String, Answer)>);

/// Why `hearth init` is refused.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Refusal {
    /// No cluster is needed, or this machine cannot found one.
    Final(String),
    /// `hearth init` runs at another machine too.
    Rival(String),
    /// `--force` overrides these.
    Problems(Vec<Problem>),
}

impl Survey {
    fn members(&self) -> impl Iterator<Item = &Member> + Clone {
        self.0.iter().filter_map(|(_, answer)| match answer {
            Answer::Member { member, .. } => Some(&**member),
            _ => None,
        })
    }

    /// The members that this one can form a cluster with.
    pub(crate) fn partners(&self) -> impl Iterator<Item = &Member> + Clone {
        self.members()
            .filter(|member| member.accepts_token && member.stage != Stage::Alone)
    }

    /// The addresses at which members of another cluster than `cluster` answer.
    pub(crate) fn foreign(&self, cluster: &str) -> impl Iterator<Item = (&str, Problem)> {
        self.0.iter().filter_map(move |(address, answer)| {
            let Answer::Member { member, .. } = answer else {
                return None;
            };
            member.cluster.as_ref().filter(|theirs| *theirs != cluster)?;
            let what = format!("--join leads to another cluster, at {address} ({})", member.name);
            let cure = "Take that address out of --join. To move this machine to that cluster instead, run `hearth remove` for it, \
                        stop it, and empty its --state directory.";
            Some((address.as_str(), Problem::new(Code::OtherCluster, what, cure)))
        })
    }

    /// The problem of a machine without a cluster, if its `--join` leads to several.
    pub(crate) fn several_clusters(&self) -> Option<Problem> {
        let mut joined = self.partners().filter(|member| member.cluster.is_some());
        let one = joined.next()?;
        let other = joined.find(|other| other.cluster != one.cluster)?;
        let what = format!(
            "--join leads to two clusters, at {} and at {}",
            one.admin, other.admin
        );
        let cure = "Name only machines of one cluster in --join.";
        Some(Problem::new(Code::OtherCluster, what, cure))
    }

    /// The members that refuse the token of `own`.
    pub(crate) fn token_problems(&self, own: &Member) -> impl Iterator<Item = Problem> {
        self.members().filter(|other| !other.accepts_token).map(|other| {
            let (name, other, address) = (&own.name, &other.name, &other.admin);
            Problem::new(
                Code::TokenDiffers,
                format!("the machine {other} at {address} has another admin token than {name}"),
                "Copy one token file to all machines, which needs no restart. If that machine belongs to another cluster, correct --join.",
            )
        })
    }

    /// What keeps `own` and these machines from forming one cluster.
    fn obstacles(&self, own: &Member) -> Vec<Problem> {
        let of_answers =
            (self.0.iter()).filter_map(|(address, answer)| of_answer(&own.name, address, answer));
        let all = Vec::from_iter([own].into_iter().chain(self.partners()));
        let namesakes = all.iter().enumerate().filter_map(|(place, one)| {
            let is_namesake = |other: &&&Member| other.name == one.name && other.admin != one.admin;
            let other = all[place + 1..].iter().find(is_namesake)?;
            let (name, one, other) = (&one.name, &one.admin, &other.admin);
            Some(Problem::new(
                Code::NameTaken,
                format!("two machines have the name {name}, at {one} and at {other}"),
                "Restart one of them with another host name, or with --name.",
            ))
        });
        (of_answers.chain(self.token_problems(own)).chain(namesakes))
            .chain(Problem::of_copies(all.iter().copied()))
            .chain(self.several_clusters())
            .collect()
    }

    /// The problems of a member that has no cluster. `hearth init` is advised only if it would be accepted.
    pub(crate) fn problems(&self, own: &Member) -> Vec<Problem> {
        let mut problems = self.obstacles(own);
        let joined = self.partners().find(|other| other.stage == Stage::Joined);
        let cure = match joined {
            Some(Member { name, .. }) => format!(
                "It is joining the cluster of {name}. If this lasts, run `hearth status` there, because a new machine needs the coordinator."
            ),
            None if !problems.is_empty() => {
                "It joins as soon as it reaches a member of its cluster. Fix the other problems first."
                    .to_owned()
            }
            None if own.server.is_none() => "Run `hearth init` once, on a machine with a server.".to_owned(),
            None => "All machines of --join are ready. Run `hearth init` once, on any of them.".to_owned(),
        };
        let what = format!(
            "the machine {} has no cluster yet, so gets miss and writes fail",
            own.name
        );
        problems.push(Problem::new(Code::NoCluster, what, cure));
        problems
    }

    /// Checks whether `own` may found a cluster.
    pub(crate) fn check_founding(&self, own: &Member) -> Result<(), Refusal> {
        let refuse = |why: &str| Err(Refusal::Final(why.to_owned()));
        if own.stage == Stage::Alone {
            return refuse(
                "this machine runs without --join, so it is a cluster of one and needs no `hearth init`",
            );
        }
        if own.stage == Stage::Joined {
            return refuse(
                "this machine has a cluster already. New machines join it by themselves, and `hearth status` shows it",
            );
        }
        if let Some(Member { name, admin, .. }) = self.partners().find(|other| other.stage == Stage::Joined) {
            return refuse(&format!(
                "{name} at {admin} has a cluster already, which this machine joins by itself. If it does not, run `hearth status`"
            ));
        }
        if own.server.is_none() {
            return refuse("this machine has --no-server: run `hearth init` on one with a server");
        }
        if let Some(rival) = self.partners().find(|other| other.is_founding) {
            return Err(Refusal::Rival(rival.name.clone()));
        }
        let obstacles = self.obstacles(own);
        obstacles
            .is_empty()
            .then_some(())
            .ok_or(Refusal::Problems(obstacles))
    }
}

/// `own` is the name of the machine that has asked.
fn of_answer(own: &str, address: &str, answer: &Answer) -> Option<Problem> {
    Some(match answer {
        Answer::Refused => Problem::new(
            Code::MachineSilent,
            format!("the machine at {address} of --join refuses connections from {own}"),
            format!(
                "Start `hearth serve` there with the same --join. If it runs, open {} in the firewall.",
                port_of(address)
            ),
        ),
        Answer::Silent(why) => Problem::new(
            Code::MachineSilent,
            format!("the machine at {address} of --join does not answer {own}: {why}"),
            format!(
                "Check that address, switch the machine on, and open {} in the firewall.",
                port_of(address)
            ),
        ),
        Answer::Stranger => Problem::new(
            Code::NoMember,
            format!("a process other than `hearth serve` answers at {address} of --join"),
            "Correct --join, or stop that process and start `hearth serve` there.",
        ),
        Answer::Member { member, .. } if member.stage == Stage::Alone => Problem::new(
            Code::NoMember,
            format!("the machine {} at {address} runs alone", member.name),
            "Restart it with the same --join.",
        ),
        Answer::Member { member, server_error } => port_closed(
            own,
            &member.name,
            &member.server.as_ref()?.address,
            server_error.as_ref()?,
        ),
    })
}

/// The problem that `from` reaches the admin port of the machine `name`, but not its server.
pub(crate) fn port_closed(from: &str, name: &str, server: &str, why: &str) -> Problem {
    Problem::new(
        Code::PortClosed,
        format!("the server of {name} runs at {server}, but {from} cannot use it: {why}"),
        format!(
            "Open {} between all machines, and give all the same options for authentication and TLS.",
            port_of(server)
        ),
    )
}

fn port_of(address: &str) -> String {
    format!("TCP port {}", address.rsplit(':').next().unwrap_or_default())
}

#[cfg(test)]
mod tests {
    use admin_api::build;
    use admin_api::member::Server;

    use super::*;

    /// A member that waits, changed by the `words`.
    fn member(number: usize, words: &str) -> Member {
        let has = |word: &str| words.split('+').any(|it| it == word);
        let cluster = ["one", "two"].into_iter().find(|it| has(it));
        build!(Member {
            name: format!("web{}", if has("namesake") { 0 } else { number }),
            admin: format!("10.0.0.{number}:9311"),
            stage: match cluster {
                Some(_) => Stage::Joined,
                None if has("alone") => Stage::Alone,
                None => Stage::Waiting,
            },
            cluster: cluster.map(str::to_owned),
            server: (!has("router")).then(|| build!(Server {
                address: format!("10.0.0.{number}:11212")
            })),
            copies: if has("copies") { 3 } else { 2 },
            is_founding: has("founding"),
            accepts_token: !has("token"),
        })
    }

    fn survey(machines: &str) -> Survey {
        let answers = (1..).zip(machines.split_whitespace()).map(|(number, words)| {
            let answer = match words {
                "refused" => Answer::Refused,
                "silent" => Answer::Silent("timed out".to_owned()),
                "stranger" => Answer::Stranger,
                _ => Answer::Member {
                    member: Box::new(member(number, words)),
                    server_error: (words == "closed").then(|| "timed out".to_owned()),
                },
            };
            (format!("10.0.0.{number}:9311"), answer)
        });
        Survey(answers.collect())
    }

    #[test]
    fn init_is_advised_and_accepted_only_if_all_answer_and_have_no_cluster() {
        // This member, the others, the answer to `hearth init`, and words of the problems.
        for (own, others, expected, words) in [
            ("", "ready ready", "founds", "Run `hearth init` once, on any"),
            ("", "", "founds", "Run `hearth init` once, on any"),
            ("", "ready router", "founds", "Run `hearth init` once, on any"),
            ("", "ready refused", "needs force", "Start `hearth serve` there"),
            ("", "ready silent", "needs force", "open TCP port 9311"),
            ("", "ready closed", "needs force", "Open TCP port 11212"),
            ("", "ready stranger", "needs force", "a process other than"),
            ("", "ready alone", "needs force", "the same --join"),
            ("", "ready token", "needs force", "another admin token"),
            (
                "",
                "ready one+token",
                "needs force",
                "another cluster, correct --join",
            ),
            (
                "",
                "ready namesake",
                "needs force",
                "two machines have the name web0",
            ),
            ("", "ready copies", "needs force", "web2 has --copies 3"),
            ("", "silent one", "refused", "joining the cluster of web2"),
            ("", "one two", "refused", "two clusters"),
            ("", "ready founding", "waits", "Run `hearth init` once, on any"),
            ("router", "ready", "refused", "on a machine with a server"),
            ("one", "ready", "refused", ""),
            ("alone", "", "refused", ""),
        ] {
            let (own, survey) = (member(0, own), survey(others));
            let found = match survey.check_founding(&own) {
                Ok(()) => "founds",
                Err(Refusal::Problems(_)) => "needs force",
                Err(Refusal::Rival(_)) => "waits",
                Err(Refusal::Final(_)) => "refused",
            };
            let said = format!("{:?}", survey.problems(&own));
            assert_eq!(found, expected, "{others}");
            assert!(said.contains(words), "{others}: {said}");
            if own.stage == Stage::Waiting && !words.starts_with("Run") && own.server.is_some() {
                assert!(!said.contains("hearth init"), "{others}: {said}");
            }
        }
    }

    #[test]
    fn a_member_finds_the_addresses_of_another_cluster() {
        let survey = survey("one two silent ready two+token");
        let foreign = Vec::from_iter(survey.foreign("one").map(|(address, _)| address));
        assert_eq!(foreign, ["10.0.0.2:9311", "10.0.0.5:9311"]);
    }
}
