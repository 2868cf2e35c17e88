//! Rule: links lead somewhere. It covers the relative links and images of Markdown files, and the pages of the manual
//! that any text names by their path from the root. An anchor must belong to a heading, as GitHub derives it.

use std::collections::{BTreeMap, BTreeSet};

use pulldown_cmark::{Event, LinkType, Options, Parser, Tag, TagEnd};

use super::Finding;
use super::tracked::TrackedFile;

/// The directory of the manual.
const MANUAL: &str = "docs/";

/// The tests of the rules name pages that do not exist.
const EXEMPT: &str = "crates/tools/xtask/src/tidy/";

/// A link whose target is known.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Link<'a> {
    line: usize,
    /// Relative to the root. It begins with `..` if it leaves the repository.
    path: String,
    anchor: Option<&'a str>,
}

impl<'a> Link<'a> {
    /// Resolves `target` in `directory`, which is relative to the root.
    fn new(line: usize, directory: &str, target: &'a str) -> Self {
        let (path, anchor) =
            target.split_once('#').map_or((target, None), |(path, anchor)| (path, Some(anchor)));
        let directory = if path.starts_with('/') { "" } else { directory };
        let mut parts = Vec::new();
        for part in directory.split('/').chain(path.split('/')) {
            match part {
                "" | "." => {}
                ".." if parts.last().is_some_and(|last| *last != "..") => {
                    parts.pop();
                }
                _ => parts.push(part),
            }
        }
        Self { line, path: parts.join("/"), anchor }
    }
}

/// Everything that a link may lead to.
struct Targets<'a> {
    /// Files and directories; the root is the empty path.
    paths: BTreeSet<&'a str>,
    /// By the path of a Markdown file.
    anchors: BTreeMap<&'a str, BTreeSet<String>>,
}

impl<'a> Targets<'a> {
    fn new(files: &'a [TrackedFile]) -> Self {
        let mut targets = Self { paths: BTreeSet::from([""]), anchors: BTreeMap::new() };
        for file in files {
            targets.paths.insert(&file.path);
            targets.paths.extend(file.path.match_indices('/').filter_map(|(at, _)| file.path.get(..at)));
            if let Some(text) = markdown(file) {
                targets.anchors.insert(&file.path, anchors(text));
            }
        }
        targets
    }

    fn problem(&self, link: &Link<'_>) -> Option<String> {
        let path = link.path.as_str();
        if !self.paths.contains(path) {
            return Some(format!("refers to {path}, which does not exist: correct the path"));
        }
        let anchor = link.anchor?;
        let is_missing = !self.anchors.get(path)?.contains(anchor);
        is_missing.then(|| format!("refers to #{anchor}, which is no heading of {path}: correct the anchor"))
    }
}

/// Checks every text.
pub(super) fn check(files: &[TrackedFile]) -> Vec<Finding> {
    let targets = Targets::new(files);
    let mut findings = Vec::new();
    for file in files.iter().filter(|file| !file.path.starts_with(EXEMPT)) {
        let (directory, name) = file.path.rsplit_once('/').unwrap_or(("", &file.path));
        let relative = markdown(file).map(|text| relative_targets(name, text)).unwrap_or_default();
        let mut links = named_pages(file.text.as_deref().unwrap_or_default());
        links.extend(relative.iter().map(|(line, target)| Link::new(*line, directory, target)));
        for link in links {
            findings.extend(targets.problem(&link).map(|what| Finding::new(&file.path, link.line, what)));
        }
    }
    findings
}

fn markdown(file: &TrackedFile) -> Option<&str> {
    file.text.as_deref().filter(|_| file.path.ends_with(".md"))
}

fn parser(text: &str) -> Parser<'_> {
    Parser::new_ext(text, Options::ENABLE_TABLES)
}

/// The targets of links and images that are no URLs, with their lines. A link within the page gets the page's `name`.
fn relative_targets(name: &str, text: &str) -> Vec<(usize, String)> {
    let mut targets = Vec::new();
    for (event, range) in parser(text).into_offset_iter() {
        let Event::Start(Tag::Link { link_type, dest_url, .. } | Tag::Image { link_type, dest_url, .. }) =
            event
        else {
            continue;
        };
        if link_type != LinkType::Email && !dest_url.contains(':') {
            let line = 1 + text.bytes().take(range.start).filter(|byte| *byte == b'\n').count();
            let page = if dest_url.starts_with('#') { name } else { "" };
            targets.push((line, format!("{page}{dest_url}")));
        }
    }
    targets
}

