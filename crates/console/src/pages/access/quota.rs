//! Sets and removes a quota.

use std::collections::BTreeMap;

use klamm_client::access::{applies_to, quota_entity};
use klamm_client::{QuotaEntity, QuotaKind, SecurityAdmin};

use crate::app::App;
use crate::change::{Change, ChangeForm, Command, Field, Fields, Preview};
use crate::failure::Failure;
use crate::html::page::Section;
use crate::html::text::bytes;

/// `/access/quota`
pub(crate) struct SetQuota(Fields);

pub(crate) struct QuotaPlan {
    entity: QuotaEntity,
    change: [(String, Option<f64>); 1],
    /// All quotas of the entity afterwards.
    after: BTreeMap<String, f64>,
}

/// The value of a quota with its unit.
pub(super) fn in_words(key: &str, value: f64) -> String {
    match QuotaKind::ALL.into_iter().find(|kind| kind.key() == key) {
        Some(QuotaKind::ProducerBytes | QuotaKind::ConsumerBytes) => format!("{}/s", bytes(value as u64)),
        Some(QuotaKind::RequestTime) => format!("{value} % of a thread"),
        Some(QuotaKind::ControllerMutations) => format!("{value} partitions/s"),
        Some(QuotaKind::Connections) => format!("{value} connections/s"),
        None => value.to_string(),
    }
}

impl Change for SetQuota {
    type Plan = QuotaPlan;
    type Form = ChangeForm;

    const FIELDS: &'static [&'static str] = &["user", "client", "ip", "quota", "value"];

    fn new(fields: Fields) -> Self {
        Self(fields)
    }

    async fn form(&self, _: &App) -> Result<ChangeForm, Failure> {
        Ok(ChangeForm::new(Section::Access, "Set or remove a quota", "/access/quotas")
            .field(Field::text("user", "User").hint("* is the default for each user"))
            .field(Field::text("client", "Client id").hint("Alone or with a user; * is the default for each client id"))
            .field(Field::text("ip", "IP address").hint("Alone, and only for connection_creation_rate"))
            .field(Field::select("quota", "Quota").options(QuotaKind::ALL.map(|kind| (kind.key(), kind.key()))))
            .field(Field::text("value", "Limit on each broker").hint(
                "Bytes, partitions or connections a second, or percent of a thread; empty to remove the quota",
            )))
    }

    async fn preview(&self, app: &App) -> Result<(Preview, QuotaPlan), Failure> {
        let [user, client, ip] = ["user", "client", "ip"].map(|name| self.0.given(name));
        let entity =
            quota_entity(user, client, ip).map_err(|error| Failure::form("Clients", error.to_string()))?;
        let key = self.0.get("quota");
        let value = self.0.given("value").map(str::parse::<f64>).transpose();
        let value =
            value.map_err(|_| Failure::form("Limit", "write a number, such as 1048576, or nothing"))?;
        // A quota with a wrong name can still be removed.
        if value.is_some() {
            let advice = "write each exact name, or * alone for the default";
            klamm_client::access::check_quota_names(user, client)
                .map_err(|problem| Failure::form("Clients", format!("{problem}; {advice}")))?;
        }
        entity.check(key, value).map_err(|error| Failure::form("Quota", error.to_string()))?;
        let change = [(key.to_owned(), value)];
        let security = SecurityAdmin::new(app.admin());
        security.check_quotas(&entity, &change).await?;
        let mut after = security.quotas_of(&entity).await?;
        let old = after.remove(key);
        after.extend(value.map(|value| (key.to_owned(), value)));

        let words = |value: Option<f64>| {
            value.map_or_else(|| "no quota of its own".to_owned(), |value| in_words(key, value))
        };
        let command = match value {
            Some(value) => Command::new("klamm quota set").argument(format!("{key}={value}")),
            None => Command::new("klamm quota unset").argument(key),
        };
        let client_id = &app.cluster().options().client_id;
        let is_own =
            value.is_some() && applies_to(&entity, app.login_name().unwrap_or("ANONYMOUS"), client_id);
        let warning =
            "This can apply to the console's own connections. A low limit can lock you out of its pages.";
        let plan = QuotaPlan { entity: entity.clone(), change, after };
        if old == value {
            let effects = vec![format!("Nothing changes: {key} of {entity} stays at {}.", words(old))];
            return Ok((Preview { effects, ..Preview::default() }, plan));
        }
        let preview = Preview {
            effects: vec![format!("{key} of {entity} changes from {} to {}.", words(old), words(value))],
            warnings: Vec::from_iter(is_own.then(|| warning.to_owned())),
            commands: vec![command.options("--user", user).options("--client", client).options("--ip", ip)],
            button: if value.is_some() { "Set the quota" } else { "Remove the quota" },
            basis: format!("{old:?}"),
            ..Preview::default()
        };
        Ok((preview, plan))
    }

    async fn apply(&self, app: &App, plan: QuotaPlan) -> Result<String, Failure> {
        SecurityAdmin::new(app.admin()).alter_quotas(&plan.entity, &plan.change).await?;
        app.snapshot().access().on_quotas_changed(plan.entity, plan.after);
        Ok("/access/quotas".to_owned())
    }
}
