//! A late get goes to another replica, unless that would only add to the servers' work.

use std::ops::Range;
use std::time::Duration;

use host::Rule;
use host::simulation::Link;
use tokio::time::sleep;

use super::capacity::{Limit, PAGE};
use super::script::{SECOND, cluster, in_cluster_without, set_links};
use super::talk::Talk;

/// Slows some of three servers down, and asks for `count` pages at once. Returns how many the servers send twice.
fn sent_twice(without: Option<Rule>, (slow, delay_ms): (Range<usize>, u64), count: usize) -> usize {
    in_cluster_without(without, cluster(1, 2), async move |world| {
        let mut talk = Talk::with(&world, 0).await;
        let sets = String::from_iter((0..count).map(|page| format!("set {PAGE}{page} 0 0 1~x~")));
        talk.ask(&sets, count).await;
        sleep(20 * SECOND).await;
        for server in &world.servers {
            // Only a server with a limit counts its pages.
            server.capacity.limit.set(Limit::Processor(Duration::ZERO));
        }
        slow.for_each(|server| set_links(&world, server, Link::Slow(Duration::from_millis(delay_ms))));
        let gets = String::from_iter((0..count).map(|page| format!("get {PAGE}{page}~")));
        assert_eq!(talk.ask(&gets, count).await.0.len(), 3 * count);
        sleep(SECOND).await;
        let sent: u64 = world
            .servers
            .iter()
            .map(|server| server.capacity.pages.get())
            .sum();
        usize::try_from(sent).unwrap() - count
    })
}

#[test]
#[ignore = "slow without optimisation"]
fn few_gets_of_a_burst_leave_a_late_server() {
    let [with, without] =
        [None, Some(Rule::SecondTriesHaveABudget)].map(|rule| sent_twice(rule, (0..1, 200), 300));
    assert!((1..=30).contains(&with) && without > 30, "{with}, {without}");
}

#[test]
#[ignore = "slow without optimisation"]
fn no_get_is_sent_twice_while_all_servers_are_a_little_late() {
    let [with, without] =
        [None, Some(Rule::GetsWaitWhileMostAreLate)].map(|rule| sent_twice(rule, (0..3, 40), 30));
    assert!(with == 0 && without > 0, "{with}, {without}");
}
