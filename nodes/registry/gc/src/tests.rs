mod damage;
pub(crate) mod mark;
mod mirrored;
mod offline;
mod refusals;
mod removed_tags;
mod scale;
