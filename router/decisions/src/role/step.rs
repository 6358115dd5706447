//! Decides which coordinator a router follows, and when it takes the role without an operator.

use std::collections::BTreeSet;
use std::time::Duration;

use coordination::{Origin, Term};

use super::facts::{ADDRESSES_MAX, Answer, Claim, Heard, Order, Own, Post, PostFormat, Report, Standing};

/// Routers that boot together with `own` have found each other within this time.
const ESTABLISHED_AFTER_MS: u64 = 60_000;
/// A running router shows itself on the servers within a few seconds, and answers at its admin address at once.
const PRESUMED_AFTER: Duration = Duration::from_secs(10);

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Step {
    /// Send the requests for the coordinator to `via`. A coordinator steps down.
    Follow { claim: Claim, via: Option<String> },
    /// Take the role of this claim again, with the newest records of the [`witnesses`].
    Resume(Claim),
    /// The same without a witness, because the router of this claim seems to have moved here.
    Presume(Claim),
    /// Keep the role and the store, under a higher claim than this one of a clone.
    Outbid(Claim),
    /// Found a cluster, with the records of the [`witnesses`] if they have any.
    Found,
    /// Carry out [`Order::Lead`].
    Promote,
    /// Forget the term, because the operator has named a coordinator that has none.
    Forget,
}

/// Whether a cluster is too old and too large to give way to an older one.
pub fn is_established(claim: Option<&Claim>, standing: Standing, unix_ms: u64) -> bool {
    let is_old = |claim: &Claim| claim.term.origin.unix_ms.saturating_add(ESTABLISHED_AFTER_MS) <= unix_ms;
    matches!(standing, Standing::Coordinator | Standing::Follower) && claim.is_some_and(is_old)
}

/// The claim of a router that founds a cluster.
pub fn founding(router: &Report, origin: Origin) -> Claim {
    router.claim_of(Term {
        origin,
        number: 1,
        promoted: router.router.clone(),
        resumed: 0,
    })
}

/// The router's next step, if it has one. A router follows at once, but takes the role only after a complete round.
pub fn step(own: &Own, heard: &Heard) -> Option<Step> {
    let me = &own.report;
    let names_one_without_role = heard.without_role.iter().any(|(_, is_named)| *is_named);
    if own.order == Some(Order::Follow) && names_one_without_role {
        return Some(Step::Forget);
    }
    let Some(claim) = highest_claim(own, heard) else {
        return (heard.is_complete && own.may_found).then_some(Step::Found);
    };
    let is_known = me.claim.as_ref() == Some(&claim);
    if is_known && me.is_coordinator() {
        let of_clones = claims_in(heard).filter(|theirs| own.disproves(theirs));
        return of_clones.max().cloned().map(Step::Outbid);
    }
    let is_mine = claim.router == me.router;
    let runs_elsewhere =
        !is_mine && (heard.in_touch_with(&claim).next().is_some() || is_known && me.is_in_touch());
    if own.may_inherit(&claim) && !runs_elsewhere && claim.group.is_none() {
        if !heard.is_complete {
            return None;
        }
        // An isolated clone cannot know whether its original runs, so it takes the role only after another
        // router has answered, or after a long silence at a server.
        let has_store = own.held.as_ref() == Some(&claim);
        let has_witness = witnesses(me, Some(&claim), heard).next().is_some();
        if has_witness || has_store && (is_mine || me.routers.is_empty()) {
            return Some(Step::Resume(claim));
        }
        if has_store && own.silence >= PRESUMED_AFTER && !host::without(host::Rule::MovedCoordinatorsResume) {
            return Some(Step::Presume(claim));
        }
    }
    let answered = heard.of_coordinator(&claim);
    let via = match answered {
        Some(answer) if answer.is_named => Some(answer.via.clone()),
        _ if is_known && own.via.is_some() => own.via.clone(),
        _ => answered
            .map(|answer| answer.via.clone())
            .or_else(|| claim.address.clone()),
    };
    if !is_known || via != own.via {
        return Some(Step::Follow { claim, via });
    }
    (heard.is_complete && own.order == Some(Order::Lead)).then_some(Step::Promote)
}

