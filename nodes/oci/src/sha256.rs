//! SHA-256 with the assembly of AWS-LC, and with the saved state of the crate `sha2`.
//!
//! On processors without SHA instructions, such as Intel's servers before 2021, `sha2` has less than half of this rate, and
//! limits each push. The safe interface of AWS-LC cannot save a state.

use sha2::digest::array::Array;
use sha2::digest::block_buffer::EagerBuffer;
use sha2::digest::consts::U64;

/// FIPS 180-4, section 5.3.3.
const INITIAL: [u32; 8] = [
    0x6a09_e667,
    0xbb67_ae85,
    0x3c6e_f372,
    0xa54f_f53a,
    0x510e_527f,
    0x9b05_688c,
    0x1f83_d9ab,
    0x5be0_cd19,
];

#[derive(Debug, Clone)]
pub struct Sha256 {
    words: [u32; 8],
    /// The number of blocks that `words` includes.
    blocks: u64,
    rest: EagerBuffer<U64>,
}

impl Sha256 {
    pub(crate) fn new() -> Self {
        Self {
            words: INITIAL,
            blocks: 0,
            rest: EagerBuffer::default(),
        }
    }

    pub(crate) fn update(&mut self, bytes: &[u8]) {
        self.rest.digest_blocks(bytes, |blocks| {
            self.blocks = self.blocks.wrapping_add(blocks.len() as u64);
            compress(&mut self.words, blocks);
        });
    }

    pub(crate) fn finalize(mut self) -> Vec<u8> {
        let bits = self.blocks << 9 | (self.rest.get_pos() as u64) << 3;
        self.rest
            .len64_padding_be(bits, |block| compress(&mut self.words, &[*block]));
        self.words.map(u32::to_be_bytes).concat()
    }

    pub(crate) fn serialize(&self) -> Vec<u8> {
        let (words, blocks) = (self.words.map(u32::to_le_bytes), self.blocks.to_le_bytes());
        [words.as_flattened(), &blocks, &self.rest.serialize()].concat()
    }

    pub(crate) fn deserialize(saved: &[u8]) -> Option<Self> {
        let (words, saved) = saved.split_first_chunk::<32>()?;
        let (blocks, rest) = saved.split_first_chunk()?;
        Some(Self {
            words: std::array::from_fn(|at| u32::from_le_bytes(words.as_chunks().0[at])),
            blocks: u64::from_le_bytes(*blocks),
            rest: EagerBuffer::deserialize(rest.try_into().ok()?).ok()?,
        })
    }
}

#[expect(unsafe_code, reason = "only the C interface works on a given state")]
fn compress(words: &mut [u32; 8], blocks: &[Array<u8, U64>]) {
    if blocks.is_empty() {
        return;
    }
    aws_lc_sys::init();
    let bytes = Array::slice_as_flattened(blocks);
    // SAFETY: it changes eight words, and reads this number of blocks of 64 bytes, at least one, at any alignment. It
    // keeps no pointer.
    unsafe { aws_lc_sys::SHA256_TransformBlocks(words.as_mut_ptr(), bytes.as_ptr(), blocks.len()) };
}

#[cfg(test)]
mod tests {
    use proptest::collection::vec;
    use proptest::prelude::*;
    use sha2::Digest as _;
    use sha2::digest::common::hazmat::SerializableState as _;

    use super::Sha256;

    proptest! {
        #[test]
        fn hashes_and_saved_states_are_those_of_sha2(pieces in vec(vec(any::<u8>(), 0..400), 0..6)) {
            let (mut own, mut other) = (Sha256::new(), sha2::Sha256::new());
            for piece in &pieces {
                own.update(piece);
                other.update(piece);
                prop_assert_eq!(own.serialize(), other.serialize().to_vec());
                own = Sha256::deserialize(&other.serialize()).unwrap();
            }
            prop_assert_eq!(own.finalize(), other.finalize().to_vec());
        }
    }
}
