//! What every client's group goes through. Each function is a group of its own, and all run side by side.

use std::collections::BTreeSet;
use std::sync::Arc;

use serde_json::json;

use super::group::{
    Bench, Group, Joining, LONG_SESSION_MS, METADATA_AGE_MS, Member, REGEX_INTERVAL_MS, SESSION_MS,
    change_ms, places, records,
};
use super::history::Place;
use super::variant::{Ability, Client, Program, Variant};

/// How many partitions a topic has at first.
const PARTITIONS: i32 = 4;
/// The poll timeout and the session timeout of a member that is held: librdkafka wants no shorter poll timeout.
const HOLD_MS: i64 = 15_000;

/// Creates a topic of the group's name with a record in each partition.
async fn start(bench: &Bench, client: &Client, scenario: &str) -> (Group, BTreeSet<Place>) {
    let id = format!("{}-{scenario}", client.variant.name);
    let session_ms = if matches!(scenario, "crash" | "hold") { SESSION_MS } else { LONG_SESSION_MS };
    bench.set_session(&id, session_ms).await;
    bench.create(&id, PARTITIONS).await;
    let all = places(&id, PARTITIONS);
    bench.write(&all).await;
    (Group::new(id), all)
}

/// Members come and go; offsets are committed, sought and paused; topics grow and change.
pub(crate) async fn life(bench: Arc<Bench>, client: Client) {
    let (group, all) = start(&bench, &client, "life").await;
    let variant = client.variant;
    let topics = [group.id.as_str()];
    let joining = Joining { topics: &topics, ..Joining::default() };
    let first = group.join(&client, "first", &joining);
    group.shared("the only member owns everything", &[&first], &all).await;
    group.expect("members change", &all, change_ms(variant));
    group.read("the first records", 0, &all, 0).await;
    first.commit("sync").await;

    let since = group.history.len();
    let before = first.owned();
    let second = group.join(&client, "second", &joining);
    group.shared("two members share", &[&first, &second], &all).await;
    if variant.can(Ability::Cooperative) {
        let kept: BTreeSet<_> = before.intersection(&first.owned()).cloned().collect();
        let changes = first.changes(since);
        let revoked = changes.get("revoked").cloned().unwrap_or_default();
        assert!(revoked.is_disjoint(&kept) && !kept.is_empty(), "{}: {changes:?}", group.id);
    }
    bench.write(&all).await;
    group.read("the second records", since, &all, 1).await;
    let is_reread = records(&group.history.events()[since..]).any(|(_, offset)| offset == 0);
    assert!(!is_reread, "{}: a committed record was read again", group.id);
    for member in [&first, &second] {
        member.commit(if variant.can(Ability::AsyncCommit) { "async" } else { "sync" }).await;
    }

    if variant.can(Ability::Pause) {
        pause(&bench, &group, &all, &first).await;
    }
    if variant.can(Ability::Seek) {
        let place = first.owned().pop_first().unwrap();
        let since = group.history.len();
        first.send_for("seek", &place);
        group.read("the partition from its beginning", since, &BTreeSet::from([place]), 0).await;
    }

    let since = group.history.len();
    second.leave().await;
    group.shared("the other member takes over", &[&first], &all).await;
    let mut expected = all.clone();
    if variant.can(Ability::Growth) {
        expected = places(&group.id, PARTITIONS + 2);
        let new = expected.difference(&all).cloned().collect();
        await_records(&group, variant, &first, &new).await;
        group.expect("partitions are added", &expected, METADATA_AGE_MS + change_ms(variant));
        bench.grow(&group.id, PARTITIONS + 2).await;
        group.shared("new partitions get an owner", &[&first], &expected).await;
        bench.write(&new).await;
        group.read("the records of the new partitions", since, &new, 0).await;
    }
    if variant.can(Ability::Resubscribe) {
        let other = format!("{}-2", group.id);
        bench.create(&other, 2).await;
        expected.extend(places(&other, 2));
        group.expect("other topics are subscribed to", &expected, METADATA_AGE_MS + change_ms(variant));
        first.send(json!({ "do": "subscribe", "topics": [group.id, other] }));
        group.shared("another topic is subscribed to", &[&first], &expected).await;
    }
    let uncommitted = |(place, offset): &(Place, i64)| *offset == 0 && all.contains(place);
    let reread = records(&group.history.events()[since..]).find(uncommitted);
    assert_eq!(reread, None, "{}: a committed record is read again", group.id);
    group.close(vec![first]).await;
}

/// Has a client that needs it poll without a time-out until it has read one of these partitions, as an application does
/// that iterates over its consumer.
async fn await_records(group: &Group, variant: Variant, member: &Member, places: &BTreeSet<Place>) {
    if !variant.can(Ability::ShortPolls) {
        let since = group.history.len();
        member.send_for("await", places.first().unwrap());
        member.until_done("await", since).await;
    }
}

/// A paused partition waits while the others go on.
async fn pause(bench: &Bench, group: &Group, all: &BTreeSet<Place>, member: &Member) {
    let place = member.owned().pop_first().unwrap();
    let paused = BTreeSet::from([place.clone()]);
    let since = group.history.len();
    member.send_for("pause", &place);
    member.until_done("pause", since).await;
    bench.write(all).await;
    bench.write(all).await;
    let others = all.difference(&paused).cloned().collect();
    group.read("the records of partitions that are not paused", since, &others, 3).await;
    let events = group.history.events();
    let read = records(&events[since..]).find(|record| *record == (place.clone(), 3));
    assert_eq!(read, None, "{}: it is paused", group.id);
    member.send_for("resume", &place);
    group.read("the records of the paused partition", since, &paused, 3).await;
}

