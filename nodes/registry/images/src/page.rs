//! A part of a sorted list.

#[derive(Debug, PartialEq, Eq)]
pub struct Page<T> {
    pub items: Vec<T>,
    pub more: bool,
}

impl<T> Default for Page<T> {
    fn default() -> Self {
        Self::cut(Vec::new(), 0)
    }
}

impl<T> Page<T> {
    /// Makes a page of `limit` items, out of up to `limit + 1`.
    pub fn cut(mut items: Vec<T>, limit: usize) -> Self {
        let more = items.len() > limit;
        items.truncate(limit);
        Self { items, more }
    }
}
