//! What a client may expect of a tag, given the requests of all clients and their answers. The simulation and the process
//! cases judge reads by this model. It calls no code of the program.
//!
//! A change takes effect at an unknown moment between its request and its answer. After an error it may still do so, or never:
//! a delayed request can arrive after later ones were acknowledged.
//!
//! Each user chooses its own types: `T` names a tag, and `I` an image.

mod attempts;
#[cfg(test)]
mod tests;
mod time;

pub use attempts::{Attempt, Attempts, Change, Outcome};
pub use time::{Periods, Span, Time};
