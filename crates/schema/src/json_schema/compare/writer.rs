//! Describes the values that the writer's JSON schema allows at one place. The comparison narrows this
//! description as it descends into subschemas and branches. A *node* is a subschema, and a `Slot` is a
//! keyword that leads to one (see `graph`).

use std::collections::BTreeSet;

use super::Comparison;
use crate::json_schema::graph::{Node, NodeId, Slot, Types};

/// The values that have one of `types` and that all of `nodes` accept.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Writer {
    pub(super) types: Types,
    /// The nodes, sorted, including all that `$ref` and `allOf` lead to. Nodes that are only a `$ref` are
    /// left out, so that a recursive schema yields an equal `Writer` again and the cache ends the cycle.
    pub(super) nodes: Vec<NodeId>,
    /// The `anyOf` and `oneOf` of these nodes from which no branch has been taken yet.
    pub(super) choices: Vec<(NodeId, Slot)>,
}

impl Writer {
    pub(super) const ANY: Self = Self { types: Types::ALL, nodes: Vec::new(), choices: Vec::new() };

    pub(super) fn only(&self, types: Types) -> Self {
        Self { types: self.types & types, ..self.clone() }
    }
}

impl<'a> Comparison<'a> {
    pub(super) fn nodes_of<'w>(&self, writer: &'w Writer) -> impl Iterator<Item = &'a Node> + use<'a, 'w> {
        let graph = self.writers();
        writer.nodes.iter().map(move |id| &graph[*id])
    }

    /// Returns the values of `writer` that the nodes `more` accept too.
    pub(super) fn narrow(&mut self, writer: &Writer, more: &[NodeId]) -> Writer {
        let mut narrowed = writer.clone();
        for id in self.writer_closure(more, Slot::is_conjunct) {
            let node = &self.writers()[id];
            if !node.is_alias() && writer.nodes.binary_search(&id).is_err() {
                narrowed.types = narrowed.types & node.rules.types;
                narrowed.nodes.push(id);
                let slots = [Slot::AnyOf, Slot::OneOf].into_iter().filter(|slot| node.has(*slot));
                narrowed.choices.extend(slots.map(|slot| (id, slot)));
            }
        }
        narrowed.nodes.sort_unstable();
        narrowed
    }

    /// Returns the values of `writer` that fall into one branch of one of its choices.
    pub(super) fn take_branch(&mut self, writer: &Writer, choice: (NodeId, Slot), branch: NodeId) -> Writer {
        let mut narrowed = self.narrow(writer, &[branch]);
        narrowed.choices.retain(|other| *other != choice);
        self.work.spend(narrowed.nodes.len());
        narrowed
    }

    pub(super) fn writer_closure(
        &mut self,
        starts: &[NodeId],
        is_wanted: fn(Slot) -> bool,
    ) -> BTreeSet<NodeId> {
        self.work.closure(self.writers(), starts, is_wanted)
    }
}
