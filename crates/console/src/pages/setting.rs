//! Changes one setting of a topic, of a broker, or of all brokers.

use klamm_client::access::governs_connections;
use klamm_client::{ConfigEntry, ConfigOperation, ConfigResource, ConfigSource, loss};
use klamm_types::BrokerId;

use crate::app::App;
use crate::change::{Change, ChangeForm, Command, Field, Fields, Preview};
use crate::failure::Failure;
use crate::html::page::Section;
use crate::html::setting::{in_words, typed_value};
use crate::html::text::{now, urlencoded};

/// `POST /topics/{name}/settings`, and `/broker/setting?id=`
pub(crate) struct ChangeSetting(Fields);

/// The owner of a setting.
struct Owner {
    resource: ConfigResource,
    /// The source of the values that it sets itself.
    source: ConfigSource,
    /// As the command line names it.
    argument: String,
    /// As a sentence names it.
    words: String,
    /// Tells a topic from an earlier one with its name.
    identity: String,
}

impl ChangeSetting {
    fn topic(&self) -> Option<&str> {
        Some(self.0.path("name")).filter(|name| !name.is_empty())
    }

    fn broker(&self) -> Result<BrokerId, Failure> {
        let id = self.0.get("id");
        id.parse().map(BrokerId).map_err(|_| Failure::NotFound { what: format!("broker {id}") })
    }

    /// The name of the setting, from the field `name`. In a topic's path, `name` means the topic instead.
    fn setting(&self) -> &str {
        self.0.all("name").first().map_or("", |name| name.trim())
    }

    /// The page that lists the setting.
    fn list_address(&self) -> Result<String, Failure> {
        Ok(match self.topic() {
            Some(name) => format!("/topics/{name}/settings"),
            None => format!("/broker?id={}&name={}", self.broker()?, urlencoded(self.setting())),
        })
    }

    async fn owner(&self, app: &App) -> Result<Owner, Failure> {
        if let Some(name) = self.topic() {
            return Ok(Owner {
                resource: ConfigResource::Topic(name.to_owned()),
                source: ConfigSource::Topic,
                argument: format!("topic/{name}"),
                words: name.to_owned(),
                identity: format!("{:?}", app.changeable(name).await?.topic_id),
            });
        }
        let id = self.broker()?;
        let (resource, source, argument, words) = match self.0.get("scope") {
            "all" => (
                ConfigResource::AllBrokers,
                ConfigSource::DynamicDefaultBroker,
                "brokers".to_owned(),
                "all brokers".to_owned(),
            ),
            _ => (
                ConfigResource::Broker(id),
                ConfigSource::DynamicBroker,
                format!("broker/{id}"),
                format!("broker {id}"),
            ),
        };
        Ok(Owner { resource, source, argument, words, identity: String::new() })
    }
}

impl Change for ChangeSetting {
    type Plan = (ConfigResource, [(String, ConfigOperation); 1]);
    type Form = ChangeForm;

