//! The process of a real gateway, on a simulated machine.

use anyhow::Result;
use roadstead_config::Config;
use roadstead_http_server::Readiness;
use roadstead_server::gateway::assemble;
use roadstead_util::Supervisor;
use tokio_util::sync::CancellationToken;

use super::node::NodeMachine;
use super::port::Port;

pub(super) async fn run(
    machine: NodeMachine,
    config: Config,
    drain: CancellationToken,
) -> Result<()> {
    let settings = config.gateway.clone().unwrap_or_default();
    let name = machine.address.to_string();
    let readiness = Readiness::new(drain.clone(), None);
    let workers = Supervisor::until(&drain);
    let assembled = assemble(&machine, &config, &settings, name, readiness, &workers).await?;

    let port = Port {
        address: machine.address,
        service: assembled.gateway.service(),
        identity: None,
    };
    port.serve(&drain, settings.timeouts.drain).await;
    Ok(())
}
