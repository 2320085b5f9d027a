//! The event queue: sorted by time, then by order of insertion.

use std::cmp::Reverse;
use std::collections::BinaryHeap;

use chisme_proto::Instant;

/// Items sorted by their due time.
#[derive(Debug)]
pub(crate) struct Queue<T> {
    /// A min-heap of `(due time, serial number, index into slots)`. The items are stored separately
    /// to keep heap operations cheap.
    order: BinaryHeap<Reverse<(u64, u64, u32)>>,
    slots: Vec<Option<T>>,
    free: Vec<u32>,
    serial: u64,
}

impl<T> Default for Queue<T> {
    fn default() -> Self {
        Self { order: BinaryHeap::new(), slots: Vec::new(), free: Vec::new(), serial: 0 }
    }
}

impl<T> Queue<T> {
    pub(crate) fn push(&mut self, at: Instant, item: T) {
        let slot = self.free.pop().unwrap_or_else(|| {
            self.slots.push(None);
            u32::try_from(self.slots.len() - 1).expect("the slot count fits in a u32")
        });
        self.slots[slot as usize] = Some(item);
        self.serial += 1;
        self.order.push(Reverse((at.as_nanos(), self.serial, slot)));
    }

    /// Removes and returns the first item, if it is due at `end` or earlier.
    pub(crate) fn pop_until(&mut self, end: Instant) -> Option<(Instant, T)> {
        let &Reverse((at, _, slot)) = self.order.peek()?;
        if at > end.as_nanos() {
            return None;
        }
        self.order.pop();
        self.free.push(slot);
        let item = self.slots[slot as usize].take().expect("a queued slot is occupied");
        Some((Instant::from_nanos(at), item))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn earliest_item_first_then_insertion_order() {
        let at = Instant::from_nanos;
        let mut queue = Queue::default();
        for (moment, name) in [(5, "c"), (1, "a"), (5, "d"), (9, "e"), (1, "b")] {
            queue.push(at(moment), name);
        }
        let mut due = |end| queue.pop_until(at(end)).map(|(at, name)| (at.as_nanos(), name));
        assert_eq!(due(0), None);
        let all: Vec<_> = std::iter::from_fn(|| due(8)).collect();
        assert_eq!(all, [(1, "a"), (1, "b"), (5, "c"), (5, "d")]);
        assert_eq!(due(9), Some((9, "e")));
    }
}
