use klamm_metadata::{ConfigResource, MetadataDelta, MetadataProvenance, MetadataRecord};
use proptest::prelude::*;

use super::*;

const HOST: IpAddr = IpAddr::V4(std::net::Ipv4Addr::new(10, 0, 0, 1));

fn image(acls: &[AclBinding], removed: &[AclBinding]) -> MetadataImage {
    let mut delta = MetadataDelta::new(MetadataImage::empty());
    let changes =
        acls.iter().map(|acl| (acl, Some(String::new()))).chain(removed.iter().map(|acl| (acl, None)));
    for (acl, value) in changes {
        let resource = ConfigResource::Acls(acl.pattern.stored_name());
        delta
            .replay(&MetadataRecord::ConfigChanged { resource, key: acl.entry.stored_key(), value })
            .unwrap();
    }
    delta.apply(MetadataProvenance::EMPTY)
}

fn acl(
    pattern: PatternType,
    name: &str,
    who: &str,
    operation: Operation,
    permission: Permission,
) -> AclBinding {
    AclBinding {
        pattern: ResourcePattern { resource: ResourceType::Topic, pattern, name: name.to_owned() },
        entry: AclEntry { principal: who.to_owned(), host: "*".to_owned(), operation, permission },
    }
}

fn asks<'a>(who: &'a Principal, operation: Operation, name: &'a str) -> AccessRequest<'a> {
    AccessRequest { principal: who, host: HOST, operation, resource: ResourceType::Topic, name }
}

#[test]
fn a_denial_wins_whatever_its_pattern() {
    use PatternType::{Literal, Prefixed};
    use Permission::{Allow, Deny};
    let alice = Principal::user("alice");
    let acls = [
        acl(Literal, "orders", "User:alice", Operation::Read, Allow),
        acl(Prefixed, "ord", "User:*", Operation::Read, Deny),
        acl(Literal, "*", "User:alice", Operation::Write, Allow),
    ];
    let authorizer = Authorizer::default();
    assert!(!authorizer.allows(&image(&acls, &[]), &asks(&alice, Operation::Read, "orders")));
    // Read is allowed, and a denial of Read does not deny what it implies.
    assert!(authorizer.allows(&image(&acls, &[]), &asks(&alice, Operation::Describe, "orders")));
    assert!(authorizer.allows(&image(&acls, &[]), &asks(&alice, Operation::Write, "x")));
    assert!(!authorizer.allows(&image(&acls, &[]), &asks(&Principal::user("bob"), Operation::Write, "x")));
    // One of several entries is removed: the others still apply.
    let left = image(&acls, &acls[1..2]);
    assert!(authorizer.allows(&left, &asks(&alice, Operation::Read, "orders")));
}

#[test]
fn super_users_and_resources_without_acls() {
    let alice = Principal::user("alice");
    let strict = Authorizer::default();
    assert!(!strict.allows(&MetadataImage::empty(), &asks(&alice, Operation::Read, "t")));
    let open = Authorizer { allow_without_acl: true, ..Authorizer::default() };
    assert!(open.allows(&MetadataImage::empty(), &asks(&alice, Operation::Read, "t")));
    // An ACL for another user also denies access to this one.
    let other = acl(PatternType::Prefixed, "t", "User:bob", Operation::Read, Permission::Allow);
    assert!(!open.allows(&image(&[other], &[]), &asks(&alice, Operation::Read, "t")));
    let by_name = Authorizer { super_users: ["User:alice".to_owned()].into(), ..Authorizer::default() };
    assert!(by_name.allows(&MetadataImage::empty(), &asks(&alice, Operation::Alter, "t")));
}

#[test]
fn hosts_are_compared_as_addresses() {
    for (text, host, matches) in [
        ("10.0.0.1", "::ffff:10.0.0.1", true),
        ("0:0:0:0:0:0:0:1", "::1", true),
        ("10.0.0.2", "10.0.0.1", false),
        ("localhost", "127.0.0.1", false),
        ("10.0.0.0/24", "::ffff:10.0.0.1", true),
        ("10.0.0.0/24", "10.0.1.0", false),
        ("::/0", "::ffff:10.0.0.1", false),
        ("0.0.0.0/0", "::1", false),
        ("*", "::1", true),
    ] {
        assert_eq!(matches_host(text, host.parse().unwrap()), matches, "{text}");
    }
}

fn any_acl() -> impl Strategy<Value = AclBinding> {
    let name = prop_oneof![Just("*".to_owned()), "[ab]{1,3}"];
    let pattern = prop_oneof![Just(PatternType::Literal), Just(PatternType::Prefixed)];
    let who = prop_oneof![Just("User:*"), Just("User:a"), Just("User:ab")];
    let host = prop_oneof![Just("*"), Just("10.0.0.1"), Just("10.0.0.2")];
    let operation = proptest::sample::select(Operation::ALL);
    let permission = proptest::sample::select(Permission::ALL);
    (name, pattern, who, host, operation, permission).prop_map(
        |(name, pattern, who, host, operation, permission)| AclBinding {
            pattern: ResourcePattern { resource: ResourceType::Topic, pattern, name },
            entry: AclEntry { principal: who.to_owned(), host: host.to_owned(), operation, permission },
        },
    )
}

