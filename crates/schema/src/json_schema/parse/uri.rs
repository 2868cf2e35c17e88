//! Resolves a URI against a base, which may itself be relative: the name of a reference is often just
//! `a.json`.

/// Resolves `uri` against `base`. Neither may have a fragment.
pub(super) fn join(base: &str, uri: &str) -> String {
    let (origin, path) = split_origin(uri);
    let (base_origin, base_path) = split_origin(base);
    if uri.is_empty() {
        base.to_owned()
    } else if uri.starts_with("//") {
        let scheme = base_origin.split_inclusive(':').next().unwrap_or_default();
        format!("{scheme}{origin}{}", without_dots(path))
    } else if !origin.is_empty() {
        format!("{origin}{}", without_dots(path))
    } else if path.starts_with('/') {
        format!("{base_origin}{}", without_dots(path))
    } else {
        let root = if base_origin.contains("//") { "/" } else { "" };
        let folder = base_path.rfind('/').map_or(root, |at| &base_path[..=at]);
        format!("{base_origin}{}", without_dots(&format!("{folder}{path}")))
    }
}

/// Splits a URI into its scheme and host, and its path.
fn split_origin(uri: &str) -> (&str, &str) {
    let scheme_end = uri.find([':', '/']).filter(|at| uri[*at..].starts_with(':')).map_or(0, |at| at + 1);
    match uri[scheme_end..].strip_prefix("//") {
        Some(rest) => uri.split_at(scheme_end + 2 + rest.find('/').unwrap_or(rest.len())),
        None => uri.split_at(scheme_end),
    }
}

fn without_dots(path: &str) -> String {
    let mut kept = Vec::new();
    for segment in path.split('/') {
        match (segment, kept.last()) {
            (".", _) | ("..", Some(&"")) => {}
            ("..", Some(&last)) if last != ".." => _ = kept.pop(),
            _ => kept.push(segment),
        }
    }
    kept.join("/")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn relative_and_absolute_bases_work() {
        for (base, uri, joined) in [
            ("", "./a.json", "a.json"),
            ("", "../a.json", "../a.json"),
            ("shop/order.json", "../money.json", "money.json"),
            ("https://a.example", "b", "https://a.example/b"),
            ("https://a.example/b/c", "../../d", "https://a.example/d"),
            ("https://a.example/b/c", "/d", "https://a.example/d"),
            ("https://a.example/b/c", "//e.example/d", "https://e.example/d"),
            ("https://a.example/b/c", "urn:d:e", "urn:d:e"),
            ("urn:d:e", "", "urn:d:e"),
        ] {
            assert_eq!(join(base, uri), joined);
        }
    }
}
