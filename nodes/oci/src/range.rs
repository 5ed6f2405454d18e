//! Byte ranges: `Content-Range` of an upload's chunk, and `Range` of a download (RFC 9110, section 14).

use std::ops::Range;
use std::str::FromStr;

/// The range of a chunk: `<first>-<last>`, both inclusive, without a unit (OCI distribution specification,
/// "Pushing a blob in chunks").
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ContentRange {
    pub first: u64,
    pub last: u64,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("the Content-Range of a chunk must be <first byte>-<last byte>")]
pub struct RangeError;

impl ContentRange {
    /// Bytes in the chunk, at least one.
    pub fn length(self) -> u64 {
        (self.last - self.first).saturating_add(1)
    }
}

impl FromStr for ContentRange {
    type Err = RangeError;

    /// Also accepts `bytes 0-9/*` and `bytes=0-9`, which some clients send.
    fn from_str(text: &str) -> Result<Self, RangeError> {
        let bare = text
            .strip_prefix("bytes")
            .map_or(text, |rest| rest.trim_start_matches([' ', '=']));
        let bare = bare.split_once('/').map_or(bare, |(range, _total)| range);
        let (first, last) = bare.split_once('-').ok_or(RangeError)?;
        let range = Self {
            first: number(first).ok_or(RangeError)?,
            last: number(last).ok_or(RangeError)?,
        };
        if range.first <= range.last {
            Ok(range)
        } else {
            Err(RangeError)
        }
    }
}

/// Digits only: `u64::from_str` would accept a plus sign.
fn number(text: &str) -> Option<u64> {
    let digits = !text.is_empty() && text.bytes().all(|b| b.is_ascii_digit());
    digits.then(|| text.parse().ok()).flatten()
}

/// Ranges in a request at most: podman sends 1,024.
const MOST_RANGES: usize = 4096;

/// The ranges of a `Range` header for content of a known length.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ByteRange {
    /// No range, another unit than bytes, or too many ranges: the response is the whole content.
    Whole,
    /// One satisfiable range, not empty.
    Part(Range<u64>),
    /// Several ranges, none empty, in the order of the request: clients rely on it.
    Parts(Vec<Range<u64>>),
    /// No satisfiable range: the response is 416.
    Unsatisfiable,
}

impl ByteRange {
    /// Parses a `Range` header for content of `length` bytes. Unsatisfiable ranges are left out. One malformed range makes
    /// all invalid, as in the CNCF registry. Too many ranges, and ranges that are longer together than the content, are
    /// ignored (RFC 9110, section 14.2).
    pub fn parse(header: &str, length: u64) -> Self {
        let Some(set) = header.trim().strip_prefix("bytes=") else {
            return Self::Whole;
        };
        let mut parts = Vec::new();
        let named = set.split(',').map(str::trim);
        for (nth, text) in named.filter(|text| !text.is_empty()).enumerate() {
            if nth >= MOST_RANGES {
                return Self::Whole;
            }
            let Some(range) = range(text, length) else {
                return Self::Unsatisfiable;
            };
            if !range.is_empty() {
                parts.push(range);
            }
        }
        let wanted = parts.iter().map(|part| part.end - part.start);
        let wanted = wanted.fold(0, u64::saturating_add);
        match parts.as_slice() {
            [] => Self::Unsatisfiable,
            [only] => Self::Part(only.clone()),
            _several if wanted > length => Self::Whole,
            _several => Self::Parts(parts),
        }
    }
}

/// One range, empty if the content has none of it. `None` if it is malformed.
fn range(text: &str, length: u64) -> Option<Range<u64>> {
    let (first, last) = text.split_once('-')?;
    match (number(first), number(last)) {
        (Some(first), Some(last)) if first <= last => {
            Some(first.min(length)..last.saturating_add(1).min(length))
        }
        (Some(first), None) if last.is_empty() => Some(first.min(length)..length),
        (None, Some(suffix)) if first.is_empty() => Some(length.saturating_sub(suffix)..length),
        _malformed => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn chunk_ranges_are_parsed() {
        assert_eq!("0-9".parse(), Ok(ContentRange { first: 0, last: 9 }));
        assert_eq!(
            "bytes 5-5/*".parse(),
            Ok(ContentRange { first: 5, last: 5 })
        );
        assert_eq!("3-7".parse::<ContentRange>().unwrap().length(), 5);
        for wrong in [
            "",
            "-",
            "0-",
            "-9",
            "9-0",
            "a-b",
            "0-9-",
            "+0-9",
            "0--9",
            "0-99999999999999999999",
            " 0-9",
            "0 - 9",
        ] {
            assert_eq!(wrong.parse::<ContentRange>(), Err(RangeError), "{wrong}");
        }
    }

    #[test]
    fn download_ranges_are_parsed() {
        let cases = [
            ("bytes=0-0", ByteRange::Part(0..1)),
            ("bytes=2-", ByteRange::Part(2..10)),
            ("bytes=-3", ByteRange::Part(7..10)),
            ("bytes=-30", ByteRange::Part(0..10)),
            ("bytes=5-99", ByteRange::Part(5..10)),
            ("bytes=10-", ByteRange::Unsatisfiable),
            ("bytes=-0", ByteRange::Unsatisfiable),
            ("bytes=0-1,3-4", ByteRange::Parts(vec![0..2, 3..5])),
            (
                "bytes=8-, 0-0 ,,-1",
                ByteRange::Parts(vec![8..10, 0..1, 9..10]),
            ),
            ("bytes=1-2,2-3", ByteRange::Parts(vec![1..3, 2..4])),
            ("bytes=3-4,10-12", ByteRange::Part(3..5)),
            ("bytes=10-,-0", ByteRange::Unsatisfiable),
            ("bytes=0-1,5-2", ByteRange::Unsatisfiable),
            ("bytes=0-1,x", ByteRange::Unsatisfiable),
            ("bytes=0-,0-", ByteRange::Whole),
            ("bytes=5-2", ByteRange::Unsatisfiable),
            ("bytes=x-y", ByteRange::Unsatisfiable),
            ("bytes=-", ByteRange::Unsatisfiable),
            ("chapters=1-2", ByteRange::Whole),
            ("bytes=99999999999999999999-", ByteRange::Unsatisfiable),
        ];
        for (header, expected) in cases {
            assert_eq!(ByteRange::parse(header, 10), expected, "{header}");
        }
        assert_eq!(ByteRange::parse("bytes=0-", 0), ByteRange::Unsatisfiable);
        let many = |number: usize| format!("bytes={}", vec!["0-0"; number].join(","));
        let parsed = ByteRange::parse(&many(MOST_RANGES), 1 << 20);
        assert!(matches!(parsed, ByteRange::Parts(parts) if parts.len() == MOST_RANGES));
        let too_many = ByteRange::parse(&many(MOST_RANGES + 1), 1 << 20);
        assert_eq!(too_many, ByteRange::Whole);
    }
}