/// Members die without a word, and their partitions move when their sessions end.
pub(crate) async fn crash(bench: Arc<Bench>, clients: Vec<Client>, program: Arc<Program>) {
    let victim = bench.start(clients[0].variant, &program).await;
    let mut groups = Vec::new();
    for client in &clients {
        let (group, all) = start(&bench, client, "crash").await;
        let joining = Joining { topics: &[&group.id], session_ms: SESSION_MS, ..Joining::default() };
        let first = group.join(client, "first", &joining);
        let dead = group.join(&Client { driver: victim.clone(), ..client.clone() }, "dead", &joining);
        group.shared("two members share", &[&first, &dead], &all).await;
        group.expect("a crash", &all, SESSION_MS + change_ms(client.variant));
        groups.push((group, all, first));
    }
    victim.kill();
    for (group, all, first) in groups {
        group.shared("the other member takes over", &[&first], &all).await;
        group.close(vec![first]).await;
    }
}

/// A member with an instance id restarts, which the others do not notice. All begin with new records only.
pub(crate) async fn restart(bench: Arc<Bench>, client: Client) {
    let (group, all) = start(&bench, &client, "restart").await;
    let variant = client.variant;
    let is_static = variant.can(Ability::Static);
    let topics = [group.id.as_str()];
    let joining = |instance| Joining {
        topics: &topics,
        instance: is_static.then_some(instance),
        reset: "latest",
        ..Joining::default()
    };
    let first = group.join(&client, "first", &joining("1"));
    let second = group.join(&client, "second", &joining("2"));
    group.shared("two members share", &[&first, &second], &all).await;
    group.expect("a restart", &all, change_ms(variant));

    // Members may see their position only after some of these.
    let mut written = 1;
    let is_read = || {
        let read: BTreeSet<_> = records(&group.history.events()).map(|(place, _)| place).collect();
        read == all
    };
    while !is_read() {
        bench.write(&all).await;
        written += 1;
        assert!(written < 10_000, "{}: {}", group.id, group.history.summary());
    }
    let old = records(&group.history.events()).find(|(_, offset)| *offset == 0);
    assert_eq!(old, None, "{}: it is older than the members", group.id);

    if is_static {
        let share = second.owned();
        second.leave().await;
        let since = group.history.len();
        let again = group.join(&client, "again", &joining("2"));
        let what = format!("{}: the restarted member has its partitions", group.id);
        group.history.until(&what, |_| (again.owned() == share).then_some(())).await;
        let changes = first.changes(since);
        assert!(changes.is_empty(), "{}: a rebalance: {changes:?}", group.id);
        group.close(vec![first, again]).await;
    } else {
        group.close(vec![first, second]).await;
    }
}

/// A member that does not poll loses its partitions, and gets a share when it polls again.
pub(crate) async fn hold(bench: Arc<Bench>, client: Client) {
    if !client.variant.can(Ability::PollInterval) {
        return;
    }
    // kafka-python claims lost partitions in its next cooperative assignment.
    let (group, all) = start(&bench, &client, "hold").await;
    let group = Group::eager(group.id);
    let joining =
        Joining { topics: &[&group.id], poll_ms_max: HOLD_MS, session_ms: HOLD_MS, ..Joining::default() };
    let held = group.join(&client, "held", &joining);
    let other = group.join(&client, "other", &joining);
    group.shared("two members share", &[&held, &other], &all).await;
    // librdkafka does not leave a consumer group then, but ends its heartbeats.
    let gone_ms = HOLD_MS + SESSION_MS;
    group.expect("a member that does not poll", &all, gone_ms + change_ms(client.variant));
    held.hold();
    group.shared("the other member takes over", &[&other], &all).await;
    held.send(json!({ "do": "poll" }));
    group.shared("both share again", &[&held, &other], &all).await;
    group.close(vec![held, other]).await;
}

/// Topics are found by a pattern, also one that is created later.
pub(crate) async fn regex(bench: Arc<Bench>, client: Client) {
    if !client.variant.can(Ability::Regex) {
        return;
    }
    let (group, mut all) = start(&bench, &client, "regex").await;
    let pattern = format!("^{}.*", group.id);
    let joining = Joining { pattern: Some(&pattern), ..Joining::default() };
    let found_ms = match client.variant.protocol {
        "consumer" => REGEX_INTERVAL_MS,
        _ => METADATA_AGE_MS,
    };
    let member = group.join(&client, "member", &joining);
    group.shared("the topic of the pattern is owned", &[&member], &all).await;
    if client.variant.can(Ability::Growth) {
        let later = format!("{}-later", group.id);
        let new = places(&later, 2);
        await_records(&group, client.variant, &member, &new).await;
        bench.create(&later, 2).await;
        all.extend(new.iter().cloned());
        group.expect("a new topic", &all, found_ms + change_ms(client.variant));
        group.shared("a later topic is owned", &[&member], &all).await;
        bench.write(&new).await;
        group.read("the records of the later topic", 0, &new, 0).await;
    }
    group.close(vec![member]).await;
}
