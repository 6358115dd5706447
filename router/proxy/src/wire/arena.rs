//! A generational arena. Each ID carries a generation, so a stale ID finds nothing instead of the slot's new
//! value.

use std::marker::PhantomData;

/// The ID of a value in an [`Arena`]. `T` keeps IDs of different kinds apart.
pub struct Id<T> {
    index: u32,
    generation: u32,
    of: PhantomData<fn() -> T>,
}

impl<T> Id<T> {
    /// The slot index, which is unique among live values.
    pub(crate) const fn index(self) -> u32 {
        self.index
    }

    /// A number that no other ID of this kind has.
    pub(crate) const fn bits(self) -> u64 {
        (self.generation as u64) << 32 | self.index as u64
    }
}

impl<T> Id<T> {
    /// An ID that refers to no value.
    pub(crate) const fn dangling() -> Self {
        Self {
            index: u32::MAX,
            generation: u32::MAX,
            of: PhantomData,
        }
    }
}

impl<T> Clone for Id<T> {
    fn clone(&self) -> Self {
        *self
    }
}
impl<T> Copy for Id<T> {}
impl<T> PartialEq for Id<T> {
    fn eq(&self, other: &Self) -> bool {
        self.index == other.index && self.generation == other.generation
    }
}
impl<T> Eq for Id<T> {}
impl<T> std::hash::Hash for Id<T> {
    fn hash<H: std::hash::Hasher>(&self, state: &mut H) {
        (self.index, self.generation).hash(state);
    }
}
impl<T> std::fmt::Debug for Id<T> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}.{}", self.index, self.generation)
    }
}

/// A growable table that reuses free slots. Values are addressed by `Id<N>`.
#[derive(Debug)]
pub(crate) struct Arena<T, N = T> {
    places: Vec<Place<T>>,
    free: Vec<u32>,
    names: PhantomData<fn() -> N>,
}

#[derive(Debug)]
struct Place<T> {
    generation: u32,
    value: Option<T>,
}

impl<T, N> Arena<T, N> {
    pub(crate) const fn new() -> Self {
        Self {
            places: Vec::new(),
            free: Vec::new(),
            names: PhantomData,
        }
    }

    /// Inserts the value that `make` builds from its future ID.
    pub(crate) fn insert_with(&mut self, make: impl FnOnce(Id<N>) -> T) -> Id<N> {
        let index = self.free.pop().unwrap_or_else(|| {
            self.places.push(Place {
                generation: 0,
                value: None,
            });
            u32::try_from(self.places.len() - 1).expect("fewer than four thousand million of anything")
        });
        let place = &mut self.places[index as usize];
        let id = Id {
            index,
            generation: place.generation,
            of: PhantomData,
        };
        place.value = Some(make(id));
        id
    }

    pub(crate) fn remove(&mut self, id: Id<N>) -> Option<T> {
        let place = self.places.get_mut(id.index as usize)?;
        if place.generation != id.generation {
            return None;
        }
        let value = place.value.take()?;
        place.generation = place.generation.wrapping_add(1);
        self.free.push(id.index);
        Some(value)
    }

    #[inline]
    pub(crate) fn get(&self, id: Id<N>) -> Option<&T> {
        let place = self.places.get(id.index as usize)?;
        (place.generation == id.generation)
            .then_some(place.value.as_ref())
            .flatten()
    }

    #[inline]
    pub(crate) fn get_mut(&mut self, id: Id<N>) -> Option<&mut T> {
        let place = self.places.get_mut(id.index as usize)?;
        if place.generation == id.generation {
            place.value.as_mut()
        } else {
            None
        }
    }

    /// The ID and value in slot `index`, if it is occupied.
    #[inline]
    pub(crate) fn at_mut(&mut self, index: u32) -> Option<(Id<N>, &mut T)> {
        let place = self.places.get_mut(index as usize)?;
        let id = Id {
            index,
            generation: place.generation,
            of: PhantomData,
        };
        Some((id, place.value.as_mut()?))
    }

    /// The ID of the value in slot `index`, if it is occupied.
    pub(crate) fn id_at(&self, index: u32) -> Option<Id<N>> {
        let place = self.places.get(index as usize)?;
        place.value.as_ref().map(|_| Id {
            index,
            generation: place.generation,
            of: PhantomData,
        })
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = (Id<N>, &T)> {
        self.places.iter().enumerate().filter_map(|(index, place)| {
            let index = u32::try_from(index).ok()?;
            place.value.as_ref().map(|value| {
                (
                    Id {
                        index,
                        generation: place.generation,
                        of: PhantomData,
                    },
                    value,
                )
            })
        })
    }

    pub(crate) fn len(&self) -> usize {
        self.places.len() - self.free.len()
    }
}

#[cfg(test)]
mod tests {
    use super::Arena;

    #[test]
    fn a_stale_id_finds_nothing_after_its_slot_is_reused() {
        let mut arena: Arena<&str> = Arena::new();
        let first = arena.insert_with(|_| "first");
        assert_eq!(arena.remove(first), Some("first"));
        let second = arena.insert_with(|_| "second");
        assert_eq!(first.index(), second.index());
        assert_eq!(arena.get(first), None);
        assert_eq!(arena.remove(first), None);
        assert_eq!(arena.get(second), Some(&"second"));
        assert_eq!(arena.len(), 1);
    }
}
