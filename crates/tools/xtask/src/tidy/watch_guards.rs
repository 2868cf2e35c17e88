//! Rule: no branch of `select!` waits with `wait_for` directly.
//!
//! `watch::Receiver::wait_for` returns a guard of the channel's read lock, and `select!` keeps it while the branch's
//! handler runs, even with the pattern `_`. If the handler reads the channel again while a sender waits for the lock,
//! both threads block forever. See "Potential deadlock example" in tokio's documentation of `watch::Ref`.

use proc_macro2::{TokenStream, TokenTree};

use super::Finding;
use super::source::{Source, Sources};

const ADVICE: &str =
    "`select!` keeps the guard of `wait_for` during the handler: wait in an async block that drops the guard";

/// Checks all sources, including tests.
pub(super) fn check(sources: &Sources<'_>) -> Vec<Finding> {
    sources.files.iter().filter(|source| source.text.contains("wait_for(")).flat_map(check_source).collect()
}

fn check_source(source: &Source<'_>) -> Vec<Finding> {
    // This cannot fail, because the file has been parsed as Rust.
    let Ok(tokens) = source.text.parse::<TokenStream>() else { return Vec::new() };
    let mut lines = Vec::new();
    collect_lines(tokens, false, &mut lines);
    lines.into_iter().map(|line| Finding::new(source.path, line, ADVICE)).collect()
}

/// Finds the violations in `tokens`. `is_select` says that they are the branches of a `select!`.
fn collect_lines(tokens: TokenStream, is_select: bool, lines: &mut Vec<usize>) {
    let tokens: Vec<TokenTree> = tokens.into_iter().collect();
    for (at, token) in tokens.iter().enumerate() {
        let TokenTree::Group(group) = token else { continue };
        let follows = |first: &str, second: &str| match &tokens[..at] {
            [.., a, b] => is_word(a, first) && is_word(b, second),
            _ => false,
        };
        // The future of a branch ends before `=>`, or before the comma of its precondition.
        let ends_future = tokens.get(at + 1).is_some_and(|next| is_word(next, "=") || is_word(next, ","));
        if is_select && follows(".", "wait_for") && ends_future {
            lines.push(group.span().start().line);
        }
        collect_lines(group.stream(), follows("select", "!"), lines);
    }
}

fn is_word(token: &TokenTree, word: &str) -> bool {
    match token {
        TokenTree::Ident(name) => name == word,
        TokenTree::Punct(mark) => word.chars().eq([mark.as_char()]),
        TokenTree::Group(_) | TokenTree::Literal(_) => false,
    }
}

#[cfg(test)]
mod tests {
    use super::super::file;
    use super::*;

    fn lines(branch: &str) -> Vec<usize> {
        let text =
            format!("async fn f() {{ loop {{ tokio::select! {{\n() = other() => {{}}\n{branch}\n}} }} }}\n");
        let files = [file("crates/controller/src/service.rs", &text)];
        let (sources, unreadable) = Sources::parse(&files);
        assert_eq!(unreadable, []);
        check(&sources).iter().map(|finding| finding.line).collect()
    }

    #[test]
    fn a_branch_that_gets_the_guard_is_found() {
        assert_eq!(lines("_ = status.wait_for(|it| it.ended) => read(),"), [3]);
        assert_eq!(lines("Ok(_) = status.wait_for(|it| it.ended), if is_open => { read() }"), [3]);
    }

    #[test]
    fn a_guard_that_ends_before_the_handler_passes() {
        assert_eq!(lines("true = async { status.wait_for(|it| it.ended).await.is_ok() } => read(),"), [0; 0]);
        assert_eq!(lines("() = stop() => status.wait_for(|it| it.ended).await.is_ok(),"), [0; 0]);
    }
}
