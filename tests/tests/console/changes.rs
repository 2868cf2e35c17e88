//! Every change of the console on a secured cluster: who may make it, what the audit log says, and that it
//! does what its preview and its command say.
//!
//! The commands that the pages show run in a shell against a twin of the cluster, and both must end up alike.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

use klamm_client::access::new_acls;
use klamm_client::{
    Admin, ConfigResource, Isolation, NewTopic, OffsetSpec, Operation, Permission, SecurityAdmin,
};
use klamm_tests::cluster::{Cluster, ClusterSpec, wait_for};
use klamm_tests::http::{Http, Response};
use klamm_tests::{node_process, ports};
use klamm_types::{BrokerId, Offset, TopicPartition};
use tokio::process::Command;

use super::browser::{Browser, encoded};
use super::forms::{Session, between, commands, unescaped};
use super::{login, produce};

/// An option, markup, quotes, a substitution and a character that turns the direction of what follows.
const NAME: &str = "-<i>a'b\"; $(false) &\u{202e}x";
const NEW_PASSWORD: &str = "a password of a new user";
const PATIENCE: Duration = Duration::from_secs(120);
const TYPED: [(&str, &str); 3] =
    [("confirm", "orders"), ("password", NEW_PASSWORD), ("repeated", NEW_PASSWORD)];

/// One node, where anna is a super user, ben may only look, and carl may change ACLs and users.
struct Secured {
    cluster: Cluster,
    admin: Admin,
    /// The listener with logins.
    address: String,
    directory: tempfile::TempDir,
}

/// A change, with a part of its preview and a part of its line in the audit log.
struct Case {
    path: String,
    fields: Vec<(&'static str, &'static str)>,
    effect: &'static str,
    audited: &'static str,
}

#[tokio::test(flavor = "multi_thread")]
async fn changes_need_their_right_and_do_what_they_show() {
    let (secured, twin) = tokio::join!(Secured::start(), Secured::start());
    let console = Browser::of(login::with_logins(&secured.address)).await;
    let anna = log_in(&console, "anna", login::PASSWORD).await;
    let ben = log_in(&console, "ben", login::PASSWORD).await;
    for case in access_cases().into_iter().chain(data_cases()) {
        let Case { path, fields, .. } = &case;
        let before = secured.state().await;
        let preview = anna.post(path, fields).await;
        assert!(preview.status == 200 && preview.body.contains(case.effect), "{path}: {}", preview.body);
        assert_plain(&preview);

        let typed = if path == "/access/user" { &TYPED[..] } else { &TYPED[..1] };
        let own = ben.post(path, fields).await.body;
        let refused =
            ben.confirm(if own.contains("id=\"preview\"") { &own } else { &preview.body }, typed).await;
        assert!(refused.status >= 400 && refused.body.contains("has no right"), "{path}: {refused:?}");
        assert_plain(&refused);
        assert_eq!(secured.state().await, before, "{path}: neither a preview nor a refusal changes anything");

        let lines = secured.audited_changes().len();
        let done = anna.confirm(&preview.body, typed).await;
        assert_eq!(done.status, 303, "{path}: {}", done.body);
        secured.wait_for_audit(lines, case.audited).await;
        let next = between(&done.head, "location: ", "\r").next().unwrap().lines().next().unwrap();
        let result = anna.get(next).await;
        assert_eq!(result.status, 200, "{next}: {}", result.body);
        assert_plain(&result);

        twin.run(&commands(&preview.body)[0]).await;
        let alike = wait_for(path, PATIENCE, async || {
            let states = [secured.state().await, twin.state().await];
            if states[0] == states[1] && states[0] != before { Ok(()) } else { Err(states.join("\nand\n")) }
        });
        alike.await.unwrap();
    }
    a_checked_schema_has_its_command(&twin, &anna).await;
    rights_are_explained(&anna).await;
    wrong_values_stay_in_the_form(&anna).await;
    lockouts_are_announced(&secured, &anna).await;
    only_the_shown_offsets_are_used(&secured, &anna).await;
    an_outdated_preview_changes_nothing(&secured, &anna).await;
    a_topic_with_the_same_name_is_another_one(&secured, &twin, &anna).await;
}

