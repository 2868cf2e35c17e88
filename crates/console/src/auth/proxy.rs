//! The console behind a reverse proxy: its public address, and the path prefix of its pages.
//!
//! Handlers and templates know only paths without the prefix. It is removed from a request before the routing, and
//! added to the links and the redirect of the response.

use std::net::Ipv6Addr;
use std::str::FromStr;

use axum::body::{Body, to_bytes};
use axum::extract::Request;
use axum::http::{HeaderValue, StatusCode, Uri, header};
use axum::response::{IntoResponse as _, Response};

/// The attributes whose values are addresses.
const LINK_ATTRIBUTES: [&str; 4] = [" href=\"", " src=\"", " action=\"", " data-source=\""];
/// Begins a link to a page of the proxy, which gets no prefix.
const EXTERNAL_LINK: &str = "<a rel=\"external\"";

/// The address of the console in the browser, such as `https://ops.example.com/kafka`.
#[derive(Clone, Debug)]
pub struct PublicUrl {
    /// As browsers write it in `Origin`: in lower case, and without a default port.
    origin: String,
    host: String,
    /// Empty, or a path without a final slash. None of its characters needs escaping.
    prefix: String,
}

/// A text that is no [`PublicUrl`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PublicUrlError {
    #[error("write the address in the browser, as https://HOST[:PORT][/PATH] or with http:")]
    Address,
    #[error("the path may contain only letters, digits, -, _, ~ and . between single slashes")]
    Path,
}

impl FromStr for PublicUrl {
    type Err = PublicUrlError;

    fn from_str(text: &str) -> Result<Self, PublicUrlError> {
        let (scheme, rest) = text.split_once("://").ok_or(PublicUrlError::Address)?;
        let (authority, path) = rest.split_at(rest.find('/').unwrap_or(rest.len()));
        let authority = authority.to_ascii_lowercase();
        let host = host_name(&authority);
        let is_in_name = |byte: u8| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte);
        let is_host = match host.strip_prefix('[').and_then(|rest| rest.strip_suffix(']')) {
            Some(address) => address.parse::<Ipv6Addr>().is_ok(),
            None => !host.is_empty() && host.bytes().all(is_in_name),
        };
        let port = authority[host.len()..].strip_prefix(':').map(str::parse::<u16>).transpose();
        let scheme = scheme.to_ascii_lowercase();
        let origin = match (scheme.as_str(), port) {
            _ if !is_host => return Err(PublicUrlError::Address),
            ("http", Ok(None | Some(80))) | ("https", Ok(None | Some(443))) => format!("{scheme}://{host}"),
            ("http" | "https", Ok(Some(port @ 1..))) => format!("{scheme}://{host}:{port}"),
            _ => return Err(PublicUrlError::Address),
        };
        let prefix = path.strip_suffix('/').unwrap_or(path);
        let is_segment = |segment: &str| {
            !matches!(segment, "" | "." | "..")
                && segment.bytes().all(|byte| is_in_name(byte) || byte == b'~')
        };
        if !prefix.split('/').skip(1).all(is_segment) {
            return Err(PublicUrlError::Path);
        }
        Ok(Self { origin, host: host.to_owned(), prefix: prefix.to_owned() })
    }
}

impl PublicUrl {
    pub(crate) fn origin(&self) -> &str {
        &self.origin
    }

    /// Whether a `Host` header has this name. The port is ignored, since a proxy may leave it out.
    pub(crate) fn has_host(&self, host: &str) -> bool {
        host_name(host).eq_ignore_ascii_case(&self.host)
    }

    pub(crate) fn prefix(&self) -> &str {
        &self.prefix
    }
}

/// A `Host` header without its port.
pub(crate) fn host_name(host: &str) -> &str {
    match host.rsplit_once(':') {
        Some((name, port)) if port.bytes().all(|digit| digit.is_ascii_digit()) => name,
        _ => host,
    }
}

/// Removes the prefix from a request, unless the proxy has done so.
pub(crate) fn remove_prefix(prefix: &str, mut request: Request) -> Request {
    if let Some(uri) = without_prefix(prefix, request.uri()) {
        *request.uri_mut() = uri;
    }
    request
}

