//! Turns sections of the configuration into clients and certificates, with errors that name the setting.
//!
//! The servers and `roadstead check --connect` share these functions, so that the check connects exactly as a server does.

pub mod acme;
pub mod bucket;
pub mod listeners;
pub mod metadata;
pub mod redis;
