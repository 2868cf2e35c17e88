//! Rule: the pages for users are short, and describe today's product. History belongs to the release notes and the
//! upgrade page.

use super::Finding;
use super::tracked::TrackedFile;

const WORDS_MAX: usize = 80_000;

/// Paths that the rule leaves out. `SUMMARY.md` is a symlink to the contents page.
const EXEMPT: [&str; 3] = ["docs/internals/", "docs/reference/releases.md", "docs/SUMMARY.md"];

const UPGRADE_PAGE: &str = "docs/operate/upgrading.md";

const FIRST_RELEASE: [u32; 3] = [0, 1, 0];

/// Checks the pages for users. `version` is that of the workspace.
pub(super) fn check(files: &[TrackedFile], version: &str) -> Vec<Finding> {
    let Some(newest) = parse_version(version) else {
        return vec![Finding::new("Cargo.toml", 0, "has a version that is not three numbers: correct it")];
    };
    let mut findings = Vec::new();
    let mut words = 0;
    for file in files.iter().filter(|file| is_for_users(&file.path)) {
        let text = file.text.as_deref().unwrap_or_default();
        words += text.split_whitespace().count();
        if file.path == UPGRADE_PAGE {
            continue;
        }
        for (index, line) in text.lines().enumerate() {
            if let Some(release) = named_release(line, newest) {
                let what = format!("names the release {release}: move that to the release notes");
                findings.push(Finding::new(&file.path, index + 1, what));
            }
        }
    }
    if words > WORDS_MAX {
        let what = format!("has {words} words for users, more than {WORDS_MAX}: say each thing once");
        findings.push(Finding::new("docs", 0, what));
    }
    findings
}

fn is_for_users(path: &str) -> bool {
    let is_page = path.starts_with("docs/") && path.ends_with(".md");
    is_page && !EXEMPT.iter().any(|exempt| path.starts_with(exempt))
}

/// The first version in `line` that lies between Klamm's first release and the `newest`.
fn named_release(line: &str, newest: [u32; 3]) -> Option<&str> {
    let releases = FIRST_RELEASE..=newest;
    line.split(|c: char| !c.is_ascii_digit() && c != '.')
        .map(|number| number.trim_matches('.'))
        .find(|number| parse_version(number).is_some_and(|version| releases.contains(&version)))
}

fn parse_version(text: &str) -> Option<[u32; 3]> {
    let parts: Option<Vec<u32>> = text.split('.').map(|part| part.parse().ok()).collect();
    parts?.try_into().ok()
}

#[cfg(test)]
mod tests {
    use super::super::file;
    use super::*;

    fn findings(files: &[TrackedFile]) -> Vec<String> {
        check(files, "0.7.0").iter().map(ToString::to_string).collect()
    }

    #[test]
    fn only_the_words_of_pages_for_users_count() {
        let long = "word\n".repeat(WORDS_MAX);
        let others = ["README.md", "docs/SUMMARY.md", "docs/internals/a.md", "docs/reference/releases.md"];
        let mut files = Vec::from(others.map(|path| file(path, &long)));
        files.push(file("docs/concepts/a.svg", &long));
        files.push(file(UPGRADE_PAGE, &long));
        assert_eq!(findings(&files), [""; 0]);

        files.push(file("docs/README.md", "two  more\n"));
        let found = findings(&files);
        assert_eq!(found, ["docs: has 80002 words for users, more than 80000: say each thing once"]);
    }

    #[test]
    fn only_the_upgrade_page_names_a_release() {
        for text in ["Since 0.1.0.", "the image `klamm:0.7.0`", "klamm-0.6.1.tar.gz"] {
            assert_eq!(findings(&[file("docs/operate/a.md", text)]).len(), 1, "{text}");
            assert_eq!(findings(&[file(UPGRADE_PAGE, text)]), [""; 0]);
        }
        let other_numbers = "Kafka 4.4.0, pyiceberg 0.12.0, 0.5 s, 0.0.0.0 and 10.0.1.0";
        assert_eq!(findings(&[file("docs/operate/a.md", other_numbers)]), [""; 0]);
    }
}