fn without_prefix(prefix: &str, uri: &Uri) -> Option<Uri> {
    let rest = uri.path_and_query()?.as_str().strip_prefix(prefix)?;
    match rest.bytes().next() {
        Some(b'/') => rest.parse().ok(),
        None | Some(b'?') => format!("/{rest}").parse().ok(),
        Some(_) => None,
    }
}

/// Adds the prefix to the redirect of a response, and to its links if it is a page.
pub(crate) async fn add_prefix(prefix: &str, response: Response, is_page: bool) -> Response {
    if prefix.is_empty() {
        return response;
    }
    let (mut parts, body) = response.into_parts();
    if let Some(location) = parts.headers.get_mut(header::LOCATION)
        && let Ok(prefixed) = HeaderValue::from_bytes(&[prefix.as_bytes(), location.as_bytes()].concat())
    {
        *location = prefixed;
    }
    if !is_page {
        return Response::from_parts(parts, body);
    }
    let Ok(html) = to_bytes(body, usize::MAX).await else {
        return StatusCode::INTERNAL_SERVER_ERROR.into_response();
    };
    parts.headers.remove(header::CONTENT_LENGTH);
    Response::from_parts(parts, Body::from(prefix_links(prefix, &String::from_utf8_lossy(&html))))
}

/// Adds the prefix to each link that begins with a slash. The templates escape `<`, `>` and `"` in all data, so these
/// characters delimit only our own tags and attributes, and no text of a user is changed.
pub(crate) fn prefix_links(prefix: &str, html: &str) -> String {
    let mut prefixed = String::with_capacity(html.len());
    for piece in html.split_inclusive('>') {
        let (text, tag) = piece.split_at(piece.rfind('<').unwrap_or(piece.len()));
        prefixed.push_str(text);
        let mut parts = tag.split_inclusive('"');
        while let Some(name) = parts.next() {
            let value = parts.next().unwrap_or_default();
            let is_link = LINK_ATTRIBUTES.iter().any(|attribute| name.ends_with(attribute));
            let is_ours = is_link && value.starts_with('/') && !tag.starts_with(EXTERNAL_LINK);
            prefixed.extend([name, if is_ours { prefix } else { "" }, value]);
        }
    }
    prefixed
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_address_has_the_origin_that_browsers_send() {
        for (text, origin, prefix) in [
            ("https://Ops.example:443/", "https://ops.example", ""),
            ("https://ops.example:8443/Kafka/eu-1/", "https://ops.example:8443", "/Kafka/eu-1"),
            ("http://[::1]:443/kafka", "http://[::1]:443", "/kafka"),
        ] {
            let url: PublicUrl = text.parse().unwrap();
            assert_eq!((url.origin(), url.prefix()), (origin, prefix));
        }
        for text in
            ["/kafka", "ops.example", "ftp://a", "https://", "https://u@a", "http://a:0", "http://a:70000"]
        {
            assert_eq!(text.parse::<PublicUrl>().unwrap_err(), PublicUrlError::Address, "{text}");
        }
        for path in ["//", "//other.example", "/a/../b", "/a?b", "/a\"b", "/a;b", "/a b"] {
            assert_eq!(format!("http://a{path}").parse::<PublicUrl>().unwrap_err(), PublicUrlError::Path);
        }
    }

    #[test]
    fn only_whole_segments_are_removed() {
        let rest = |path: &str| without_prefix("/top", &path.parse().unwrap()).map(|uri| uri.to_string());
        assert_eq!(rest("/top/topics?name=/top").as_deref(), Some("/topics?name=/top"));
        assert_eq!(rest("/top").as_deref(), Some("/"));
        assert_eq!(rest("/top?a").as_deref(), Some("/?a"));
        assert_eq!(rest("/topics"), None);
    }

    #[test]
    fn only_our_own_links_get_the_prefix() {
        assert_eq!(
            prefix_links("/k", r#"<form class="a" action="/b"><img src="/c"> <a href="/">d</a>"#),
            r#"<form class="a" action="/k/b"><img src="/k/c"> <a href="/k/">d</a>"#
        );
        for html in [
            r#"<input name="to" value="/topics"><a href="?page=2">"#,
            "<pre>&lt;a href=&quot;/topics&quot;&gt;</pre>",
            r#"<input value=" href="/>"#,
            r#"<a rel="external" href="/oauth2/sign_out">"#,
        ] {
            assert_eq!(prefix_links("/k", html), html);
        }
    }
}
