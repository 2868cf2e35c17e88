//! Login and logout.

use askama::Template;
use axum::Form;
use axum::extract::{Query, State};
use axum::http::{HeaderMap, HeaderValue, header};
use axum::response::{IntoResponse as _, Redirect, Response};
use serde::Deserialize;

use crate::app::App;
use crate::auth::bearer::SingleSignOn;
use crate::auth::guard::{COOKIE, session_of};
use crate::auth::sessions::Site;
use crate::html::page::{self, Frame};
use crate::html::token::Token;

/// The page that was wanted.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct Destination {
    to: String,
}

#[derive(Template)]
#[template(path = "login.html")]
struct LoginPage {
    frame: Frame,
    token: Token,
    to: String,
    user: String,
    problem: Option<String>,
}

#[derive(Template)]
#[template(path = "logout.html")]
struct LogoutPage<'a> {
    frame: Frame,
    url: &'a str,
}

/// The login form has the name and password of a user of the cluster, and the page to show afterwards.
#[derive(Deserialize)]
pub(crate) struct LoginForm {
    user: String,
    password: String,
    #[serde(default)]
    to: String,
}

/// `GET /login`
pub(crate) async fn ask(State(site): State<Site>, Query(wanted): Query<Destination>) -> Response {
    show(&site, wanted.to, String::new(), None)
}

fn show(site: &Site, to: String, user: String, problem: Option<String>) -> Response {
    if !site.has_login_form() {
        return Redirect::to("/topics").into_response();
    }
    let frame = site.frame();
    page::show(&LoginPage { frame, token: site.token.clone(), to, user, problem })
}

/// `POST /login`
pub(crate) async fn enter(
    State(site): State<Site>,
    headers: HeaderMap,
    Form(form): Form<LoginForm>,
) -> Response {
    if !site.has_login_form() {
        return Redirect::to("/topics").into_response();
    }
    let user = form.user.trim();
    match site.log_in(user, &form.password).await {
        Ok(session) => {
            // If the browser uses TLS, as through a proxy, it must never send the session cookie without TLS.
            let has_tls =
                headers.get(header::ORIGIN).is_some_and(|origin| origin.as_bytes().starts_with(b"https:"));
            let secure = if has_tls { "; Secure" } else { "" };
            let cookie = format!("{}{secure}", session_cookie(&site, &session));
            let mut response = Redirect::to(local(&form.to)).into_response();
            if let Ok(cookie) = HeaderValue::from_str(&cookie) {
                response.headers_mut().insert(header::SET_COOKIE, cookie);
            }
            response
        }
        Err(error) if error.is_unreachable() => {
            show(&site, form.to, user.to_owned(), Some(error.to_string()))
        }
        Err(_) => {
            let problem = "The cluster does not know this user with this password.".to_owned();
            show(&site, form.to, user.to_owned(), Some(problem))
        }
    }
}

/// `POST /logout`
pub(crate) async fn leave(State(site): State<Site>, app: App, headers: HeaderMap) -> Response {
    if let Some(url) = site.single_sign_on().and_then(SingleSignOn::logout_url) {
        site.forget(&app);
        // The response is no redirect, since the pages' policy lets no form end at another site, such as the provider.
        let refresh = [(header::REFRESH, format!("0; url={url}"))];
        return (refresh, page::show(&LogoutPage { frame: site.frame(), url })).into_response();
    }
    site.log_out(session_of(&headers));
    // Browsers drop the pages that they keep for the Back button when a cookie changes.
    let cookie = format!("{}; Max-Age=0", session_cookie(&site, ""));
    ([(header::SET_COOKIE, cookie)], Redirect::to("/login")).into_response()
}

/// The cookie is limited to the prefix, so that the consoles of several clusters can share a host.
fn session_cookie(site: &Site, session: &str) -> String {
    let path = if site.prefix().is_empty() { "/" } else { site.prefix() };
    format!("{COOKIE}={session}; Path={path}; HttpOnly; SameSite=Strict")
}

/// A page of this console: an address of another site is not followed.
fn local(to: &str) -> &str {
    let is_local = to.starts_with('/') && !to.starts_with("//") && !to.contains(['\\', '\r', '\n', '\t']);
    if is_local && to.is_ascii() { to } else { "/topics" }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_login_leads_to_pages_of_the_console_only() {
        assert_eq!(local("/topics/orders?from=oldest"), "/topics/orders?from=oldest");
        for other in ["", "//other.example", "/\\other.example", "https://other.example", "/\t/other.example"]
        {
            assert_eq!(local(other), "/topics", "{other}");
        }
    }
}
