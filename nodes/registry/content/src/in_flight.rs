//! The requests in flight at this node, with the objects that they reference.

use std::collections::{BTreeSet, HashMap, HashSet, VecDeque};
use std::hash::{BuildHasher as _, RandomState};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use roadstead_metadata_client::{GcObject, SessionOrigin, Timestamp};
use roadstead_oci::Name;
use tokio::sync::Notify;

/// Layers of recent pushes that a node remembers. They take a megabyte, and cover ten minutes at a hundred layers a second.
const REMEMBERED_LAYERS: usize = 1 << 16;

/// Ended uploads that a node remembers. A quicker one needs no entry, since its link shows when it took place.
const REMEMBERED_UPLOADS: usize = 4096;
const QUICK_UPLOAD: Duration = Duration::from_secs(1);

#[derive(Debug, Clone, Default)]
pub struct InFlightRequests {
    state: Arc<InFlightState>,
}

#[derive(Debug, Default)]
struct InFlightState {
    requests: Mutex<RequestTable>,
    write_ended: Notify,
    hasher: RandomState,
}

#[derive(Debug)]
struct RequestTable {
    next_id: u64,
    by_id: HashMap<u64, RequestObjects>,
    /// The links that pushes have uploaded, mounted or looked up, the oldest first.
    layers: VecDeque<LayerUse>,
    /// `layers` has all links from this time on.
    layers_since: Timestamp,
    /// The uploads whose bytes are arriving, by the id of the request.
    running_uploads: HashMap<u64, UploadActivity>,
    ended_uploads: VecDeque<UploadActivity>,
}

impl Default for RequestTable {
    fn default() -> Self {
        Self {
            next_id: 0,
            by_id: HashMap::new(),
            layers: VecDeque::new(),
            layers_since: now(),
            running_uploads: HashMap::new(),
            ended_uploads: VecDeque::new(),
        }
    }
}

impl RequestTable {
    fn new_id(&mut self) -> u64 {
        let id = self.next_id;
        self.next_id += 1;
        id
    }

    fn remember_layer(&mut self, link_hash: u64) {
        if self.layers.len() == REMEMBERED_LAYERS
            && let Some(forgotten) = self.layers.pop_front()
        {
            self.layers_since = forgotten.at;
        }

        self.layers.push_back(LayerUse {
            link_hash,
            at: now(),
        });
    }
}

#[derive(Debug, Clone, Copy)]
struct LayerUse {
    link_hash: u64,
    at: Timestamp,
}

/// An upload that has sent bytes to this node.
#[derive(Debug, Clone)]
pub struct UploadActivity {
    pub repository: Name,
    /// When the client opened it, at whichever node.
    pub opened: Timestamp,
    /// The end of its last chunk at this node. `None` while the chunk arrives; `limits.bodyidle` ends a stalled chunk.
    pub ended: Option<Timestamp>,
}

#[derive(Debug)]
struct RequestObjects {
    objects: Arc<[GcObject]>,
    is_write: bool,
}

impl InFlightRequests {
    /// Registers a request until the returned guard is dropped. A write may write links to its objects.
    pub(crate) fn register(&self, objects: Arc<[GcObject]>, is_write: bool) -> InFlightGuard {
        let mut requests = self.lock();
        if is_write && let [link @ GcObject::Layer { .. }, _data] = &*objects {
            requests.remember_layer(self.state.hasher.hash_one(link));
        }

        let id = requests.new_id();
        let request = RequestObjects { objects, is_write };
        requests.by_id.insert(id, request);

        InFlightGuard {
            requests: self.clone(),
            id,
        }
    }

    /// Registers the arrival of a chunk until the returned guard is dropped.
    pub(crate) fn register_chunk(&self, upload: &SessionOrigin) -> ChunkGuard<'_> {
        let activity = UploadActivity {
            repository: upload.repository.clone(),
            opened: upload.opened,
            ended: None,
        };

