//! Lists the dead letters of a share group, and sends all or chosen ones back to their topic.

use std::collections::BTreeMap;

use askama::Template;
use axum::response::Response;
use klamm_client::ShareGroup;
use klamm_client::replay::{DeadLetter, Doubtful, Outcome, RecordAddress, Replay};

use crate::app::App;
use crate::change::{Change, Command, Fields, Layout, Preview, Steps};
use crate::failure::Failure;
use crate::html::page::{self, Frame, Pagination, Section};
use crate::html::text::{self, count, counted, urlencoded};
use crate::records::lookup;
use crate::records::row::Row as Content;

/// The most records of a dead-letter topic. Each page reads all of them.
const LETTERS_MAX: u64 = 100_000;
/// The most records whose problem a page names.
const PROBLEMS_MAX: usize = 20;

/// `/group/replay?id=`. The form has either `all`, or one `record` for each chosen record. With `last`, `all`
/// leaves out the letters that have arrived since the page was loaded.
pub(crate) struct SendBack(Fields);

struct Row {
    record: RecordAddress,
    letter: DeadLetter,
    /// As HTML.
    time: String,
    /// The key and the value, or why they are not shown.
    content: Result<Content, String>,
    /// What keeps it from being sent unless the user asks for that; empty if nothing.
    doubt: &'static str,
}

const fn doubt_of(outcome: Option<&Outcome>) -> &'static str {
    match outcome {
        None | Some(Outcome::Gone) => "",
        Some(Outcome::Aborted) => "aborted",
        Some(Outcome::OnlyCopy) => "only a copy",
        Some(Outcome::Undecided) => "open transaction",
        Some(_) => "cannot be sent",
    }
}

/// The rows of a page. Each has the key and the value that a replay would send.
async fn rows(app: &App, replay: &mut Replay, letters: Vec<(RecordAddress, DeadLetter)>) -> Vec<Row> {
    let mut failed = BTreeMap::new();
    let mut outcomes = BTreeMap::new();
    for (record, _) in &letters {
        if failed.contains_key(&record.partition) {
            continue;
        }
        match replay.foresee(record).await {
            Ok(outcome) => outcomes.extend(outcome.map(|outcome| (record.clone(), outcome))),
            Err(error) => drop(failed.insert(record.partition.clone(), error.to_string())),
        }
    }
    let source = |(record, letter): &(RecordAddress, DeadLetter)| match outcomes.get(record) {
        Some(Outcome::OnlyCopy | Outcome::NotRead | Outcome::NotAuthorized) => letter.address.clone(),
        _ => record.clone(),
    };
    let readable = letters.iter().filter(|(record, _)| !failed.contains_key(&record.partition));
    let contents = lookup::rows(app, readable.map(source).collect()).await;
    let row = |pair: (RecordAddress, DeadLetter)| {
        // A new topic of the same name may have another record at that offset.
        let gone =
            (outcomes.get(&pair.0) == Some(&Outcome::Gone)).then(|| "the record is deleted".to_owned());
        let failure = failed.get(&pair.0.partition).cloned().or(gone);
        let content = failure.map_or_else(|| contents[&source(&pair)].clone(), Err);
        let (record, letter) = pair;
        let doubt = doubt_of(outcomes.get(&record));
        Row { time: text::time_element(letter.written_at), record, letter, content, doubt }
    };
    letters.into_iter().map(row).collect()
}

#[derive(Template)]
#[template(path = "replay.html")]
pub(crate) struct ReplayPage {
    frame: Frame,
    steps: Steps,
    id: String,
    /// How many records the last replay has sent.
    sent: Option<usize>,
    /// The records that have not been sent back yet.
    rows: Vec<Row>,
    pagination: Pagination,
    sent_before: usize,
    /// The last waiting letter in each partition of the dead-letter topic.
    last: Vec<RecordAddress>,
    commands: Vec<Command>,
}

impl Layout for ReplayPage {
    fn render(self, _: &App, _: &Fields, steps: Steps) -> Response {
        page::respond(steps.status(), &Self { steps, ..self })
    }
}

impl SendBack {
    fn addresses(&self, name: &str) -> Result<Vec<RecordAddress>, Failure> {
        let addresses = self.0.all(name).into_iter().map(str::parse::<RecordAddress>);
        addresses.collect::<Result<_, _>>().map_err(|error| Failure::form("Record", error.to_string()))
    }

