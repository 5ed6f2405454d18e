//! Lists of one item, written without brackets.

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
                !text.is_empty() && item.syntax.is_single(text) && item.is_single()
            }
            NodeValue::Map(_) => item.kind_name() == Some("a map"),
            NodeValue::Seq(_) | NodeValue::Null => false,
        };
        if is_item {
            node.kind = NodeValue::Seq(vec![node.clone()]);
        }
    }
    match (&mut node.kind, &level.item) {
        (NodeValue::Map(entries), _) => {
            for (name, value) in entries {
                if let Some(below) = level.child(name) {
                    complete(value, below);
                }
            }
        }
        (NodeValue::Seq(items), Some(item)) => items.iter_mut().for_each(|it| complete(it, item)),
        _ => {}
    }
}
