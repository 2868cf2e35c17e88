//! The remedies for alarms about the object store, settings, security and the services for clients.

use std::collections::BTreeSet;

use klamm_types::{AlarmCode, BrokerId};

use super::object_store;
use crate::BrokerAlarm;
use crate::shell::word;
use crate::why::{AWAIT_HEALTH, Remedy};

pub(super) fn remedies(code: AlarmCode, alarms: &[(BrokerId, &BrokerAlarm)]) -> Vec<Remedy> {
    let Some(&(broker, first)) = alarms.first() else { return Vec::new() };
    let command = first.fields.command.as_deref();
    let by_hand = |act: &str| vec![Remedy::new().act(act).run(AWAIT_HEALTH)];
    match code {
        AlarmCode::BackupLate if command.is_some() => object_store::for_store_not_owned(),
        AlarmCode::BackupLate | AlarmCode::TieringFails | AlarmCode::StoreUnreadable => {
            object_store::for_failing_calls()
        }
        AlarmCode::StoreUndeletable => object_store::for_failing_deletions(),
        AlarmCode::BrokerLacksStore => object_store::for_broker_without_store(broker),
        AlarmCode::StoreContested => object_store::for_contested_store(),
        AlarmCode::LeaderAwaitsStore => object_store::for_waiting_leaders(alarms),
        AlarmCode::ObjectDamaged => object_store::for_damaged_objects(alarms),
        AlarmCode::TieredGap => object_store::for_gap(broker, alarms),
        AlarmCode::UploadsLate => for_late_work(
            command,
            "check that the upload backlog in `klamm tier status` shrinks; if not, add object storage bandwidth or a broker",
        ),
        AlarmCode::DeletionOverdue => for_late_work(command, "remove the cause at the end of the message"),
        AlarmCode::DefaultsDiffer => vec![
            with_commands(Remedy::when("you want to end the difference without a restart"), alarms),
            Remedy::when("a file is wrong, or you are changing the files")
                .act("put the value that you want into the files of all nodes, and restart the changed ones one by one")
                .costing("a value that retains less data deletes records once all brokers have it"),
        ],
        AlarmCode::DefaultsNotApplied => vec![
            with_commands(Remedy::when("you want the value that keeps more, or are not sure"), alarms),
            Remedy::when("you want this broker's value")
                .act("run the command in the message with --dry-run, which counts what it deletes")
                .act("if these records may go, run it without --dry-run")
                .costing("it loses the records that this value does not keep"),
        ],
        AlarmCode::CertificateExpired | AlarmCode::CertificateExpiring => by_hand(
            "replace the file in the listener's ssl.keystore.location with a valid certificate for the same subject and \
             host names; the node reads it without a restart",
        ),
        AlarmCode::IssuerKeysMissing => vec![
            Remedy::when("the issuer is down or cut off").act("start the issuer, or open the route to it").run(AWAIT_HEALTH),
            Remedy::when("the broker's log shows a wrong URL or an untrusted certificate")
                .act("correct sasl.oauthbearer.jwks.endpoint.url or its trust store, and restart the node")
                .run(AWAIT_HEALTH),
        ],
        AlarmCode::SchemasUnreadable => by_hand(
            "let the broker read the registry's topic: klamm.registry.client.config needs credentials with Read on it. \
             Restart the node if you change that file",
        ),
        AlarmCode::DnsSlow => vec![
            Remedy::new().act("repair the name servers in these nodes' /etc/resolv.conf, or remove the failed one there"),
        ],
        AlarmCode::VoterMissing => for_missing_voters(alarms),
        AlarmCode::DeadLettersFailing => for_dead_letters(first),
        AlarmCode::MessageLimitTooHigh => for_message_limits(alarms),
        AlarmCode::Overloaded => for_overload(command),
        AlarmCode::ClientThrottled => vec![
            Remedy::when("the quota is meant to slow this client down").act("leave it"),
            Remedy::when("the client needs more")
                .run("klamm quota list")
                .act("raise or remove the quota in that list that applies to the client"),
        ],
        _ => Vec::new(),
    }
}

/// Adds the command of each alarm once.
fn with_commands(remedy: Remedy, alarms: &[(BrokerId, &BrokerAlarm)]) -> Remedy {
    let commands: BTreeSet<_> =
        alarms.iter().filter_map(|(_, alarm)| alarm.fields.command.as_deref()).collect();
    if commands.is_empty() {
        return remedy.act("do what the message says");
    }
    commands.into_iter().fold(remedy, Remedy::run)
}

fn for_message_limits(alarms: &[(BrokerId, &BrokerAlarm)]) -> Vec<Remedy> {
    vec![
        with_commands(Remedy::when("no message is that large"), alarms),
        Remedy::when("you need such messages").act(
            "give each broker eight times that much memory, raise socket.request.max.bytes above the message size, and \
             restart the brokers one by one",
        ),
    ]
}

fn for_missing_voters(alarms: &[(BrokerId, &BrokerAlarm)]) -> Vec<Remedy> {
    vec![
        with_commands(Remedy::when("these nodes should vote"), alarms).run(AWAIT_HEALTH),
        Remedy::when("they should not")
            .act("stop their controllers; a node that stays needs process.roles=broker, no controller listener, and no entry in its own controller.quorum.voters")
            .run(AWAIT_HEALTH),
    ]
}

fn for_late_work(command: Option<&str>, otherwise: &str) -> Vec<Remedy> {
    let remedy = match command {
        Some(command) if command.starts_with("klamm why ") => {
            Remedy::new().act(format!("end the transaction by one of the choices of `{command}`"))
        }
        Some(command) => Remedy::new().run(command),
        None => Remedy::new().act(otherwise),
    };
    vec![remedy.run(AWAIT_HEALTH)]
}

fn for_dead_letters(alarm: &BrokerAlarm) -> Vec<Remedy> {
    let group = alarm.fields.group.as_deref().unwrap_or("GROUP");
    let resource = word(&format!("group/{group}"));
    let wanted = Remedy::when("you want the dead letters");
    let wanted = match &alarm.fields.command {
        Some(command) => wanted.run(command),
        None => wanted.act("remove the cause at the end of the message"),
    };
    vec![
        wanted.run(AWAIT_HEALTH),
        Remedy::when("you can do without them")
            .run(format!("klamm config unset {resource} errors.deadletterqueue.topic.name"))
            .costing(
                "the records that the group gives up stay only in their own topic, and nothing lists them",
            ),
    ]
}

fn for_overload(quota: Option<&str>) -> Vec<Remedy> {
    let wait = Remedy::when("the load will pass")
        .act("wait; small clients are served first")
        .costing("the large clients take longer, and may run into their timeouts");
    let limit = quota.map(|quota| {
        Remedy::when("the first client in the message takes too much")
            .run(quota)
            .costing("it gets three quarters of its present rate until you remove the quota")
    });
    let grow = Remedy::when("the load is wanted")
        .act("add a broker, or give this one more of what is scarce and restart it");
    [wait].into_iter().chain(limit).chain([grow]).collect()
}
