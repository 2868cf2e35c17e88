//! Our authorizer answers as Apache Kafka's `StandardAuthorizer` does.

use std::fmt::Write as _;
use std::fs::File;
use std::io::Write as _;

use klamm_metadata::{ConfigResource, MetadataDelta, MetadataImage, MetadataProvenance, MetadataRecord};
use klamm_security::{
    AccessRequest, AclEntry, Authorizer, Operation, PatternType, Permission, Principal, ResourcePattern,
    ResourceType,
};
use klamm_tests::skip;
use klamm_tests::tools::{JavaProgram, workspace};
use klamm_types::SplitMix64;

use crate::security::jars;

const RESOURCES: [ResourceType; 3] = [ResourceType::Topic, ResourceType::Topic, ResourceType::Group];
const CLIENTS: [&str; 4] = ["10.0.0.1", "10.0.0.2", "10.0.0.3", "2001:db8::1"];
const HOSTS: [&str; 8] = [
    "10.0.0.1",
    "10.0.0.2",
    "10.0.0.3/31",
    "0.0.0.0/0",
    "2001:db8::/64",
    "2001:db8::2/127",
    "::/0",
    "localhost",
];

/// Random rules and requests, as lines for `KafkaAuthorizer.java`, and our answers.
struct Script {
    chance: SplitMix64,
    lines: String,
    answers: Vec<(String, bool)>,
}

impl Script {
    fn pick<T: Copy>(&mut self, choices: &[T]) -> T {
        choices[self.chance.index(choices.len())]
    }

    fn name(&mut self, len_max: usize) -> String {
        (0..=self.chance.index(len_max)).map(|_| self.pick(&['a', 'b', 'é'])).collect()
    }

    /// Half of them are the common ones, so that rules and requests meet.
    fn operation(&mut self, choices: &[Operation]) -> Operation {
        let (common, any) =
            (self.pick(&[Operation::Read, Operation::Write, Operation::Describe]), self.pick(choices));
        self.pick(&[common, any])
    }

    /// A new authorizer with `count` rules, and as many requests to it. Larger `spread`s make matches rarer.
    fn add(&mut self, count: usize, spread: usize) {
        let authorizer = Authorizer {
            super_users: ["User:u0".to_owned()].into(),
            allow_without_acl: self.pick(&[false, true]),
        };
        writeln!(self.lines, "new {} User:u0", authorizer.allow_without_acl).unwrap();
        let mut delta = MetadataDelta::new(MetadataImage::empty());
        for _ in 0..count {
            let name = if self.chance.index(count.max(12)) == 0 { "*".to_owned() } else { self.name(spread) };
            let pattern = ResourcePattern {
                resource: self.pick(&RESOURCES),
                pattern: self.pick(PatternType::ALL),
                name,
            };
            let user = self.chance.index(spread * spread);
            let kind = if self.chance.index(20) == 0 { "Group" } else { "User" };
            let host = self.pick(&HOSTS);
            let entry = AclEntry {
                principal: if user == 0 { format!("{kind}:*") } else { format!("{kind}:u{user}") },
                host: self.pick(&[host, "*"]).to_owned(),
                operation: self.operation(Operation::ALL),
                permission: self.pick(&[
                    Permission::Allow,
                    Permission::Allow,
                    Permission::Allow,
                    Permission::Deny,
                ]),
            };
            let (stored, key) = (pattern.stored_name(), entry.stored_key());
            writeln!(self.lines, "acl {} {}", stored.replace('/', " "), key.replace('\0', " ")).unwrap();
            let record = MetadataRecord::ConfigChanged {
                resource: ConfigResource::Acls(stored),
                key,
                value: Some(String::new()),
            };
            delta.replay(&record).unwrap();
        }
        let image = delta.apply(MetadataProvenance::EMPTY);
        (0..count).for_each(|_| self.ask(&authorizer, &image, spread));
    }

    fn ask(&mut self, authorizer: &Authorizer, image: &MetadataImage, spread: usize) {
        let principal = Principal::user(&format!("u{}", self.chance.index(spread * spread + 1)));
        let request = AccessRequest {
            principal: &principal,
            host: self.pick(&CLIENTS).parse().unwrap(),
            operation: self.operation(&Operation::ALL[1..]),
            resource: self.pick(&RESOURCES),
            name: &self.name(spread + 1),
        };
        let AccessRequest { host, operation, resource, name, .. } = request;
        let mut asked = vec![(
            format!("ask {principal} {host} {} {} {name}", operation.name(), resource.name()),
            authorizer.allows(image, &request),
        )];
        // Kafka walks all rules for this one, which an idempotent producer causes.
        if self.chance.index(spread.pow(2)) == 0 {
            let write =
                AccessRequest { operation: Operation::Write, resource: ResourceType::Topic, ..request };
            asked.push((format!("any {principal} {host} WRITE TOPIC"), authorizer.allows_any(image, &write)));
        }
        for (line, answer) in asked {
            writeln!(self.lines, "{line}").unwrap();
            self.answers.push((line, answer));
        }
    }
}

#[test]
fn answers_are_those_of_apache_kafka() {
    let source = workspace().join("tests/tests/security/KafkaAuthorizer.java");
    let program = jars().and_then(|jars| JavaProgram::compile(jars, &source));
    let Some(program) = skip::unless("answers_are_those_of_apache_kafka", program) else { return };
    let mut script = Script { chance: SplitMix64::new(21), lines: String::new(), answers: Vec::new() };
    (0..500).for_each(|_| script.add(20, 2));
    script.add(10_000, 7);
    let mut file = tempfile::NamedTempFile::new().unwrap();
    file.write_all(script.lines.as_bytes()).unwrap();
    let output = program.command().stdin(File::open(&file).unwrap()).output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    let of_kafka: Vec<_> =
        String::from_utf8(output.stdout).unwrap().lines().map(|line| line == "ALLOWED").collect();
    assert_eq!(of_kafka.len(), script.answers.len());
    for (at, ((line, ours), of_kafka)) in script.answers.iter().zip(&of_kafka).enumerate() {
        assert_eq!(ours, of_kafka, "request {at}: {line}");
    }
    let allowed = of_kafka.iter().filter(|is_allowed| **is_allowed).count();
    println!("{allowed} of {} requests are allowed", of_kafka.len());
    assert!((of_kafka.len() / 5..of_kafka.len() * 4 / 5).contains(&allowed), "both answers must be common");
}