fn claims_in(heard: &Heard) -> impl Iterator<Item = &Claim> {
    let answered = heard
        .answers
        .iter()
        .filter_map(|answer| answer.report.claim.as_ref());
    answered.chain(&heard.posted)
}

fn highest_claim(own: &Own, heard: &Heard) -> Option<Claim> {
    let joined = heard.answers.iter().filter(|answer| joins(own, answer));
    let joined = joined.max_by_key(|answer| (answer.report.is_in_touch(), &answer.report.claim));
    let first = joined
        .map_or(&own.report, |answer| &answer.report)
        .claim
        .as_ref()?;
    let all = claims_in(heard)
        .filter(|claim| !own.disproves(claim))
        .chain([first]);
    let claims =
        all.filter(|claim| claim.is_of_cluster(first) && !host::without(host::Rule::TermsAreFollowed));
    Some(claims.max().unwrap_or(first).clone())
}

/// Whether the router leaves its cluster, if it has one, for that of the router that has answered.
///
/// An address may belong to another cluster by now, so an answer alone never suffices. Of two clusters on the same
/// servers, at most one finds a reason to give way.
fn joins(own: &Own, answer: &Answer) -> bool {
    let me = &own.report;
    let other = &answer.report;
    if host::without(host::Rule::TermsAreFollowed) {
        return false;
    }
    let Some(theirs) = &other.claim else {
        return false;
    };
    let is_related = me.shares_servers(other) || me.is_at_address_of(theirs);
    let Some(mine) = &me.claim else {
        return is_related || answer.is_named;
    };
    if mine.is_of_cluster(theirs) {
        return false;
    }
    if answer.is_named && own.order == Some(Order::Follow) || other.router == mine.router {
        return true;
    }
    let is_older = theirs.term.origin > mine.term.origin;
    is_related
        && match me.standing {
            Standing::Alone => is_older || other.is_established,
            Standing::Coordinator => is_older && !me.is_established,
            Standing::Stranded => is_older && other.is_in_touch() || other.is_established,
            Standing::Follower => false,
        }
}

/// The routers whose records count when the router takes the role in the cluster of `claim`.
pub fn witnesses<'h>(
    me: &'h Report,
    claim: Option<&'h Claim>,
    heard: &'h Heard,
) -> impl Iterator<Item = &'h Answer> {
    heard
        .answers
        .iter()
        .filter(move |answer| match &answer.report.claim {
            Some(theirs) => claim.is_some_and(|claim| claim.is_of_cluster(theirs)),
            None => !answer.report.has_records || me.shares_servers(&answer.report),
        })
}

/// The coordinator of another cluster that uses this router's servers.
pub fn rival<'h>(me: &Report, heard: &'h Heard) -> Option<&'h Claim> {
    let mine = me.claim.as_ref()?;
    let others = heard.answers.iter().map(|answer| &answer.report);
    let mut claims = others
        .filter(|other| other.is_in_touch() && me.shares_servers(other))
        .filter_map(|other| other.claim.as_ref());
    claims.find(|theirs| !theirs.is_of_cluster(mine))
}

/// What the router stores on a server in place of `found`, if anything.
pub fn post(me: &Report, found: Option<&Post>) -> Option<Post> {
    let claim = me.claim.clone()?;
    let mut routers = BTreeSet::from_iter(me.address.clone());
    if let Some(found) = found.filter(|found| found.claim.is_of_cluster(&claim) && found.claim >= claim) {
        // A follower adds only itself, so that routers with new addresses find each other.
        if me.is_coordinator() {
            routers.extend(me.routers.iter().cloned());
        }
        if found.claim > claim || routers.is_subset(&found.routers) || found.routers.len() >= ADDRESSES_MAX {
            return None;
        }
        routers.extend(found.routers.iter().cloned());
    }
    routers.extend(me.routers.iter().cloned());
    let routers = routers.into_iter().take(ADDRESSES_MAX).collect();
    Some(Post {
        format: PostFormat::First,
        claim,
        routers,
    })
}
