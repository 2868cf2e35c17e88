//! Follows a page as a developer does: saves its files, runs its commands, and compares what they print.
//!
//! A block is saved if the text before it ends with its file name in code and a colon. The lines below a `$ ` prompt
//! are the command's standard output, with or without its standard error after it. [`plan`] lists the exceptions.

use std::collections::BTreeSet;
use std::fs;

use klamm_tests::skip;

use crate::manual::pages::{Page, ShownCommand, Step};
use crate::manual::shell::{Shell, with_addresses};
use crate::manual::{languages, plan};

/// The directory of the shell that holds the page's files and shown outputs, by the number of their step.
const STEPS: &str = ".steps";

/// `has_printed FILE ORDER` compares the last output with a file. `interrupt_after LINES` presses Ctrl-C.
const FUNCTIONS: &str = r#"
out=$HOME/.steps/out; err=$HOME/.steps/err
has_printed() {
    cmp -s <($2 < "$1") <($2 < "$out") || diff <($2 < "$1") <(cat "$out" "$err" | $2)
}
interrupt_after() {
    local -; set +x
    until [ "$(wc -l < "$out")" -ge "$1" ]; do
        if ! kill -0 $! || [ $SECONDS -gt 240 ]; then cat "$out" "$err"; return 1; fi
        sleep 0.05
    done
    kill -INT $!; wait $! || true
}
"#;

pub(crate) struct Reader {
    bootstrap: String,
    addresses: Vec<(&'static str, String)>,
}

impl Reader {
    /// A reader whose cluster is at `bootstrap`. Each pair is a printed address and the real one.
    pub(crate) fn new(bootstrap: &str, addresses: Vec<(&'static str, String)>) -> Self {
        Self { bootstrap: bootstrap.to_owned(), addresses }
    }

    /// Follows `page` in a new directory. The error has the end of the shell's output.
    pub(crate) async fn follow(&self, page: &Page) -> Result<(), String> {
        let shell = Shell::new(&self.bootstrap);
        fs::create_dir(shell.path().join(STEPS)).unwrap();
        let mut files = 0;
        let mut store = |text: &str| {
            files += 1;
            fs::write(shell.path().join(STEPS).join(files.to_string()), text).unwrap();
            format!("\"$HOME/{STEPS}/{files}\"")
        };
        let mut script = vec![FUNCTIONS.to_owned()];
        let mut programs = BTreeSet::new();
        for step in page.steps() {
            match step {
                Step::Save { name, text } => {
                    let text = with_addresses(&text, &self.addresses);
                    // A program must not reach a server that is not the test's.
                    if !text.contains(":9092") && !text.contains(":8081") {
                        script.push(format!("install -D -m 644 {} {name}\n", store(&text)));
                    }
                }
                Step::Run(commands) if commands.iter().all(|command| plan::is_run(&command.text)) => {
                    for command in &commands {
                        programs.extend(plan::programs(page, &command.text));
                        let shown = store(&with_addresses(&command.output, &self.addresses));
                        script.push(checked(command, &shown));
                    }
                }
                Step::Run(_) => {}
            }
        }
        let installed =
            programs.iter().try_for_each(|program| languages::install(program, page, shell.path()));
        if programs.is_empty() || skip::unless(&page.path, installed).is_none() {
            return Ok(());
        }
        let outcome = shell.run(&script.concat(), &self.addresses).await;
        outcome.map(drop).map_err(|output| format!("{}: {output}", page.path))
    }
}

/// The lines of a script that run `command`, and fail unless it prints the file `shown`.
fn checked(command: &ShownCommand, shown: &str) -> String {
    let is_in = |list| plan::is_in(list, &command.text);
    if command.output.is_empty() || is_in(plan::OUTPUT_VARIES) {
        return plan::shortened(&command.text);
    }
    let text = command.text.trim_end();
    let run = if is_in(plan::UNTIL_CTRL_C) {
        // A shell starts its background jobs with SIGINT ignored.
        let lines = command.output.lines().count();
        format!(
            ": > \"$out\"; env --default-signal=INT > \"$out\" 2> \"$err\" {text} &\ninterrupt_after {lines}"
        )
    } else {
        let code = u8::from(is_in(plan::REFUSED));
        format!(
            "code=0; {{ {text}\n}} > \"$out\" 2> \"$err\" || code=$?
             [ $code = {code} ] || {{ cat \"$out\" \"$err\"; false; }}"
        )
    };
    format!("{run}\nhas_printed {shown} {}\n", if is_in(plan::ANY_ORDER) { "sort" } else { "cat" })
}

#[tokio::test]
async fn another_output_or_exit_code_than_the_shown_one_fails() {
    let follow = async |block: &str| {
        let page = Page { path: "page".to_owned(), text: format!("```console\n{block}```\n") };
        Reader::new("", Vec::new()).follow(&page).await
    };
    follow("$ echo a; echo b >&2\na\n$ echo a; echo b >&2\na\nb\n").await.unwrap();
    assert!(follow("$ echo a\nb\n").await.unwrap_err().contains("< b"));
    follow("$ echo a; false\na\n").await.unwrap_err();
}