fn case(
    path: impl Into<String>,
    fields: &[(&'static str, &'static str)],
    effect: &'static str,
    audited: &'static str,
) -> Case {
    Case { path: path.into(), fields: fields.to_vec(), effect, audited }
}

fn access_cases() -> Vec<Case> {
    let name = encoded(NAME);
    let allow = [
        ("user", NAME),
        ("permission", "allow"),
        ("operation", "read"),
        ("operation", "write"),
        ("on", "topic/ord*\r\ngroup/a b"),
    ];
    let deny = [
        ("user", NAME),
        ("permission", "deny"),
        ("operation", "read"),
        ("on", "topic/ord*"),
        ("host", "192.0.2.1"),
    ];
    let denial = "permission=deny&operation=read&type=TOPIC&pattern=PREFIXED&name=ord&host=192.0.2.1";
    let quota = |value| [("user", NAME), ("client", "*"), ("quota", "producer_byte_rate"), ("value", value)];
    vec![
        case("/access/user", &[("user", NAME)], "is created", "AlterUserScramCredentials"),
        case("/access/acl", &allow, ">read, write, describe<", "CreateAcls"),
        case("/access/acl", &deny, ">write, describe<", "CreateAcls"),
        case(
            format!("/access/acl/remove?principal=User:{name}&{denial}"),
            &[],
            "removes 1 ACL",
            "DeleteAcls",
        ),
        case("/access/quota", &quota("1048576"), "to 1.0 MiB/s", "AlterClientQuotas"),
        case("/access/quota", &quota(""), "from 1.0 MiB/s", "no producer_byte_rate"),
        case(
            format!("/access/user/delete?user={name}"),
            &[],
            "keeps its 4 ACLs",
            "AlterUserScramCredentials",
        ),
        case(format!("/access/acl/remove?principal=User:{name}"), &[], "removes 4 ACLs", "DeleteAcls"),
    ]
}

fn data_cases() -> Vec<Case> {
    let name = encoded(NAME);
    let reset = format!("/group/reset?id={name}");
    let empty = "/topics/orders/empty";
    let setting = |scope, operation| {
        [("name", "log.cleaner.threads"), ("value", "2"), ("scope", scope), ("operation", operation)]
    };
    vec![
        case(
            &reset,
            &[("topic", "orders"), ("partitions", "1"), ("to", "shift"), ("at", "-1")],
            "1 read again",
            "OffsetCommit",
        ),
        case(&reset, &[("to", "time"), ("at", "1970-01-01 00:00:03.500")], "2 skipped", "OffsetCommit"),
        case(format!("/group/delete?id={name}"), &[], "offsets in 2 partitions", "DeleteGroups"),
        case(
            empty,
            &[("to", "offset"), ("at", "1"), ("partitions", "0")],
            "deletes 1 record ",
            "DeleteRecords",
        ),
        case(empty, &[("to", "time"), ("at", "@2000")], "deletes 3 records", "DeleteRecords"),
        case(empty, &[("to", "latest")], "deletes 6 records", "DeleteRecords"),
        case(
            "/topics/orders/partitions",
            &[("partitions", "3")],
            "from 2 partitions to 3",
            "CreatePartitions",
        ),
        case(
            "/topics/orders/settings",
            &[("name", "segment.bytes"), ("value", "2097152")],
            "2097152",
            "topic orders: segment.bytes",
        ),
        case(
            "/broker/setting?id=1",
            &setting("all", "set"),
            "of all brokers changes",
            "broker : log.cleaner.threads",
        ),
        case(
            "/broker/setting?id=1",
            &setting("one", "set"),
            "is set there afterwards",
            "broker 1: log.cleaner.threads",
        ),
        case("/broker/setting?id=1", &setting("one", "unset"), "stays at 2", "broker 1: log.cleaner.threads"),
        case(
            format!("/schema/level?subject={name}"),
            &[("level", "FULL")],
            "from backward (inherited) to full",
            "PUT /config/",
        ),
        case("/schema/level", &[("level", "NONE")], "will accept every new version", "PUT /config"),
        case(
            format!("/schema/delete?subject={name}"),
            &[("version", "1")],
            "deletes 1 version",
            "/versions/1?permanent=false",
        ),
        case(
            format!("/schema/delete?subject={name}"),
            &[("permanent", "on")],
            "deletes 2 versions",
            "permanent=true",
        ),
    ]
}

