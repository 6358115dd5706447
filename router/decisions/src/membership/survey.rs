//! Judges what the machines of `--join` answer: what is wrong, and whether a cluster may be founded.

use std::net::SocketAddr;

use admin_api::member::{Code, Member, Problem, Stage};

use crate::role::{Report, Security};

/// What was found at one admin address.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Answer {
    /// The machine runs, and nothing listens there.
    Refused,
    /// With the error.
    Silent(String),
    /// Another program than `hearth serve`.
    Stranger,
    /// It refuses the token, and says no more.
    OtherToken,
    /// A member of a release without the link.
    Earlier(Box<Member>),
    Member(Box<Peer>),
}

/// A member that has answered.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Peer {
    pub member: Member,
    /// `None` unless it is signed with this member's token.
    pub report: Option<Report>,
    /// Why its server cannot be reached from here.
    pub server_error: Option<String>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Asked {
    /// The word of `--join` that has led to the address. It is the address itself unless that word is a name.
    pub written: String,
    pub address: String,
    /// Whether this machine has the IP address.
    pub is_local: bool,
    pub answer: Answer,
}

impl Asked {
    /// Whether the address leads to the machine of `own`, although that may not listen there.
    fn is(&self, own: &Member) -> bool {
        let [asked, admin] = [&self.address, &own.admin].map(|address| address.parse::<SocketAddr>().ok());
        match &self.answer {
            Answer::Member(peer) => {
                (&peer.member.id, &peer.member.name, &peer.member.admin) == (&own.id, &own.name, &own.admin)
            }
            _ if asked == admin => true,
            // Several members may run on the loopback addresses of one machine.
            Answer::Refused if self.is_local => asked.zip(admin).is_some_and(|(asked, admin)| {
                asked.port() == admin.port() && (!admin.ip().is_loopback() || self.written != self.address)
            }),
            _ => false,
        }
    }

    fn is_ipv6(&self) -> bool {
        self.address.starts_with('[')
    }
}

/// The answers of the other machines.
#[derive(Debug, Clone, Default)]
pub struct Survey(Vec<Asked>);

/// Why `hearth init` is refused.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Refusal {
    /// No cluster is needed, or this machine cannot found one.
    Final(String),
    /// `hearth init` runs at another machine too.
    Rival(String),
    /// `--force` overrides these.
    Problems(Vec<Problem>),
}

impl Survey {
    /// Leaves out the machine of `own`. A member listens on one address, so one address family of each name suffices.
    pub fn of(own: &Member, all: &[Asked]) -> Self {
        let is_member = |asked: &Asked| matches!(asked.answer, Answer::Member(_));
        let has_complete_twin = |asked: &Asked| {
            let is_twin =
                |other: &&Asked| other.written == asked.written && other.is_ipv6() != asked.is_ipv6();
            let twins = Vec::from_iter(all.iter().filter(is_twin));
            // An own address proves nothing about a family in which this member does not listen.
            twins
                .iter()
                .any(|twin| is_member(twin) || twin.address == own.admin)
                && twins.iter().all(|twin| is_member(twin) || twin.is(own))
        };
        let others = all
            .iter()
            .filter(|asked| !asked.is(own) && (is_member(asked) || !has_complete_twin(asked)));
        Self(others.cloned().collect())
    }

    fn answered(&self) -> impl Iterator<Item = (&str, &Peer)> + Clone {
        self.0.iter().filter_map(|asked| match &asked.answer {
            Answer::Member(peer) => Some((&*asked.address, &**peer)),
            _ => None,
        })
    }

    /// The members that have proved that they have the token, each with the address at which it has answered.
    pub fn proven(&self) -> impl Iterator<Item = (&str, &Peer, &Report)> + Clone {
        (self.answered()).filter_map(|(address, peer)| Some((address, peer, peer.report.as_ref()?)))
    }

    /// The members that this one can form a cluster with.
    pub fn partners(&self) -> impl Iterator<Item = &Member> + Clone {
        self.proven().map(|(_, peer, _)| &peer.member)
    }

    /// The problems of the addresses at which members of another cluster than `cluster` answer.
    pub fn foreign(&self, cluster: &str) -> impl Iterator<Item = Problem> {
        self.answered().filter_map(move |(address, Peer { member, .. })| {
            member.cluster.as_ref().filter(|theirs| *theirs != cluster)?;
            let what = format!("--join leads to another cluster, at {address} ({})", member.name);
            let cure = "Take that address out of --join. To move this machine to that cluster instead, run `hearth remove` for it, \
                        stop it, and empty its --state directory.";
            Some(Problem::new(Code::OtherCluster, what, cure))
        })
    }

