//! The processes that still call a member with the previous secret: it may be removed only when there are none.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use roadstead_proto::metadata::v1::SecretStatus;
use tokio::net::TcpStream;
use tokio::time::Instant;
use tokio_rustls::server::TlsStream;
use tonic::service::Interceptor;
use tonic::transport::server::Connected;
use tonic::{Request, Status};

use super::ClusterIdentity;
use super::pinned_key::public_key;
use super::secret_keys::SecretKeys;

/// Each node and gateway calls the leader several times within this period, also across an election.
pub const CALLS_REMEMBERED_FOR: Duration = Duration::from_secs(10);

/// tonic exports this type only with its own TLS.
type ConnectInfo = <TlsStream<TcpStream> as Connected>::ConnectInfo;

/// Observes all calls of a member, and adds itself to their extensions. Cheap to clone.
#[derive(Debug, Clone)]
pub struct SecretUse {
    /// None with the operator's certificates.
    keys: Option<Arc<SecretKeys>>,
    last_calls: Arc<Mutex<BTreeMap<IpAddr, Instant>>>,
}

impl SecretUse {
    pub fn of(identity: &ClusterIdentity) -> Self {
        Self {
            keys: identity.keys.clone(),
            last_calls: Arc::default(),
        }
    }

    /// The secrets of the member that has received this request.
    pub fn status<T>(request: &Request<T>) -> Option<SecretStatus> {
        let this = request.extensions().get::<Self>()?;
        let keys = this.keys.as_ref()?;
        let mut last_calls = this.last_calls.lock();
        last_calls.retain(|_, at| at.elapsed() < CALLS_REMEMBERED_FOR);
        Some(SecretStatus {
            id: keys.current.id.clone(),
            has_previous: keys.previous.is_some(),
            previous_callers: last_calls.keys().map(ToString::to_string).collect(),
        })
    }

    /// The caller's address, if it has presented the previous key. A caller with both presents the current one.
    fn previous_caller(&self, request: &Request<()>) -> Option<IpAddr> {
        let previous = self.keys.as_ref()?.previous.as_ref()?;
        let connection: &ConnectInfo = request.extensions().get()?;
        let presented = public_key(connection.peer_certs()?.first()?)?;
        let caller = connection.get_ref().remote_addr()?.ip().to_canonical();
        (presented == previous.public).then_some(caller)
    }
}

impl Interceptor for SecretUse {
    fn call(&mut self, mut request: Request<()>) -> Result<Request<()>, Status> {
        if let Some(caller) = self.previous_caller(&request) {
            let mut last_calls = self.last_calls.lock();
            last_calls.retain(|_, at| at.elapsed() < CALLS_REMEMBERED_FOR);
            last_calls.insert(caller, Instant::now());
        }
        request.extensions_mut().insert(self.clone());
        Ok(request)
    }
}
