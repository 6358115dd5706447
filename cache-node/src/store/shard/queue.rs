//! FIFO queues of full segments. Each queue is a doubly linked list through the segment table, so that a
//! segment can be removed from the middle.

/// The sentinel frame number that means "no segment".
pub(super) const NONE: u32 = u32::MAX;

/// The neighbours of a segment in its queue.
#[derive(Debug, Clone, Copy)]
pub(super) struct Links {
    prev: u32,
    pub(super) next: u32,
}

impl Links {
    pub(super) const ALONE: Self = Self {
        prev: NONE,
        next: NONE,
    };
}

/// A table row that has the links needed to be in a FIFO queue.
pub(super) trait Linked {
    fn links(&mut self) -> &mut Links;
    /// Returns the number of the next younger row in the same queue.
    fn next(&self) -> u32;
}

/// A FIFO queue of segments, from oldest to youngest.
#[derive(Debug, Clone, Copy)]
pub(super) struct Fifo {
    oldest: u32,
    youngest: u32,
}

impl Fifo {
    pub(super) const EMPTY: Self = Self {
        oldest: NONE,
        youngest: NONE,
    };

    pub(super) fn oldest(&self) -> Option<u32> {
        (self.oldest != NONE).then_some(self.oldest)
    }

    /// Iterates over the queue's segments, oldest first.
    pub(super) fn iter<R: Linked>(self, rows: &[R]) -> impl Iterator<Item = u32> {
        let listed = |row: u32| (row != NONE).then_some(row);
        std::iter::successors(listed(self.oldest), move |&row| listed(rows[row as usize].next()))
    }

    pub(super) fn push(&mut self, rows: &mut [impl Linked], row: u32) {
        *rows[row as usize].links() = Links {
            prev: self.youngest,
            next: NONE,
        };
        match self.youngest {
            NONE => self.oldest = row,
            youngest => rows[youngest as usize].links().next = row,
        }
        self.youngest = row;
    }

    /// Removes a segment from this queue, at any position.
    pub(super) fn remove(&mut self, rows: &mut [impl Linked], row: u32) {
        let Links { prev, next } = std::mem::replace(rows[row as usize].links(), Links::ALONE);
        match prev {
            NONE => self.oldest = next,
            prev => rows[prev as usize].links().next = next,
        }
        match next {
            NONE => self.youngest = prev,
            next => rows[next as usize].links().prev = prev,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    impl Linked for Links {
        fn links(&mut self) -> &mut Links {
            self
        }

        fn next(&self) -> u32 {
            self.next
        }
    }

    #[test]
    fn segments_leave_oldest_first_or_from_anywhere() {
        let mut rows = [Links::ALONE; 5];
        let mut fifo = Fifo::EMPTY;
        for row in 0..5 {
            fifo.push(&mut rows, row);
        }
        for row in [2, 0, 4] {
            fifo.remove(&mut rows, row);
        }
        fifo.push(&mut rows, 0);
        let mut left = Vec::new();
        while let Some(row) = fifo.oldest() {
            fifo.remove(&mut rows, row);
            left.push(row);
        }
        assert_eq!(left, [1, 3, 0]);
    }
}
