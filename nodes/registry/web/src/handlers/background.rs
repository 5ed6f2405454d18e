//! Forms, deletions and restorations, which go on without their visitor.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use parking_lot::Mutex;
use roadstead_api::Api;
use roadstead_content::RegistryError;
use roadstead_oci::Name;
use roadstead_util::{LogContext, Problems};
use tokio::sync::oneshot;
use tokio::time::{Instant, sleep, timeout};

/// Proxies and browsers give up on an answer after a minute or less. The work goes on without it.
pub(super) const ANSWER_WITHIN: Duration = Duration::from_secs(10);

/// A failure is shown this long, unless a restoration succeeds. This node does not learn of one at another node.
const SHOWN_FOR: Duration = Duration::from_hours(1);

const PROBLEM: &str = "restoration";

/// Runs the work in the request's task, and moves it to the background if the visitor leaves, as the browser does at the
/// second click of a double click.
pub(super) async fn even_without_visitor<T: Send + 'static>(
    api: Arc<Api>,
    work: BoxFuture<'static, T>,
) -> T {
    let mut guard = UnfinishedWork {
        api,
        context: LogContext::current(),
        work: None,
    };
    let result = guard.work.insert(work).await;
    guard.work = None;
    result
}

struct UnfinishedWork<T: Send + 'static> {
    api: Arc<Api>,
    context: LogContext,
    work: Option<BoxFuture<'static, T>>,
}

impl<T: Send + 'static> Drop for UnfinishedWork<T> {
    fn drop(&mut self) {
        if let Some(work) = self.work.take()
            && let Ok(runtime) = tokio::runtime::Handle::try_current()
            && !std::thread::panicking()
        {
            let context = std::mem::replace(&mut self.context, LogContext::none());
            let background = self.api.registry.content.backend.background();
            background.spawn_on(context.around(work), &runtime);
        }
    }
}

/// Returns the result of the work, or `None` if it is still running. A result that no visitor receives goes to `on_late`.
pub(super) async fn in_background<T: Send + 'static>(
    api: &Api,
    work: impl Future<Output = T> + Send + 'static,
    on_late: impl FnOnce(T) + Send + 'static,
) -> Result<Option<T>, RegistryError> {
    let (sender, mut receiver) = oneshot::channel();
    let work = async move {
        if let Err(unanswered) = sender.send(work.await) {
            on_late(unanswered);
        }
    };

    // The context gives the lines of the audit log their user.
    let background = api.registry.content.backend.background();
    background.spawn(LogContext::current().around(work));

    match timeout(ANSWER_WITHIN, &mut receiver).await {
        Ok(Ok(result)) => Ok(Some(result)),
        Ok(Err(_stopping)) => Err(RegistryError::Busy("the registry is stopping")),
        Err(_elapsed) => {
            // The result may have arrived just now.
            receiver.close();
            Ok(receiver.try_recv().ok())
        }
    }
}

/// The restorations that failed after their visitor was answered. Status and the repository's pages show them.
#[derive(Debug)]
pub(super) struct FailedRestorations {
    problems: Problems,
    by_repository: Mutex<BTreeMap<Name, Failure>>,
}

#[derive(Debug)]
struct Failure {
    reason: String,
    at: Instant,
}

impl FailedRestorations {
    pub(super) fn new(problems: Problems) -> Self {
        Self {
            problems,
            by_repository: Mutex::default(),
        }
    }

    pub(super) fn add(self: &Arc<Self>, name: &Name, reason: String) {
        tracing::warn!(repository = %name, reason, "a restoration in the web UI did not finish; repeat it");
        let failure = Failure {
            reason,
            at: Instant::now(),
        };
        self.change(|failures| drop(failures.insert(name.clone(), failure)));

        let this = Arc::downgrade(self);
        tokio::spawn(async move {
            sleep(SHOWN_FOR).await;
            if let Some(this) = this.upgrade() {
                this.change(|failures| failures.retain(|_, it| it.at.elapsed() < SHOWN_FOR));
            }
        });
    }

    pub(super) fn remove(&self, name: &Name) {
        self.change(|failures| drop(failures.remove(name)));
    }

    pub(super) fn reason(&self, name: &Name) -> Option<String> {
        Some(self.by_repository.lock().get(name)?.reason.clone())
    }

    fn change(&self, edit: impl FnOnce(&mut BTreeMap<Name, Failure>)) {
        let mut failures = self.by_repository.lock();
        edit(&mut failures);

        let sentence = failures.keys().next().map(|name| {
            format!(
                "A restoration in the web UI did not finish in {name}, so tags or images are still missing. The log has the reason. \
                 Press Undo under History, or run `roadstead restore {name} --deletions --since DURATION`"
            )
        });
        self.problems
            .set(PROBLEM, failures.len(), sentence.unwrap_or_default());
    }
}
