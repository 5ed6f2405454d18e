//! Each new variant needs a format version and frozen bytes. `tests/golden/variants-N.txt` lists the variants of format
//! N in the order of their numbers.
//!
//! Postcard encodes a variant as its number. An earlier release takes an unknown number for damage, unless the version
//! byte says that the bytes are newer.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use roadstead_oci::Algorithm;
use serde::de::value::Error;
use serde::de::{DeserializeOwned, Deserializer, Error as _, Visitor};
use serde::forward_to_deserialize_any;

use super::super::*;
use crate::access_tokens::{AccessTokenCommand, AccessTokenOutcome};
use crate::certificates::{CertificateCommand, CertificateOutcome};
use crate::cluster::{ClusterOutcome, SecretId};
use crate::collection::{CollectOutcome, GcObject};
use crate::invalidation::{InvalidationCommand, InvalidationOutcome};
use crate::session::Session;
use crate::test_log::{hex, outcome_line};
use crate::time::Timestamp;

/// The first format with a list of variants. Earlier variants have any version up to this one.
const FIRST: u8 = 5;

/// A deserializer that reports the variants of an enum as its error.
struct Names;

impl<'de> Deserializer<'de> for Names {
    type Error = Error;

    fn deserialize_any<V: Visitor<'de>>(self, _visitor: V) -> Result<V::Value, Error> {
        Err(Error::custom("no enum"))
    }

    fn deserialize_enum<V: Visitor<'de>>(
        self,
        _name: &'static str,
        variants: &'static [&'static str],
        _visitor: V,
    ) -> Result<V::Value, Error> {
        Err(Error::custom(variants.join(" ")))
    }

    forward_to_deserialize_any! {
        bool i8 i16 i32 i64 i128 u8 u16 u32 u64 u128 f32 f64 char str string bytes byte_buf option unit unit_struct
        newtype_struct seq tuple tuple_struct map struct identifier ignored_any
    }
}

fn names<T: DeserializeOwned>() -> Vec<String> {
    let named = T::deserialize(Names).err().map(|names| names.to_string());
    let named = named.unwrap_or_default();
    named.split(' ').map(str::to_owned).collect()
}

type Variants = BTreeMap<&'static str, Vec<String>>;

fn now() -> Variants {
    BTreeMap::from([
        ("AccessTokenCommand", names::<AccessTokenCommand>()),
        ("AccessTokenOutcome", names::<AccessTokenOutcome>()),
        ("Algorithm", names::<Algorithm>()),
        ("CertificateCommand", names::<CertificateCommand>()),
        ("CertificateOutcome", names::<CertificateOutcome>()),
        ("ClusterCommand", names::<ClusterCommand>()),
        ("ClusterOutcome", names::<ClusterOutcome>()),
        ("CollectCommand", names::<CollectCommand>()),
        ("CollectOutcome", names::<CollectOutcome>()),
        ("Command", names::<Command>()),
        ("InvalidationCommand", names::<InvalidationCommand>()),
        ("InvalidationOutcome", names::<InvalidationOutcome>()),
        ("Outcome", names::<Outcome>()),
        ("SecretId", names::<SecretId>()),
        ("Session", names::<Session>()),
        ("Standing", names::<SessionStatus>()),
        ("Unit", names::<GcObject>()),
    ])
}

fn golden() -> Vec<(String, String)> {
    let directory = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/golden");
    let files = std::fs::read_dir(directory).unwrap();
    let named = |path: &Path| path.file_stem().unwrap().to_string_lossy().into_owned();
    files
        .map(|file| file.unwrap().path())
        .map(|path| (named(&path), std::fs::read_to_string(&path).unwrap()))
        .collect()
}

/// The lists by format.
fn lists(golden: &[(String, String)]) -> BTreeMap<u8, BTreeMap<String, Vec<String>>> {
    let lists = golden.iter().filter_map(|(name, text)| {
        let format = name.strip_prefix("variants-")?.parse().unwrap();
        let lines = text.lines().map(|line| {
            let (name, variants) = line.split_once(": ").unwrap();
            let variants = variants.split(' ').map(str::to_owned);
            (name.to_owned(), variants.collect())
        });
        Some((format, lines.collect()))
    });
    lists.collect()
}

/// The frozen commands by their variant numbers, each with the version of its entry.
fn frozen(golden: &[(String, String)]) -> BTreeSet<(u8, Vec<u32>)> {
    let lines = golden.iter().filter(|(name, _)| name.starts_with('v'));
    let lines = lines.filter(|(name, _)| !name.starts_with("variants-"));
    let lines = lines.flat_map(|(_, text)| text.lines());
    let entries = lines.filter_map(|line| {
        let digit = |at| u8::from_str_radix(line.get(at..at + 2)?, 16).ok();
        let bytes: Vec<u8> = (0..line.len()).step_by(2).map_while(digit).collect();
        let entry = decode_entry(&bytes).ok()?;
        // The golden files also hold outcomes.
        let is_entry = encode_entry(&entry).is_ok_and(|again| again == bytes);
        is_entry.then(|| (bytes[0], numbers(&entry)))
    });
    entries.collect()
}

