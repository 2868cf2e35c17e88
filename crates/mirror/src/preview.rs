//! `mirror run --dry-run`: what a mirror would copy, and what would not carry over.

use std::collections::{BTreeMap, BTreeSet};

use futures_util::future::LocalBoxFuture;
use klamm_client::{ApiError, ClientError, SecurityAdmin};
use klamm_protocol::ErrorCode;
use klamm_protocol::messages::DescribeDelegationTokenRequest;

use crate::catalog::{Catalog, TOPICS_PER_REQUEST};
use crate::mirror::{Mirror, MirrorError};
use crate::problem::REPLACE;
use crate::{access, groups, settings, topics};

/// The name of the item that stands for all things of a kind.
const ALL: &str = "*";

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PreviewItem {
    /// `topic`, `setting`, `group`, `acl`, `quota`, `user`, `token` or `transactional-id`.
    pub kind: &'static str,
    pub name: String,
    /// Why it does not carry over, and what to do about that.
    pub obstacle: Option<String>,
}

#[derive(Default)]
struct Items(Vec<PreviewItem>);

impl Items {
    fn add(&mut self, kind: &'static str, name: impl ToString, obstacle: Option<String>) {
        self.0.push(PreviewItem { kind, name: name.to_string(), obstacle });
    }

    /// Adds an item with the same `obstacle` for each of `names`, or one item that says why they cannot be
    /// listed.
    fn add_all(
        &mut self,
        kind: &'static str,
        names: Result<Vec<String>, impl ToString>,
        obstacle: Option<&str>,
    ) {
        match names {
            Ok(names) => names.iter().for_each(|name| self.add(kind, name, obstacle.map(str::to_owned))),
            Err(error) => {
                let rest = obstacle.map(|obstacle| format!("; {obstacle}")).unwrap_or_default();
                self.add(kind, ALL, Some(format!("they cannot be listed ({}){rest}", error.to_string())));
            }
        }
    }
}

impl Mirror {
    /// Changes nothing in either cluster.
    pub fn preview(&self) -> LocalBoxFuture<'_, Result<Vec<PreviewItem>, MirrorError>> {
        Box::pin(async {
            let catalog = Catalog::read(self).await?;
            let mut items = Items::default();
            self.preview_topics(&catalog, &mut items).await?;
            let offsets = groups::offsets(self, &catalog).await;
            let names = offsets.map(|rows| rows.into_iter().map(|row| row.group).collect::<BTreeSet<_>>());
            items.add_all("group", names.map(Vec::from_iter), None);
            self.preview_access(&mut items).await;
            self.preview_identities(&mut items).await;
            Ok(items.0)
        })
    }

    async fn preview_topics(&self, catalog: &Catalog, items: &mut Items) -> Result<(), MirrorError> {
        let creations = topics::create(self, catalog, true).await?;
        let creations: BTreeMap<_, _> = creations.iter().map(|it| (it.name.as_str(), it)).collect();
        for pairs in catalog.pairs.chunks(TOPICS_PER_REQUEST) {
            let names: Vec<&str> = pairs.iter().map(|pair| pair.name.as_str()).collect();
            let settings = settings::read(&self.source, &names).await.map_err(MirrorError::Source)?;
            for (pair, name) in pairs.iter().zip(names) {
                let creation = creations.get(name);
                let refusal =
                    creation.and_then(|it| it.result.as_ref().err()).map(|error| error.text().to_owned());
                let is_over = pair.copy.is_some() && !pair.is_live();
                let over = is_over.then(|| format!("its mirror is stopped; to copy it again, {REPLACE}"));
                items.add("topic", name, pair.problem.as_ref().map(ToString::to_string).or(refusal).or(over));
                for (setting, reason) in
                    settings.get(name).map(|it| it.invalid(&self.selection)).unwrap_or_default()
                {
                    items.add("setting", format!("{name} {setting}"), Some(reason));
                }
                if let Some(error) = creation.and_then(|it| it.refused_settings.as_ref()) {
                    items.add("setting", format!("{name} {ALL}"), Some(error.text().to_owned()));
                }
            }
        }
        Ok(())
    }

    async fn preview_access(&self, items: &mut Items) {
        let acls = access::source_acls(self).await.map(|acls| {
            let names = acls.into_keys().map(|acl| {
                let place = format!(
                    "{} {} {}",
                    acl.pattern.pattern.name(),
                    acl.pattern.resource.name(),
                    acl.pattern.name
                );
                format!(
                    "{} {} {} on {place}",
                    acl.entry.permission.name(),
                    acl.entry.principal,
                    acl.entry.operation.name()
                )
            });
            names.collect()
        });
        let here = SecurityAdmin::new(&self.target).list_acls().await;
        items.add_all("acl", acls, here.err().map(|error| MirrorError::Target(error).to_string()).as_deref());
        let quotas = access::source_quotas(self).await;
        let quotas =
            quotas.map(|quotas| quotas.into_keys().map(|(entity, key)| format!("{entity} {key}")).collect());
        items.add_all("quota", quotas, None);
    }

    async fn preview_identities(&self, items: &mut Items) {
        let users = SecurityAdmin::new(&self.source).list_users().await;
        let users = users.map(|users| users.into_iter().map(|user| user.name).collect());
        items.add_all(
            "user",
            users,
            Some("no cluster shows its SCRAM passwords; set them here with `klamm user`"),
        );
        items.add_all(
            "token",
            self.tokens().await,
            Some("a delegation token is valid only in its cluster; create a new one"),
        );
        let ids = self.source.list_transactions().await.map(|ids| ids.into_iter().map(|it| it.id).collect());
        let fate = "a transactional id begins anew here; end its transaction at the source, and restart its producer";
        items.add_all("transactional-id", ids, Some(fate));
    }

    async fn tokens(&self) -> Result<Vec<String>, ClientError> {
        let cluster = self.source.cluster();
        let request = DescribeDelegationTokenRequest { owners: None };
        let response = cluster.ask_any(&request, cluster.options().request_timeout).await?;
        match ApiError::check(response.error_code, None) {
            // The cluster has no tokens, or none that work on a listener like this one.
            Err(ApiError {
                code: ErrorCode::DelegationTokenAuthDisabled | ErrorCode::DelegationTokenRequestNotAllowed,
                ..
            }) => {}
            result => result?,
        }
        Ok(response
            .tokens
            .into_iter()
            .map(|token| format!("{} of {}", token.token_id, token.principal_name))
            .collect())
    }
}