/// The pages of the manual that a text names, also after `../`, as in `include_str!`.
fn named_pages(text: &str) -> BTreeSet<Link<'_>> {
    let mut links = BTreeSet::new();
    for (index, line) in text.lines().enumerate().filter(|(_, line)| line.contains(MANUAL)) {
        for word in line.split(|c: char| !c.is_alphanumeric() && !"./#-_".contains(c)) {
            let word = word.trim_matches(['.', '/']);
            let is_page = word.split('#').next().is_some_and(|path| path.ends_with(".md"));
            if word.starts_with(MANUAL) && is_page {
                links.insert(Link::new(index + 1, "", word));
            }
        }
    }
    links
}

/// The anchors of all headings. Repeated headings are numbered from the second on.
fn anchors(text: &str) -> BTreeSet<String> {
    let mut anchors = BTreeSet::new();
    let mut title = String::new();
    for event in parser(text) {
        match event {
            Event::Start(Tag::Heading { .. }) => title.clear(),
            Event::Text(words) | Event::Code(words) => title.push_str(&words),
            Event::End(TagEnd::Heading(_)) => {
                let mut plain = title.to_lowercase().replace(' ', "-");
                plain.retain(|c| c.is_alphanumeric() || c == '-' || c == '_');
                let mut anchor = plain.clone();
                let mut repeats = 0;
                while !anchors.insert(anchor) {
                    repeats += 1;
                    anchor = format!("{plain}-{repeats}");
                }
            }
            _ => {}
        }
    }
    anchors
}

#[cfg(test)]
mod tests {
    use super::super::file;
    use super::*;

    const PAGE: &str =
        "# A page\n\n## 3. `cargo xtask ci`, [again](b.md)\n\n## Twice\n\n## Twice\n\n```\n# code\n```\n";

    fn findings(path: &str, text: &str) -> Vec<String> {
        let picture = TrackedFile { path: "docs/a/picture.webp".to_owned(), text: None };
        let files = [file(path, text), file("docs/a/b.md", PAGE), file("src/lib.rs", ""), picture];
        check(&files).iter().map(ToString::to_string).collect()
    }

    #[test]
    fn links_to_files_directories_and_headings_pass() {
        let text = "# Here\n\n[1](a/b.md) [2](./a/) ![3](a/picture.webp) [4](../src/lib.rs#L3) [5](#here) [6](/src) \
                    [7](a/b.md#3-cargo-xtask-ci-again) [8](a/b.md#twice-1) [9](..)\n";
        assert_eq!(findings("docs/c.md", text), [""; 0]);
    }

    #[test]
    fn a_missing_file_is_reported_once_with_its_line() {
        let found = findings("README.md", "# Title\n\n| a |\n|---|\n| [x](docs/gone.md) |\n");
        assert_eq!(found, ["README.md:5: refers to docs/gone.md, which does not exist: correct the path"]);
    }

    #[test]
    fn broken_links_of_every_form_are_found() {
        for text in [
            "![x](gone.webp)",
            "[two\nlines](gone.md)",
            "[x][name]\n\n[name]: gone.md",
            "[x](b.md)",
            "[x](../../src/lib.rs)",
            "[x](#a-page)",
            "[x](a/b.md#twice-2)",
            "[x](a/b.md#code)",
        ] {
            assert_eq!(findings("docs/c.md", text).len(), 1, "{text}");
        }
    }

    #[test]
    fn urls_and_code_are_left_alone() {
        let text =
            "[x](https://example.com/docs/gone.md) <a@example.com> `[x](gone)`\n\n```\n[x](gone)\n```\n";
        assert_eq!(findings("docs/c.md", text), [""; 0]);
    }

    #[test]
    fn pages_that_sources_name_must_exist() {
        for form in ["# See PAGE.", "//! `PAGE`: why", "include_str!(\"../../PAGE\")", "(PAGE)"] {
            let count = |page| findings("deploy/x.yml", &form.replace("PAGE", page)).len();
            assert_eq!(count("docs/a/b.md"), 0, "{form}");
            assert_eq!(count("docs/a/b.md#twice"), 0, "{form}");
            assert_eq!(count("docs/b.md"), 1, "{form}");
            assert_eq!(count("docs/a/b.md#once"), 1, "{form}");
        }
    }
}