    /// Why a member of `cluster` must not start with its changed `security`. Its router and the running servers, or the
    /// other way round, would refuse each other, and clients would lose their sessions.
    pub fn unfit_security(&self, cluster: &str, security: Security) -> Option<String> {
        let mut kin = self
            .proven()
            .filter(|(_, peer, _)| peer.member.cluster.as_deref() == Some(cluster));
        let (name, theirs) = kin.find_map(|(_, peer, report)| {
            Some((
                &peer.member.name,
                report
                    .presence
                    .as_ref()?
                    .security
                    .filter(|theirs| *theirs != security)?,
            ))
        })?;
        let what = if theirs.tls == security.tls {
            "authentication (-Y)"
        } else {
            "TLS between machines (--tls-ca)"
        };
        Some(format!(
            "this start would switch {what} on or off, but {name} runs with the former setting. Give all machines the new \
             options, stop all members, and then start them. That keeps the items. Or start this one with its former options"
        ))
    }

    /// The problem that two members advertise the same address. Each would take the other's server for its own.
    fn shared_address(&self, own: &Member) -> Option<Problem> {
        let all = Vec::from_iter([own].into_iter().chain(self.partners()));
        let (one, other) = all.iter().enumerate().find_map(|(place, one)| {
            let shares = |other: &&&Member| {
                other.admin == one.admin && (&other.id, &other.name) != (&one.id, &one.name)
            };
            Some((one, all[place + 1..].iter().find(shares)?))
        })?;
        let what = format!(
            "the machines {} and {} both have the address {}",
            one.name, other.name, one.admin
        );
        Some(Problem::new(Code::AddressShared, what, ROUTED_NETWORK))
    }

    /// The problem of a machine without a cluster, if its `--join` leads to several.
    pub fn several_clusters(&self) -> Option<Problem> {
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

    /// The machines that refuse the token of `own`.
    pub fn token_problems(&self, own: &Member) -> impl Iterator<Item = Problem> {
        self.0.iter().filter_map(|Asked { address, answer, .. }| {
            let machine = match answer {
                Answer::OtherToken => format!("at {address}"),
                Answer::Member(peer) if peer.report.is_none() && peer.member.stage != Stage::Alone => {
                    format!("{} at {address}", peer.member.name)
                }
                _ => return None,
            };
            Some(Problem::new(
                Code::TokenDiffers,
                format!("the machine {machine} has another admin token than {}", own.name),
                "Give all machines one token with `hearth token --set`, which needs no restart. If that machine belongs to another cluster, correct --join.",
            ))
        })
    }

    /// What keeps `own` and these machines from forming one cluster.
    pub fn obstacles(&self, own: &Member) -> Vec<Problem> {
        let of_answers =
            (self.0.iter()).filter_map(|asked| of_answer(&own.name, &asked.address, &asked.answer));
        let all = Vec::from_iter([own].into_iter().chain(self.partners()));
        let namesakes = all.iter().enumerate().filter_map(|(place, one)| {
            let is_namesake = |other: &&&Member| other.name == one.name && other.admin != one.admin;
            let other = all[place + 1..].iter().find(is_namesake)?;
            let name = &one.name;
            let one = &one.admin;
            let other = &other.admin;
            Some(Problem::new(
                Code::NameTaken,
                format!("two machines have the name {name}, at {one} and at {other}"),
                "Restart one of them with another host name, or with --name.",
            ))
        });
        (of_answers.chain(self.token_problems(own)).chain(namesakes))
            .chain(Problem::of_copies(all.iter().copied()))
            .chain(self.several_clusters())
            .chain(self.shared_address(own))
            .collect()
    }

    /// The problems of a member that has no cluster. `hearth init` is advised only if it would be accepted.
    pub fn problems(&self, own: &Member) -> Vec<Problem> {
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
    pub fn check_founding(&self, own: &Member) -> Result<(), Refusal> {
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
        if let Some(Problem { what, cure, .. }) = self.shared_address(own) {
            return refuse(&format!("no cluster was founded, because {what}. {cure}"));
        }
        if own.server.is_none() {
            return refuse("this machine has --no-server: run `hearth init` on one with a server");
        }
        if let Some(rival) = self.partners().find(|other| other.is_founding) {
            return Err(Refusal::Rival(rival.name.clone()));
        }
        let mut obstacles = self.obstacles(own);
        obstacles.extend(
            own.problems
                .iter()
                .filter(|problem| problem.code == Code::AddressUnproven)
                .cloned(),
        );
        obstacles
            .is_empty()
            .then_some(())
            .ok_or(Refusal::Problems(obstacles))
    }
}

/// Whether the member keeps its server closed, so that not even `--force` founds a cluster there.
pub fn is_unproven(own: &Member) -> bool {
    own.problems
        .iter()
        .any(|problem| problem.code == Code::AddressUnproven)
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
        Answer::OtherToken => return None,
        Answer::Earlier(member) => Problem::new(
            Code::UpgradeWaits,
            format!(
                "the machine {} at {address} runs 0.6.0 or older, which {own} cannot work with",
                member.name
            ),
            "Install this release on all machines, and then restart them together.",
        ),
        Answer::Stranger => Problem::new(
            Code::NoMember,
            format!("a process other than `hearth serve` answers at {address} of --join"),
            "Correct --join, or stop that process and start `hearth serve` there.",
        ),
        Answer::Member(peer) if peer.member.stage == Stage::Alone => Problem::new(
            Code::NoMember,
            format!("the machine {} at {address} runs alone", peer.member.name),
            "Restart it with the same --join.",
        ),
        Answer::Member(peer) => {
            let member = &peer.member;
            let why = peer.server_error.as_ref()?;
            let mut problem = port_closed(own, &member.name, &member.server.as_ref()?.address, why);
            if member.admin != address {
                problem.what += &format!(". That machine answers at {address}");
                problem.cure = format!("{} {ROUTED_NETWORK}", problem.cure);
            }
            problem
        }
    })
}

