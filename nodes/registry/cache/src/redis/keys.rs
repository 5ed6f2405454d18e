//! The keys of the CNCF registry, and their values.
//!
//! ```text
//! blobs::<digest>                         hash: digest, size, mediatype
//! repository::<name>::blobs               set of digests
//! repository::<name>::blobs::<digest>     hash: mediatype
//! roadstead::mark                         only ours: identifies the Redis server
//! ```
//! Redis may evict any of them: an incomplete entry counts as missing. There is no transaction, since the keys may lie
//! on three nodes of a cluster.

use std::borrow::Cow;

use redis::{Cmd, FromRedisValue as _, ToRedisArgs, Value, cmd};

use crate::content::{CacheKey, CachedDescriptor};

/// No key of the CNCF registry begins like this.
const MARK: &str = "roadstead::mark";

/// The fields that describe a blob.
const DESCRIPTION: &[&str] = &["digest", "size", "mediatype"];

fn command(name: &str, key: String, arguments: impl ToRedisArgs) -> Cmd {
    let mut command = cmd(name);
    command.arg(key).arg(arguments);
    command
}

/// Sets a mark if there is none, and reads the present one.
pub(crate) fn mark(proposed: &str) -> Vec<Cmd> {
    vec![Cmd::set_nx(MARK, proposed), Cmd::get(MARK)]
}

pub(crate) fn parse_mark(values: &[Value]) -> Option<String> {
    let found = values.last()?;
    Option::<String>::from_redis_value_ref(found).ok()?
}

fn blob(key: &CacheKey) -> String {
    format!("blobs::{}", key.digest)
}

fn members(key: &CacheKey) -> String {
    format!("repository::{}::blobs", key.name)
}

fn member(key: &CacheKey) -> String {
    format!("repository::{}::blobs::{}", key.name, key.digest)
}

pub(crate) fn lookup(key: &CacheKey) -> Vec<Cmd> {
    vec![command("HMGET", blob(key), DESCRIPTION)]
}

/// Parses the response to [`lookup`].
pub(crate) fn parse(key: &CacheKey, values: &[Value]) -> Option<CachedDescriptor> {
    let texts = Vec::<Option<String>>::from_redis_value_ref(values.first()?).ok()?;
    let [digest, size, media_type] = <[_; 3]>::try_from(texts).ok()?;
    if digest? != key.digest.to_string() {
        return None;
    }
    let mut descriptor = CachedDescriptor::of_blob(size?.parse().ok()?);
    if let Some(media_type) = media_type.filter(|it| !it.is_empty()) {
        descriptor.media_type = Cow::Owned(media_type);
    }
    Some(descriptor)
}

/// In the order of the CNCF registry.
pub(crate) fn insert(key: &CacheKey, descriptor: &CachedDescriptor) -> Vec<Cmd> {
    let media_type = ("mediatype", &*descriptor.media_type);
    let (digest, size) = (key.digest.as_str(), descriptor.size);
    vec![
        command("HMSET", blob(key), ("digest", digest, "size", size)),
        command("HSETNX", blob(key), media_type),
        command("SADD", members(key), digest),
        command("HMSET", member(key), media_type),
    ]
}

pub(crate) fn remove(key: &CacheKey) -> Vec<Cmd> {
    vec![
        command("SREM", members(key), key.digest.as_str()),
        Cmd::del(member(key)),
        command("HDEL", blob(key), DESCRIPTION),
    ]
}

#[cfg(test)]
mod tests {
    use roadstead_oci::{Algorithm, Digest};

    use super::*;

    fn key() -> CacheKey {
        let name = "team/app".parse().expect("a name");
        CacheKey::blob(&name, &Digest::of(Algorithm::CANONICAL, b"a blob"))
    }

    fn words(command: &Cmd) -> Vec<String> {
        command
            .args_iter()
            .map(|word| match word {
                redis::Arg::Simple(word) => String::from_utf8(word.to_vec()).expect("text"),
                _ => panic!("a cursor"),
            })
            .collect()
    }

    fn texts(texts: &[Option<&str>]) -> Value {
        let value = |text: Option<&str>| match text {
            Some(text) => Value::BulkString(text.as_bytes().to_vec()),
            None => Value::Nil,
        };
        Value::Array(texts.iter().copied().map(value).collect())
    }

    fn read(describes: &[Option<&str>]) -> Option<CachedDescriptor> {
        parse(&key(), &[texts(describes)])
    }

    #[test]
    fn the_keys_are_those_of_the_cncf_registry() {
        let digest = key().digest.to_string();
        let commands = insert(&key(), &CachedDescriptor::of_blob(6));
        let blob = format!("blobs::{digest}");
        let own = format!("repository::team/app::blobs::{digest}");
        let octets = "application/octet-stream";
        let expected: [&[&str]; 4] = [
            &["HMSET", &blob, "digest", &digest, "size", "6"],
            &["HSETNX", &blob, "mediatype", octets],
            &["SADD", "repository::team/app::blobs", &digest],
            &["HMSET", &own, "mediatype", octets],
        ];
        for (command, expected) in commands.iter().zip(expected) {
            assert_eq!(words(command), expected);
        }
    }

    #[test]
    fn only_a_complete_entry_counts() {
        let digest = key().digest.to_string();
        let (of, octets) = (Some(digest.as_str()), Some("application/octet-stream"));
        let six = CachedDescriptor::of_blob(6);
        assert_eq!(read(&[of, Some("6"), octets]), Some(six));
        for describes in [
            [None, Some("6"), octets],
            [of, None, octets],
            [of, Some("-6"), octets],
            [of, Some(""), octets],
            [Some("sha256:other"), Some("6"), octets],
        ] {
            assert_eq!(read(&describes), None, "{describes:?}");
        }
    }

    #[test]
    fn invalid_values_count_as_missing() {
        assert_eq!(parse(&key(), &[]), None);
        assert_eq!(
            parse(&key(), &[Value::Okay, Value::Nil, Value::Int(3)]),
            None
        );
        assert_eq!(read(&[]), None);
    }
}
