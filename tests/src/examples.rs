//! The programs that a page of the manual shows, for tests that run them.

use std::fs;
use std::path::Path;

use crate::tools::workspace;

/// Saves the files that `section` of a page shows into `dir`. A file is a fenced block after a sentence that ends
/// with its name, as in "`conftest.py`:".
///
/// # Panics
/// If the page has no such heading, or the section no file.
pub fn save(page: &str, section: &str, dir: &Path) {
    let text = fs::read_to_string(workspace().join(page)).expect("the page exists");
    let (_, text) = text.split_once(&format!("# {section}\n")).expect("the page has the section");
    let text = text.split("\n##").next().unwrap_or_default();
    let parts: Vec<&str> = text.split("```").collect();
    let file = |pair: &[&str]| {
        let (_, name) = pair.first()?.trim_end().strip_suffix("`:")?.rsplit_once('`')?;
        Some((dir.join(name), pair.get(1)?.split_once('\n')?.1.to_owned()))
    };
    let files: Vec<_> = parts.chunks(2).filter_map(file).collect();
    assert!(!files.is_empty(), "{page} shows no file in {section}");
    fs::create_dir_all(dir).expect("the directory can be made");
    for (path, content) in files {
        fs::write(path, content).expect("the file can be written");
    }
}
