//! The checks that run before every request handler.
//!
//! The console acts with its owner's rights, and other pages in the same browser can send requests to it. A
//! change must therefore come from one of our pages, as shown by its `Origin` and by a token that only our
//! pages contain. If the console has no login, `Host` must also name this machine or the public URL, since a
//! foreign name may point here (DNS rebinding). With a login this is not needed, because the browser sends no session
//! cookie to a foreign name. With single sign-on, the proxy adds the user's token to forged requests too, so the same
//! checks apply.
//!
//! No `X-Forwarded-*` header is trusted: after a DNS rebinding, a page's script can set those.

use std::collections::hash_map::DefaultHasher;
use std::hash::{Hash as _, Hasher as _};
use std::net::Ipv4Addr;
use std::time::Duration;

use axum::body::{Body, to_bytes};
use axum::extract::{Request, State};
use axum::http::{HeaderMap, HeaderName, HeaderValue, Method, StatusCode, header};
use axum::middleware::Next;
use axum::response::{IntoResponse as _, Redirect, Response};

use crate::app::App;
use crate::auth::proxy::{self, PublicUrl, host_name};
use crate::auth::sessions::{CHECK_INTERVAL, Site, is_refused_login};
use crate::html::page::{Problem, Section};
use crate::html::text::urlencoded;

/// The longest form that is read: a record and its headers, percent-encoded.
pub(crate) const FORM_BYTES_MAX: usize = 16 << 20;

const HEADERS: [(HeaderName, &str); 6] = [
    (
        header::CONTENT_SECURITY_POLICY,
        "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; connect-src 'self'; \
         form-action 'self'; frame-ancestors 'none'; base-uri 'none'",
    ),
    (header::X_CONTENT_TYPE_OPTIONS, "nosniff"),
    (header::X_FRAME_OPTIONS, "DENY"),
    // `no-referrer` would make browsers hide the origin of our own forms too.
    (header::REFERRER_POLICY, "same-origin"),
    (HeaderName::from_static("cross-origin-opener-policy"), "same-origin"),
    (HeaderName::from_static("cross-origin-resource-policy"), "same-origin"),
];

/// The cookie that names a session.
pub(crate) const COOKIE: &str = "klamm-session";

/// What is shown before a login.
const PUBLIC: [&str; 4] = ["/login", "/console.css", "/console.js", "/icon.svg"];

/// Browsers set this header on https and localhost, and no script can.
const FETCH_SITE: HeaderName = HeaderName::from_static("sec-fetch-site");

const UNCHANGED: &str = "Nothing was changed.";
const FOR_FOREIGN_HOST: &str = "Open it as localhost or 127.0.0.1. Behind a reverse proxy, set `--public-url` (on a node, \
    `klamm.console.public.url`) to the address in the browser, and pass on the Host header. In nginx: \
    `proxy_set_header Host $http_host;`";
const FOR_FOREIGN_ORIGIN: &str = "Nothing was changed. Behind a reverse proxy, set `--public-url` (on a node, \
    `klamm.console.public.url`) to the address in the browser. If the console has a login, it is enough to pass on the \
    Host header with its port. In nginx: `proxy_set_header Host $http_host;`";

