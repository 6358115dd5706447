//! Reads and changes an item wherever it is: in memory, or on flash.
//!
//! Each decision is made under the lock of the key's shard, where the item cannot move between the two. A command
//! that needs a record which has not been read yet ends with [`Failure::OnFlash`], and has changed nothing.

use flash::Place;

use super::Context;
use crate::fetches::{Fetched, Fetches};
use crate::store::{Change, Item, Lookup, Read, StoreError, Updated};

/// Maximum number of times that one command copies its item from flash into memory. Other clients' writes may
/// evict the item again before the command runs.
const RESTORES_MAX: usize = 8;

/// Why a command did not complete: the store returned an error, or the item must first be read from flash.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Failure {
    Store(StoreError),
    /// The command must be executed again when its item has been read from flash.
    OnFlash,
}

/// The callback with which [`Context::update_with`] chooses the change to an item. It is called at most once.
pub(super) type Decide<'d, 'c, R> = &'d mut dyn FnMut(Option<Item<'_>>) -> (Change<'c>, Option<R>);

impl Context<'_> {
    /// Like `Store::get`. An item that cannot be read is a miss, and stays on flash.
    #[inline]
    pub(crate) fn read<R>(
        &self,
        key: Lookup<'_>,
        read: Read,
        visit: impl FnOnce(Option<Item<'_>>) -> R,
    ) -> Result<R, Failure> {
        match self.fetches {
            None => Ok(self.store().get(key, self.at, read, visit)),
            Some(fetches) => self.read_both(fetches, key, read, visit),
        }
    }

    #[inline(never)]
    fn read_both<R>(
        &self,
        fetches: &Fetches,
        key: Lookup<'_>,
        read: Read,
        visit: impl FnOnce(Option<Item<'_>>) -> R,
    ) -> Result<R, Failure> {
        let store = self.store();
        let (place, visit) = match store.get_or_find(key, self.at, read, visit) {
            Ok(result) => return Ok(result),
            Err(on_flash) => on_flash,
        };
        match fetches.get(key, place) {
            Fetched::NotYet => Err(Failure::OnFlash),
            Fetched::Unreadable => Ok(visit(None)),
            Fetched::Record(record) => {
                let result = visit(store.view_of(record, self.at));
                store.note_read(key, place, record, self.at, read);
                Ok(result)
            }
        }
    }

    /// Adds the key's item to the next round of flash reads, if it is only on flash.
    pub(crate) fn fetch_ahead(&self, key: &[u8]) {
        let key = self.store().lookup(key);
        let found = self.store().get_or_find(key, self.at, Read::Peek, |_item| ());
        if let (Some(fetches), Err((place, _visit))) = (self.fetches, found) {
            fetches.want(key, place);
        }
    }

    /// Like `Store::update`. An item that cannot be read is removed: the client will be told that it is not there.
    #[inline]
    pub(super) fn update<'c, R>(
        &self,
        key: Lookup<'_>,
        read: Read,
        incoming: &'c [u8],
        decide: impl FnOnce(Option<Item<'_>>) -> (Change<'c>, R),
    ) -> Result<Updated<R>, Failure> {
        if self.fetches.is_none() {
            return self
                .store()
                .update(key, self.at, read, incoming, decide)
                .map_err(Failure::Store);
        }
        self.update_with(key, decide, |decide| {
            self.store().update(key, self.at, read, incoming, decide)
        })
    }

    /// Updates an item in memory or on flash, like [`Self::update`]. The caller supplies `run`, which calls
    /// the store's update method with the given callback.
    #[inline(never)]
    pub(super) fn update_with<'c, R>(
        &self,
        key: Lookup<'_>,
        decide: impl FnOnce(Option<Item<'_>>) -> (Change<'c>, R),
        run: impl Fn(Decide<'_, 'c, R>) -> Result<Updated<Option<R>>, StoreError>,
    ) -> Result<Updated<R>, Failure> {
        let store = self.store();
        let mut decide = Some(decide);
        let mut restores = 0;
        loop {
            let mut met: Option<(Place, Fetched<'_>)> = None;
            let Updated { result, cas } = run(&mut |item| {
                let place = item.is_none().then(|| store.find_on_flash(key.key)).flatten();
                met = place
                    .zip(self.fetches)
                    .map(|(place, fetches)| (place, fetches.get(key, place)));
                match met {
                    Some((_place, Fetched::Unreadable)) => (Change::Delete, None),
                    Some((_place, Fetched::Record(_))) if restores >= RESTORES_MAX => (Change::Delete, None),
                    Some(_on_flash) => (Change::Keep, None),
                    None => decide.take().map_or((Change::Keep, None), |decide| {
                        let (change, result) = decide(item);
                        (change, Some(result))
                    }),
                }
            })
            .map_err(Failure::Store)?;
            match (result, met) {
                (Some(result), _) => return Ok(Updated { result, cas }),
                (None, Some((_place, Fetched::NotYet))) => return Err(Failure::OnFlash),
                (None, Some((place, Fetched::Record(record)))) => {
                    store.restore(key, place, record, self.at, Read::Peek)
                }
                (None, _removed) => {}
            }
            restores += 1;
        }
    }
}
