//! Checks whether a reader's Avro schema can read all data of a writer's, by the rules of Java's
//! `SchemaCompatibility`.
//!
//! A pair of types counts as compatible while it is being compared, and every result is cached. So, like
//! Java, the check can miss a problem in recursive types if a union has two branches that match the same name
//! and the first one fails.

use std::collections::{BTreeMap, BTreeSet};

use super::model::{Body, DEPTH_MAX, Definition, Enum, Field, Model, Primitive, Record, Type};
use crate::compatibility::Incompatibility;
use crate::limits::COMPARISONS_MAX;

/// The comparison ends when it has found this many problems.
const PROBLEMS_MAX: usize = 100;
const AMBIGUOUS: &str = "AMBIGUOUS_FIELD_ALIAS";
const SYMBOLS_SHOWN_MAX: usize = 10;

pub(super) fn problems(reader: &Model, writer: &Model) -> Vec<Incompatibility> {
    let mut comparer = Comparer {
        reader,
        writer,
        problems: Vec::new(),
        path: Vec::new(),
        seen: BTreeMap::new(),
        steps: 0,
        depth: 0,
    };
    comparer.compare(&reader.root, &writer.root);
    if comparer.steps > COMPARISONS_MAX {
        return vec![Incompatibility::too_complex()];
    }
    comparer.problems.into_iter().map(Problem::into_incompatibility).collect()
}

#[derive(Clone)]
struct Problem<'a> {
    kind: &'static str,
    path: Vec<&'a str>,
    description: String,
}

impl Problem<'_> {
    fn into_incompatibility(self) -> Incompatibility {
        let path = self.path.join(".").replace(".[]", "[]");
        Incompatibility { kind: self.kind, path, description: self.description }
    }
}

struct Comparer<'a> {
    reader: &'a Model,
    writer: &'a Model,
    problems: Vec<Problem<'a>>,
    /// The path to the types being compared: names of the reader's fields, with `[]` for the items of an
    /// array and the values of a map.
    path: Vec<&'a str>,
    /// The cached result for each pair of named types: their first problem, with a path relative to the pair.
    seen: BTreeMap<(usize, usize), Option<Problem<'a>>>,
    steps: usize,
    depth: usize,
}

impl<'a> Comparer<'a> {
    /// Adds `steps` to the work done, and returns whether the comparison may go on.
    fn spend(&mut self, steps: usize) -> bool {
        self.steps += steps;
        self.steps <= COMPARISONS_MAX && self.problems.len() < PROBLEMS_MAX
    }

    fn compare(&mut self, reader: &'a Type, writer: &'a Type) {
        let is_too_deep = self.depth > DEPTH_MAX;
        if !self.spend(if is_too_deep { COMPARISONS_MAX } else { 1 }) {
            return;
        }
        self.depth += 1;
        match (reader, writer) {
            (Type::Union(branches), _) => self.union(reader, branches, writer),
            (_, Type::Union(branches)) => branches.iter().for_each(|branch| self.compare(reader, branch)),
            (Type::Primitive(to, _), Type::Primitive(from, _)) if is_promotable(*from, *to) => {}
            (Type::Array(reader, _), Type::Array(writer, _))
            | (Type::Map(reader, _), Type::Map(writer, _)) => {
                self.path.push("[]");
                self.compare(reader, writer);
                self.path.pop();
            }
            (Type::Named(to), Type::Named(from)) if self.is_same_kind(reader, writer) => {
                self.named(*to, *from);
            }
            _ => {
                let reader = self.reader.describe(reader);
                let writer = self.writer.describe(writer);
                self.report(
                    "TYPE_MISMATCH",
                    format!("the reader's {reader} cannot read the writer's {writer}"),
                );
            }
        }
        self.depth -= 1;
    }

    /// Checks that the reader's union has a branch for each type that the writer may write.
    fn union(&mut self, union: &Type, branches: &'a [Type], writer: &'a Type) {
        let mut by_name: BTreeMap<&str, Vec<&Type>> = BTreeMap::new();
        let mut unnamed = Vec::new();
        for branch in branches {
            let Type::Named(index) = branch else {
                unnamed.push(branch);
                continue;
            };
            let definition = &self.reader.definitions[*index];
            self.steps += 1 + definition.aliases.len();
            let names = definition.aliases.iter().chain([&definition.name]);
            for short in names.map(|name| name.short()).collect::<BTreeSet<_>>() {
                by_name.entry(short).or_default().push(branch);
            }
        }
        for written in writer.branches() {
            let similar = match written {
                Type::Named(index) => by_name.get(self.writer.definitions[*index].name.short()),
                _ => Some(&unnamed),
            };
            let similar = similar.map_or(&[][..], Vec::as_slice);
            if !self.spend(if matches!(written, Type::Named(_)) { similar.len() } else { 0 }) {
                return;
            }
            let candidates: Vec<_> =
                similar.iter().copied().filter(|branch| self.may_read(branch, written)).collect();
            self.any_of(union, &candidates, written);
        }
    }

