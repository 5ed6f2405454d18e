//! A value that is replaced while the process runs, and the values that are computed from it.
//!
//! Readers ask each time, so one replacement reaches all of them at once, and none has to be told.

use std::sync::Arc;

use parking_lot::RwLock;

/// Clones share the value.
#[derive(Debug, Default)]
pub struct Live<T>(Arc<RwLock<Arc<T>>>);

impl<T> Clone for Live<T> {
    fn clone(&self) -> Self {
        Self(Arc::clone(&self.0))
    }
}

impl<T> Live<T> {
    pub fn new(value: impl Into<Arc<T>>) -> Self {
        Self(Arc::new(RwLock::new(value.into())))
    }

    /// The present value. Keep it for one decision, so that a replacement cannot divide that.
    pub fn get(&self) -> Arc<T> {
        Arc::clone(&self.0.read())
    }

    pub fn replace(&self, value: T) {
        *self.0.write() = Arc::new(value);
    }

    /// A value that `compute` makes now, and again at the first use after each replacement.
    pub fn derive<D>(&self, compute: impl Fn(&T) -> D + Send + Sync + 'static) -> Derived<T, D> {
        let source = self.get();
        let value = Arc::new(compute(&source));
        Derived {
            live: self.clone(),
            compute: Box::new(compute),
            last: RwLock::new(Computed { source, value }),
        }
    }
}

/// See [`Live::derive`].
#[derive(derive_more::Debug)]
#[debug("Derived")]
pub struct Derived<T, D> {
    live: Live<T>,
    compute: Box<dyn Fn(&T) -> D + Send + Sync>,
    last: RwLock<Computed<T, D>>,
}

struct Computed<T, D> {
    source: Arc<T>,
    value: Arc<D>,
}

impl<T, D> Derived<T, D> {
    pub fn get(&self) -> Arc<D> {
        {
            let last = self.last.read();
            if Arc::ptr_eq(&last.source, &self.live.0.read()) {
                return Arc::clone(&last.value);
            }
        }

        let mut last = self.last.write();
        let source = self.live.get();
        if !Arc::ptr_eq(&last.source, &source) {
            let value = Arc::new((self.compute)(&source));
            *last = Computed { source, value };
        }
        Arc::clone(&last.value)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_derived_value_is_computed_once_for_each_replacement() {
        let live = Live::<u32>::new(1);
        let doubled = live.derive(|number| number * 2);
        let first = doubled.get();
        assert!(Arc::ptr_eq(&first, &doubled.get()));

        live.replace(5);
        assert_eq!((*first, *doubled.get()), (2, 10));
    }
}