/// Admits requests from the console's own pages and from visitors with a session, and adds the headers.
pub(crate) async fn check(State(site): State<Site>, request: Request, next: Next) -> Response {
    let known = request.headers().get(header::IF_NONE_MATCH).cloned();
    let is_read = matches!(*request.method(), Method::GET | Method::HEAD);
    let mut frame = site.frame();
    let mut response = match admit(&site, request).await {
        Ok(request) => {
            frame = request.extensions().get::<App>().map_or(frame, |app| app.frame(Section::None));
            serve(&site, request, next).await
        }
        Err(Rejection::NoLogin { to }) => to_login(&to),
        Err(Rejection::Unverified(problem)) => {
            let logout_url = site.single_sign_on().and_then(|proxy| proxy.logout_url()).map(str::to_owned);
            Problem { logout_url, ..problem }.into_response()
        }
        Err(Rejection::Foreign { message, advice }) => {
            Problem::new(StatusCode::FORBIDDEN, message, advice).into_response()
        }
    };
    if let Some(problem) = response.extensions_mut().remove::<Problem>() {
        response = problem.render(frame, is_read);
    }
    let is_page = is_html(&response);
    response = proxy::add_prefix(site.prefix(), response, is_page).await;
    if is_read && response.status() == StatusCode::OK && is_page {
        response = tagged(response, known.as_ref()).await;
    }
    for (name, value) in HEADERS {
        response.headers_mut().insert(name, HeaderValue::from_static(value));
    }
    // Only the assets may be stored. A stored page would show its records after the logout.
    let cached = response.headers().contains_key(header::CACHE_CONTROL);
    if !cached {
        response.headers_mut().insert(header::CACHE_CONTROL, HeaderValue::from_static("no-store"));
    }
    response
}

/// Runs the handler. If a page fails because the user's password is not valid any more, the session ends.
async fn serve(site: &Site, request: Request, next: Next) -> Response {
    // The response to a form must say what has become of the change.
    let is_page = request.method() == Method::GET;
    let app = request.extensions().get::<App>().filter(|_| is_page && site.has_login_form()).cloned();
    let to = request.uri().path_and_query().map(ToString::to_string).unwrap_or_default();
    let response = explained(next.run(request).await).await;
    let has_failed = matches!(response.status(), StatusCode::BAD_REQUEST | StatusCode::BAD_GATEWAY);
    if has_failed
        && let Some(app) = app
        && !Box::pin(site.has_session(&app, Duration::ZERO)).await
    {
        return to_login(&to);
    }
    response
}

fn to_login(to: &str) -> Response {
    Redirect::to(&format!("/login?to={}", urlencoded(to))).into_response()
}

/// Turns axum's plain-text rejection of an address or a form into a page.
async fn explained(response: Response) -> Response {
    let is_plain =
        text(response.headers(), &header::CONTENT_TYPE).is_some_and(|kind| kind.starts_with("text/plain"));
    if !is_plain || !response.status().is_client_error() {
        return response;
    }
    let status = response.status();
    let reason = to_bytes(response.into_body(), FORM_BYTES_MAX).await.unwrap_or_default();
    Problem::new(status, String::from_utf8_lossy(&reason), "Correct the address or the form, and try again.")
        .into_response()
}

/// Why a request is rejected.
#[derive(Debug)]
enum Rejection {
    NoLogin { to: String },
    Unverified(Problem),
    Foreign { message: String, advice: &'static str },
}

impl From<&'static str> for Rejection {
    fn from(problem: &'static str) -> Self {
        Self::Foreign { message: problem.to_owned(), advice: UNCHANGED }
    }
}

