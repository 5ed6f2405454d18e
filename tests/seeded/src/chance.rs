//! All randomness of a simulation follows from one seed: that of the tests, of openraft, tokio and hash maps.
//!
//! Tokio and hash maps read random bytes from the operating system once per thread. So each simulation has its own
//! thread, and the bytes are seeded there too.

use std::cell::Cell;
use std::convert::Infallible;
use std::fs::File;
use std::io::Read as _;
use std::ops::Range;
use std::time::Duration;

use rand_core::{Rng as _, TryRng};

thread_local! {
    static STATE: Cell<Option<u64>> = const { Cell::new(None) };
}

/// Seeds this thread.
pub fn begin(seed: u64) {
    STATE.set(Some(seed ^ 0x5EED_5EED_5EED_5EED));
    for _ in 0..4 {
        next();
    }
    fastrand::seed(seed);
}

pub fn is_seeded() -> bool {
    STATE.get().is_some()
}

/// The next random number (splitmix64).
pub fn next() -> u64 {
    let state = STATE
        .get()
        .expect("a simulation")
        .wrapping_add(0x9E37_79B9_7F4A_7C15);
    STATE.set(Some(state));
    let mut z = state;
    z = (z ^ (z >> 30)).wrapping_mul(0xBF58_476D_1CE4_E5B9);
    z = (z ^ (z >> 27)).wrapping_mul(0x94D0_49BB_1331_11EB);
    z ^ (z >> 31)
}

pub fn within(range: Range<u64>) -> u64 {
    range.start + next() % (range.end - range.start)
}

pub fn one_in(n: u64) -> bool {
    next().is_multiple_of(n)
}

pub fn percent(n: u64) -> bool {
    next() % 100 < n
}

pub fn millis(range: Range<u64>) -> Duration {
    Duration::from_millis(within(range))
}

pub fn pick<T: Clone>(of: &[T]) -> Option<T> {
    (!of.is_empty()).then(|| of[usize::try_from(within(0..of.len() as u64)).unwrap_or(0)].clone())
}

pub fn bytes<const N: usize>() -> [u8; N] {
    let mut bytes = [0; N];
    Seeded.fill_bytes(&mut bytes);
    bytes
}

/// The random number generator for openraft. Outside of a simulation it reads from the operating system.
#[derive(Debug)]
pub struct Seeded;

impl TryRng for Seeded {
    type Error = Infallible;

    fn try_next_u32(&mut self) -> Result<u32, Infallible> {
        Ok(u32::from_le_bytes(bytes()))
    }

    fn try_next_u64(&mut self) -> Result<u64, Infallible> {
        Ok(u64::from_le_bytes(bytes()))
    }

    fn try_fill_bytes(&mut self, bytes: &mut [u8]) -> Result<(), Infallible> {
        if is_seeded() {
            for piece in bytes.chunks_mut(8) {
                piece.copy_from_slice(&next().to_le_bytes()[..piece.len()]);
            }
        } else {
            let read = File::open("/dev/urandom").and_then(|mut file| file.read_exact(bytes));
            read.expect("randomness");
        }
        Ok(())
    }
}

/// Replaces the C library's function: the program's own symbol is linked first.
#[expect(
    unsafe_code,
    reason = "a symbol of the C library; the caller passes the buffer's length"
)]
#[unsafe(no_mangle)]
extern "C" fn getrandom(buffer: *mut u8, length: usize, _flags: u32) -> isize {
    if length > 0 {
        // SAFETY: callers of getrandom(2) pass a writable buffer of this length.
        let bytes = unsafe { std::slice::from_raw_parts_mut(buffer, length) };
        Seeded.fill_bytes(bytes);
    }
    isize::try_from(length).unwrap_or(isize::MAX)
}
