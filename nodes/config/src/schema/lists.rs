//! Lists of one item, written without brackets.

use std::mem;

use super::{KeyLevel, ROOT};
use crate::node::{ConfigNode, NodeValue};

/// Makes a single value a list of one, and a map a list of one map, where a list is expected.
pub(crate) fn complete_lists(root: &mut ConfigNode) {
    complete(root, &ROOT);
}

fn complete(node: &mut ConfigNode, level: &KeyLevel) {
    if level.free {
        return;
    }
    if let Some(item) = &level.item {
        let is_item = match &node.kind {
            NodeValue::Scalar(text) => {
                let is_single = !text.is_empty() && item.syntax.is_single(text);
                is_single && item.kind_name() == Some("a single value")
            }
            NodeValue::Map(_) => item.kind_name() == Some("a map"),
            NodeValue::Seq(_) | NodeValue::Null => false,
        };
        if is_item {
            let only = ConfigNode {
                kind: mem::replace(&mut node.kind, NodeValue::Null),
                origin: node.origin.clone(),
            };
            node.kind = NodeValue::Seq(vec![only]);
        }
    }
    match &mut node.kind {
        NodeValue::Map(entries) => {
            for (name, value) in entries {
                if let Some(below) = level.child(name) {
                    complete(value, below);
                }
            }
        }
        NodeValue::Seq(items) => {
            if let Some(item) = &level.item {
                for value in items {
                    complete(value, item);
                }
            }
        }
        NodeValue::Scalar(_) | NodeValue::Null => {}
    }
}
