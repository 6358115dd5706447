//! Adds up what each event has cost, and finds out when the hit rate is back to normal. This module does no I/O.

use std::collections::{BTreeMap, VecDeque};

use miss_reason::Tick;
use service::history::MarkId;

use super::judge::Blame;

/// The most events whose prices can still grow.
const ACCOUNTS_MAX: usize = 128;
/// The usual share of misses comes from this many gets before an event, or from this many rounds.
const USUAL_GETS: f64 = 5000.0;
const USUAL_ROUNDS: usize = 30;
/// Whether an event is felt is decided for periods of at least this length and this many gets.
const PERIOD_SECONDS: u32 = 5;
const PERIOD_GETS: f64 = 100.0;
/// An event is felt while it adds this share to the other misses, and costs this share of the gets.
const FELT_OF_MISSES: f64 = 0.1;
const FELT_OF_GETS: f64 = 0.001;
/// The hit rate is normal after this many periods in a row in which the event is not felt.
const QUIET_PERIODS: u32 = 2;

/// The gets between two rounds, and the misses that events are blamed for.
#[derive(Debug, Default)]
pub(super) struct Round {
    pub gets: f64,
    pub misses: f64,
    pub blamed: Vec<(Blame, f64)>,
}

/// What an event has cost so far.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Bill {
    pub mark: MarkId,
    /// The hits that were lost since the last bill.
    pub more_hits: u64,
    /// How long ago the event was last felt, once it has ended. `None` inside if it never was felt.
    pub normal: Option<Option<Tick>>,
}

#[derive(Debug, Default)]
struct Period {
    began: Tick,
    gets: f64,
    misses: f64,
    lost: f64,
    last_lost: Tick,
}

#[derive(Debug, Default)]
struct Account {
    sure: f64,
    doubtful: f64,
    /// The usual misses that did not occur while the doubtful ones did.
    displaced: f64,
    usual_share: f64,
    billed: u64,
    period: Period,
    felt_until: Option<Tick>,
    quiet_periods: u32,
    /// The end is final. Lost items that are read later still add to the lost hits.
    has_ended: bool,
}

impl Account {
    fn hits_lost(&self) -> f64 {
        self.sure + (self.doubtful - self.displaced.max(0.0)).max(0.0)
    }

    const fn is_normal(&self) -> bool {
        self.quiet_periods >= QUIET_PERIODS
    }

    fn end_round(&mut self, round: &Round, lost: f64, now: Tick) {
        let period = &mut self.period;
        period.gets += round.gets;
        period.misses += round.misses;
        period.lost += lost;
        if lost > 0.0 {
            period.last_lost = now;
        }
        let is_felt =
            period.lost > (FELT_OF_MISSES * (period.misses - period.lost)).max(FELT_OF_GETS * period.gets);
        if period.began.plus(PERIOD_SECONDS) > now || period.gets < PERIOD_GETS {
            return;
        }
        match is_felt {
            true => {
                self.felt_until = Some(period.last_lost);
                self.quiet_periods = 0;
            }
            false => self.quiet_periods = self.quiet_periods.saturating_add(1),
        }
        *period = Period {
            began: now,
            ..Period::default()
        };
    }
}

#[derive(Debug, Default)]
pub(super) struct Prices {
    accounts: BTreeMap<MarkId, Account>,
    /// The gets and misses of the last rounds without a felt event, newest first.
    usual: VecDeque<(f64, f64)>,
}

impl Prices {
    /// Begins to count for an event, or for a repeat of it.
    pub(super) fn open(&mut self, mark: MarkId, now: Tick) {
        let mut gets = 0.0;
        let mut misses = 0.0;
        for round in &self.usual {
            if gets < USUAL_GETS {
                gets += round.0;
                misses += round.1;
            }
        }
        let account = self.accounts.entry(mark).or_default();
        account.usual_share = misses / f64::max(gets, 1.0);
        account.quiet_periods = 0;
        account.has_ended = false;
        account.period.began = now;
        if self.accounts.len() > ACCOUNTS_MAX {
            self.accounts.pop_first();
        }
    }

    /// Sets the share of misses from before an event, if the router has not seen them itself.
    pub(super) fn set_usual(&mut self, mark: MarkId, share: f64) {
        self.accounts.entry(mark).or_default().usual_share = share;
    }

    /// Whether the misses are back at their usual level after an event.
    pub(super) fn is_normal(&self, mark: MarkId) -> bool {
        self.accounts.get(&mark).is_some_and(Account::is_normal)
    }

