//! Ranks all servers for a key by rendezvous hashing, for cases where any of several servers may hold the
//! key.

use xxhash_rust::xxh3::xxh3_64;

use super::rendezvous::mix;

/// Ranks named servers for a key. Adding or removing a server does not change the relative order of the
/// others.
#[derive(Debug, Clone)]
pub struct Preference(Box<[u64]>);

impl Preference {
    /// Creates a ranking of the servers with these names.
    pub fn new<'n>(names: impl IntoIterator<Item = &'n str>) -> Self {
        Self(names.into_iter().map(|name| xxh3_64(name.as_bytes())).collect())
    }

    /// Each server's score for `key`, in list order. The server with the highest score is the key's owner
    /// under [`HashKind::Rendezvous`](crate::HashKind::Rendezvous).
    pub fn draws(&self, key: &[u8]) -> impl Iterator<Item = u64> {
        let key = xxh3_64(key);
        self.0.iter().map(move |seed| mix(key ^ seed))
    }
}

#[cfg(test)]
mod tests {
    use super::Preference;
    use crate::{HashKind, Placement, Server, Topology};

    #[test]
    fn the_first_choice_is_the_owner_by_rendezvous_and_choices_are_spread_evenly() {
        let names = ["n0", "n1", "n2"];
        let placement = Placement::new(&Topology::new(HashKind::Rendezvous, names.map(Server::new)))
            .expect("a good topology");
        let preference = Preference::new(names);
        let mut chosen = [[0; 3]; 2];
        for key in (0..3000).map(|number| format!("user:{number}")) {
            let mut ranks: Vec<(u64, usize)> = preference.draws(key.as_bytes()).zip(0..).collect();
            ranks.sort_unstable_by(|one, other| other.cmp(one));
            assert_eq!(ranks[0].1, placement.owner(key.as_bytes()), "{key}");
            (0..2).for_each(|choice| chosen[choice][ranks[choice].1] += 1);
        }
        for count in chosen.concat() {
            assert!((900..1100).contains(&count), "{chosen:?}");
        }
    }
}
