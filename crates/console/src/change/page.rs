//! The page of a change, at any of its steps.

use askama::Template;
use axum::http::StatusCode;
use axum::response::Response;

use super::fields::Fields;
use super::form::{ChangeForm, Kind};
use super::preview::Preview;
use crate::app::App;
use crate::attempts::next_serial;
use crate::failure::Failure;
use crate::html::page::{self, Frame};
use crate::html::text::urlencoded;

/// A page with the form of a change. Its template includes `steps_problem.html`, and begins the form with
/// `steps_fields.html`.
pub(crate) trait Layout: Send {
    const HAS_PREVIEW: bool = false;

    /// Whether the address has all values, so that the page opens with the preview.
    fn is_complete(&self) -> bool {
        false
    }

    fn render(self, app: &App, fields: &Fields, steps: Steps) -> Response;
}

/// What a request has led to.
#[derive(Default)]
pub(super) struct Outcome {
    /// The query parameters that the change does not use.
    pub(super) ignored: Vec<String>,
    pub(super) preview: Option<Preview>,
    pub(super) failure: Option<Failure>,
    /// Whether the failure came from an attempt to make the change.
    pub(super) was_attempted: bool,
}

impl Outcome {
    pub(super) fn failed(failure: Failure) -> Self {
        Self { failure: Some(failure), ..Self::default() }
    }
}

/// The part of a page that belongs to the steps, and not to the change.
#[derive(Default)]
pub(crate) struct Steps {
    /// Where the form goes.
    pub(crate) address: String,
    /// The hidden fields. The token must be the first of the form.
    pub(crate) hidden: Vec<(&'static str, String)>,
    outcome: Outcome,
}

impl Steps {
    pub(super) fn new(app: &App, path: &str, origin: String, outcome: Outcome) -> Self {
        let hidden = vec![
            ("token", app.token().to_string()),
            ("serial", next_serial().to_string()),
            ("origin", origin),
        ];
        Self { address: path.to_owned(), hidden, outcome }
    }

    pub(crate) fn status(&self) -> StatusCode {
        self.outcome.failure.as_ref().map_or(StatusCode::OK, Failure::status)
    }

    pub(crate) fn problem(&self) -> Option<String> {
        self.outcome.failure.as_ref().map(ToString::to_string)
    }

    pub(crate) fn ignored(&self) -> &[String] {
        &self.outcome.ignored
    }

    /// Whether only a new form can be sent.
    pub(crate) fn is_void(&self) -> bool {
        matches!(self.outcome.failure, Some(Failure::VoidForm))
    }

    pub(crate) fn advice(&self) -> Option<&'static str> {
        let failure = self.outcome.failure.as_ref()?;
        match failure {
            Failure::Form(_) => None,
            Failure::Produce(_) | Failure::Replay(_) => Some(failure.advice()),
            _ if self.outcome.was_attempted && failure.status().is_server_error() => {
                Some("Whether the change was made is unknown: check before you try again.")
            }
            Failure::Client(error) if error.is_unreachable() => Some("Nothing was changed."),
            Failure::Registry(_) if failure.status() != StatusCode::FORBIDDEN => Some("Nothing was changed."),
            _ => Some(failure.advice()),
        }
    }
}

#[derive(Template)]
#[template(path = "change.html")]
struct ChangePage {
    frame: Frame,
    steps: Steps,
    form: ChangeForm,
    preview: Option<Preview>,
}

impl Layout for ChangeForm {
    const HAS_PREVIEW: bool = true;

    fn is_complete(&self) -> bool {
        self.is_complete || self.fields.is_empty()
    }

    fn render(mut self, app: &App, fields: &Fields, mut steps: Steps) -> Response {
        if let Err(failure) = self.fill(fields) {
            steps.outcome = Outcome::failed(failure);
        }
        let preview = steps.outcome.preview.take();
        // What has no field stays in the address, except for the secrets that a confirmation asks for.
        let is_asked = |name: &str| preview.iter().flat_map(|one| &one.asks).any(|one| one.name == name);
        let is_kept = |name: &str| !self.has_field(name) && !is_asked(name);
        let kept = Vec::from_iter(fields.query().filter(|(name, _)| is_kept(name)));
        let query = kept.iter().map(|(name, value)| format!("{}={}", urlencoded(name), urlencoded(value)));
        if !kept.is_empty() {
            steps.address = format!("{}?{}", steps.address, Vec::from_iter(query).join("&"));
        }
        if let Some(preview) = &preview {
            // The seal is that of what the browser will send, which includes the defaults of the fields.
            let seal = preview.seal(&Fields::of_form(kept.into_iter().chain(self.values())));
            steps.hidden.extend([("seal", seal), ("pinned", preview.pinned.clone())]);
        }
        page::respond(
            steps.status(),
            &ChangePage { frame: app.frame(self.section), steps, form: self, preview },
        )
    }
}
