//! Resolves the `$ref`s of a JSON schema among the texts that the caller has passed. Nothing is fetched or
//! read from a file.
//!
//! The edge of a `$dynamicRef` or a `$recursiveRef` leads to the root schema's dynamic anchor if it has one of that
//! name, and otherwise where a `$ref` would. Comparisons follow that edge. Validation looks for the anchor again.

use std::collections::BTreeMap;

use percent_encoding::percent_decode_str;

use super::rules::wrong_form;
use super::{Builder, Draft, uri};
use crate::error::InvalidSchema;
use crate::json::Json;
use crate::json_schema::graph::{Edge, Graph, Node, NodeId, Slot, Types};
use crate::json_schema::shorten;
use crate::limits::SCHEMA_URI_BYTES_MAX;

/// Something that a URI can name: a whole document, or a subschema with an id.
pub(super) struct Resource<'a> {
    /// The name of the reference that contains the resource, or `None` for the root schema.
    reference: Option<&'a str>,
    json: &'a Json,
    base: String,
    pub(super) draft: Draft,
    anchors: BTreeMap<&'a str, NodeId>,
    /// The dynamic anchors by name. A `$recursiveAnchor` has the empty name.
    dynamic_anchors: BTreeMap<&'a str, NodeId>,
}

/// A `$ref` that is not resolved yet.
#[derive(Clone, Copy)]
pub(super) struct Link<'a> {
    from: NodeId,
    resource: usize,
    target: &'a Json,
    is_dynamic: bool,
}

impl<'a> Builder<'a> {
    pub(super) fn add_document(
        &mut self,
        reference: Option<&'a str>,
        json: &'a Json,
        draft: Draft,
    ) -> Result<(), InvalidSchema> {
        let name = reference.map_or("", |name| split_fragment(name).0);
        let resource = self.add_resource(reference, json, draft);
        let base = resolve("", name, json)?;
        // The name of a reference takes precedence over an equal id.
        self.by_uri.insert(base.clone(), resource);
        self.by_uri.entry(uri::join(&self.resources[0].base, name)).or_insert(resource);
        self.resources[resource].base = base;
        self.add_schema(json, resource).map(drop)
    }

    fn add_resource(&mut self, reference: Option<&'a str>, json: &'a Json, draft: Draft) -> usize {
        self.resources.push(Resource {
            reference,
            json,
            base: String::new(),
            draft,
            anchors: BTreeMap::new(),
            dynamic_anchors: BTreeMap::new(),
        });
        self.resources.len() - 1
    }

    /// Records the id, the anchors and the `$ref`s of a schema inside the resource `parent`. Returns the
    /// resource that the schema belongs to.
    pub(super) fn identify(
        &mut self,
        json: &'a Json,
        id: NodeId,
        parent: usize,
    ) -> Result<usize, InvalidSchema> {
        let resource = self.read_id(json, id, parent)?;
        let Resource { draft, anchors, dynamic_anchors, json: root, .. } = &mut self.resources[resource];
        for (keyword, value) in json.as_object().unwrap_or_default() {
            let text = || value.as_str().ok_or_else(|| wrong_form(keyword, value, "a string"));
            match (keyword.as_str(), *draft) {
                ("$anchor", Draft::V2019 | Draft::V2020) => _ = anchors.insert(text()?, id),
                ("$dynamicAnchor", Draft::V2020) => {
                    anchors.insert(text()?, id);
                    dynamic_anchors.insert(text()?, id);
                }
                ("$recursiveAnchor", Draft::V2019)
                    if value.as_bool() == Some(true) && std::ptr::eq(*root, json) =>
                {
                    dynamic_anchors.insert("", id);
                }
                ("$ref", _) | ("$recursiveRef", Draft::V2019) | ("$dynamicRef", Draft::V2020) => {
                    text()?;
                    self.links.push(Link {
                        from: id,
                        resource,
                        target: value,
                        is_dynamic: keyword != "$ref",
                    });
                }
                _ => {}
            }
        }
        Ok(resource)
    }

