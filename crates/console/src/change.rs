//! The steps of a change: a form, a preview with the effect and the equivalent command, and a confirmation.
//!
//! The console keeps nothing between the steps. The confirmation carries the form's values and a seal, which
//! is a hash of the preview. The preview is then made again, and the change is applied only if the seal still
//! matches. So a change in the cluster leads to a new preview, and never to an effect that was not shown.

mod command;
mod fields;
mod form;
mod preview;

use askama::Template;
use axum::Form;
use axum::extract::{Query, RawPathParams};
use axum::http::{StatusCode, Uri};
use axum::response::{IntoResponse as _, Redirect, Response};
use axum::routing::{MethodRouter, get};

pub(crate) use self::command::Command;
pub(crate) use self::fields::Fields;
use self::form::Kind;
pub(crate) use self::form::{ChangeForm, Field};
pub(crate) use self::preview::{Preview, Table, needs};
use crate::app::App;
use crate::auth::sessions::Site;
use crate::failure::Failure;
use crate::html::page::{self, Frame};
use crate::html::text::urlencoded;
use crate::html::token::Token;

/// The fields that belong to the steps, and not to a change.
const RESERVED: [&str; 5] = ["token", "seal", fields::PINNED, "confirm", "preview"];

type Pairs = Vec<(String, String)>;

/// One kind of change, with the values that the user has given.
pub(crate) trait Change: Sized + Send + Sync + 'static {
    /// What the preview has worked out for [`Self::apply`].
    type Plan: Send;

    fn new(fields: Fields) -> Self;

    /// The page and its fields. An error here replaces the page.
    fn form(&self, app: &App) -> impl Future<Output = Result<ChangeForm, Failure>> + Send;

    /// Checks the values and works out their effect, without changing anything.
    fn preview(&self, app: &App) -> impl Future<Output = Result<(Preview, Self::Plan), Failure>> + Send;

    /// Makes the change, and returns the address of the page that shows the result.
    fn apply(&self, app: &App, plan: Self::Plan) -> impl Future<Output = Result<String, Failure>> + Send;
}

/// All steps of a change at one address.
pub(crate) fn route<C: Change>() -> MethodRouter<Site> {
    get(open::<C>).post(submit::<C>)
}

async fn open<C: Change>(
    app: App,
    uri: Uri,
    path: RawPathParams,
    Query(query): Query<Pairs>,
) -> Result<Response, Failure> {
    let fields = Fields::new(&path, query, Vec::new()).unpinned();
    let change = C::new(fields.clone());
    let form = Box::pin(change.form(&app)).await?;
    let is_complete = form.is_complete || form.fields.is_empty() || fields.has("preview");
    let outcome = if is_complete { previewed(&change, &app).await } else { Outcome::default() };
    Ok(render(&app, uri.path(), &fields, form, outcome))
}

/// Shows the preview of a form that was sent, or applies the change if the form confirms one.
pub(crate) async fn submit<C: Change>(
    app: App,
    uri: Uri,
    path: RawPathParams,
    Query(query): Query<Pairs>,
    Form(body): Form<Pairs>,
) -> Result<Response, Failure> {
    let fields = Fields::new(&path, query, body);
    let change = C::new(fields.unpinned());
    let confirmed = match fields.has("seal") {
        true => Box::pin(confirm::<C>(&app, &fields)).await,
        false => None,
    };
    let outcome = match confirmed {
        Some(Ok(address)) => return Ok(Redirect::to(&address).into_response()),
        Some(Err(outcome)) => *outcome,
        None => Outcome { is_outdated: fields.has("seal"), ..previewed(&change, &app).await },
    };
    let form = Box::pin(change.form(&app)).await?;
    Ok(render(&app, uri.path(), &fields, form, outcome))
}

/// What a page shows besides the form.
#[derive(Default)]
struct Outcome {
    preview: Option<Preview>,
    failure: Option<Failure>,
    /// Whether a confirmation was refused, because the preview has changed since.
    is_outdated: bool,
    /// Whether the failure came from an attempt to make the change.
    was_attempted: bool,
}

