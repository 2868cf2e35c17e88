//! Decides whether a reader's JSON schema accepts all values of a writer's.
//!
//! Each keyword of the reader must follow from what is known of the writer's values ([`Writer`]). What cannot
//! be proved counts as a problem, so `{"pattern": "a"}` does not read `{"pattern": "aa"}`. Three exceptions
//! follow Confluent's registry, and can accept a reader that refuses some value:
//!
//! 1. A property with a `default` may become required.
//! 2. A value may match more than one branch of the reader's `oneOf`.
//! 3. [`Policy::Lenient`] lets an open object gain optional properties, any object lose properties to
//!    `"additionalProperties": false`, and an open object become closed.
//!
//! No exception applies under `not`, `if` and `contains`. An object is *open* if it allows properties that it
//! does not name.
//!
//! The kinds of difference have Confluent's names, which describe the change from the writer to the reader.
//! Confluent's registry does not compare `if`, `contains` and `propertyNames`, so those kinds have names of
//! our own.

mod arrays;
mod branches;
mod equality;
mod objects;
mod scalars;
mod writer;

use std::collections::BTreeMap;
use std::fmt;

use self::writer::Writer;
use super::graph::{Graph, NodeId, Types};
use super::shorten;
use super::work::{STEPS_PER_COMPARISON, Work};
use crate::compatibility::{Incompatibility, Policy};
use crate::limits::JSON_SCHEMA_DEPTH_MAX;

const PROBLEMS_MAX: usize = 50;

pub(super) fn problems(reader: &Graph, writer: &Graph, policy: Policy) -> Vec<Incompatibility> {
    let mut comparison = Comparison {
        graphs: [reader, writer],
        policy,
        mode: Mode::Normal,
        work: Work::new(),
        memo: BTreeMap::new(),
        successes: Vec::new(),
        equal: BTreeMap::new(),
        last_branches: BTreeMap::new(),
    };
    let problems = comparison.check_all(Graph::ROOT, &[Graph::ROOT]);
    if comparison.work.is_exhausted() {
        let mut problem = Incompatibility::too_complex();
        problem.description = format!("{} or {JSON_SCHEMA_DEPTH_MAX} levels", problem.description);
        return vec![problem];
    }
    let in_root =
        |problem: Incompatibility| Incompatibility { path: format!("#{}", problem.path), ..problem };
    problems.0.into_iter().map(in_root).collect()
}

