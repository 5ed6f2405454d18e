//! Work on many items at a time, with results and output in the order of the items.

use std::collections::VecDeque;
use std::sync::Arc;

use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use parking_lot::Mutex;
use tokio::sync::Semaphore;

/// Repositories or images that a command works on at a time. Each may hold a long listing, or large manifests.
pub const ITEMS_AT_ONCE: usize = 16;

/// Small requests at a time. It also limits all nested [`run_side_by_side`] together, which leaves the store to pulls.
pub const REQUESTS_AT_ONCE: usize = 64;

tokio::task_local! {
    /// Each call may run one work, so none waits for another. Further works need these permits of the outermost call.
    static SPARE: Arc<Semaphore>;
}

/// Runs up to `at_once` works at a time, and returns their results in order.
///
/// After a failure no further work begins, but those that have begun run to their end: they may be changing tags. The error is
/// that of the earliest item.
pub async fn run_side_by_side<T, E, F>(
    at_once: usize,
    works: impl Iterator<Item = F>,
) -> Result<Vec<T>, E>
where
    F: Future<Output = Result<T, E>>,
{
    let spare = spare_permits();
    let mut permits = Vec::new();

    let mut waiting = works.fuse().enumerate();
    let mut running = FuturesUnordered::new();
    let mut ended = Vec::new();
    let mut has_failed = false;
    loop {
        while !has_failed && running.len() < at_once {
            if running.len() > permits.len() {
                let Ok(permit) = spare.try_acquire() else {
                    break;
                };
                permits.push(permit);
            }
            let Some((number, work)) = waiting.next() else {
                break;
            };
            running.push(SPARE.scope(Arc::clone(&spare), numbered(number, Box::pin(work))));
        }
        permits.truncate(running.len().saturating_sub(1));

        let Some((number, result)) = running.next().await else {
            break;
        };
        has_failed |= result.is_err();
        ended.push((number, result));
    }

    ended.sort_unstable_by_key(|(number, _)| *number);
    ended.into_iter().map(|(_, result)| result).collect()
}

fn spare_permits() -> Arc<Semaphore> {
    let outer = SPARE.try_with(Arc::clone);
    outer.unwrap_or_else(|_outermost| Arc::new(Semaphore::new(REQUESTS_AT_ONCE - 1)))
}

async fn numbered<F: Future>(number: usize, work: F) -> (usize, F::Output) {
    (number, work.await)
}

/// Prints the lines of works that run side by side as if they ran in turn.
#[derive(derive_more::Debug)]
#[debug("OrderedOutput")]
pub struct OrderedOutput<'a, L> {
    print: &'a (dyn Fn(L) + Sync),
    sections: Mutex<Sections<L>>,
}

struct Sections<L> {
    /// The number of the first open section. Its lines are printed at once.
    first: usize,
    open: VecDeque<HeldLines<L>>,
}

struct HeldLines<L> {
    lines: Vec<L>,
    has_ended: bool,
}

/// The lines of one work. It ends when it is dropped.
#[derive(derive_more::Debug)]
#[debug("OutputSection({number})")]
pub struct OutputSection<'a, L> {
    output: &'a OrderedOutput<'a, L>,
    number: usize,
}

impl<'a, L> OrderedOutput<'a, L> {
    pub fn new(print: &'a (dyn Fn(L) + Sync)) -> Self {
        let sections = Sections {
            first: 0,
            open: VecDeque::new(),
        };
        Self {
            print,
            sections: Mutex::new(sections),
        }
    }

    /// Opens a section after all earlier ones.
    pub fn section(&self) -> OutputSection<'_, L> {
        let mut sections = self.sections.lock();
        let number = sections.first + sections.open.len();
        sections.open.push_back(HeldLines {
            lines: Vec::new(),
            has_ended: false,
        });
        OutputSection {
            output: self,
            number,
        }
    }
}

impl<L> OutputSection<'_, L> {
    pub fn print(&self, line: L) {
        let mut sections = self.output.sections.lock();
        match self.number - sections.first {
            0 => (self.output.print)(line),
            later => sections.open[later].lines.push(line),
        }
    }
}

impl<L> Drop for OutputSection<'_, L> {
    fn drop(&mut self) {
        let mut sections = self.output.sections.lock();
        let position = self.number - sections.first;
        sections.open[position].has_ended = true;

        while sections.open.pop_front_if(|held| held.has_ended).is_some() {
            sections.first += 1;
            if let Some(next) = sections.open.front_mut() {
                next.lines.drain(..).for_each(self.output.print);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::cell::{Cell, RefCell};
    use std::time::Duration;

    use tokio::time::sleep;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn results_and_lines_keep_the_order_of_the_items() {
        let printed = Mutex::new(Vec::new());
        let print = |line| printed.lock().push(line);
        let output = OrderedOutput::new(&print);

        let works = (0..40).map(|item| {
            let section = output.section();
            async move {
                section.print(2 * item);
                sleep(Duration::from_millis(item * 7 % 11)).await;
                section.print(2 * item + 1);
                Ok::<_, ()>(item)
            }
        });
        let results = run_side_by_side(ITEMS_AT_ONCE, works).await;

        assert_eq!(results, Ok(Vec::from_iter(0..40)));
        assert_eq!(*printed.lock(), Vec::from_iter(0..80));
    }

    #[tokio::test(start_paused = true)]
    async fn a_failure_begins_no_further_work_and_cuts_none_off() {
        let ended = &RefCell::new(Vec::new());
        let works = (0..10).map(|item| async move {
            sleep(Duration::from_millis(10 - item)).await;
            ended.borrow_mut().push(item);
            if item == 0 { Ok(()) } else { Err(item) }
        });

        assert_eq!(run_side_by_side(3, works).await, Err(1));
        assert_eq!(*ended.borrow(), [2, 1, 0]);
    }

    #[tokio::test(start_paused = true)]
    async fn nested_calls_share_one_limit() {
        let running = &Cell::new(0);
        let most = &Cell::new(0);
        let request = || async {
            running.update(|count| count + 1);
            most.update(|most| running.get().max(most));
            sleep(Duration::from_millis(20)).await;
            running.update(|count| count - 1);
            Ok::<_, ()>(())
        };

        let item = || run_side_by_side(REQUESTS_AT_ONCE, (0..100).map(|_| request()));
        let results = run_side_by_side(ITEMS_AT_ONCE, (0..20).map(|_| item())).await;

        assert_eq!(results.unwrap().concat().len(), 2000);
        assert_eq!(most.get(), REQUESTS_AT_ONCE);
    }
}
