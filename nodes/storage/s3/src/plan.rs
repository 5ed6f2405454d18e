//! Dividing several sources into the parts of one object.

use std::ops::Range;

/// The most parts of an object in S3.
pub(crate) const MOST_PARTS: u32 = 10_000;

/// The smallest part in S3, except for the last one.
pub(crate) const LEAST_PART: u64 = 5 << 20;

/// The largest copy, and the largest copied part.
pub(crate) const MOST_COPY: u64 = 5 << 30;

/// Bytes of a source.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Span {
    pub(crate) source: usize,
    pub(crate) range: Range<u64>,
}

/// The sources of a part, in order. The store copies a part with one span; this process joins several.
pub(crate) type PlannedPart = Vec<Span>;

/// Parts of equal size except for the last, since some stores refuse others. Larger than `size` where there would be too
/// many.
pub(crate) fn plan(lengths: &[u64], size: u64) -> Vec<PlannedPart> {
    let total: u64 = lengths.iter().sum();
    let size = size.max(total.div_ceil(MOST_PARTS.into())).max(1);
    let mut parts: Vec<PlannedPart> = Vec::new();
    let mut room = 0;
    for (source, &length) in lengths.iter().enumerate() {
        let mut at = 0;
        while at < length {
            if room == 0 {
                parts.push(Vec::new());
                room = size;
            }
            let end = length.min(at + room);
            if let Some(part) = parts.last_mut() {
                part.push(Span {
                    source,
                    range: at..end,
                });
            }
            room -= end - at;
            at = end;
        }
    }
    parts
}

/// A part size that lets the store copy most bytes: sources of equal length, as a gateway's chunks have, are divided evenly.
/// `most` limits copied parts, unless there would be too many; `size` is for parts that this process may have to join.
pub(crate) fn part_size(lengths: &[u64], most: u64, size: u64) -> u64 {
    let mut full = match lengths {
        [] => return size,
        [_only] => return most,
        [full @ .., _last] => full.to_vec(),
    };
    full.sort_unstable();

    let least = lengths.iter().sum::<u64>().div_ceil(MOST_PARTS.into());
    let even = divisor(full[full.len() / 2], least.max(LEAST_PART), most);
    even.filter(|even| joined_bytes(lengths, *even) <= joined_bytes(lengths, size))
        .unwrap_or(size)
}

/// The largest divisor of `length` between `least` and `most`, or else the smallest above both.
fn divisor(length: u64, least: u64, most: u64) -> Option<u64> {
    let counts = length.div_ceil(MOST_COPY).max(1)..=length / least;
    let sizes = counts
        .filter(|count| length.is_multiple_of(*count))
        .map(|count| length / count);

    let preferred = sizes.clone().find(|size| *size <= most);
    preferred.or_else(|| sizes.min().filter(|_| least > LEAST_PART))
}

/// The bytes that this process has to read and upload.
fn joined_bytes(lengths: &[u64], size: u64) -> u64 {
    let joined = plan(lengths, size)
        .into_iter()
        .filter(|part| part.len() > 1);
    joined
        .flatten()
        .map(|span| span.range.end - span.range.start)
        .sum()
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn a_part_across_two_sources_is_joined() {
        let span = |source, range| Span { source, range };
        assert_eq!(
            plan(&[10, 0, 25], 10),
            [
                vec![span(0, 0..10)],
                vec![span(2, 0..10)],
                vec![span(2, 10..20)],
                vec![span(2, 20..25)],
            ]
        );
        assert_eq!(
            plan(&[4, 9], 10),
            [vec![span(0, 0..4), span(1, 0..6)], vec![span(1, 6..9)]]
        );
        assert_eq!(plan(&[0, 0], 10), Vec::<PlannedPart>::new());
    }

    #[test]
    fn parts_end_where_equal_sources_do() {
        const MIB: u64 = 1 << 20;
        let of = |lengths: &[u64]| {
            let lengths: Vec<u64> = lengths.iter().map(|length| length * MIB).collect();
            part_size(&lengths, 32 * MIB, 10 * MIB) / MIB
        };
        assert_eq!(of(&[100]), 32, "as the store copies");
        assert_eq!(of(&[32, 32, 32, 7]), 32);
        assert_eq!(
            of(&[7, 90]),
            7,
            "the last is cut where the others would end"
        );
        assert_eq!(of(&[96, 96, 1]), 32);
        assert_eq!(of(&[34, 34]), 17);
        assert_eq!(of(&[3, 3, 3]), 10, "too small for a part");
        assert_eq!(of(&[32, 17, 32]), 10);
        assert_eq!(
            of(&[32, 32, 32, 32, 32, 32, 3, 29, 32, 32, 1]),
            32,
            "one chunk was resumed"
        );
        assert_eq!(of(&[]), 10);
        let odd = 37 * MIB + 1;
        assert_eq!(part_size(&[odd, odd], 32 * MIB, 10 * MIB), 10 * MIB);
    }

    #[test]
    fn the_store_copies_all_parts_of_a_very_large_layer() {
        const MIB: u64 = 1 << 20;
        const LAYER: u64 = 500_000_000_000;
        // The segments of one request, the joined chunks of a gateway, and chunks of a client.
        for length in [100_000 * MIB, 320_000 * MIB, 100_000_000, 64 * MIB] {
            let mut lengths = vec![length; usize::try_from(LAYER / length).unwrap()];
            lengths.push(LAYER % length);

            let parts = plan(&lengths, part_size(&lengths, 32 * MIB, 10 * MIB));
            assert!(parts.len() <= MOST_PARTS as usize, "{length}");
            assert!(parts.iter().all(|spans| spans.len() == 1), "{length}");
        }
    }

    proptest! {
        #[test]
        fn parts_are_the_concatenation(lengths in prop::collection::vec(0_u64..50, 0..8), size in 1_u64..40) {
            let parts = plan(&lengths, size);
            let bytes = |part: &PlannedPart| part.iter().map(|span| span.range.end - span.range.start).sum::<u64>();
            if let Some((last, others)) = parts.split_last() {
                prop_assert!(others.iter().all(|part| bytes(part) == size));
                prop_assert!((1..=size).contains(&bytes(last)));
            }
            let flat: Vec<(usize, u64)> = parts.iter().flatten()
                .flat_map(|span| span.range.clone().map(|at| (span.source, at))).collect();
            let expected: Vec<(usize, u64)> = lengths.iter().enumerate()
                .flat_map(|(source, length)| (0..*length).map(move |at| (source, at))).collect();
            prop_assert_eq!(flat, expected);
        }

        #[test]
        fn there_are_never_too_many(length in 0_u64..1 << 42) {
            prop_assert!(plan(&[length], 5 << 20).len() <= MOST_PARTS as usize);
        }
    }
}