/// A place in the reader's schema, below the schema that is being compared.
#[derive(Clone, Copy, derive_more::Display)]
enum Place<'a> {
    #[display("")]
    Here,
    #[display("/{_0}")]
    Keyword(&'static str),
    #[display("/{_0}/{}", shorten(_1))]
    Named(&'static str, &'a str),
    #[display("/{_0}/{_1}")]
    Numbered(&'static str, usize),
}

/// The problems of one comparison. Their paths are relative to the compared subschema, so that they can be
/// cached.
#[derive(Clone, Default)]
struct Problems(Vec<Incompatibility>);

impl Problems {
    fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    fn add(&mut self, kind: &'static str, place: Place<'_>, description: fmt::Arguments<'_>) {
        self.push(Incompatibility { kind, path: place.to_string(), description: description.to_string() });
    }

    fn nest(&mut self, place: Place<'_>, inner: Self) {
        for problem in inner.0 {
            self.push(Incompatibility { path: format!("{place}{}", problem.path), ..problem });
        }
    }

    fn push(&mut self, problem: Incompatibility) {
        if self.0.len() < PROBLEMS_MAX && !self.0.contains(&problem) {
            self.0.push(problem);
        }
    }

    /// Returns the number of steps that copying the problems costs.
    fn weight(&self) -> usize {
        self.0.iter().map(|problem| 4 + problem.path.len() / 16).sum()
    }
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Mode {
    /// The three exceptions in the module's comment apply.
    Normal,
    /// No exception applies.
    Exact,
    /// No exception applies, and the reader and the writer have changed roles.
    Swapped,
}

type Pair = (Mode, NodeId, Writer);

enum Verdict {
    /// The pair is being compared. A cycle that reaches it again assumes that it is compatible, and sets
    /// `is_assumed`.
    InProgress {
        is_assumed: bool,
    },
    Done(Problems),
}

struct Comparison<'a> {
    graphs: [&'a Graph; 2],
    policy: Policy,
    mode: Mode,
    work: Work,
    memo: BTreeMap<Pair, Verdict>,
    /// The pairs found compatible, in order. If an assumption turns out wrong, the verdicts reached since are
    /// discarded.
    successes: Vec<Pair>,
    /// Whether a node of the first graph and a node of the second are equal.
    equal: BTreeMap<[NodeId; 2], bool>,
    /// For each `anyOf` or `oneOf` of the reader, identified by its first branch, the index of the branch
    /// that last read a writer.
    last_branches: BTreeMap<NodeId, usize>,
}

impl<'a> Comparison<'a> {
    fn readers(&self) -> &'a Graph {
        self.graphs[usize::from(self.mode == Mode::Swapped)]
    }

    fn writers(&self) -> &'a Graph {
        self.graphs[usize::from(self.mode != Mode::Swapped)]
    }

    fn is_lenient(&self) -> bool {
        self.policy == Policy::Lenient && self.mode == Mode::Normal
    }

    /// Checks that the reader accepts the values that all of `writers` accept.
    fn check_all(&mut self, reader: NodeId, writers: &[NodeId]) -> Problems {
        let writer = self.narrow(&Writer::ANY, writers);
        self.check(reader, &writer)
    }

    /// Whether the reader's node accepts all values of the writer's, without exceptions.
    fn reads_exactly(&mut self, reader: NodeId, writer: NodeId) -> bool {
        self.is_compatible_in(self.mode.max(Mode::Exact), reader, writer)
    }

    /// Whether the writer's node accepts all values of the reader's, without exceptions.
    fn is_read_back(&mut self, reader: NodeId, writer: NodeId) -> bool {
        self.is_compatible_in(
            if self.mode == Mode::Swapped { Mode::Exact } else { Mode::Swapped },
            writer,
            reader,
        )
    }

    fn is_compatible_in(&mut self, mode: Mode, reader: NodeId, writer: NodeId) -> bool {
        let outer = std::mem::replace(&mut self.mode, mode);
        let problems = self.check_all(reader, &[writer]);
        self.mode = outer;
        problems.is_empty()
    }

    /// Checks that the node `reader` accepts all values of `writer`. All recursion passes through here, so
    /// this function applies the cache and the limits on work.
    fn check(&mut self, reader: NodeId, writer: &Writer) -> Problems {
        if writer.types == Types::NONE || !self.work.enter(STEPS_PER_COMPARISON + writer.nodes.len()) {
            return Problems::default();
        }
        let problems = self.recall(reader, writer).unwrap_or_else(|| {
            let start = self.successes.len();
            let problems = self.compare(reader, writer);
            self.remember((self.mode, reader, writer.clone()), &problems, start);
            problems
        });
        self.work.spend(problems.weight());
        self.work.leave();
        problems
    }

    /// Returns the verdict if it is known without a comparison. Otherwise it marks the pair as in progress
    /// and returns `None`.
    fn recall(&mut self, reader: NodeId, writer: &Writer) -> Option<Problems> {
        let pair = (self.mode, reader, writer.clone());
        match self.memo.get_mut(&pair) {
            Some(Verdict::Done(problems)) => return Some(problems.clone()),
            Some(Verdict::InProgress { is_assumed }) => {
                *is_assumed = true;
                return Some(Problems::default());
            }
            None => {}
        }
        if writer.nodes.iter().any(|id| self.are_equal(reader, *id)) {
            return Some(Problems::default());
        }
        self.memo.insert(pair, Verdict::InProgress { is_assumed: false });
        None
    }

    /// Caches a verdict. `start` is the length that `successes` had before the pair was compared.
    fn remember(&mut self, pair: Pair, problems: &Problems, start: usize) {
        let earlier = self.memo.insert(pair.clone(), Verdict::Done(problems.clone()));
        if problems.is_empty() {
            self.successes.push(pair);
        } else if matches!(earlier, Some(Verdict::InProgress { is_assumed: true })) {
            for doubtful in self.successes.drain(start..) {
                self.memo.remove(&doubtful);
            }
        }
    }

    fn compare(&mut self, id: NodeId, writer: &Writer) -> Problems {
        if let Some(problems) = self.compare_values(id, writer) {
            return problems;
        }
        let reader = &self.readers()[id];
        let mut problems = Problems::default();
        // Charge one step for each pair of a keyword of the reader and a node of the writer.
        let names = reader.rules.required.len() + reader.rules.dependent_required.len();
        if !self.work.spend((reader.edges.len() + names) * writer.nodes.len()) {
            return problems;
        }
        let is_unpaired = self.compare_one_of(reader, writer, &mut problems);
        self.compare_scalars(reader, writer, &mut problems);
        let shared = reader.rules.types & writer.types;
        if shared.includes(Types::OBJECT) {
            self.compare_objects(id, writer, &mut problems);
        }
        if shared.includes(Types::ARRAY) {
            self.compare_arrays(id, writer, &mut problems);
        }
        self.compare_in_place(reader, writer, &mut problems);
        if problems.is_empty() || is_unpaired {
            return problems;
        }
        self.compare_each_branch(id, writer).unwrap_or(problems)
    }
}