/// The variant number of the command, and that of the nested command if it has one.
fn numbers(entry: &LogEntry) -> Vec<u32> {
    let bytes = postcard::to_vec(&entry.command).unwrap();
    let (command, rest) = postcard::take_from_bytes::<u32>(&bytes).unwrap();
    match nested_enum(&entry.command) {
        None => vec![command],
        Some(_) => vec![command, postcard::take_from_bytes(rest).unwrap().0],
    }
}

fn nested_enum(command: &Command) -> Option<&'static str> {
    match command {
        Command::Cluster(_) => Some("ClusterCommand"),
        Command::Collect(_) => Some("CollectCommand"),
        Command::Certificates(_) => Some("CertificateCommand"),
        Command::Invalidation(_) => Some("InvalidationCommand"),
        Command::AccessTokens(_) => Some("AccessTokenCommand"),
        Command::Append { .. }
        | Command::Seal { .. }
        | Command::Finish { .. }
        | Command::Cancel { .. }
        | Command::Purge { .. }
        | Command::AdoptSecret { .. }
        | Command::Open { .. }
        | Command::Abandon { .. }
        | Command::Renounce { .. }
        | Command::CancelOnce { .. }
        | Command::SetTimeBack { .. } => None,
    }
}

/// The nested enum of each command that has one.
const NESTED: [(&str, &str); 5] = [
    ("Cluster", "ClusterCommand"),
    ("Collect", "CollectCommand"),
    ("Certificates", "CertificateCommand"),
    ("Invalidation", "InvalidationCommand"),
    ("AccessTokens", "AccessTokenCommand"),
];

/// Every command of a list, as variant numbers.
fn commands(list: &BTreeMap<String, Vec<String>>) -> BTreeSet<Vec<u32>> {
    let mut all = BTreeSet::new();
    for (number, name) in (0..).zip(&list["Command"]) {
        match NESTED.iter().find(|(command, _)| command == name) {
            None => {
                all.insert(vec![number]);
            }
            Some((_, nested)) => {
                let below = (0..).zip(&list[*nested]);
                all.extend(below.map(|(below, _)| vec![number, below]));
            }
        }
    }
    all
}

#[test]
fn every_variant_has_a_format_version_and_frozen_bytes() {
    let (golden, now) = (golden(), now());
    let lists = lists(&golden);
    let (newest, listed) = lists.last_key_value().unwrap();
    let listed: Vec<_> = listed.iter().collect();
    let is_listed = listed.len() == now.len()
        && listed
            .iter()
            .zip(&now)
            .all(|((name, variants), known)| name.as_str() == *known.0 && *variants == known.1);
    assert!(
        is_listed && ENTRY.max(MACHINE) == *newest,
        "a variant was added to what is logged, stored or sent: raise ENTRY, let encode_entry write that version for \
         the new command (and Machine::encode MACHINE for a state that has something new), freeze an entry in \
         tests/golden/vN-*.txt, and list all variants in tests/golden/variants-N.txt. Nodes may use it only when all \
         members know it: docs/cluster-operation.md has them upgraded first. There are now: {now:#?}"
    );
    let (mut before, frozen) = (BTreeSet::new(), frozen(&golden));
    for (format, list) in &lists {
        for (name, variants) in list {
            assert!(
                now[name.as_str()].starts_with(variants),
                "{name}: variants keep their numbers for ever; new ones come last"
            );
        }
        let all = commands(list);
        for command in all.difference(&before) {
            let versions = if *format == FIRST {
                1..=FIRST
            } else {
                *format..=*format
            };
            assert!(
                versions
                    .clone()
                    .any(|version| frozen.contains(&(version, command.clone()))),
                "no entry of version {versions:?} is frozen for the command {command:?}"
            );
        }
        before = all;
    }
}

/// `tests/golden/v5-answers.txt`: outcomes that had no golden line when they were introduced, and the list of nodes.
#[test]
fn outcomes_of_cluster_commands_and_nodes_are_frozen() {
    let id = crate::cluster::ClusterId([5; 16]);
    let cluster = [
        ClusterOutcome::Joined {
            epoch: 7,
            remarks: vec!["redis".to_owned()],
        },
        ClusterOutcome::Refused {
            settings: vec!["storage".to_owned()],
        },
        ClusterOutcome::Full,
        ClusterOutcome::Left { was_member: true },
        ClusterOutcome::DrainSet { nodes: 2 },
        ClusterOutcome::Rotated,
        ClusterOutcome::Identified { id },
        ClusterOutcome::NoSecret,
    ];
    let staging_keys = vec!["p".to_owned()];
    let others = [Outcome::Renounced, Outcome::Unheld { staging_keys }];
    let outcomes = others.into_iter().chain(cluster.map(Outcome::Cluster));
    let mut lines: Vec<String> = outcomes.map(|outcome| outcome_line(&outcome)).collect();
    let node = crate::cluster::Node {
        address: "a:5000".to_owned(),
        version: "1.2.3".to_owned(),
        epoch: 7,
        joined: Timestamp(1000),
        draining: true,
    };
    let nodes = Nodes::from([(crate::cluster::NodeId([1; 16]), node)]);
    let bytes = encode_nodes(&nodes).unwrap();
    assert_eq!(decode_nodes(&bytes).unwrap(), nodes);
    lines.push(hex(&bytes));
    let golden = include_str!("../../../tests/golden/v5-answers.txt");
    assert_eq!(lines.join("\n"), golden.trim_end());
}
