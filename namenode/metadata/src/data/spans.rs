//! Which layer has the extents of a file at each offset.
//!
//! All extents are in layer 0, unless the file has a backlog. No extent of the file crosses the edge of a span.

use cairn_proto::store::{Inode, Span};

/// The start and the end of a range of a file.
pub(crate) type Range = (u64, u64);

/// Returns the spans of a file.
pub(crate) fn of(inode: &Inode) -> &[Span] {
    inode.backlog.as_ref().map_or(&[], |backlog| &backlog.spans)
}

/// Returns the layer at an offset, and where its span ends.
fn at(spans: &[Span], offset: u64) -> (u64, u64) {
    let (before, after) = spans.split_at(spans.partition_point(|span| span.start <= offset));
    (before.last().map_or(0, |span| span.layer), after.first().map_or(u64::MAX, |span| span.start))
}

/// Returns the layer of a file at an offset.
pub(crate) fn layer_at(inode: &Inode, offset: u64) -> u64 {
    at(of(inode), offset).0
}

/// Returns the layer at the start of a range, and the part of the range that is in the same span.
pub(crate) fn first(spans: &[Span], (start, end): Range) -> Option<(u64, Range)> {
    let (layer, until) = at(spans, start);
    (start < end).then_some((layer, (start, until.min(end))))
}

/// Lists the parts of a range, each with its layer.
pub(crate) fn parts(spans: &[Span], (start, end): Range) -> impl Iterator<Item = (u64, Range)> {
    std::iter::successors(first(spans, (start, end)), move |(_, (_, until))| first(spans, (*until, end)))
}

/// Returns the ranges in which the extents of a layer are stale.
pub(crate) fn gaps(spans: &[Span], layer: u64) -> Vec<Range> {
    let (mut gaps, mut from) = (Vec::new(), 0);
    for (_, (start, end)) in parts(spans, (0, u64::MAX)).filter(|(own, _)| *own == layer) {
        gaps.push((std::mem::replace(&mut from, end), start));
    }
    gaps.push((from, u64::MAX));
    gaps
}

/// Gives a range to a layer.
pub(crate) fn assign(spans: &mut Vec<Span>, (start, end): Range, layer: u64) {
    let rest = (end < u64::MAX).then(|| Span { start: end, layer: at(spans, end).0 });
    let from = spans.partition_point(|span| span.start < start);
    let to = spans.partition_point(|span| span.start <= end);
    spans.splice(from..to, [Span { start, layer }].into_iter().chain(rest));
    let mut before = 0;
    spans.retain(|span| std::mem::replace(&mut before, span.layer) != span.layer);
}

#[cfg(test)]
mod tests {
    use super::*;

    const END: u64 = u64::MAX;

    #[test]
    fn a_range_hides_the_layers_that_were_there() {
        let mut spans = Vec::new();
        assign(&mut spans, (50, END), 1);
        assign(&mut spans, (10, 20), 2);
        assign(&mut spans, (40, 60), 3);
        let expected = [(0, (5, 10)), (2, (10, 20)), (0, (20, 40)), (3, (40, 60)), (1, (60, 70))];
        assert_eq!(Vec::from_iter(parts(&spans, (5, 70))), expected);
        assert_eq!(gaps(&spans, 0), [(0, 0), (10, 20), (40, END)]);
        assert_eq!(gaps(&spans, 4), [(0, END)]);
        assign(&mut spans, (10, END), 0);
        assert_eq!(spans, []);
    }
}
