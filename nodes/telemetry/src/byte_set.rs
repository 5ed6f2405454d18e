//! Sets of ASCII characters. Each byte of each log line is looked up in one, so the look-up has no branch.

pub(crate) struct ByteSet([bool; 256]);

/// Characters that need no escape between quotes.
pub(crate) static UNESCAPED: ByteSet = ByteSet::printable_except(b"\"\\");

impl ByteSet {
    /// From the space to `~`.
    pub(crate) const fn printable_except(excluded: &[u8]) -> Self {
        Self([false; 256])
            .with_range(b' ', b'~')
            .set(excluded, false)
    }

    pub(crate) const fn alphanumeric_and(included: &[u8]) -> Self {
        Self([false; 256])
            .with_range(b'0', b'9')
            .with_range(b'A', b'Z')
            .with_range(b'a', b'z')
            .set(included, true)
    }

    const fn with_range(mut self, mut byte: u8, last: u8) -> Self {
        while byte <= last {
            self.0[byte as usize] = true;
            byte += 1;
        }
        self
    }

    const fn set(mut self, mut bytes: &[u8], is_member: bool) -> Self {
        while let [byte, rest @ ..] = bytes {
            self.0[*byte as usize] = is_member;
            bytes = rest;
        }
        self
    }

    pub(crate) fn contains_all(&self, bytes: &[u8]) -> bool {
        bytes
            .iter()
            .fold(true, |all, byte| all & self.0[usize::from(*byte)])
    }

    /// The number of members at the beginning: almost always all bytes.
    pub(crate) fn prefix(&self, bytes: &[u8]) -> usize {
        let blocks = bytes.as_chunks::<8>().0.iter();
        let whole = 8 * blocks.take_while(|block| self.contains_all(*block)).count();
        let rest = bytes[whole..].iter();
        whole + rest.take_while(|byte| self.0[usize::from(**byte)]).count()
    }
}