/// The page has no markup from a name, and no password.
fn assert_plain(page: &Response) {
    assert!(!page.body.contains("<i>") && !page.body.contains(NEW_PASSWORD), "{}", page.body);
}

async fn log_in<'a>(console: &'a Browser, user: &str, password: &str) -> Session<'a> {
    let cookie = login::cookie(&login::log_in(console, user, password).await);
    let token = login::token(&console.get_as(&cookie, "/access/user").await);
    Session { console, cookie, token }
}

fn partition(number: i32) -> TopicPartition {
    TopicPartition::parse_dir_name(&format!("orders-{number}")).unwrap()
}

impl Secured {
    async fn start() -> Self {
        let address = format!("127.0.0.1:{}", ports::free(1).unwrap()[0]);
        let users =
            ["anna", "ben", "carl"].map(|user| format!("user_{user}=\"{}\"", login::PASSWORD)).join(" ");
        let jaas = format!("org.apache.kafka.common.security.plain.PlainLoginModule required {users};");
        let directory = tempfile::tempdir().unwrap();
        let listeners = format!("PLAINTEXT://127.0.0.1:{{client}},SECURED://{address}");
        let spec = ClusterSpec { nodes: 1, ..ClusterSpec::default() }
            .with("listeners", &format!("{listeners},CONTROLLER://127.0.0.1:{{controller}}"))
            .with("advertised.listeners", &listeners)
            .with(
                "listener.security.protocol.map",
                "PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT,SECURED:SASL_PLAINTEXT",
            )
            .with("sasl.enabled.mechanisms", "PLAIN,SCRAM-SHA-256")
            .with("listener.name.secured.plain.sasl.jaas.config", &jaas)
            .with("authorizer.class.name", "org.apache.kafka.metadata.authorizer.StandardAuthorizer")
            .with("super.users", "User:ANONYMOUS;User:anna")
            .with("log.retention.ms", "-1")
            .with("offsets.topic.num.partitions", "1")
            .with_registry()
            .with("klamm.audit.log.file", &directory.path().join("audit.json").display().to_string());
        let mut cluster = Cluster::start(&spec).await.unwrap();
        cluster.wait_ready().await.unwrap();
        let secured = Self { admin: cluster.admin(), cluster, address, directory };
        secured.create_orders().await;
        secured.commit(NAME, 2).await;
        secured.register(NAME, "int").await;
        secured.register(NAME, "long").await;
        let look = [Operation::Describe, Operation::DescribeConfigs];
        secured.grant("ben", Permission::Allow, &look, &["cluster", "topic/*", "group/*"]).await;
        secured.grant("carl", Permission::Allow, &[Operation::Alter], &["cluster"]).await;
        secured
    }

    /// Two partitions, each with five records at the seconds 0 to 4.
    async fn create_orders(&self) {
        let topic = NewTopic { partitions: Some(2), ..NewTopic::named("orders") };
        self.admin.create_topics(&[topic], false).await.unwrap().remove(0).1.unwrap();
        self.admin.wait_for_leaders("orders").await.unwrap();
        for second in 0..5 {
            for number in 0..2 {
                produce(&self.admin, &partition(number), second * 1_000, "key", b"value").await;
            }
        }
    }

