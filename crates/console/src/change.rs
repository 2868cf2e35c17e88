//! The steps of every change: one form, a preview with the effect and the equivalent command, and a confirmation.
//!
//! The confirmation is the same form, sent by another button. Besides its fields it carries:
//!
//! | field | is | if it does not match |
//! |---|---|---|
//! | `origin` | a hash of the state from which the form was filled in | the form is void, and must be opened again |
//! | `seal` | a hash of the fields and of their preview, which is made again | the page shows a new preview |
//! | `serial` | the number of the page | (a repeated confirmation gets the first one's result) |
//!
//! So a change has the effect that was shown, and has it once.

mod command;
mod fields;
mod form;
mod page;
mod preview;

use axum::Form;
use axum::extract::{Query, RawPathParams};
use axum::http::Uri;
use axum::response::{IntoResponse as _, Redirect, Response};
use axum::routing::{MethodRouter, get};

pub(crate) use self::command::Command;
pub(crate) use self::fields::Fields;
pub(crate) use self::form::{ChangeForm, Field};
use self::page::Outcome;
pub(crate) use self::page::{Layout, Steps};
pub(crate) use self::preview::{Preview, Table, needs};
use crate::app::App;
use crate::auth::sessions::Site;
use crate::failure::Failure;

type Pairs = Vec<(String, String)>;

/// One kind of change, with the values that the user has given.
pub(crate) trait Change: Sized + Send + Sync + 'static {
    /// What the preview has worked out for [`Self::apply`].
    type Plan: Send;
    /// Its page. Only a [`ChangeForm`] shows a preview. Any other form is its own confirmation, which suits
    /// only a change that adds something.
    type Form: Layout;

    /// The names in its form and its address; any other is an error. One that ends with a dot is a prefix of
    /// fields of the form.
    const FIELDS: &'static [&'static str];

    fn new(fields: Fields) -> Self;

    /// A hash of the state from which the form is filled in, if sending the form would overwrite that state.
    fn origin(&self, _: &App) -> impl Future<Output = Result<String, Failure>> + Send {
        async { Ok(String::new()) }
    }

    /// The page and its fields. An error here replaces the page.
    fn form(&self, app: &App) -> impl Future<Output = Result<Self::Form, Failure>> + Send;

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
    let mut fields = Fields::new(&path, query, Vec::new()).unpinned();
    let ignored = fields.drop_unknown_parameters(C::FIELDS);
    let change = C::new(fields.clone());
    // If the state changes between these two reads, the form is void. In the other order it would be outdated.
    let origin = Box::pin(change.origin(&app)).await?;
    let form = Box::pin(change.form(&app)).await?;
    let has_preview = form.is_complete() || fields.has("preview");
    let outcome = if has_preview { previewed(&change, &app).await } else { Outcome::default() };
    let outcome = Outcome { ignored, ..outcome };
    let steps = Steps::new(&app, uri.path(), origin, outcome);
    Ok(form.render(&app, &fields.only(C::FIELDS), steps))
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
    let is_confirmed = match C::Form::HAS_PREVIEW {
        true => fields.sent("step") == Some("confirm"),
        false => !fields.has("preview"),
    };
    let mut refusal = None;
    if is_confirmed {
        // A browser drops its request at a second click, which must not stop the change halfway.
        let task = tokio::spawn(Box::pin(confirm::<C>(app.clone(), uri.path().to_owned(), fields.clone())));
        match task.await.unwrap_or(Ok(Err(Failure::Interrupted))) {
            Ok(Ok(address)) => return Ok(Redirect::to(&address).into_response()),
            Ok(Err(failure)) => refusal = Some((failure, true)),
            Err(failure) => refusal = Some((failure, false)),
        }
    }
    let change = C::new(fields.unpinned());
    let current = Box::pin(change.origin(&app)).await?;
    let outcome = match check::<C>(&fields, &current) {
        Ok(()) => previewed(&change, &app).await,
        Err(failure) => Outcome::failed(failure),
    };
    let outcome = match refusal {
        // Why there is no new preview says more than that the old one is void.
        Some((Failure::VoidPreview, _)) if outcome.failure.is_some() => outcome,
        Some((failure, was_attempted)) => Outcome { failure: Some(failure), was_attempted, ..outcome },
        None => outcome,
    };
    let form = Box::pin(change.form(&app)).await?;
    let origin = fields.sent("origin").map_or(current, str::to_owned);
    let steps = Steps::new(&app, uri.path(), origin, outcome);
    Ok(form.render(&app, &fields.only(C::FIELDS), steps))
}

/// Fails if a field is unknown, or if the form was filled in from another state than the current one.
fn check<C: Change>(fields: &Fields, current: &str) -> Result<(), Failure> {
    fields.check(C::FIELDS)?;
    if fields.sent("origin").is_some_and(|origin| origin != current) {
        Err(Failure::VoidForm)
    } else {
        Ok(())
    }
}

async fn previewed<C: Change>(change: &C, app: &App) -> Outcome {
    if !C::Form::HAS_PREVIEW {
        return Outcome::default();
    }
    match Box::pin(change.preview(app)).await {
        Ok((preview, _)) => Outcome { preview: Some(preview), ..Outcome::default() },
        Err(failure) => Outcome::failed(failure),
    }
}

/// Returns the result of the change, which only the first of equal confirmations applies. The outer error means
/// that nothing was attempted.
async fn confirm<C: Change>(
    app: App,
    path: String,
    fields: Fields,
) -> Result<Result<String, Failure>, Failure> {
    let content = Preview::basis_of(&(path, fields.digest(&[]), fields.get("seal")));
    let attempt = app.attempts().of(fields.sent("serial"), content).ok_or(Failure::VoidPreview)?;
    let mut attempt = attempt.lock().await;
    if let Some(result) = &*attempt {
        return Ok(result.clone());
    }
    let change = C::new(fields.clone());
    check::<C>(&fields, &Box::pin(change.origin(&app)).await?)?;
    let previewed = Box::pin(change.preview(&app)).await;
    // The error may be about what the old preview has pinned. The new preview reports any other.
    let (preview, plan) =
        previewed.map_err(|error| if C::Form::HAS_PREVIEW { Failure::VoidPreview } else { error })?;
    if C::Form::HAS_PREVIEW && preview.seal(&fields) != fields.get("seal") {
        return Err(Failure::VoidPreview);
    }
    if let Some(name) = preview.typed_name.filter(|name| name != fields.trimmed("confirm")) {
        return Err(Failure::form("Name", format!("to confirm, write {name}; nothing was changed")));
    }
    // This stays if the change panics, since it may have had its effect by then.
    *attempt = Some(Err(Failure::Interrupted));
    Ok(attempt.insert(Box::pin(change.apply(&app, plan)).await).clone())
}
