//! Compares what two JSON schemas say about objects: properties, `required`, dependencies and
//! `propertyNames`.
//!
//! An open object's *rest* is the schema for the properties that it does not name.

use std::collections::BTreeSet;

use super::writer::Writer;
use super::{Comparison, Mode, Place, Problems};
use crate::json_schema::graph::{Edge, Graph, Node, NodeId, Slot, Types};
use crate::json_schema::shorten;
use crate::json_schema::work::Work;

/// An `additionalProperties` or `unevaluatedProperties`: the schema of all properties that `declarers` do not
/// declare.
struct Rest<'a> {
    slot: Slot,
    schema: NodeId,
    declarers: Vec<&'a Node>,
}

impl<'a> Rest<'a> {
    fn edges(&self, slot: Slot) -> impl Iterator<Item = &'a Edge> {
        self.declarers.iter().flat_map(move |node| node.all(slot))
    }
}

/// Both sides of the comparison of two objects.
struct Objects<'a, 'w> {
    reader: &'a Node,
    reader_rest: Option<Rest<'a>>,
    writer: &'w Writer,
    writer_rests: Vec<Rest<'a>>,
}

impl<'a> Comparison<'a> {
    pub(super) fn compare_objects(&mut self, id: NodeId, writer: &Writer, problems: &mut Problems) {
        let objects = self.objects(id, writer);
        for name in objects.names(self) {
            if self.work.is_exhausted() {
                return;
            }
            objects.compare_property(self, name, problems);
        }
        objects.compare_unnamed(self, problems);
        objects.compare_required(self, problems);
        objects.compare_dependencies(self, problems);
        objects.compare_names(self, problems);
    }

    fn objects<'w>(&mut self, id: NodeId, writer: &'w Writer) -> Objects<'a, 'w> {
        // For `unevaluatedProperties`, assume the worst. For the reader, only the subschemas that always apply
        // count as evaluating a property; for the writer, all that might apply do.
        let reader_rest = self.rest(id, true);
        let writer_rests = writer.nodes.iter().filter_map(|id| self.rest(*id, false)).collect();
        Objects { reader: &self.readers()[id], reader_rest, writer, writer_rests }
    }

    fn explain_removed(&self, rest: &Rest<'_>, name: &str, inner: Problems, problems: &mut Problems) {
        let place = Place::Named("properties", name);
        let shown = shorten(name);
        if !self.readers()[rest.schema].is_false() {
            let description = format_args!(
                "the writer has the property {shown:?}, and the reader accepts less in properties that it does not name"
            );
            problems.add("PROPERTY_REMOVED_NOT_COVERED_BY_PARTIALLY_OPEN_CONTENT_MODEL", place, description);
            problems.nest(place, inner);
        } else if !self.is_lenient() {
            let description = format_args!(
                "the writer has the property {shown:?}, but the reader's object is closed and lacks it"
            );
            problems.add("PROPERTY_REMOVED_FROM_CLOSED_CONTENT_MODEL", place, description);
        }
    }

    fn rest(&mut self, id: NodeId, is_reader: bool) -> Option<Rest<'a>> {
        let graph = if is_reader { self.readers() } else { self.writers() };
        if let Some(schema) = graph[id].one(Slot::AdditionalProperties) {
            return Some(Rest { slot: Slot::AdditionalProperties, schema, declarers: vec![&graph[id]] });
        }
        let schema = graph[id].one(Slot::UnevaluatedProperties)?;
        let closure =
            self.work.closure(graph, &[id], if is_reader { Slot::is_conjunct } else { Slot::is_in_place });
        let evaluates_all = |other: &NodeId| {
            *other != id
                && (graph[*other].has(Slot::AdditionalProperties)
                    || graph[*other].has(Slot::UnevaluatedProperties))
        };
        let declarers = closure.iter().map(|other| &graph[*other]).collect();
        (!closure.iter().any(evaluates_all)).then_some(Rest {
            slot: Slot::UnevaluatedProperties,
            schema,
            declarers,
        })
    }
}

