//! Tries a Redis as the cache uses it, for `roadstead check --connect`.

use redis::cmd;
use roadstead_config::RedisServers;

use super::connect::{self, RedisConnection};
use super::reconnect;
use crate::options::RedisOptions;

/// Each command of [`keys`](super::keys), with the arguments after its key. The first shows that the key can be removed.
const COMMANDS: [(&str, &[&str]); 10] = [
    ("DEL", &[]),
    ("HMSET", &["a", "1"]),
    ("HSETNX", &["a", "1"]),
    ("HMGET", &["a"]),
    ("HDEL", &["a"]),
    ("SADD", &["a"]),
    ("SREM", &["a"]),
    ("SETNX", &["1"]),
    ("GET", &[]),
    ("DEL", &[]),
];

const READS: [&str; 2] = ["HMGET", "GET"];

/// A connection that changes no entry of the cache.
#[derive(derive_more::Debug)]
#[debug("RedisTrial")]
pub struct RedisTrial(RedisConnection);

impl RedisTrial {
    /// The servers, for messages.
    pub fn describe(servers: &RedisServers) -> String {
        connect::description(servers)
    }

    /// Connects, logs in, and checks the kind of the server.
    pub async fn connect(mut options: RedisOptions) -> Result<Self, String> {
        let connected = Box::pin(reconnect::connect_checked(&mut options)).await;
        connected.map(Self).map_err(|error| error.to_string())
    }

    /// Sends each command of the cache for the key `roadstead::check::<id>`, which is gone afterwards.
    pub async fn run(mut self, id: &str, may_write: bool) -> Result<(), String> {
        let key = format!("roadstead::check::{id}");
        for (name, arguments) in COMMANDS {
            if !may_write && !READS.contains(&name) {
                continue;
            }
            let mut command = cmd(name);
            command.arg(&key).arg(arguments);
            let answers = self.0.run(&[command]).await;
            let answer = answers.and_then(|all| redis::Value::Array(all).extract_error());
            if let Err(error) = answer {
                if may_write {
                    let _or_never_written = self.0.run(&[cmd("DEL").arg(&key).clone()]).await;
                }
                return Err(format!("{name}: {error}"));
            }
        }
        Ok(())
    }
}
