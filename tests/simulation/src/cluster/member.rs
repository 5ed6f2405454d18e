//! The process of a real member, and the connections to it.

use std::io::{self, ErrorKind};
use std::sync::Arc;
use std::time::Duration;

use anyhow::Result;
use futures::future::BoxFuture;
use http::{Request, Response};
use http_body_util::{BodyExt as _, Full};
use roadstead_metadata_client::transport::{
    ClusterIdentity, Connect, InvalidAddress, MemberConnection, Transport,
};
use roadstead_metadata_server::{MemberEnvironment, MemberList, MemberOptions, Server};
use roadstead_seeded::chance;
use roadstead_seeded::disk::Disk;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;
use tonic::body::Body;
use tonic::service::Routes;
use tower::{BoxError, ServiceExt as _};

use crate::counts::{count_answer, count_request};
use crate::settings::{CLUSTER_SECRET, member_address};
use crate::world::network::{self, Incoming, Route};
use crate::world::{Address, host, trace};

/// As on a real connection: the interval of pings, and the time for an answer to one.
const PING: Duration = Duration::from_secs(2);

pub(super) async fn run(id: u16, members: u16, disk: Disk, drain: CancellationToken) -> Result<()> {
    let options = MemberOptions {
        id: Some(id.into()),
        dir: "simulated".into(),
        list: MemberList {
            own: member_address(id),
            all: (1..=members).map(member_address).collect(),
            may_found: None,
        },
        identity: ClusterIdentity::from_secrets(CLUSTER_SECRET.as_bytes(), None)?,
        clock: roadstead_util::system_clock(),
        import: None,
    };
    let environment = MemberEnvironment {
        disk: disk.open(),
        write_delay: Arc::new(|| chance::millis(0..4)),
        connector: Arc::new(Connector(Address::Member(id))),
        boot_clock: host::boot_clock(),
    };
    let server = Server::build_in(options, environment).await?;

    let routes = server.routes().prepare();
    let mut port = network::listen(Address::Member(id));
    tokio::spawn(async move {
        while let Some(incoming) = port.recv().await {
            tokio::spawn(answer(routes.clone(), incoming));
        }
    });
    Ok(server.run_without_listener(drain).await?)
}

async fn answer(
    routes: Routes,
    Incoming {
        request, mut reply, ..
    }: Incoming,
) {
    let method = request.uri().path().rsplit('.').next().unwrap_or_default();
    let counted = format!("members: {method}");
    count_request(&counted, request.body().len());
    trace::mix(method);

    let answering = async {
        let Ok(response) = routes.oneshot(request.map(Full::new)).await;
        let (head, body) = response.into_parts();
        let body = body.map_frame(|frame| {
            count_answer(&counted, frame.data_ref().map_or(0, bytes::Bytes::len));
            frame
        });
        let body = body.collect().await.map_err(io::Error::other)?;
        Ok(Response::from_parts(head, body))
    };

    // A member does not always learn that its caller has given up.
    tokio::select! {
        answer = answering => reply.send(answer),
        () = reply.abandoned(), if chance::one_in(2) => {}
    }
}

/// Connects this host to members.
#[derive(Debug)]
pub(crate) struct Connector(pub(crate) Address);

impl Connect for Connector {
    fn connect(&self, addr: &str) -> Result<MemberConnection, InvalidAddress> {
        let id = (1..u16::MAX).find(|id| member_address(*id) == addr);
        Ok(MemberConnection::over(Arc::new(Route {
            from: self.0,
            to: Address::Member(id.expect("the address of a member")),
        })))
    }
}

impl Transport for Route {
    fn send(&self, request: Request<Body>) -> BoxFuture<'static, Result<Response<Body>, BoxError>> {
        let route = *self;
        Box::pin(async move {
            let (head, body) = request.into_parts();
            let request = Request::from_parts(head, body.collect().await?.to_bytes());

            let answer = tokio::select! {
                answer = network::request(route, request) => answer,
                () = until_ping_fails(route) => Err(ErrorKind::TimedOut.into()),
            };
            match answer {
                Ok(response) => Ok(response.map(Body::new)),
                Err(error) => Err(tonic::Status::unavailable(error.to_string()).into()),
            }
        })
    }
}

async fn until_ping_fails(route: Route) {
    let mut was_alive = true;
    loop {
        sleep(PING).await;
        if !was_alive && !route.is_alive() {
            return;
        }
        was_alive = route.is_alive();
    }
}
