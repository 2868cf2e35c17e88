//! Reads the pages for users and operators, and finds their commands.

use std::fs;

use klamm_tests::tools::workspace;

const FOLDERS: [&str; 5] = ["start", "concepts", "develop", "operate", "reference"];

pub(crate) struct Page {
    /// The path from the root of the repository.
    pub(crate) path: String,
    pub(crate) text: String,
}

/// What a reader does with a block.
#[derive(PartialEq, Eq, Debug)]
pub(crate) enum Step {
    Save { name: String, text: String },
    Run(Vec<ShownCommand>),
}

#[derive(PartialEq, Eq, Debug)]
pub(crate) struct ShownCommand {
    /// The command without its prompt, and with its last line break.
    pub(crate) text: String,
    /// The lines that the page shows below it.
    pub(crate) output: String,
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

    /// The pages that a developer reads first, in the order of the manual's contents.
    pub(crate) fn in_reading_order() -> Vec<Self> {
        let contents = Self::read("docs/README.md").text;
        let links = contents.split("](").skip(1).filter_map(|rest| rest.split([')', '#']).next());
        let mut paths = vec!["README.md".to_owned(), "docs/start/first-steps.md".to_owned()];
        for path in links.filter(|link| link.starts_with("develop/")).map(|link| format!("docs/{link}")) {
            if !paths.contains(&path) {
                paths.push(path);
            }
        }
        paths.iter().map(|path| Self::read(path)).collect()
    }

    /// The blocks that a reader saves or runs.
    pub(crate) fn steps(&self) -> Vec<Step> {
        let parts: Vec<_> = self.text.split("```").collect();
        let mut steps = Vec::new();
        for [before, block] in parts.as_chunks::<2>().0 {
            let Some((language, block)) = block.split_once('\n') else { continue };
            let text = without_indentation(block);
            if ["console", "sh", "bash", "shell"].contains(&language) {
                steps.push(Step::Run(commands(&text)));
            } else if let Some(name) = file_name(before) {
                steps.push(Step::Save { name: name.to_owned(), text });
            }
        }
        steps
    }

    /// The commands of each block for a shell.
    pub(crate) fn blocks(&self) -> Vec<String> {
        let text_of = |step| match step {
            Step::Run(commands) => Some(commands.into_iter().map(|command| command.text).collect()),
            Step::Save { .. } => None,
        };
        self.steps().into_iter().filter_map(text_of).collect()
    }

    /// The code in the running text.
    pub(crate) fn inline_code(&self) -> impl Iterator<Item = &str> {
        self.text.split("```").step_by(2).flat_map(|text| text.split('`').skip(1).step_by(2))
    }
}

/// The name of a file, if the text before a block ends with one in code and a colon.
fn file_name(before: &str) -> Option<&str> {
    let (_, name) = before.trim_end().strip_suffix("`:")?.rsplit_once('`')?;
    let is_plain = name.chars().all(|letter| letter.is_ascii_alphanumeric() || "._-/".contains(letter));
    (is_plain && name.contains('.') && !name.starts_with('/') && !name.contains("..")).then_some(name)
}

fn without_indentation(block: &str) -> String {
    // What follows the last line break is the indentation of the closing fence.
    let (block, indentation) = block.rsplit_once('\n').unwrap_or_default();
    block.lines().flat_map(|line| [line.strip_prefix(indentation).unwrap_or(line), "\n"]).collect()
}

/// A block without prompts counts as one command.
fn commands(block: &str) -> Vec<ShownCommand> {
    if !block.lines().any(|line| line.starts_with("$ ")) {
        return vec![ShownCommand { text: block.to_owned(), output: String::new() }];
    }
    let mut commands: Vec<ShownCommand> = Vec::new();
    for line in block.split_inclusive('\n') {
        if let Some(text) = line.strip_prefix("$ ") {
            commands.push(ShownCommand { text: text.to_owned(), output: String::new() });
        } else if let Some(last) = commands.last_mut() {
            let continues = last.text.ends_with("\\\n") || last.text.ends_with("|\n");
            let part = if continues { &mut last.text } else { &mut last.output };
            part.push_str(line);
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

#[test]
fn a_block_after_a_file_name_is_saved_and_a_command_has_its_output() {
    let text = "Save `a.py`:\n```python\nb\n```\nWith `c=d.e`:\n```text\nf\n```\n```console\n$ g\nh\n```\n";
    let saved = Step::Save { name: "a.py".to_owned(), text: "b\n".to_owned() };
    let run = Step::Run(vec![ShownCommand { text: "g\n".to_owned(), output: "h\n".to_owned() }]);
    assert_eq!(Page { path: String::new(), text: text.to_owned() }.steps(), [saved, run]);
}

#[test]
fn the_contents_name_every_page_for_developers() {
    let ordered = Page::in_reading_order();
    for page in Page::all().iter().filter(|page| page.path.starts_with("docs/develop/")) {
        assert!(ordered.iter().any(|listed| listed.path == page.path), "docs/README.md lacks {}", page.path);
    }
}
