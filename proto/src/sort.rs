//! A stable sort whose code all callers share.
//!
//! The standard library compiles about 6 KB for each type and comparison. This sort costs an allocation and an indirect
//! call for each comparison instead, so code that runs for each request or each chunk keeps the standard one.

use std::cmp::Ordering;

/// The stable sorts of a slice, with the results of the standard library's.
pub trait SharedSort<T> {
    /// As [`slice::sort_by`].
    fn shared_sort_by(&mut self, compare: impl FnMut(&T, &T) -> Ordering);

    /// As [`slice::sort_by_key`].
    fn shared_sort_by_key<K: Ord>(&mut self, mut key: impl FnMut(&T) -> K) {
        self.shared_sort_by(|one, other| key(one).cmp(&key(other)));
    }

    /// As [`slice::sort`].
    fn shared_sort(&mut self)
    where
        T: Ord,
    {
        self.shared_sort_by(T::cmp);
    }
}

impl<T> SharedSort<T> for [T] {
    fn shared_sort_by(&mut self, mut compare: impl FnMut(&T, &T) -> Ordering) {
        let sources = sorted_indexes(self.len(), &mut |one, other| compare(&self[one], &self[other]));
        permute(sources, &mut |one, other| self.swap(one, other));
    }
}

#[inline(never)]
fn sorted_indexes(length: usize, compare: &mut dyn FnMut(usize, usize) -> Ordering) -> Vec<usize> {
    let mut indexes: Vec<usize> = (0..length).collect();
    indexes.sort_by(|&one, &other| compare(one, other));
    indexes
}

/// Moves the item at `sources[index]` to `index`, one cycle of the permutation after the other.
#[inline(never)]
fn permute(mut sources: Vec<usize>, swap: &mut dyn FnMut(usize, usize)) {
    for start in 0..sources.len() {
        let mut index = start;
        loop {
            // An index that is its own source is done, so a cycle is followed only once.
            let source = std::mem::replace(&mut sources[index], index);
            if source == start {
                break;
            }
            swap(index, source);
            index = source;
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn the_order_is_that_of_the_standard_stable_sort(keys in prop::collection::vec(0u8..8, 0..200)) {
            let items: Vec<(usize, u8)> = keys.into_iter().enumerate().collect();
            let (mut expected, mut sorted) = (items.clone(), items.clone());

            expected.sort_by_key(|(_, key)| *key);
            sorted.shared_sort_by_key(|(_, key)| *key);
            prop_assert_eq!(&sorted, &expected);

            sorted.shared_sort();
            prop_assert_eq!(sorted, items);
        }
    }
}