    /// Checks that one of `candidates` reads `written`. If none does, it reports the problems of the last
    /// one, because they name the inner field.
    fn any_of(&mut self, union: &Type, candidates: &[&'a Type], written: &'a Type) {
        let Some((last, others)) = candidates.split_last() else {
            let union = self.reader.describe(union);
            let written = self.writer.describe(written);
            let description = format!("the reader's union {union} has no branch for the writer's {written}");
            return self.report("MISSING_UNION_BRANCH", description);
        };
        for candidate in others {
            let problems = self.problems.len();
            self.compare(candidate, written);
            // Java ends the whole check at an ambiguous alias.
            let found = &self.problems[problems..];
            if found.is_empty() || found.iter().any(|problem| problem.kind == AMBIGUOUS) {
                return;
            }
            self.problems.truncate(problems);
        }
        self.compare(last, written);
    }

    /// Whether two types that are not unions match by kind and name, without comparing their contents.
    fn may_read(&self, reader: &Type, writer: &Type) -> bool {
        match (reader, writer) {
            (Type::Primitive(to, _), Type::Primitive(from, _)) => is_promotable(*from, *to),
            (Type::Named(to), Type::Named(from)) => {
                self.is_same_kind(reader, writer)
                    && names_match(&self.reader.definitions[*to], &self.writer.definitions[*from])
            }
            _ => matches!(
                (reader, writer),
                (Type::Array(..), Type::Array(..)) | (Type::Map(..), Type::Map(..))
            ),
        }
    }

    fn is_same_kind(&self, reader: &Type, writer: &Type) -> bool {
        let (Type::Named(to), Type::Named(from)) = (reader, writer) else { return false };
        self.reader.definitions[*to].body.keyword() == self.writer.definitions[*from].body.keyword()
    }

    fn named(&mut self, reader: usize, writer: usize) {
        match self.seen.get(&(reader, writer)).cloned() {
            Some(None) => {}
            Some(Some(problem)) => {
                let outer = self.path.len();
                self.path.extend(problem.path);
                self.report(problem.kind, problem.description);
                self.path.truncate(outer);
            }
            None => {
                let first = self.problems.len();
                self.seen.insert((reader, writer), None);
                self.definitions(&self.reader.definitions[reader], &self.writer.definitions[writer]);
                if let Some(mut problem) = self.problems.get(first).cloned() {
                    self.steps += problem.path.len();
                    problem.path.drain(..self.path.len());
                    self.seen.insert((reader, writer), Some(problem));
                }
            }
        }
    }

    fn definitions(&mut self, reader: &'a Definition, writer: &'a Definition) {
        let name = &reader.name.full;
        self.steps += reader.aliases.len();
        if !names_match(reader, writer) {
            let description = format!(
                "the reader's {} is named {name}, the writer's {}, and the reader has no alias for that name",
                reader.body.keyword(),
                writer.name.full
            );
            self.report("NAME_MISMATCH", description);
        }
        match (&reader.body, &writer.body) {
            (Body::Record(reader), Body::Record(writer)) => {
                reader.fields.iter().for_each(|field| self.field(field, name, writer));
            }
            (Body::Enum(reader), Body::Enum(writer)) => self.symbols(reader, name, writer),
            (Body::Fixed(reader), Body::Fixed(writer)) if reader != writer => {
                let description =
                    format!("the reader's {name} has {reader} bytes, the writer's has {writer}");
                self.report("FIXED_SIZE_MISMATCH", description);
            }
            _ => {}
        }
    }

    fn field(&mut self, field: &'a Field, record_name: &str, writer: &'a Record) {
        if !self.spend(1 + field.aliases.len()) {
            return;
        }
        let name = &field.name;
        let names = field.aliases.iter().filter(|alias| *alias != name).chain([name]);
        let mut written =
            names.filter_map(|name| writer.indexes.get(name)).map(|&index| &writer.fields[index]);
        self.path.push(name);
        match (written.next(), written.next()) {
            (Some(written), None) => self.compare(&field.of, &written.of),
            (Some(first), Some(second)) => {
                let description = format!(
                    "by its aliases, the reader's field {name} matches both {} and {} of the writer",
                    first.name, second.name
                );
                self.report(AMBIGUOUS, description);
            }
            (None, _) if field.default.is_some() => {}
            (None, _) => {
                let description = format!(
                    "the field {name} of the reader's {record_name} has no default, and the writer lacks it"
                );
                self.report("READER_FIELD_MISSING_DEFAULT_VALUE", description);
            }
        }
        self.path.pop();
    }

    fn symbols(&mut self, reader: &Enum, name: &str, writer: &Enum) {
        if reader.default.is_some() || !self.spend(writer.symbols.len()) {
            return;
        }
        let missing = writer.symbols.iter().filter(|symbol| !reader.indexes.contains_key(*symbol));
        let mut missing: Vec<_> = missing.take(SYMBOLS_SHOWN_MAX + 1).map(String::as_str).collect();
        if let Some(one_too_many) = missing.get_mut(SYMBOLS_SHOWN_MAX) {
            *one_too_many = "...";
        }
        if !missing.is_empty() {
            let missing = missing.join(", ");
            let description =
                format!("the reader's enum {name} has no default, and lacks the writer's {missing}");
            self.report("MISSING_ENUM_SYMBOLS", description);
        }
    }

    fn report(&mut self, kind: &'static str, description: String) {
        // Copying the path counts as work, because failed attempts in a union can create and discard many
        // problems.
        self.steps += self.path.len();
        self.problems.push(Problem { kind, path: self.path.clone(), description });
    }
}

fn is_promotable(from: Primitive, to: Primitive) -> bool {
    use Primitive::{Bytes, Double, Float, Int, Long, String};
    from == to
        || matches!(
            (from, to),
            (Int, Long | Float | Double)
                | (Long, Float | Double)
                | (Float, Double)
                | (String, Bytes)
                | (Bytes, String)
        )
}

/// Whether the reader's type has the writer's short name, or an alias with its full name. In Java, a type in
/// a namespace cannot have an alias without a namespace.
fn names_match(reader: &Definition, writer: &Definition) -> bool {
    let may_use_alias = reader.name.namespace().is_empty() || !writer.name.namespace().is_empty();
    reader.name.short() == writer.name.short() || (may_use_alias && reader.aliases.contains(&writer.name))
}
