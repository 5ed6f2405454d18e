//! The keys of the CNCF registry, and their values.
//!
//! ```text
//! blobs::<digest>                         hash: digest, size, mediatype
//! repository::<name>::blobs               set of digests
//! repository::<name>::blobs::<digest>     hash: mediatype; roadstead (only ours): the generation in hexadecimal
//! roadstead::mark                         only ours: identifies the Redis server
//! ```
//! Redis may evict any of them: an incomplete entry counts as missing. There is no transaction, since the keys may lie
//! on three nodes of a cluster.

use std::borrow::Cow;

use redis::{Cmd, FromRedisValue as _, ToRedisArgs, Value, cmd};

use crate::content::{CacheKey, CachedDescriptor};

/// Our field. The CNCF registry reads fields by name, and ignores it.
const GENERATION: &str = "roadstead";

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
    vec![
        command("SISMEMBER", members(key), key.digest.as_str()),
        command("HMGET", blob(key), DESCRIPTION),
        command("HMGET", member(key), ("mediatype", GENERATION)),
    ]
}

/// Parses the response to [`lookup`]: the descriptor, and the generation in which the entry proves that the blob
/// exists.
pub(crate) fn parse(key: &CacheKey, values: &[Value]) -> Option<(CachedDescriptor, Option<u64>)> {
    let [is_member, describes, proves] = values else {
        return None;
    };
    let texts = |value: &Value| Vec::<Option<String>>::from_redis_value_ref(value).ok();
    let [digest, size, media_type] = <[_; 3]>::try_from(texts(describes)?).ok()?;
    if digest? != key.digest.to_string() {
        return None;
    }
    let size: u64 = size?.parse().ok()?;
    let [own_type, generation] = <[_; 2]>::try_from(texts(proves)?).ok()?;
    let is_member = bool::from_redis_value_ref(is_member).ok()?;
    // Complete only with the repository's own media type, as for the CNCF registry.
    let generation = generation.filter(|_| is_member && own_type.is_some());
    let generation = generation.and_then(|generation| u64::from_str_radix(&generation, 16).ok());
    let media_type = own_type
        .or(media_type)
        .filter(|media_type| !media_type.is_empty())
        .unwrap_or_else(|| "application/octet-stream".to_owned());
    let descriptor = CachedDescriptor {
        size,
        media_type: Cow::Owned(media_type),
    };
    Some((descriptor, generation))
}

/// In the order of the CNCF registry. Without a generation, the entry is the same as one of that registry.
pub(crate) fn insert(
    key: &CacheKey,
    descriptor: &CachedDescriptor,
    generation: Option<u64>,
) -> Vec<Cmd> {
    let media_type = ("mediatype", &*descriptor.media_type);
    let (digest, size) = (key.digest.as_str(), descriptor.size);
    // An empty one replaces an earlier generation.
    let generation = generation.map_or_else(String::new, |it| format!("{it:016x}"));
    vec![
        command("HMSET", blob(key), ("digest", digest, "size", size)),
        command("HSETNX", blob(key), media_type),
        command("SADD", members(key), digest),
        command("HMSET", member(key), (media_type, GENERATION, generation)),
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

    fn read(
        member: i64,
        describes: &[Option<&str>],
        proves: &[Option<&str>],
    ) -> Option<(CachedDescriptor, Option<u64>)> {
        parse(
            &key(),
            &[Value::Int(member), texts(describes), texts(proves)],
        )
    }

    #[test]
    fn the_keys_are_those_of_the_cncf_registry() {
        let digest = key().digest.to_string();
        let commands = insert(&key(), &CachedDescriptor::of_blob(6), Some(10));
        let blob = format!("blobs::{digest}");
        let own = format!("repository::team/app::blobs::{digest}");
        let octets = "application/octet-stream";
        let expected: [&[&str]; 4] = [
            &["HMSET", &blob, "digest", &digest, "size", "6"],
            &["HSETNX", &blob, "mediatype", octets],
            &["SADD", "repository::team/app::blobs", &digest],
            &[
                "HMSET",
                &own,
                "mediatype",
                octets,
                "roadstead",
                "000000000000000a",
            ],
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
        let whole = read(1, &[of, Some("6"), octets], &[octets, Some("a")]);
        assert_eq!(whole, Some((six.clone(), Some(10))));
        // An entry of the CNCF registry, or an incomplete one: size and type without a proof.
        for (member, proves) in [
            (1, [octets, None]),
            (1, [None, Some("a")]),
            (1, [octets, Some("")]),
            (1, [octets, Some("not hexadecimal")]),
            (0, [octets, Some("a")]),
        ] {
            let described = read(member, &[of, Some("6"), octets], &proves);
            assert_eq!(described, Some((six.clone(), None)), "{member} {proves:?}");
        }
        for describes in [
            [None, Some("6"), octets],
            [of, None, octets],
            [of, Some("-6"), octets],
            [of, Some(""), octets],
            [Some("sha256:other"), Some("6"), octets],
        ] {
            assert_eq!(
                read(1, &describes, &[octets, Some("a")]),
                None,
                "{describes:?}"
            );
        }
    }

    #[test]
    fn invalid_values_count_as_missing() {
        assert_eq!(parse(&key(), &[]), None);
        assert_eq!(
            parse(&key(), &[Value::Okay, Value::Nil, Value::Int(3)]),
            None
        );
        assert_eq!(read(1, &[], &[]), None);
    }
}
