//! Digests as small numbers, so that the mark phase of a garbage collection needs only some 40 bytes for each blob.

use hashbrown::HashTable;
use roadstead_oci::{Algorithm, Digest};

/// The number of a digest in one [`DigestIds`]. The top bit is the algorithm.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct DigestId(u32);

/// Set for SHA-512.
const LONG: u32 = 1 << 31;

/// A table of digests, each with a number.
#[derive(Default, derive_more::Debug)]
#[debug("DigestIds({:?})", self.count())]
pub struct DigestIds {
    short: HashPool<32>,
    long: HashPool<64>,
}

impl DigestIds {
    pub fn id(&mut self, digest: &Digest) -> DigestId {
        match digest.algorithm() {
            Algorithm::Sha256 => DigestId(self.short.id(parse_hex(digest.hex()))),
            Algorithm::Sha512 => DigestId(self.long.id(parse_hex(digest.hex())) | LONG),
        }
    }

    pub fn find(&self, digest: &Digest) -> Option<DigestId> {
        match digest.algorithm() {
            Algorithm::Sha256 => self.short.find(&parse_hex(digest.hex())).map(DigestId),
            Algorithm::Sha512 => {
                let found = self.long.find(&parse_hex(digest.hex()));
                found.map(|at| DigestId(at | LONG))
            }
        }
    }

    pub fn digest(&self, DigestId(id): DigestId) -> Digest {
        let at = (id & !LONG) as usize;
        let (algorithm, hash): (_, &[u8]) = if id & LONG == 0 {
            (Algorithm::Sha256, &self.short.hashes[at])
        } else {
            (Algorithm::Sha512, &self.long.hashes[at])
        };
        let hex: String = hash
            .iter()
            .flat_map(|byte| [byte >> 4, byte & 15])
            .filter_map(|digit| char::from_digit(u32::from(digit), 16))
            .collect();
        Digest::from_parts(algorithm, &hex).expect("as many digits as the algorithm has")
    }

    pub fn count(&self) -> usize {
        self.short.hashes.len() + self.long.hashes.len()
    }
}

/// The hashes of one length, each once.
#[derive(Default)]
struct HashPool<const N: usize> {
    hashes: Vec<[u8; N]>,
    index: HashTable<u32>,
}

impl<const N: usize> HashPool<N> {
    fn find(&self, hash: &[u8; N]) -> Option<u32> {
        let is_equal = |at: &u32| self.hashes[*at as usize] == *hash;
        self.index.find(first_bytes(hash), is_equal).copied()
    }

    fn id(&mut self, hash: [u8; N]) -> u32 {
        if let Some(at) = self.find(&hash) {
            return at;
        }
        let at = u32::try_from(self.hashes.len()).unwrap_or(LONG);
        assert!(
            at < LONG,
            "a store holds fewer than two thousand million digests"
        );
        self.hashes.push(hash);
        let hashes = &self.hashes;
        let rehash = |at: &u32| first_bytes(&hashes[*at as usize]);
        self.index.insert_unique(first_bytes(&hash), at, rehash);
        at
    }
}

/// The key for the hash table: the first eight bytes of the digest, which is a hash already.
fn first_bytes<const N: usize>(hash: &[u8; N]) -> u64 {
    hash.first_chunk()
        .map_or(0, |bytes| u64::from_le_bytes(*bytes))
}

fn parse_hex<const N: usize>(hex: &str) -> [u8; N] {
    let mut bytes = [0; N];
    let digit = |at: Option<&u8>| match at {
        Some(digit @ b'0'..=b'9') => digit - b'0',
        Some(letter) => letter.wrapping_sub(b'a' - 10),
        None => 0,
    };
    for (byte, pair) in bytes.iter_mut().zip(hex.as_bytes().chunks(2)) {
        *byte = digit(pair.first()) << 4 | digit(pair.get(1));
    }
    bytes
}

/// A set of digests, as one byte for each number of either algorithm.
#[derive(Debug, Default)]
pub struct DigestSet([Vec<bool>; 2]);

impl DigestSet {
    pub fn add(&mut self, DigestId(id): DigestId) {
        let (of, at) = (&mut self.0[usize::from(id >= LONG)], (id & !LONG) as usize);
        of.resize(of.len().max(at + 1), false);
        of[at] = true;
    }

    pub fn contains(&self, DigestId(id): DigestId) -> bool {
        self.0[usize::from(id >= LONG)].get((id & !LONG) as usize) == Some(&true)
    }

    pub fn count(&self) -> usize {
        self.0.iter().flatten().filter(|it| **it).count()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_digest_has_one_number_and_can_be_read_back() {
        let mut ids = DigestIds::default();
        let mut set = DigestSet::default();
        for algorithm in Algorithm::ALL {
            let digests: Vec<Digest> = (0_u32..2000)
                .map(|n| Digest::of(algorithm, &n.to_le_bytes()))
                .collect();
            let unknown = digests.iter().find(|digest| ids.find(digest).is_some());
            assert_eq!(unknown, None);
            let numbers: Vec<DigestId> = digests.iter().map(|digest| ids.id(digest)).collect();
            for (digest, id) in digests.iter().zip(numbers) {
                assert_eq!((ids.id(digest), ids.find(digest)), (id, Some(id)));
                assert_eq!(ids.digest(id), *digest);
                assert!(!set.contains(id));
                set.add(id);
                set.add(id);
                assert!(set.contains(id));
            }
        }
        assert_eq!((ids.count(), set.count()), (4000, 4000));
    }
}