    async fn commit(&self, group: &str, offset: i64) {
        let offsets = BTreeMap::from([0, 1].map(|number| (partition(number), Offset(offset))));
        for (_, result) in self.admin.alter_committed_offsets(group, &offsets).await.unwrap() {
            result.unwrap();
        }
    }

    /// Returns when the broker applies the ACLs.
    async fn grant(&self, user: &str, permission: Permission, operations: &[Operation], on: &[&str]) {
        let resources: Vec<_> = on.iter().map(|text| text.parse().unwrap()).collect();
        let acls = new_acls(&format!("User:{user}"), "*", permission, operations, &resources);
        let security = SecurityAdmin::new(&self.admin);
        security.create_acls(&acls).await.unwrap();
        let listed = wait_for("the ACLs", PATIENCE, async || {
            let known = security.list_acls().await.unwrap();
            acls.iter().all(|acl| known.contains(acl)).then_some(()).ok_or_else(String::new)
        });
        listed.await.unwrap();
    }

    fn registry(&self) -> Http {
        let address = self.cluster.registry_endpoint(1);
        // This is anna's login in Base64.
        let client = Http::at(address).with_header("Authorization", "Basic YW5uYTpnZWhlaW3DnyAmMQ==");
        client.with_header("Content-Type", "application/json")
    }

    async fn register(&self, subject: &str, schema: &str) {
        let path = format!("/subjects/{}/versions", encoded(subject));
        let body = format!(r#"{{"schema":"\"{schema}\""}}"#);
        let registered = wait_for("the registry", PATIENCE, async || {
            let response =
                self.registry().send("POST", &path, &body).await.map_err(|error| error.to_string())?;
            if response.status == 200 { Ok(()) } else { Err(response.body) }
        });
        registered.await.unwrap();
    }

    async fn starts(&self) -> Vec<Option<Offset>> {
        let queries = [0, 1].map(|number| (partition(number), OffsetSpec::Earliest));
        let found = self.admin.cluster().offsets(&queries, Isolation::ReadUncommitted).await;
        found.into_values().map(|found| found.unwrap().offset).collect()
    }

    /// All that the changes can concern.
    async fn state(&self) -> String {
        let security = SecurityAdmin::new(&self.admin);
        let commits = self.admin.committed_offsets(NAME).await.unwrap();
        let mut lines = vec![
            format!("{:?}", security.list_acls().await.unwrap()),
            format!("{:?}", security.list_users().await.unwrap()),
            format!("{:?}", security.list_quotas().await.unwrap()),
            format!("{:?}", Vec::from_iter(commits.values().map(|commit| commit.offset))),
            format!("{:?}", self.starts().await),
            self.admin.wait_for_leaders("orders").await.unwrap().partitions.len().to_string(),
        ];
        for resource in [ConfigResource::Topic("orders".to_owned()), ConfigResource::Broker(BrokerId(1))] {
            let mut entries = self.admin.describe_configs(&resource).await.unwrap();
            entries.retain(|entry| ["segment.bytes", "log.cleaner.threads"].contains(&entry.name.as_str()));
            lines.push(format!("{entries:?}"));
        }
        let name = encoded(NAME);
        let versions = format!("/subjects/{name}/versions");
        for path in ["/config", &format!("/config/{name}"), &versions, &format!("{versions}?deleted=true")] {
            lines.push(self.registry().get(path).await.unwrap().body);
        }
        lines.join("\n")
    }

    fn path(&self, name: &str) -> PathBuf {
        self.directory.path().join(name)
    }

    /// The lines of the changes that anna has made with success.
    fn audited_changes(&self) -> Vec<String> {
        let log = std::fs::read_to_string(self.path("audit.json")).unwrap();
        let parts = [r#""event":"change""#, r#""errors":[]"#, r#""principal":"User:anna""#];
        log.lines().filter(|line| parts.iter().all(|part| line.contains(part))).map(str::to_owned).collect()
    }

    async fn wait_for_audit(&self, known: usize, part: &str) {
        let audited = wait_for(part, PATIENCE, async || {
            let lines = self.audited_changes().split_off(known);
            lines.iter().any(|line| line.contains(part)).then_some(()).ok_or_else(|| lines.join("\n"))
        });
        audited.await.unwrap();
    }

    /// Pastes a command into a shell, and answers yes where it would ask.
    async fn run(&self, command: &str) {
        let function = r#"klamm() {
            case "$1 $2" in "topic trim" | "topic delete" | "schema delete") set -- "$1" "$2" --yes "${@:3}" ;; esac
            case "$1" in schema) set -- "$1" "$2" --schema-registry "$REGISTRY" "${@:3}" ;; esac
            "$PROGRAM" "$@"
        }"#;
        let content = if command.starts_with("klamm schema") { "\"string\"" } else { NEW_PASSWORD };
        std::fs::write(self.path("FILE"), content).unwrap();
        let output = Command::new("bash")
            .args(["-c", &format!("{function}\n{command}")])
            .current_dir(self.directory.path())
            .env("PROGRAM", node_process::binary().unwrap())
            .env("REGISTRY", format!("http://anna:{}@{}", login::PASSWORD, self.cluster.registry_endpoint(1)))
            .env("XDG_CONFIG_HOME", self.directory.path())
            .env("KLAMM_BOOTSTRAP_SERVER", self.cluster.endpoint(1).to_string())
            .output()
            .await
            .unwrap();
        assert!(output.status.success(), "{command}: {}", String::from_utf8_lossy(&output.stderr));
    }
}