/// The same rules over a plain list.
fn model(acls: &[AclBinding], allow_without_acl: bool, request: &AccessRequest<'_>) -> bool {
    let on_resource: Vec<_> = acls.iter().filter(|acl| acl.pattern.matches(request.name)).collect();
    let who = request.principal.to_string();
    let mine = on_resource.iter().map(|acl| &acl.entry).filter(|entry| {
        (entry.principal == who || entry.principal == EVERYONE)
            && (entry.host == "*" || entry.host == request.host.to_string())
    });
    let mine: Vec<_> = mine.collect();
    let denies = |entry: &&&AclEntry| {
        entry.permission == Permission::Deny && [Operation::All, request.operation].contains(&entry.operation)
    };
    let allows = |entry: &&&AclEntry| {
        entry.permission == Permission::Allow && entry.operation.implies(request.operation)
    };
    mine.iter().find(denies).is_none()
        && (mine.iter().any(|entry| allows(&entry)) || (on_resource.is_empty() && allow_without_acl))
}

proptest! {
    #[test]
    fn answers_are_those_of_a_walk_over_all_acls(
        acls in proptest::collection::vec(any_acl(), 0..12),
        removed in 0..4_usize,
        allow_without_acl: bool,
        who in "a|ab|b",
        name in "[ab]{1,4}",
        operation in proptest::sample::select(Operation::ALL),
    ) {
        let gone: Vec<_> = acls.iter().take(removed).cloned().collect();
        let mut left: Vec<_> = acls.iter().filter(|acl| !gone.contains(acl)).cloned().collect();
        left.sort_unstable();
        let principal = Principal::user(&who);
        let resource = ResourceType::Topic;
        let request = AccessRequest { principal: &principal, host: HOST, operation, resource, name: &name };
        let authorizer = Authorizer { allow_without_acl, ..Authorizer::default() };
        prop_assert_eq!(
            authorizer.allows(&image(&acls, &gone), &request),
            model(&left, allow_without_acl, &request)
        );
        prop_assert_eq!(
            authorizer.explain(&left, &request).is_allowed(),
            model(&left, allow_without_acl, &request)
        );
    }
}

#[test]
fn a_removed_grant_no_longer_allows_writing_to_any_topic() {
    let alice = Principal::user("alice");
    let acls = [
        acl(PatternType::Prefixed, "a", "User:alice", Operation::Write, Permission::Allow),
        acl(PatternType::Literal, "a", "User:*", Operation::Write, Permission::Deny),
    ];
    let request = asks(&alice, Operation::Write, "");
    assert!(Authorizer::default().allows_any(&image(&acls, &[]), &request));
    assert_eq!(image(&acls, &acls[..1]).configs.acls_from("").count(), 1);
    assert!(!Authorizer::default().allows_any(&image(&acls, &acls[..1]), &request));
}

#[ignore = "a measurement"]
#[expect(clippy::disallowed_methods, reason = "a measurement reads the clock")]
#[test]
fn a_look_up_costs_about_the_same_with_100_000_acls() {
    const LOOK_UPS: u32 = 250;
    // Each user has a literal and a prefixed pattern of its own, and entries on two that all share.
    let of_user = |user: u32| {
        let who = format!("User:u{user:05}");
        [
            (PatternType::Literal, format!("team-{user:05}-orders"), Operation::Write),
            (PatternType::Prefixed, format!("team-{user:05}-"), Operation::Read),
            (PatternType::Prefixed, "team-".to_owned(), Operation::Describe),
            (PatternType::Literal, "*".to_owned(), Operation::DescribeConfigs),
        ]
        .map(|(pattern, name, operation)| acl(pattern, &name, &who, operation, Permission::Allow))
    };
    let costs = [100, 100_000].map(|count| {
        let image = image(&(0..count / 4).flat_map(of_user).collect::<Vec<_>>(), &[]);
        let clients = (0..25).map(|at| at * (count / 100));
        let clients: Vec<_> = clients
            .map(|user| (Principal::user(&format!("u{user:05}")), format!("team-{user:05}-orders")))
            .collect();
        [Authorizer::allows, Authorizer::allows_any].map(|decide| {
            let round = |_| {
                let started = std::time::Instant::now();
                for (who, topic) in clients.iter().cycle().take(LOOK_UPS as usize) {
                    assert!(decide(&Authorizer::default(), &image, &asks(who, Operation::Write, topic)));
                }
                started.elapsed() / LOOK_UPS
            };
            // Other processes disturb the fastest round least.
            (0..100).map(round).min().unwrap()
        })
    });
    println!("one topic and any topic: {:?} with 100 ACLs, {:?} with 100,000", costs[0], costs[1]);
    assert!(costs[1][0] < 2 * costs[0][0] && costs[1][1] < 2 * costs[0][1]);
}