async fn admit(site: &Site, mut request: Request) -> Result<Request, Rejection> {
    let headers = request.headers();
    let host = text(headers, &header::HOST).ok_or("This request has no Host header.")?.to_owned();
    if site.is_open() {
        check_host(&host, site.public_url())?;
    }
    let is_read = matches!(*request.method(), Method::GET | Method::HEAD);
    let visitor = match site.single_sign_on() {
        None => match site.visitor(session_of(headers)) {
            Some(app) if !is_read || Box::pin(site.has_session(&app, CHECK_INTERVAL)).await => Some(app),
            _ => None,
        },
        Some(_) if PUBLIC.contains(&request.uri().path()) => None,
        Some(proxy) => Some(Box::pin(site.bearer_of(proxy, headers)).await.map_err(Rejection::Unverified)?),
    };
    let token = match visitor {
        Some(app) => {
            // The login form has the token of the site, also for a visitor who changes to another user.
            let is_login = request.uri().path() == "/login";
            let token = if is_login { site.token.clone() } else { app.token() };
            request.extensions_mut().insert(app);
            token
        }
        None if PUBLIC.contains(&request.uri().path()) => site.token.clone(),
        None => {
            let to = request.uri().path_and_query().filter(|_| is_read).map(ToString::to_string);
            return Err(Rejection::NoLogin { to: to.unwrap_or_default() });
        }
    };
    if is_read {
        return Ok(request);
    }
    check_origin(request.headers(), &host, site.public_url())?;
    let (parts, body) = request.into_parts();
    let form = to_bytes(body, FORM_BYTES_MAX).await.map_err(|_| "This form is longer than 16 MiB.")?;
    if !token.begins(&form) {
        return Err(
            "The console was restarted, or another session has begun, since this form was opened: load its \
                    page again."
                .into(),
        );
    }
    let is_change = site.has_login_form() && !["/login", "/logout"].contains(&parts.uri.path());
    if let Some(app) = parts.extensions.get::<App>().filter(|_| is_change) {
        Box::pin(site.check_password(app)).await.map_err(|error| match is_refused_login(&error) {
            true => Rejection::NoLogin { to: String::new() },
            false => {
                let message = format!("the cluster could not check your password: {error}");
                Rejection::Unverified(Problem::new(StatusCode::BAD_GATEWAY, message, UNCHANGED))
            }
        })?;
    }
    Ok(Request::from_parts(parts, Body::from(form)))
}

/// A console without a login responds only to names that no foreign page can have.
fn check_host(host: &str, public_url: Option<&PublicUrl>) -> Result<(), Rejection> {
    if is_this_machine(host) || public_url.is_some_and(|url| url.has_host(host)) {
        return Ok(());
    }
    let message = format!("This console has no login, so it does not respond to the host name {host}.");
    Err(Rejection::Foreign { message, advice: FOR_FOREIGN_HOST })
}

/// Checks that the browser has sent a form from one of our pages.
fn check_origin(headers: &HeaderMap, host: &str, public_url: Option<&PublicUrl>) -> Result<(), Rejection> {
    let origin = text(headers, &header::ORIGIN).unwrap_or_default();
    let sender = origin.strip_prefix("http://").or_else(|| origin.strip_prefix("https://"));
    let fetch_site = text(headers, &FETCH_SITE);
    if sender.is_none() || matches!(fetch_site, Some("cross-site" | "same-site")) {
        return Err("This form was sent by another page.".into());
    }
    let is_through_proxy = match public_url {
        Some(url) => url.origin() == origin,
        // A foreign name that points to the proxy has no valid certificate, so its pages cannot send this header.
        None => fetch_site == Some("same-origin"),
    };
    if sender == Some(host) || is_through_proxy {
        return Ok(());
    }
    let message = format!("This form was sent from {origin}, but its Host header is {host}.");
    Err(Rejection::Foreign { message, advice: FOR_FOREIGN_ORIGIN })
}

/// The session id from the browser's cookie.
pub(crate) fn session_of(headers: &HeaderMap) -> Option<&str> {
    cookie(headers, COOKIE)
}

/// The value of a cookie.
pub(crate) fn cookie<'a>(headers: &'a HeaderMap, wanted: &str) -> Option<&'a str> {
    let cookies = text(headers, &header::COOKIE)?;
    let mut pairs = cookies.split(';').filter_map(|pair| pair.trim().split_once('='));
    pairs.find(|(name, _)| *name == wanted).map(|(_, value)| value)
}

fn text<'a>(headers: &'a HeaderMap, name: &HeaderName) -> Option<&'a str> {
    // Not `to_str`, which accepts only ASCII: other programs on the same host set cookies too.
    std::str::from_utf8(headers.get(name)?.as_bytes()).ok()
}

/// Whether `host`, as browsers send it, can only mean this machine.
fn is_this_machine(host: &str) -> bool {
    let name = host_name(host);
    name.eq_ignore_ascii_case("localhost")
        || name == "[::1]"
        || name.parse().is_ok_and(|address: Ipv4Addr| address.is_loopback())
}