    fn read_id(&mut self, json: &'a Json, id: NodeId, parent: usize) -> Result<usize, InvalidSchema> {
        let Resource { reference, draft, json: document, .. } = self.resources[parent];
        let is_document = std::ptr::eq(document, json);
        let keyword = if draft == Draft::V4 { "id" } else { "$id" };
        let is_ignored = !is_document && draft <= Draft::V7 && json.get("$ref").is_some();
        let Some(value) = json.get(keyword).filter(|_| !is_ignored) else { return Ok(parent) };
        let (uri, anchor) =
            split_fragment(value.as_str().ok_or_else(|| wrong_form(keyword, value, "a string"))?);
        let mut resource = parent;
        if !uri.is_empty() {
            let base = resolve(&self.resources[parent].base, uri, value)?;
            if !is_document {
                resource = self.add_resource(reference, json, Draft::named_by(json).unwrap_or(draft));
            }
            self.by_uri.entry(base.clone()).or_insert(resource);
            self.resources[resource].base = base;
        }
        if !anchor.is_empty() {
            self.resources[resource].anchors.insert(anchor, id);
        }
        Ok(resource)
    }

    pub(super) fn link(mut self) -> Result<Graph, InvalidSchema> {
        // The list grows during this loop: a JSON pointer into an unknown keyword adds schemas, which may
        // have links of their own.
        let mut targets = Vec::new();
        while let Some(link) = self.links.get(targets.len()).copied() {
            let to = self.follow(link)?;
            let name = self.dynamic_anchor(link).map_or(String::new(), |anchor| format!("#{anchor}"));
            self.nodes[link.from].edges.push(Edge { slot: Slot::Ref, name, to });
            targets.push(to);
        }
        for node in &mut self.nodes {
            node.edges.sort_by(|a, b| (a.slot, &a.name).cmp(&(b.slot, &b.name)));
            node.edges.shrink_to_fit();
        }
        let Err(cycle) = inherit_defaults(&mut self.nodes) else {
            let anchors = self.resources.iter().map(|resource| {
                resource.dynamic_anchors.iter().map(|(name, id)| ((*name).to_owned(), *id)).collect()
            });
            return Ok(Graph::new(self.nodes, anchors.collect()));
        };
        let message = "the schema refers to itself without passing into a property or an item";
        let mut links = self.links.iter().zip(&targets);
        Err(match links.find(|(link, to)| cycle.get(&link.from) == Some(to)) {
            Some((link, _)) => self.locate(link.target.invalid(message), link.resource),
            None => InvalidSchema::new(message),
        })
    }

    /// The anchor that a reference looks for during validation. It does so only if its plain target has that anchor.
    fn dynamic_anchor(&self, link: Link<'a>) -> Option<String> {
        let (uri, fragment) = split_fragment(link.target.as_str().filter(|_| link.is_dynamic)?);
        let anchors = &self.resources[self.find_resource(uri, link.resource)?].dynamic_anchors;
        let anchor = percent_decode_str(fragment).decode_utf8_lossy();
        anchors.contains_key(&*anchor).then(|| anchor.into_owned())
    }

    fn follow(&mut self, link: Link<'a>) -> Result<NodeId, InvalidSchema> {
        let text = link.target.as_str().unwrap_or_default();
        let (uri, fragment) = split_fragment(text);
        let fragment = percent_decode_str(fragment).decode_utf8_lossy().into_owned();
        let unresolved = |builder: &Self, reason| {
            builder.locate(link.target.invalid(format!("$ref {} {reason}", shorten(text))), link.resource)
        };
        let Some(resource) = self.find_resource(uri, link.resource) else {
            if is_meta_schema(uri) {
                return Ok(self.add_meta_schema(&fragment));
            }
            return Err(unresolved(self, "is not among the references of the schema, and is never fetched"));
        };
        if let Some(outermost) =
            self.dynamic_anchor(link).and_then(|name| self.resources[0].dynamic_anchors.get(&*name))
        {
            return Ok(*outermost);
        }
        if let Some(anchored) = self.resources[resource].anchors.get(fragment.as_str()) {
            return Ok(*anchored);
        }
        let document = self.resources[resource].json;
        // Confluent's registry finds `definitions` under the name `$defs` too.
        let renamed = fragment.strip_prefix("/$defs/").map(|rest| format!("/definitions/{rest}"));
        match self.point(document, &fragment).or_else(|| self.point(document, &renamed?)) {
            Some(json) => self.add_schema(json, resource).map_err(|error| self.locate(error, resource)),
            None => Err(unresolved(self, "points to nothing")),
        }
    }

