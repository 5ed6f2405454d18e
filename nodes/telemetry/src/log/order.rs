//! The order of a line's fields. The lines of requests repeat the same names, so each thread remembers a few orders.

use std::cell::RefCell;
use std::collections::{BTreeMap, VecDeque};
use std::rc::Rc;
use std::sync::Arc;

use super::fields::RecordedFields;
use super::text::Template;

/// More than the kinds of lines that pulls and pushes write.
const REMEMBERED: usize = 16;

thread_local! {
    static RECENT: RefCell<VecDeque<Rc<FieldOrder>>> = const { RefCell::new(VecDeque::new()) };
}

pub(super) struct FieldOrder {
    own: Arc<[(String, String)]>,
    recorded: Vec<&'static str>,
    /// Each name as it is written, with the index of its last value. The process's fields come before the recorded ones.
    pub(super) sorted: Vec<(String, usize)>,
    pub(super) template: Template,
}

impl FieldOrder {
    /// `written` gives a name as it is written, and must be the same for the same `own`.
    pub(super) fn of(
        own: &Arc<[(String, String)]>,
        fields: &RecordedFields,
        written: impl Fn(&str) -> String,
    ) -> Rc<Self> {
        let fits = |order: &&Rc<Self>| {
            let mut names = fields.names().zip(&order.recorded);
            Arc::ptr_eq(&order.own, own)
                && order.recorded.len() == fields.names().len()
                && names.all(|(one, other)| std::ptr::eq(one, *other))
        };
        if let Ok(Some(order)) = RECENT.try_with(|it| it.borrow().iter().find(fits).cloned()) {
            return order;
        }
        let recorded: Vec<_> = fields.names().collect();
        let names = own.iter().map(|it| written(&it.0));
        let names = names.chain(recorded.iter().map(|it| written(it)));
        let sorted = Vec::from_iter(names.zip(0..).collect::<BTreeMap<_, _>>());
        let order = Rc::new(Self {
            template: Template::new(own, &sorted),
            own: Arc::clone(own),
            recorded,
            sorted,
        });
        let _at_exit = RECENT.try_with(|recent| {
            recent.borrow_mut().truncate(REMEMBERED - 1);
            recent.borrow_mut().push_front(Rc::clone(&order));
        });
        order
    }
}
