//! ACME certificates, ordered from pebble, the test authority of Let's Encrypt.

mod alone;
mod cluster;
mod outage;
mod renewal;
mod secret;
mod server;
mod site;
mod suggestion;