    fn find_resource(&self, uri: &str, from: usize) -> Option<usize> {
        if uri.is_empty() {
            return Some(from);
        }
        let find = |base| self.by_uri.get(&uri::join(base, uri)).copied();
        find(&self.resources[from].base).or_else(|| find(""))
    }

    /// Adds a node that stands for a draft's meta-schema, or a part of one, without its rules.
    fn add_meta_schema(&mut self, fragment: &str) -> NodeId {
        let mut node = Node::default();
        if fragment.is_empty() {
            node.rules.types = Types::OBJECT | Types::BOOLEAN;
        }
        self.nodes.push(node);
        self.nodes.len() - 1
    }

    fn point(&mut self, document: &'a Json, pointer: &str) -> Option<&'a Json> {
        let mut tokens = pointer.split('/');
        tokens.next().filter(|first| first.is_empty())?;
        tokens.try_fold(document, |json, token| {
            let Some(members) = json.as_object() else {
                return json.as_array()?.get(token.parse::<usize>().ok()?);
            };
            let index = || members.iter().map(|(name, value)| (name.as_str(), value)).collect();
            let name = token.replace("~1", "/").replace("~0", "~");
            self.members.entry(json).or_insert_with(index).get(name.as_str()).copied()
        })
    }

    fn locate(&self, error: InvalidSchema, resource: usize) -> InvalidSchema {
        match self.resources[resource].reference {
            Some(name) => error.in_reference(name),
            None => error,
        }
    }
}

/// Whether `uri` names a draft's meta-schema, or that of one of its vocabularies.
fn is_meta_schema(uri: &str) -> bool {
    let draft = uri.split_once("/meta/").map(|(draft, _)| format!("{draft}/schema"));
    Draft::from_uri(draft.as_deref().unwrap_or(uri)).is_some()
}

fn split_fragment(uri: &str) -> (&str, &str) {
    uri.split_once('#').unwrap_or((uri, ""))
}

/// Resolves an id against its base. The limit on its length keeps many short ids under a long base from
/// filling the memory.
fn resolve(base: &str, uri: &str, place: &Json) -> Result<String, InvalidSchema> {
    let resolved = uri::join(base, uri);
    if resolved.len() > SCHEMA_URI_BYTES_MAX {
        return Err(place.invalid(format!("the id of the schema has more than {SCHEMA_URI_BYTES_MAX} bytes")));
    }
    Ok(resolved)
}

/// Marks each node whose `$ref` leads to a default as having one. The same depth-first walk, over the edges
/// that apply in place, detects cycles. It fails at the first one, and returns the successor of each node on
/// it.
fn inherit_defaults(nodes: &mut [Node]) -> Result<(), BTreeMap<NodeId, NodeId>> {
    let mut next_edges = vec![0; nodes.len()];
    let mut is_on_path = vec![false; nodes.len()];
    let mut path = Vec::new();
    for start in 0..nodes.len() {
        path.push(start);
        while let Some(&id) = path.last() {
            is_on_path[id] = true;
            match nodes[id].edges.get(next_edges[id]).filter(|edge| edge.slot.is_in_place()) {
                Some(edge) if is_on_path[edge.to] => {
                    path.push(edge.to);
                    let cycle = path.windows(2).skip_while(|pair| pair[0] != edge.to);
                    return Err(cycle.map(|pair| (pair[0], pair[1])).collect());
                }
                Some(edge) => {
                    next_edges[id] += 1;
                    path.push(edge.to);
                }
                None => {
                    nodes[id].has_default |= nodes[id].one(Slot::Ref).is_some_and(|to| nodes[to].has_default);
                    is_on_path[id] = false;
                    path.pop();
                }
            }
        }
    }
    Ok(())
}