    fn number(&self, name: &str) -> Result<Option<usize>, Failure> {
        let number = self.0.given(name).map(str::parse).transpose();
        number.map_err(|_| Failure::form("Address", format!("{name} must be a number")))
    }

    async fn open(&self, app: &App) -> Result<Replay, Failure> {
        let id = self.0.get("id");
        let topic = ShareGroup::new(app.admin(), id).dead_letter_topic().await?;
        if let Some(records) = topic.and_then(|topic| topic.records).filter(|records| *records > LETTERS_MAX)
        {
            let problem = format!("{} are too many for a page: use klamm group replay", count(records));
            return Err(Failure::form("Dead letters", problem));
        }
        Ok(Replay::open(app.admin(), id).await?)
    }
}

impl Change for SendBack {
    type Plan = Box<Replay>;
    type Form = ReplayPage;

    const FIELDS: &'static [&'static str] =
        &["id", "page", "sent", "all", "record", "last", "aborted", "copies"];

    fn new(fields: Fields) -> Self {
        Self(fields)
    }

    async fn form(&self, app: &App) -> Result<ReplayPage, Failure> {
        let mut replay = self.open(app).await?;
        let (sent, mut waiting): (Vec<_>, Vec<_>) = replay.remaining().partition(|(_, _, is_sent)| *is_sent);
        let mut last = BTreeMap::new();
        for (_, DeadLetter { address, .. }, _) in &waiting {
            let known = last.entry(&address.partition).or_insert(address);
            *known = address.max(*known);
        }
        let last = last.into_values().cloned().collect();
        let pagination = Pagination::of(&mut waiting, self.number("page")?.unwrap_or(1));
        let letters =
            waiting.into_iter().map(|(record, letter, _)| (record.clone(), letter.clone())).collect();
        let sent_before = sent.len();
        let rows = Box::pin(rows(app, &mut replay, letters)).await;
        Ok(ReplayPage {
            frame: app.frame(Section::Groups),
            steps: Steps::default(),
            commands: vec![Command::new("klamm group replay").argument(self.0.get("id"))],
            last,
            id: self.0.get("id").to_owned(),
            sent: self.number("sent")?,
            rows,
            pagination,
            sent_before,
        })
    }

    async fn preview(&self, app: &App) -> Result<(Preview, Box<Replay>), Failure> {
        let chosen = self.addresses("record")?;
        match (self.0.has("all"), chosen.is_empty()) {
            (false, true) => return Err(Failure::form("Record", "choose at least one")),
            (true, false) => {
                return Err(Failure::form("Record", "send either the chosen ones, or all with none chosen"));
            }
            _ => {}
        }
        let mut replay = self.open(app).await?;
        replay.allow(Doubtful { aborted: self.0.has("aborted"), copies: self.0.has("copies") });
        if !chosen.is_empty() {
            replay.choose(&chosen)?;
        }
        if self.0.has("last") {
            let last: BTreeMap<_, _> =
                self.addresses("last")?.into_iter().map(|last| (last.partition, last.offset)).collect();
            let was_shown =
                |at: &RecordAddress| last.get(&at.partition).is_some_and(|last| at.offset <= *last);
            let shown = replay.remaining().filter(|(_, letter, _)| was_shown(&letter.address));
            let shown: Vec<_> = shown.map(|(record, _, _)| record.clone()).collect();
            if let Some(record) = chosen.iter().find(|record| !shown.contains(record)) {
                return Err(Failure::form(
                    "Record",
                    format!("{record} has a newer letter; look at it, and choose again"),
                ));
            }
            replay.choose(&shown)?;
        }
        Ok((Preview::default(), Box::new(replay)))
    }

    async fn apply(&self, _: &App, mut replay: Box<Replay>) -> Result<String, Failure> {
        let mut sent = 0;
        let mut problems = Vec::new();
        while let Some(outcomes) = replay.step(text::now()).await? {
            for (record, outcome) in outcomes {
                sent += usize::from(outcome == Outcome::Sent);
                problems.extend(outcome.problem().map(|problem| format!("{record} is not sent: {problem}")));
            }
        }
        if problems.is_empty() {
            return Ok(format!("/group/replay?id={}&sent={sent}", urlencoded(self.0.get("id"))));
        }
        let summary = format!("{} sent back, {} not sent.", counted(sent, "record"), problems.len());
        problems.truncate(PROBLEMS_MAX);
        Err(Failure::form("Dead letters", format!("{summary}\n{}", problems.join("\n"))))
    }
}