impl<'a> Objects<'a, '_> {
    /// Returns the names of the properties, of the reader or the writer, that the reader may restrict.
    fn names(&self, comparison: &mut Comparison<'a>) -> BTreeSet<&'a str> {
        let mut nodes = vec![self.reader];
        if self.reader_rest.is_some() || self.reader.has(Slot::PatternProperties) {
            nodes.extend(comparison.nodes_of(self.writer));
            nodes.extend(self.writer_rests.iter().flat_map(|rest| &rest.declarers));
        }
        let edges = nodes.into_iter().flat_map(|node| node.all(Slot::Properties));
        edges.take_while(|_| comparison.work.spend(1)).map(|edge| edge.name.as_str()).collect()
    }

    /// Returns the writer's schemas that the property `name` is certain to fit.
    fn written_schemas(&self, comparison: &mut Comparison<'a>, name: &str) -> Vec<NodeId> {
        let mut schemas = Vec::new();
        if !comparison.work.spend(self.writer.nodes.len()) {
            return schemas;
        }
        for node in comparison.nodes_of(self.writer) {
            schemas.extend(node.named(Slot::Properties, name));
            let patterns = node.all(Slot::PatternProperties).iter();
            schemas.extend(
                patterns
                    .filter(|edge| comparison.work.is_match(&edge.name, name) == Some(true))
                    .map(|edge| edge.to),
            );
        }
        let rests = self.writer_rests.iter();
        schemas.extend(
            rests
                .filter(|rest| declares(&mut comparison.work, &rest.declarers, name) == Some(false))
                .map(|rest| rest.schema),
        );
        schemas
    }

    fn compare_property(&self, comparison: &mut Comparison<'a>, name: &str, problems: &mut Problems) {
        let written = self.written_schemas(comparison, name);
        if let Some(schema) = self.reader.named(Slot::Properties, name) {
            let inner = comparison.check_all(schema, &written);
            if !inner.is_empty() {
                self.explain_named(comparison, name, &written, inner, problems);
            }
        }
        for edge in self.reader.all(Slot::PatternProperties) {
            if comparison.work.is_match(&edge.name, name) != Some(false) {
                let written = [written.as_slice(), &self.same_patterns(comparison, &edge.name)].concat();
                problems.nest(Place::Named("properties", name), comparison.check_all(edge.to, &written));
            }
        }
        let Some(rest) = &self.reader_rest else { return };
        if declares(&mut comparison.work, &rest.declarers, name) != Some(true) {
            let inner = comparison.check_all(rest.schema, &written);
            if !inner.is_empty() {
                comparison.explain_removed(rest, name, inner, problems);
            }
        }
    }

    fn explain_named(
        &self,
        comparison: &mut Comparison<'a>,
        name: &str,
        written: &[NodeId],
        inner: Problems,
        problems: &mut Problems,
    ) {
        let place = Place::Named("properties", name);
        if self.is_written_by_name(comparison, name) {
            return problems.nest(place, inner);
        }
        let shown = shorten(name);
        if !is_open(comparison.writers(), written) {
            let description = format_args!(
                "the reader has the new property {shown:?}, and accepts less in it than the writer does in properties \
                 that it does not name"
            );
            problems.add("PROPERTY_ADDED_NOT_COVERED_BY_PARTIALLY_OPEN_CONTENT_MODEL", place, description);
            return problems.nest(place, inner);
        }
        if self.is_missing(comparison, name)
            || comparison.is_lenient() && !self.is_named_in_branch(comparison, name)
        {
            return;
        }
        let kind = if self.reader.rules.required.contains(name) {
            "REQUIRED_PROPERTY_WITH_DEFAULT_ADDED_TO_OPEN_CONTENT_MODEL"
        } else {
            "OPTIONAL_PROPERTY_ADDED_TO_OPEN_CONTENT_MODEL"
        };
        let description = format_args!(
            "the reader has the new property {shown:?}, but the writer's object is open and may hold any value under \
             that name; objects with \"additionalProperties\": false can gain properties, as can all objects with the \
             compatibility policy LENIENT"
        );
        problems.add(kind, place, description);
    }

    /// Compares the properties that neither side names.
    fn compare_unnamed(&self, comparison: &mut Comparison<'a>, problems: &mut Problems) {
        for edge in self.reader.all(Slot::PatternProperties) {
            let written = self.same_patterns(comparison, &edge.name);
            let inner = if written.is_empty() {
                self.check_rests(comparison, edge.to, &[])
            } else {
                comparison.check_all(edge.to, &written)
            };
            problems.nest(Place::Named("patternProperties", &edge.name), inner);
        }
        if let Some(rest) = &self.reader_rest {
            let inner = self.check_rests(comparison, rest.schema, &rest.declarers);
            if !inner.is_empty() {
                self.explain_rest(comparison, rest, inner, problems);
            }
        }
    }

    /// Checks that `schema` accepts all properties that the writer does not name, except those that match a
    /// pattern of `declarers`.
    fn check_rests(&self, comparison: &mut Comparison<'a>, schema: NodeId, declarers: &[&Node]) -> Problems {
        let mut problems = comparison.check_all(schema, &[]);
        for rest in &self.writer_rests {
            if problems.is_empty() {
                break;
            }
            problems = comparison.check_all(schema, &[rest.schema]);
            for edge in rest.edges(Slot::PatternProperties) {
                if comparison.work.spend(1 + declarers.len())
                    && !declarers.iter().any(|node| node.named(Slot::PatternProperties, &edge.name).is_some())
                {
                    problems.nest(Place::Here, comparison.check_all(schema, &[edge.to]));
                }
            }
        }
        problems
    }

    fn explain_rest(
        &self,
        comparison: &Comparison<'a>,
        rest: &Rest<'_>,
        inner: Problems,
        problems: &mut Problems,
    ) {
        let is_false = comparison.readers()[rest.schema].is_false();
        let (keyword, kinds) = if rest.slot == Slot::AdditionalProperties {
            ("additionalProperties", ["ADDITIONAL_PROPERTIES_NARROWED", "ADDITIONAL_PROPERTIES_REMOVED"])
        } else {
            ("unevaluatedProperties", ["UNEVALUATED_PROPERTIES_NARROWED", "UNEVALUATED_PROPERTIES_REMOVED"])
        };
        if !is_false && !self.writer_rests.iter().all(|rest| is_open(comparison.writers(), &[rest.schema])) {
            problems.nest(Place::Keyword(keyword), inner);
        } else if !comparison.is_lenient() {
            let verb = if is_false { "refuses" } else { "limits" };
            let description =
                format_args!("the writer may have properties that it does not name; the reader {verb} them");
            problems.add(kinds[usize::from(is_false)], Place::Keyword(keyword), description);
        }
    }

    /// Whether the reader requires the property, the writer may leave it out, and no default replaces it.
    fn is_missing(&self, comparison: &Comparison<'a>, name: &str) -> bool {
        let has_default =
            self.reader.named(Slot::Properties, name).is_some_and(|id| comparison.readers()[id].has_default);
        self.reader.rules.required.contains(name)
            && !self.is_required(comparison, name)
            && !(has_default && comparison.mode == Mode::Normal)
    }

    fn compare_required(&self, comparison: &mut Comparison<'a>, problems: &mut Problems) {
        for name in &self.reader.rules.required {
            if !self.is_missing(comparison, name) {
                continue;
            }
            let written = self.written_schemas(comparison, name);
            let is_new = self.reader.named(Slot::Properties, name).is_some()
                && !self.is_written_by_name(comparison, name);
            let (kind, keyword) = match (is_new, is_open(comparison.writers(), &written)) {
                (false, _) => ("REQUIRED_ATTRIBUTE_ADDED", "required"),
                (true, true) => ("REQUIRED_PROPERTY_ADDED_TO_OPEN_CONTENT_MODEL", "properties"),
                (true, false) => ("REQUIRED_PROPERTY_ADDED_TO_UNOPEN_CONTENT_MODEL", "properties"),
            };
            let shown = shorten(name);
            let description = format_args!(
                "the reader requires the property {shown:?} and has no default for it, but the writer may leave it out"
            );
            problems.add(kind, Place::Named(keyword, name), description);
        }
    }

    fn can_write(&self, comparison: &mut Comparison<'a>, name: &str) -> bool {
        !self.written_schemas(comparison, name).into_iter().any(|id| comparison.writers()[id].is_false())
    }

    fn compare_dependencies(&self, comparison: &mut Comparison<'a>, problems: &mut Problems) {
        self.compare_dependent_required(comparison, problems);
        for edge in self.reader.all(Slot::DependentSchemas) {
            if !self.can_write(comparison, &edge.name) {
                continue;
            }
            let nodes = comparison.nodes_of(self.writer);
            let written: Vec<_> =
                nodes.filter_map(|node| node.named(Slot::DependentSchemas, &edge.name)).collect();
            let values = comparison.narrow(self.writer, &written).only(Types::OBJECT);
            let inner = comparison.check(edge.to, &values);
            let place = Place::Named("dependencies", &edge.name);
            if !inner.is_empty() && written.is_empty() {
                let description = format_args!(
                    "the reader has a schema for objects with this property, the writer has none"
                );
                problems.add("DEPENDENCY_SCHEMA_ADDED", place, description);
            }
            problems.nest(place, inner);
        }
    }

    fn compare_dependent_required(&self, comparison: &mut Comparison<'a>, problems: &mut Problems) {
        for (name, needed) in &self.reader.rules.dependent_required {
            if !comparison.work.spend(needed.len() * self.writer.nodes.len())
                || !self.can_write(comparison, name)
            {
                continue;
            }
            let nodes = comparison.nodes_of(self.writer);
            let written: Vec<_> = nodes.filter_map(|node| node.rules.dependent_required.get(name)).collect();
            let is_present = |other: &str| {
                self.is_required(comparison, other) || written.iter().any(|names| names.contains(other))
            };
            let Some(missing) = needed.iter().find(|other| !is_present(other)) else { continue };
            let kind = match written.first() {
                None => "DEPENDENCY_ARRAY_ADDED",
                Some(names) if names.is_subset(needed) => "DEPENDENCY_ARRAY_EXTENDED",
                Some(_) => "DEPENDENCY_ARRAY_CHANGED",
            };
            let missing = shorten(missing);
            let description =
                format_args!("with this property the reader requires {missing:?}, the writer does not");
            problems.add(kind, Place::Named("dependencies", name), description);
        }
    }

    fn compare_names(&self, comparison: &mut Comparison<'a>, problems: &mut Problems) {
        let Some(schema) = self.reader.one(Slot::PropertyNames) else { return };
        let written: Vec<_> =
            comparison.nodes_of(self.writer).filter_map(|node| node.one(Slot::PropertyNames)).collect();
        let names = comparison.narrow(&Writer::ANY, &written).only(Types::STRING);
        problems.nest(Place::Keyword("propertyNames"), comparison.check(schema, &names));
    }

    fn is_written_by_name(&self, comparison: &Comparison<'a>, name: &str) -> bool {
        comparison.nodes_of(self.writer).any(|node| node.named(Slot::Properties, name).is_some())
    }

    /// Whether a branch of the writer's `anyOf` or `oneOf` names the property. Such a property is not new, so
    /// each branch has to be compared.
    fn is_named_in_branch(&self, comparison: &mut Comparison<'a>, name: &str) -> bool {
        let graph = comparison.writers();
        let branches = self.writer.choices.iter().flat_map(|(id, slot)| graph[*id].all(*slot));
        let starts: Vec<_> = branches.map(|edge| edge.to).collect();
        let nodes = comparison.writer_closure(&starts, |slot| slot <= Slot::OneOf);
        nodes.into_iter().any(|id| graph[id].named(Slot::Properties, name).is_some())
    }

    fn same_patterns(&self, comparison: &Comparison<'a>, pattern: &str) -> Vec<NodeId> {
        comparison
            .nodes_of(self.writer)
            .filter_map(|node| node.named(Slot::PatternProperties, pattern))
            .collect()
    }

    fn is_required(&self, comparison: &Comparison<'a>, name: &str) -> bool {
        comparison.nodes_of(self.writer).any(|node| node.rules.required.contains(name))
    }
}

/// Whether one of `nodes` declares the property, by name or by pattern. Returns `None` if that depends on a
/// pattern that cannot be run.
fn declares(work: &mut Work, nodes: &[&Node], name: &str) -> Option<bool> {
    let mut is_certain = true;
    for node in nodes {
        work.spend(1).then_some(())?;
        if node.named(Slot::Properties, name).is_some() {
            return Some(true);
        }
        for edge in node.all(Slot::PatternProperties) {
            match work.is_match(&edge.name, name) {
                Some(true) => return Some(true),
                Some(false) => {}
                None => is_certain = false,
            }
        }
    }
    is_certain.then_some(false)
}

/// Whether these schemas of the writer accept every value.
fn is_open(writers: &Graph, written: &[NodeId]) -> bool {
    written.iter().map(|id| &writers[*id]).all(Node::is_true)
}
