mod damage;
pub(crate) mod mark;
mod mirrored;
mod pull_times;
mod refusals;
mod removed_tags;
mod scale;