async fn a_checked_schema_has_its_command(twin: &Secured, anna: &Session<'_>) {
    assert!(!anna.get("/new-schema").await.body.contains(">Save<"));
    let checked =
        anna.post("/new-schema", &[("subject", NAME), ("kind", "AVRO"), ("schema", "\"string\"")]).await;
    assert!(checked.body.contains(">Save<"), "{}", checked.body);
    twin.run(&commands(&checked.body)[0]).await;
    let latest = twin.registry().get(&format!("/subjects/{}/versions/latest", encoded(NAME))).await.unwrap();
    assert!(latest.body.contains("string"), "{}", latest.body);
}

async fn rights_are_explained(anna: &Session<'_>) {
    for (user, permission, on) in [(NAME, "allow", "topic/ord*"), ("*", "deny", "topic/orders")] {
        let fields = [("user", user), ("permission", permission), ("operation", "write"), ("on", on)];
        assert_eq!(anna.change("/access/acl", &fields).await.status, 303);
    }
    let name = encoded(NAME);
    for (query, expected) in [
        (format!("user={name}"), "topic/ord*|write, describe||"),
        (format!("user={name}"), "topic/orders|describe|write|"),
        (format!("user={name}&on=topic/orders"), "deny User:* write on topic/orders"),
        (format!("user={name}&on=topic/other"), "topic/other|nothing|"),
        ("user=anna&on=topic/orders".to_owned(), "is in super.users"),
    ] {
        let shown = wait_for(expected, PATIENCE, async || {
            let page = anna.get(&format!("/access/rights?{query}")).await;
            assert_plain(&page);
            let cells = between(&page.body, "<td", "</td>").filter_map(|cell| Some(cell.split_once('>')?.1));
            let table = Vec::from_iter(cells).join("|");
            if table.contains(expected) || page.body.contains(expected) { Ok(()) } else { Err(page.body) }
        });
        shown.await.unwrap();
    }
    let removal = wait_for("the link that removes the denial", PATIENCE, async || {
        let list = anna.get("/access?name=ord").await.body;
        let link = between(&list, "<td class=\"actions\"><a href=\"", "\"").next().unwrap_or("/access");
        let page = anna.get(&unescaped(link)).await.body;
        if page.contains("removes 1 ACL: deny User:* write on topic/orders.") { Ok(()) } else { Err(page) }
    });
    removal.await.unwrap();
}