    /// Adds a round to all accounts, and returns their bills. An event does not end while it `lasts`.
    pub(super) fn add(&mut self, round: &Round, now: Tick, lasts: impl Fn(MarkId) -> bool) -> Vec<Bill> {
        let mut blamed: BTreeMap<MarkId, (f64, f64)> = BTreeMap::new();
        for (blame, misses) in &round.blamed {
            match blame {
                Blame::Sure(mark) => blamed.entry(*mark).or_default().0 += misses,
                // Doubtful misses never end. Once they are as many as usual, they have other reasons.
                Blame::Doubtful(mark) if self.accounts.get(mark).is_none_or(Account::is_normal) => {}
                Blame::Doubtful(mark) => blamed.entry(*mark).or_default().1 += misses,
            }
        }
        let all_doubtful: f64 = blamed.values().map(|(_, doubtful)| doubtful).sum();
        let others = round.misses - all_doubtful - blamed.values().map(|(sure, _)| sure).sum::<f64>();
        if round.gets > 0.0 && round.misses - others <= FELT_OF_MISSES * others {
            self.usual.truncate(USUAL_ROUNDS - 1);
            self.usual.push_front((round.gets, others));
        }
        let bills = self.accounts.iter_mut().map(|(mark, account)| {
            let before = account.hits_lost();
            let (sure, doubtful) = blamed.get(mark).copied().unwrap_or_default();
            account.sure += sure;
            account.doubtful += doubtful;
            if doubtful > 0.0 {
                account.displaced += (account.usual_share * round.gets - others) * doubtful / all_doubtful;
            }
            if !account.has_ended {
                account.end_round(round, account.hits_lost() - before, now);
                account.has_ended = account.is_normal() && !lasts(*mark);
            }
            #[expect(
                clippy::cast_possible_truncation,
                clippy::cast_sign_loss,
                reason = "an estimate, not below 0"
            )]
            let more_hits = (account.hits_lost().round() as u64).saturating_sub(account.billed);
            account.billed += more_hits;
            Bill {
                mark: *mark,
                more_hits,
                normal: account.has_ended.then_some(account.felt_until),
            }
        });
        bills.collect()
    }
}

#[cfg(test)]
mod tests {
    use service::history::{History, Tone};

    use super::{Blame, MarkId, Prices, Round, Tick};

    /// Plays rounds of 10,000 gets with 1,000 misses, then an event, and then `rounds` with their misses and those that
    /// are blamed. Returns the hits lost, and after how many rounds the hit rate was normal.
    fn price(blame: fn(MarkId) -> Blame, rounds: &[(f64, f64)]) -> (u64, Option<u32>) {
        let mut prices = Prices::default();
        let mark = History::default().mark_with_cost(0, Tone::Warn, "", "");
        let round = |(misses, blamed)| Round {
            gets: 10_000.0,
            misses,
            blamed: vec![(blame(mark), blamed)],
        };
        prices.add(&round((1000.0, 0.0)), Tick(0), |_| false);
        prices.open(mark, Tick(0));
        let bills = (1..)
            .zip(rounds)
            .map(|(second, one)| prices.add(&round(*one), Tick(0).plus(second), |_| false)[0]);
        let bills = Vec::from_iter(bills);
        let normal = bills.last().unwrap().normal;
        let seconds = normal.map(|felt| felt.unwrap_or_default().0 / Tick::PER_SECOND);
        (bills.iter().map(|bill| bill.more_hits).sum(), seconds)
    }

    #[test]
    fn the_hit_rate_is_normal_once_reads_have_shown_it() {
        let mut rounds = vec![(3000.0, 2000.0); 5];
        assert_eq!(price(Blame::Sure, &rounds), (10_000, None));
        rounds.extend([(1010.0, 10.0); 10]);
        assert_eq!(price(Blame::Sure, &rounds), (10_100, Some(5)));
    }

    #[test]
    fn doubtful_misses_count_only_beyond_the_usual_ones() {
        // The lost server had half of the usual misses. They are now blamed on it too, and go on for ever.
        let mut rounds = vec![(3000.0, 2500.0); 5];
        rounds.extend([(1000.0, 500.0); 100]);
        assert_eq!(price(Blame::Doubtful, &rounds), (10_000, Some(5)));
    }

    #[test]
    fn an_event_that_has_ended_keeps_its_end() {
        let mut rounds = vec![(3000.0, 2000.0); 5];
        rounds.extend([(1000.0, 0.0); 10]);
        rounds.extend([(1500.0, 500.0); 5]);
        assert_eq!(price(Blame::Sure, &rounds), (12_500, Some(5)));
        rounds.extend([(1000.0, 0.0); 10]);
        assert_eq!(price(Blame::Sure, &rounds), (12_500, Some(5)));
    }
}