async fn previewed<C: Change>(change: &C, app: &App) -> Outcome {
    match Box::pin(change.preview(app)).await {
        Ok((preview, _)) => Outcome { preview: Some(preview), ..Outcome::default() },
        Err(failure) => Outcome { failure: Some(failure), ..Outcome::default() },
    }
}

/// Applies the change. Returns `None`, and changes nothing, unless its preview is the one that was confirmed.
async fn confirm<C: Change>(app: &App, fields: &Fields) -> Option<Result<String, Box<Outcome>>> {
    let change = C::new(fields.clone());
    let (preview, plan) = change.preview(app).await.ok()?;
    if preview.seal() != fields.get("seal") {
        return None;
    }
    let mistyped = preview.typed_name.as_ref().filter(|name| *name != fields.trimmed("confirm"));
    let failure = match mistyped {
        Some(name) => Failure::form("Name", format!("to confirm, write {name}; nothing was changed")),
        None => match change.apply(app, plan).await {
            Ok(address) => return Some(Ok(address)),
            Err(failure) => failure,
        },
    };
    let was_attempted = !matches!(failure, Failure::Form(_));
    Some(Err(Box::new(Outcome {
        preview: Some(preview),
        failure: Some(failure),
        is_outdated: false,
        was_attempted,
    })))
}

#[derive(Template)]
#[template(path = "change.html")]
struct ChangePage {
    frame: Frame,
    token: Token,
    /// Where both forms go: the path, and the parts of the query that are no fields.
    address: String,
    form: ChangeForm,
    /// The values that were previewed, for the confirmation.
    copies: Pairs,
    preview: Option<Preview>,
    problem: Option<String>,
    advice: Option<&'static str>,
    is_outdated: bool,
}

fn render(app: &App, path: &str, fields: &Fields, mut form: ChangeForm, outcome: Outcome) -> Response {
    let Outcome { preview, failure, is_outdated, was_attempted } = outcome;
    form.fill(fields);
    let is_field = |name: &str| form.fields.iter().any(|field| field.name == name);
    let kept = Vec::from_iter(fields.query().filter(|(name, _)| !is_field(name) && !RESERVED.contains(name)));
    let query = Vec::from_iter(
        kept.iter().map(|(name, value)| format!("{}={}", urlencoded(name), urlencoded(value))),
    );
    let is_copied = |name: &str| {
        !RESERVED.contains(&name)
            && kept.iter().all(|(known, _)| *known != name)
            && preview.iter().flat_map(|preview| &preview.asks).all(|asked| asked.name != name)
    };
    let copies = fields.iter().filter(|(name, _)| is_copied(name));
    let copies = copies.map(|(name, value)| (name.to_owned(), value.to_owned())).collect();
    let unchanged = if is_outdated { StatusCode::CONFLICT } else { StatusCode::OK };
    let page = ChangePage {
        frame: app.frame(form.section),
        token: app.token(),
        address: if query.is_empty() { path.to_owned() } else { format!("{path}?{}", query.join("&")) },
        form,
        copies,
        preview,
        problem: failure.as_ref().map(ToString::to_string),
        advice: failure.as_ref().and_then(|failure| advice(failure, was_attempted)),
        is_outdated: is_outdated && failure.is_none(),
    };
    page::respond(failure.as_ref().map_or(unchanged, Failure::status), &page)
}

fn advice(failure: &Failure, was_attempted: bool) -> Option<&'static str> {
    match failure {
        Failure::Form(_) => None,
        _ if was_attempted && failure.status().is_server_error() => {
            Some("Whether the change was made is unknown: check before you try again.")
        }
        Failure::Client(error) if error.is_unreachable() => Some("Nothing was changed."),
        Failure::Registry(_) if failure.status() != StatusCode::FORBIDDEN => Some("Nothing was changed."),
        _ => Some(failure.advice()),
    }
}