async fn wrong_values_stay_in_the_form(anna: &Session<'_>) {
    for (path, fields) in [
        (
            "/access/acl",
            &[("user", "dora"), ("permission", "allow"), ("operation", "read"), ("on", "wrong!")][..],
        ),
        ("/access/quota", &[("user", "dora"), ("quota", "producer_byte_rate"), ("value", "wrong!")]),
        (
            "/access/quota",
            &[("user", "user:a"), ("client", "wrong!"), ("quota", "producer_byte_rate"), ("value", "1")],
        ),
        ("/topics/orders/settings", &[("name", "retention.ms"), ("value", "wrong!"), ("operation", "unset")]),
        ("/topics/orders/settings", &[("name", "retention.ms"), ("value", "wrong!")]),
        ("/topics/orders/empty", &[("to", "latest"), ("partitions", "wrong!")]),
        ("/broker/setting?id=1", &[("name", "log.cleaner.threads"), ("value", "wrong!")]),
    ] {
        let page = anna.post(path, fields).await;
        let is_kept = page.body.contains("value=\"wrong!\"") || page.body.contains(">wrong!</textarea>");
        assert!(page.status == 400 && is_kept && !page.body.contains("id=\"preview\""), "{path}: {page:?}");
    }
    let preview = anna.post("/access/user", &[("user", "dora")]).await.body;
    let mistyped = anna.confirm(&preview, &[("password", NEW_PASSWORD), ("repeated", "another")]).await;
    assert_eq!(mistyped.status, 400, "{}", mistyped.body);
    assert_plain(&mistyped);
    assert_eq!(anna.confirm(&mistyped.body, &TYPED).await.status, 303);
}

async fn lockouts_are_announced(secured: &Secured, anna: &Session<'_>) {
    let carl = log_in(anna.console, "carl", login::PASSWORD).await;
    let warns = |page: Response| {
        assert_eq!(page.status, 200, "{}", page.body);
        page.body.contains("can lock you out")
    };
    let removal = "/access/acl/remove?principal=User:carl";
    assert!(warns(carl.get(removal).await) && !warns(anna.get(removal).await));
    let denial = [("user", "*"), ("permission", "deny"), ("operation", "all"), ("on", "cluster")];
    assert!(
        warns(carl.post("/access/acl", &denial).await) && !warns(anna.post("/access/acl", &denial).await)
    );
    let quota = |user| [("user", user), ("quota", "request_percentage"), ("value", "0.01")];
    assert!(warns(anna.post("/access/quota", &quota("*")).await));
    assert!(!warns(anna.post("/access/quota", &quota("ben")).await));
    assert!(warns(
        anna.post("/broker/setting?id=1", &[("name", "max.connection.creation.rate"), ("value", "1")]).await
    ));

    // Dora has got her password in the console.
    secured.grant("dora", Permission::Allow, &[Operation::Alter], &["cluster"]).await;
    let dora = log_in(anna.console, "dora", NEW_PASSWORD).await;
    let deletion = "/access/user/delete?user=dora";
    assert!(warns(dora.get(deletion).await) && !warns(carl.get(deletion).await));
    let other = [("password", "another password"), ("repeated", "another password")];
    let preview = anna.post("/access/user", &[("user", "dora")]).await;
    assert_eq!(anna.confirm(&preview.body, &other).await.status, 303);
    let is_set = async || match login::log_in(anna.console, "dora", other[0].1).await {
        response if response.status == 303 => Ok(()),
        response => Err(response.body),
    };
    wait_for("the new password", PATIENCE, is_set).await.unwrap();
    let reader = log_in(anna.console, "dora", other[0].1).await;
    let refused = dora.post("/access/quota", &quota("ben")).await;
    assert!(refused.head.contains("location: /login"), "her old password changes nothing: {refused:?}");

    assert_eq!(anna.change(deletion, &[]).await.status, 303);
    let ended = wait_for("the end of her session", PATIENCE, async || {
        let page = reader.get("/topics").await;
        if page.head.contains("location: /login") { Ok(()) } else { Err(page.body) }
    });
    ended.await.unwrap();
}