        let mut requests = self.lock();
        let id = requests.new_id();
        requests.running_uploads.insert(id, activity);
        ChunkGuard { requests: self, id }
    }

    /// The uploads that are sending bytes to this node, and the latest slow ones that did.
    pub fn uploads(&self) -> Vec<UploadActivity> {
        let requests = self.lock();
        requests
            .running_uploads
            .values()
            .chain(&requests.ended_uploads)
            .cloned()
            .collect()
    }

    /// Whether a chunk is arriving, or a request may write a link.
    pub fn has_pushes(&self) -> bool {
        let requests = self.lock();
        !requests.running_uploads.is_empty()
            || requests.by_id.values().any(|request| request.is_write)
    }

    /// The time since which [`layer_times`](Self::layer_times) is complete.
    pub fn layers_known_since(&self) -> Timestamp {
        self.lock().layers_since
    }

    /// Tells when a push last uploaded, mounted or looked up a layer at this node.
    pub fn layer_times(&self) -> impl Fn(&GcObject) -> Option<Timestamp> {
        let layers = self.lock().layers.clone();
        let times: HashMap<_, _> = layers
            .into_iter()
            .map(|layer| (layer.link_hash, layer.at))
            .collect();

        move |link| times.get(&self.state.hasher.hash_one(link)).copied()
    }

    /// The objects of all requests that pass the filter.
    pub fn objects(&self, filter: impl Fn(&GcObject) -> bool) -> Vec<GcObject> {
        let requests = self.lock();
        let objects = requests
            .by_id
            .values()
            .flat_map(|request| request.objects.iter());
        let matching: BTreeSet<&GcObject> = objects.filter(|object| filter(object)).collect();
        matching.into_iter().cloned().collect()
    }

    /// Waits for the running writes that reference one of these objects. For a manifest, it waits for all pushes of
    /// manifests to its repository, since a push may move the tag that a client is deleting.
    pub(crate) async fn writes_ended(&self, objects: &HashSet<&GcObject>) {
        let repositories: HashSet<&Name> = objects
            .iter()
            .filter_map(|object| manifest_repository(object))
            .collect();
        let is_affected = |object: &GcObject| {
            objects.contains(object)
                || manifest_repository(object).is_some_and(|name| repositories.contains(name))
        };

        // Writes that begin later are not awaited.
        let mut awaited: Vec<u64> = {
            let requests = self.lock();
            let writes = requests
                .by_id
                .iter()
                .filter(|(_, request)| request.is_write);
            let affected = writes.filter(|(_, write)| write.objects.iter().any(is_affected));
            affected.map(|(id, _)| *id).collect()
        };

        loop {
            // Before the check, so that no notification is missed.
            let write_ended = self.state.write_ended.notified();

            {
                let requests = self.lock();
                awaited.retain(|id| requests.by_id.contains_key(id));
            }
            if awaited.is_empty() {
                return;
            }

            write_ended.await;
        }
    }

    fn lock(&self) -> MutexGuard<'_, RequestTable> {
        self.state.requests.lock()
    }
}

/// The repository whose tags may point to the object.
fn manifest_repository(object: &GcObject) -> Option<&Name> {
    match object {
        GcObject::Revision { repository, .. } => Some(repository),
        GcObject::Layer { .. } | GcObject::Data { .. } => None,
    }
}

fn now() -> Timestamp {
    roadstead_util::system_clock()().into()
}

/// Keeps an upload registered as running.
#[derive(Debug)]
pub(crate) struct ChunkGuard<'a> {
    requests: &'a InFlightRequests,
    id: u64,
}

impl Drop for ChunkGuard<'_> {
    fn drop(&mut self) {
        let now = now();
        let mut requests = self.requests.lock();
        let Some(mut upload) = requests.running_uploads.remove(&self.id) else {
            return;
        };

        let is_quick = now <= upload.opened.plus(QUICK_UPLOAD);
        if is_quick {
            return;
        }
        upload.ended = Some(now);

        // The entry of an earlier chunk says nothing more.
        requests
            .ended_uploads
            .retain(|other| other.opened != upload.opened || other.repository != upload.repository);

        if requests.ended_uploads.len() == REMEMBERED_UPLOADS {
            requests.ended_uploads.pop_front();
        }
        requests.ended_uploads.push_back(upload);
    }
}

/// Keeps a request registered.
#[derive(Debug)]
pub struct InFlightGuard {
    requests: InFlightRequests,
    id: u64,
}

impl InFlightGuard {
    pub(crate) fn replace_objects(&self, objects: Arc<[GcObject]>) {
        if let Some(request) = self.requests.lock().by_id.get_mut(&self.id) {
            request.objects = objects;
        }
    }
}

impl Drop for InFlightGuard {
    fn drop(&mut self) {
        let request = self.requests.lock().by_id.remove(&self.id);
        if request.is_some_and(|request| request.is_write) {
            self.requests.state.write_ended.notify_waiters();
        }
    }
}