fn is_html(response: &Response) -> bool {
    text(response.headers(), &header::CONTENT_TYPE).is_some_and(|kind| kind.starts_with("text/html"))
}

/// Adds an `ETag`, and omits the body if the page's script already has it: pages reload every few seconds.
async fn tagged(response: Response, known: Option<&HeaderValue>) -> Response {
    let (mut parts, body) = response.into_parts();
    let Ok(bytes) = to_bytes(body, usize::MAX).await else {
        return StatusCode::INTERNAL_SERVER_ERROR.into_response();
    };
    let mut hasher = DefaultHasher::new();
    bytes.hash(&mut hasher);
    let Ok(tag) = HeaderValue::from_str(&format!("\"{:016x}\"", hasher.finish())) else {
        return Response::from_parts(parts, Body::from(bytes));
    };
    // A proxy that compresses the page puts `W/` before the tag.
    if known.is_some_and(|known| known.as_bytes().ends_with(tag.as_bytes())) {
        return StatusCode::NOT_MODIFIED.into_response();
    }
    parts.headers.insert(header::ETAG, tag);
    Response::from_parts(parts, Body::from(bytes))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_public_url_adds_only_its_own_name() {
        let url = "https://ops.example:8443/kafka".parse().ok();
        for host in ["ops.example", "OPS.example:8443", "127.0.0.1:8080"] {
            assert!(check_host(host, url.as_ref()).is_ok(), "{host}");
        }
        for host in ["other.example", "ops.example.other.example", "a.ops.example", ""] {
            assert!(check_host(host, url.as_ref()).is_err(), "{host}");
        }
        assert!(check_host("ops.example", None).is_err());
    }

    #[test]
    fn forms_pass_a_proxy_only_from_our_own_pages() {
        const UPSTREAM: &str = "127.0.0.1:8080";
        for (origin, fetch_site, host, public_url, passes) in [
            ("https://ops.example", "same-origin", UPSTREAM, "", true),
            ("https://ops.example:8443", "same-origin", "ops.example", "", true),
            ("http://ops.example:81", "", "ops.example:81", "", true),
            ("http://ops.example:81", "", "ops.example", "http://ops.example:81/kafka", true),
            ("http://ops.example", "", UPSTREAM, "http://ops.example", true),
            ("http://127.0.0.1:8080", "same-origin", UPSTREAM, "https://ops.example", true),
            // A rebound name, and another service on the same host.
            ("http://other.example", "", UPSTREAM, "", false),
            ("http://ops.example:82", "", "ops.example", "", false),
            ("http://ops.example:82", "", "ops.example", "http://ops.example:81", false),
            ("https://ops.example", "same-site", "ops.example", "https://ops.example:8443", false),
            ("http://ops.example", "", UPSTREAM, "https://ops.example", false),
            ("https://other.example", "same-origin", UPSTREAM, "https://ops.example", false),
            ("https://other.example", "cross-site", UPSTREAM, "", false),
            ("null", "same-origin", UPSTREAM, "", false),
        ] {
            let given = [(header::ORIGIN, origin), (FETCH_SITE, fetch_site)];
            let headers =
                HeaderMap::from_iter(given.map(|(name, text)| (name, HeaderValue::from_static(text))));
            let result = check_origin(&headers, host, public_url.parse().ok().as_ref());
            assert_eq!(result.is_ok(), passes, "{origin} {fetch_site} {host} {public_url}");
        }
    }

    #[test]
    fn only_names_of_this_machine_pass() {
        for host in ["localhost", "LocalHost:8080", "127.0.0.1:1", "127.0.0.2", "[::1]:8080", "[::1]"] {
            assert!(is_this_machine(host), "{host}");
        }
        for host in
            ["", "klamm.example", "localhost.example:8080", "127.0.0.1.example", "::1", "10.0.0.1:8080"]
        {
            assert!(!is_this_machine(host), "{host}");
        }
    }
}