/// The end of a partition moves between the preview and the confirmation.
async fn only_the_shown_offsets_are_used(secured: &Secured, anna: &Session<'_>) {
    secured.commit("billing", 5).await;
    produce(&secured.admin, &partition(0), 5_000, "key", b"before the previews").await;
    let reset = anna.get("/group/reset?id=billing&to=latest").await.body;
    let trim = anna.get("/topics/orders/empty?to=latest").await.body;
    produce(&secured.admin, &partition(0), 6_000, "key", b"after the previews").await;
    produce(&secured.admin, &partition(1), 6_000, "key", b"after the previews").await;
    assert_eq!(anna.confirm(&trim, &[("confirm", "order")]).await.status, 400);
    assert_eq!(secured.starts().await, [Some(Offset(5)); 2]);
    for page in [reset, trim] {
        assert_eq!(anna.confirm(&page, &TYPED[..1]).await.status, 303);
    }
    assert_eq!(secured.starts().await, [Some(Offset(6)), Some(Offset(5))]);
    let commits = secured.admin.committed_offsets("billing").await.unwrap();
    // The third partition was added by an earlier step, and had no commit.
    assert_eq!(Vec::from_iter(commits.values().map(|commit| commit.offset.0)), [6, 5, 0]);
}

async fn an_outdated_preview_changes_nothing(secured: &Secured, anna: &Session<'_>) {
    secured.register("orders-value", "int").await;
    let previews = [
        anna.get("/access/acl/remove?principal=User:ben").await,
        anna.get("/group/delete?id=billing").await,
        anna.get("/group/reset?id=billing&to=earliest").await,
        anna.post("/schema/delete?subject=orders-value", &[]).await,
    ];
    secured.grant("ben", Permission::Deny, &[Operation::Read], &["topic/salaries"]).await;
    secured.commit("billing", 7).await;
    secured.register("orders-value", "long").await;
    let before = secured.state().await;
    for preview in previews {
        let page = anna.confirm(&preview.body, &[]).await;
        assert!(page.status == 409 && page.body.contains("has changed since the preview"), "{page:?}");
    }
    assert_eq!(secured.state().await, before);
    assert_eq!(secured.admin.committed_offsets("billing").await.unwrap()[&partition(0)].offset, Offset(7));
    assert_eq!(secured.registry().get("/subjects/orders-value/versions").await.unwrap().body, "[1,2]");
}

async fn a_topic_with_the_same_name_is_another_one(secured: &Secured, twin: &Secured, anna: &Session<'_>) {
    let trim = anna.get("/topics/orders/empty?to=latest").await.body;
    let deletion = anna.get("/topics/orders/delete").await.body;
    let id = secured.admin.wait_for_leaders("orders").await.unwrap().topic_id.to_string();
    assert_eq!(anna.confirm_by_name("/topics/orders/delete", "orders").await.status, 303);
    twin.run(&commands(&deletion)[0]).await;

    let topic = [("name", "orders"), ("partitions", "2")];
    assert_eq!(anna.post("/new-topic", &topic).await.status, 303);
    let admin = secured.cluster.admin();
    for _ in 0..7 {
        produce(&admin, &partition(0), 0, "key", b"of the new topic").await;
    }
    assert_eq!(anna.confirm(&trim, &TYPED[..1]).await.status, 409);
    assert_eq!(anna.confirm(&deletion, &TYPED[..1]).await.status, 409);
    assert_eq!(secured.starts().await, [Some(Offset(0)); 2]);

    let undelete =
        anna.post(&format!("/deleted-topic/undelete?id={}", encoded(&id)), &[("name", "archive")]).await;
    let erase = anna.get(&format!("/deleted-topic/erase?id={}", encoded(&id))).await;
    // The command asks, because an ACL of the topic was removed just before its deletion.
    secured.run(&format!("{} --yes", commands(&undelete.body)[0])).await;
    secured.run(&commands(&erase.body)[0].replace("orders", "archive")).await;
}