const ROUTED_NETWORK: &str = "Published ports and NAT do not work, because members connect to each other's own addresses. \
                              Give containers the host's network (--network host), or a routed one such as an overlay.";

/// The problem that `from` reaches the admin port of the machine `name`, but not its server.
pub fn port_closed(from: &str, name: &str, server: &str, why: &str) -> Problem {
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
    use admin_api::member::Server;

    use super::*;
    use crate::role::Standing;

    /// A member that waits, changed by the `words`.
    fn member(number: usize, words: &str) -> Member {
        let has = |word: &str| words.split('+').any(|given| given == word);
        let cluster = ["one", "two"].into_iter().find(|name| has(name));
        Member {
            name: format!("web{}", if has("namesake") { 0 } else { number }),
            admin: format!(
                "10.0.0.{}:9311",
                if has("shared") {
                    0
                } else if has("nat") {
                    99
                } else {
                    number
                }
            ),
            stage: match cluster {
                Some(_) => Stage::Joined,
                None if has("alone") => Stage::Alone,
                None => Stage::Waiting,
            },
            cluster: cluster.map(str::to_owned),
            server: (!has("router")).then(|| Server {
                address: format!("10.0.0.{number}:11212"),
                ..Default::default()
            }),
            copies: if has("copies") { 3 } else { 2 },
            is_founding: has("founding"),
            ..Default::default()
        }
    }

    fn asked(number: usize, words: &str) -> Asked {
        let member = member(number, words);
        let is_signed = !words.contains("token") && words != "alone";
        let answer = match words {
            "refused" | "local" => Answer::Refused,
            "silent" => Answer::Silent("timed out".to_owned()),
            "stranger" => Answer::Stranger,
            _ => Answer::Member(Box::new(Peer {
                report: is_signed.then(|| crate::role::tests::report(&member.name, None, Standing::Stranded)),
                server_error: words.contains("closed").then(|| "timed out".to_owned()),
                member,
            })),
        };
        let address = format!("10.0.0.{number}:9311");
        Asked {
            written: address.clone(),
            address,
            is_local: words == "local",
            answer,
        }
    }

    fn survey(machines: &str) -> Survey {
        let all = (1..)
            .zip(machines.split_whitespace())
            .map(|(number, words)| asked(number, words));
        Survey::of(&member(0, ""), &Vec::from_iter(all))
    }

    #[test]
    fn each_address_of_one_family_of_a_name_must_answer() {
        for (ipv4, ipv6, founds) in [
            ("ready ready", "", true),
            ("ready refused", "", false),
            ("ready ready", "refused silent", true),
            ("ready silent", "refused refused", false),
            ("silent", "local", false),
        ] {
            let all = [(ipv4, "10.0.0.", ""), (ipv6, "[fd00::", "]")]
                .into_iter()
                .flat_map(|(answers, start, end)| {
                    (1..)
                        .zip(answers.split_whitespace())
                        .map(move |(number, words)| Asked {
                            written: "cache:9311".to_owned(),
                            address: format!("{start}{number}{end}:9311"),
                            ..asked(number, words)
                        })
                });
            let own = member(0, "");
            assert_eq!(
                Survey::of(&own, &Vec::from_iter(all))
                    .check_founding(&own)
                    .is_ok(),
                founds,
                "{ipv4}, {ipv6}"
            );
        }
    }

    #[test]
    fn init_is_advised_and_accepted_only_if_all_answer_and_have_no_cluster() {
        // This member, the others, the answer to `hearth init`, and words of the problems.
        for (own, others, expected, words) in [
            ("", "ready ready", "founds", "Run `hearth init` once, on any"),
            ("", "", "founds", "Run `hearth init` once, on any"),
            ("", "ready router", "founds", "Run `hearth init` once, on any"),
            ("", "ready local", "founds", "Run `hearth init` once, on any"),
            ("", "ready shared", "refused", "--network host"),
            ("", "ready nat+closed", "needs force", "--network host"),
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
            let own = member(0, own);
            let survey = survey(others);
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
        let foreign = Vec::from_iter(survey.foreign("one").map(|problem| problem.what));
        assert!(foreign.len() == 2 && foreign[0].contains("10.0.0.2") && foreign[1].contains("10.0.0.5"));
    }
}
