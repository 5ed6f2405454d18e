//! Boxes a large future without a copy.

use std::pin::Pin;

/// As `Box::pin(make())`, which copies all kilobytes of the future from the stack, since a failed allocation has to drop
/// it there. For the futures of small requests, whose copy takes 500 instructions.
#[inline]
pub fn pin_in_place<F: Future>(make: impl FnOnce() -> F) -> Pin<Box<F>> {
    Box::into_pin(Box::write(Box::new_uninit(), make()))
}
