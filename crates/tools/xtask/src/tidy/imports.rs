//! Which files of a crate each of its files imports. Test code does not count.
//!
//! A name that a module only hands on with `use` counts for the file that defines it. A module's own items are no import
//! for the modules below it, since they are parts of it.

use std::collections::{BTreeMap, BTreeSet};

use syn::visit::{self, Visit};
use syn::{ItemUse, UseTree};

use super::source::Source;

/// A path such as `crate::flush::Flusher`. The path of a module begins at its crate's root, without `crate`.
pub(super) type Path = Vec<String>;

/// How often a name may be handed on. The limit ends the search if a module and an item share a name.
const HOPS_MAX: usize = 8;

/// The modules of one crate that have a file.
#[derive(Default)]
pub(super) struct Modules<'a> {
    files: BTreeMap<Path, File<'a>>,
}

struct File<'a> {
    source: &'a Source<'a>,
    /// The names that `use` declares, with their paths.
    names: BTreeMap<String, Path>,
    /// All paths that the file mentions.
    paths: BTreeSet<Path>,
}

impl<'a> Modules<'a> {
    /// Adds a file, whose path below `src` is `inner`.
    pub(super) fn add(&mut self, inner: &str, source: &'a Source<'a>) {
        let mut module: Path = inner.trim_end_matches(".rs").split('/').map(str::to_owned).collect();
        module.pop_if(|last| ["lib", "main", "mod"].contains(&last.as_str()));
        let mut file = File { source, names: BTreeMap::new(), paths: BTreeSet::new() };
        file.visit_file(&source.syntax);
        self.files.insert(module, file);
    }

    /// The modules that each module imports.
    pub(super) fn imports(&self) -> BTreeMap<&Path, BTreeSet<&Path>> {
        let of = |module: &Path, file: &File<'_>| {
            let homes = file.paths.iter().filter_map(|path| self.home(module, path, HOPS_MAX));
            homes.filter(|home| !module.starts_with(home)).collect()
        };
        self.files.iter().map(|(module, file)| (module, of(module, file))).collect()
    }

    pub(super) fn file_name(&self, module: &Path) -> &str {
        self.files.get(module).map_or("", |file| file.source.path)
    }

    /// Whether the module has files below it.
    pub(super) fn has_folder(&self, module: &Path) -> bool {
        self.files.keys().any(|other| other.len() > module.len() && other.starts_with(module))
    }

    /// The module that defines what `path` means in the module `from`; `None` if it is in another crate.
    fn home(&self, from: &Path, path: &[String], hops: usize) -> Option<&Path> {
        let mut module = from.clone();
        for (index, name) in path.iter().enumerate() {
            match name.as_str() {
                "crate" => module.clear(),
                "super" => drop(module.pop()),
                "self" => {}
                _ => {
                    let child = [module.as_slice(), std::slice::from_ref(name)].concat();
                    if self.files.contains_key(&child) {
                        module = child;
                    } else if let Some(origin) = self.files.get(&module)?.names.get(name) {
                        let whole = [origin.as_slice(), &path[index + 1..]].concat();
                        return self.home(&module, &whole, hops.checked_sub(1)?);
                    } else if index == 0 {
                        return None;
                    } else {
                        break;
                    }
                }
            }
        }
        self.files.get_key_value(&module).map(|(module, _)| module)
    }
}

impl File<'_> {
    fn add_use(&mut self, mut path: Path, tree: &UseTree) {
        let (ident, rename) = match tree {
            UseTree::Path(inner) => {
                path.push(inner.ident.to_string());
                return self.add_use(path, &inner.tree);
            }
            UseTree::Group(group) => {
                return group.items.iter().for_each(|item| self.add_use(path.clone(), item));
            }
            UseTree::Glob(_) => return self.paths.extend([path]),
            UseTree::Name(name) => (&name.ident, None),
            UseTree::Rename(name) => (&name.ident, Some(name.rename.to_string())),
        };
        if ident != "self" {
            path.push(ident.to_string());
        }
        self.names.extend(rename.or_else(|| path.last().cloned()).map(|name| (name, path.clone())));
        self.paths.insert(path);
    }
}

impl<'ast> Visit<'ast> for File<'_> {
    fn visit_item_use(&mut self, item: &'ast ItemUse) {
        if !self.source.is_test_line(item.use_token.span.start().line) {
            self.add_use(Path::new(), &item.tree);
        }
    }

    fn visit_path(&mut self, path: &'ast syn::Path) {
        let line = |last: &syn::PathSegment| last.ident.span().start().line;
        if path.segments.len() > 1
            && !path.segments.last().is_some_and(|last| self.source.is_test_line(line(last)))
        {
            self.paths.insert(path.segments.iter().map(|segment| segment.ident.to_string()).collect());
        }
        visit::visit_path(self, path);
    }

    /// `pub(in crate::a)` imports nothing.
    fn visit_visibility(&mut self, _: &'ast syn::Visibility) {}
}
