//! Reads the pages for users and operators, and finds their commands.

use std::fs;

use klamm_tests::tools::workspace;

const FOLDERS: [&str; 5] = ["start", "concepts", "develop", "operate", "reference"];

pub(crate) struct Page {
    /// The path from the root of the repository.
    pub(crate) path: String,
    pub(crate) text: String,
}

impl Page {
    pub(crate) fn read(path: &str) -> Self {
        let text =
            fs::read_to_string(workspace().join(path)).unwrap_or_else(|error| panic!("{path}: {error}"));
        Self { path: path.to_owned(), text }
    }

    pub(crate) fn all() -> Vec<Self> {
        let mut paths = vec!["README.md".to_owned()];
        for folder in FOLDERS {
            for entry in fs::read_dir(workspace().join("docs").join(folder)).unwrap() {
                let path = entry.unwrap().path();
                if path.extension().is_some_and(|extension| extension == "md") {
                    paths.push(format!("docs/{folder}/{}", path.file_name().unwrap().display()));
                }
            }
        }
        paths.sort();
        paths.iter().map(|path| Self::read(path)).collect()
    }

    /// The commands of each block for a shell.
    pub(crate) fn blocks(&self) -> Vec<String> {
        let fenced = self.text.split("```").skip(1).step_by(2).filter_map(|block| block.split_once('\n'));
        let for_shell = fenced.filter(|(language, _)| ["console", "sh", "bash", "shell"].contains(language));
        for_shell.map(|(_, block)| commands(block)).collect()
    }

    /// The code in the running text.
    pub(crate) fn inline_code(&self) -> impl Iterator<Item = &str> {
        self.text.split("```").step_by(2).flat_map(|text| text.split('`').skip(1).step_by(2))
    }
}

/// Removes the indentation of a block. If it has prompts, removes them and the output between them.
fn commands(block: &str) -> String {
    // What follows the last line break is the indentation of the closing fence.
    let (block, indentation) = block.rsplit_once('\n').unwrap_or_default();
    let lines = block.lines().map(|line| line.strip_prefix(indentation).unwrap_or(line));
    let has_prompts = lines.clone().any(|line| line.starts_with("$ "));
    let mut commands = String::new();
    for line in lines {
        let continues = commands.ends_with("\\\n") || commands.ends_with("|\n");
        if let Some(command) = line.strip_prefix("$ ").or((continues || !has_prompts).then_some(line)) {
            commands.extend([command, "\n"]);
        }
    }
    commands
}

#[test]
fn blocks_have_commands_without_prompts_output_or_indentation() {
    let text =
        "`a`\n```console\n$ b |\n  c\noutput\n```\n```python\nd\n```\n1. `e`\n   ```sh\n   f\n   ```\n";
    let page = Page { path: String::new(), text: text.to_owned() };
    assert_eq!(page.blocks(), ["b |\n  c\n", "f\n"]);
    assert_eq!(page.inline_code().collect::<Vec<_>>(), ["a", "e"]);
}