    const FIELDS: &'static [&'static str] = &["id", "name", "value", "scope", "operation"];

    fn new(fields: Fields) -> Self {
        Self(fields)
    }

    async fn form(&self, app: &App) -> Result<ChangeForm, Failure> {
        let name = Field::text("name", "Setting").required();
        let value = if is_secret(self.setting()) {
            Field::secret("value", "Value")
        } else {
            Field::text("value", "Value").hint("A duration may have a unit, as 7d, 12h or 30s")
        };
        let form = match self.topic() {
            Some(topic) => {
                ChangeForm::new(Section::Topics, format!("Change a setting of {topic}"), self.list_address()?)
                    .field(name)
                    .field(value)
            }
            None => {
                let id = self.broker()?;
                // The form also works without these suggestions.
                let entries =
                    app.admin().describe_configs(&ConfigResource::Broker(id)).await.unwrap_or_default();
                let current = entries
                    .iter()
                    .find(|entry| entry.name == self.setting())
                    .and_then(|entry| entry.value.clone());
                let dynamic =
                    entries.into_iter().filter(|entry| !entry.is_read_only).map(|entry| (entry.name, ""));
                let scopes = [("one", format!("only broker {id}")), ("all", "all brokers".to_owned())];
                ChangeForm::new(Section::Cluster, "Change a setting of brokers", self.list_address()?)
                    .field(name.options(dynamic))
                    .field(value.value(current.unwrap_or_default()))
                    .field(Field::select("scope", "For").options(scopes))
            }
        };
        Ok(form.field(
            Field::select("operation", "Change")
                .options([("set", "set this value"), ("unset", "back to the default")]),
        ))
    }

    async fn preview(&self, app: &App) -> Result<(Preview, Self::Plan), Failure> {
        let owner = self.owner(app).await?;
        let name = self.setting();
        if name.is_empty() {
            return Err(Failure::form("Setting", "write its name"));
        }
        let value = (self.0.get("operation") != "unset").then(|| self.0.trimmed("value"));
        let value = value.map(|typed| typed_value(name, typed)).transpose()?;
        let value = value.as_deref();
        let operation = value.map_or(ConfigOperation::Delete, |value| ConfigOperation::Set(value.to_owned()));
        let changes = [(name.to_owned(), operation)];
        app.admin().check_configs(&owner.resource, &changes).await?;
        let entry =
            app.admin().describe_configs(&owner.resource).await?.into_iter().find(|entry| entry.name == name);
        // The forms open with the current value in its field.
        let typed = self.0.given("value").filter(|_| value.is_none());
        if typed.is_some() && typed != entry.as_ref().and_then(|entry| entry.value.as_deref()) {
            return Err(Failure::form(
                "Value",
                "going back to the default does not use it: empty this field",
            ));
        }
        let losses = loss::before_change(app.admin(), &owner.resource, &changes, now()).await?;

        let is_hidden = is_secret(name) || entry.as_ref().is_some_and(|entry| entry.is_sensitive);
        let command = match value {
            Some(value) => Command::new("klamm config set")
                .argument(&owner.argument)
                .argument(format!("{name}={}", if is_hidden { "SECRET" } else { value })),
            None => Command::new("klamm config unset").argument(&owner.argument).argument(name),
        };
        let mut effects = vec![effect(&owner, name, entry.as_ref(), value, is_hidden)];
        if owner.resource == ConfigResource::AllBrokers {
            effects.push("A broker or a topic with a value of its own keeps it.".to_owned());
        }
        let mut warnings = Vec::from_iter(losses.iter().map(|loss| format!("{loss}.")));
        if self.topic().is_none() && governs_connections(name) {
            warnings.push(
                "This can lock you out: with a wrong value, no client can connect to undo it.".to_owned(),
            );
        }
        let is_own = entry.is_some_and(|entry| entry.source == owner.source);
        let preview = Preview {
            basis: Preview::basis_of(&(&owner.identity, &effects, is_own)),
            effects,
            commands: vec![command],
            button: if losses.is_empty() { "Change the setting" } else { "Change it and delete the records" },
            is_destructive: !warnings.is_empty(),
            warnings,
            ..Preview::default()
        };
        Ok((preview, (owner.resource, changes)))
    }

    async fn apply(&self, app: &App, (resource, changes): Self::Plan) -> Result<String, Failure> {
        app.admin().alter_configs(&resource, &changes).await?;
        self.list_address()
    }
}

/// Brokers mark only the settings that they list as sensitive, and those of one listener are not listed.
fn is_secret(name: &str) -> bool {
    ["password", "secret", "jaas", "keystore.key"].iter().any(|part| name.contains(part))
}

/// The old and the new value in a sentence. `value` is `None` if the owner's own value is removed.
fn effect(
    owner: &Owner,
    name: &str,
    entry: Option<&ConfigEntry>,
    value: Option<&str>,
    is_hidden: bool,
) -> String {
    let words = |value: Option<&str>| match value {
        None => "the default".to_owned(),
        Some(_) if is_hidden => "a secret value".to_owned(),
        Some("") => "an empty value".to_owned(),
        Some(value) => in_words(name, value),
    };
    let old = entry.and_then(|entry| entry.value.as_deref().or(entry.is_sensitive.then_some("")));
    if value.is_none() && entry.is_none_or(|entry| entry.source != owner.source) {
        return format!("{name} is not set for {}, so it stays at {}.", owner.words, words(old));
    }
    let inherited = || {
        entry?
            .synonyms
            .iter()
            .find(|synonym| synonym.source != owner.source && synonym.name == name)?
            .value
            .as_deref()
    };
    let new = value.or_else(inherited);
    if new == old && !is_hidden {
        let origin = if value.is_some() { "is set there" } else { "is inherited" };
        return format!("{name} of {} stays at {}, and {origin} afterwards.", owner.words, words(old));
    }
    format!("{name} of {} changes from {} to {}.", owner.words, words(old), words(new))
}
