//! TLS, logins, ACLs, the audit log, and limits on requests.

use std::fs;
use std::net::TcpListener;
use std::process::Command;

use klamm_client::{
    AclBinding, AclEntry, Admin, ClientOptions, ClientSecurity, Login, NewTopic, NodeAddress, Operation,
    OwnedRecord, PatternType, Permission, Producer, ProducerOptions, ResourcePattern, ResourceType,
    SaslMechanism, Secret, SecurityAdmin,
};
use klamm_security::scram::ScramMechanism;
use klamm_tests::cluster::wait_for;
use klamm_tests::node_process::binary;
use klamm_tests::single_node::SingleNode;
use klamm_tests::{ports, setup};
use serde_json::json;
use tempfile::TempDir;

use crate::registry::harness::{Api, PATIENCE, Standalone, metric, numbered_schema};
use crate::security::pki::Pki;

const PASSWORD: &str = "geheimß:1";
pub(crate) const PLAIN: &str = "org.apache.kafka.common.security.plain.PlainLoginModule required";

/// A node whose only listener needs TLS and a login. `admin` may do everything, `alice` may write the topic `orders`,
/// `bob` may read it, and `eve` may do nothing. `alice` is a SCRAM user, and `admin` and `eve` are PLAIN users.
struct Secured {
    node: SingleNode,
    pki: Pki,
    api: Api,
    _data: TempDir,
}

impl Secured {
    async fn start() -> Self {
        let pki = Pki::new();
        let [port] = ports::free_array().unwrap();
        let client = format!(
            "security.protocol=SASL_SSL\nssl.truststore.location={}\nsasl.mechanism=PLAIN\n\
             sasl.jaas.config={PLAIN} username=\"admin\" password=\"{PASSWORD}\";\n",
            pki.path("ca")
        );
        let users = format!("{PLAIN} user_admin=\"{PASSWORD}\" user_eve=\"{PASSWORD}\";");
        let settings = [
            ("listener.security.protocol.map", "PLAINTEXT:SASL_SSL,CONTROLLER:PLAINTEXT"),
            ("klamm.node.secret.file", &pki.write("secret", "0123456789abcdef".repeat(3))),
            ("ssl.keystore.location", &pki.path("node")),
            ("ssl.truststore.location", &pki.path("ca")),
            ("listener.name.registry.ssl.client.auth", "requested"),
            ("ssl.principal.mapping.rules", "RULE:^CN=(.*)$/$1/"),
            ("sasl.enabled.mechanisms", "PLAIN,SCRAM-SHA-256,OAUTHBEARER"),
            ("listener.name.plaintext.plain.sasl.jaas.config", &users),
            ("sasl.oauthbearer.jwks.endpoint.url", &format!("file:{}", pki.path("keys"))),
            ("sasl.oauthbearer.expected.issuer", "issuer"),
            ("sasl.oauthbearer.expected.audience", "kafka"),
            ("authorizer.class.name", "org.apache.kafka.metadata.authorizer.StandardAuthorizer"),
            ("super.users", "User:admin"),
            ("klamm.audit.log.file", &pki.path("audit")),
            ("klamm.registry.listener", &format!("https://127.0.0.1:{port}")),
            ("klamm.registry.client.config", &pki.write("client", client)),
        ];
        let data = TempDir::new().unwrap();
        let node =
            SingleNode::start(Command::new(binary().unwrap()), &data.path().join("data"), &settings).unwrap();
        let api = Api::at(NodeAddress::new("127.0.0.1", port)).with_tls(tls(&pki, ""));
        let secured = Self { node, pki, api, _data: data };
        secured.add_users().await;
        secured
    }

    fn bootstrap(&self) -> Vec<NodeAddress> {
        NodeAddress::parse_list(&self.node.bootstrap()).unwrap()
    }

    fn client(&self, user: &str, mechanism: SaslMechanism) -> klamm_client::Cluster {
        let login = Login::new(mechanism, user.to_owned(), Secret::new(PASSWORD));
        let security = ClientSecurity { login: Some(login), ..tls(&self.pki, "") };
        let options = ClientOptions { security, ..ClientOptions::default() };
        klamm_client::Cluster::new(self.bootstrap(), options)
    }

    /// `alice` may write `orders`, whose subject is the name of its type. Only `admin` may read that subject.
    async fn assert_refusals_keep_schemas_secret(&self) {
        let api = self.api.with_login("admin", PASSWORD);
        let schema = r#"{"type":"record","name":"Pay","fields":[{"name":"bonus","type":"boolean"}]}"#;
        let mut ids = Vec::new();
        for (subject, schema) in [("Pay", schema.to_owned()), ("other", schema.replace("Pay", "Layoff"))] {
            ids.push(
                api.register(subject, &json!({"schema": schema})).await.ok()["id"].as_u64().unwrap() as u8
            );
        }
        let configs = setup::configs(&[
            ("klamm.value.schema.decoding", "true"),
            (
                "confluent.value.subject.name.strategy",
                "io.confluent.kafka.serializers.subject.RecordNameStrategy",
            ),
        ]);
        let admin = Admin::new(self.client("admin", SaslMechanism::Plain));
        let at =
            setup::create_topic(&admin, NewTopic { configs, ..NewTopic::named("orders") }).await.remove(0);
        for (user, mechanism) in
            [("admin", SaslMechanism::Plain), ("alice", SaslMechanism::Scram(ScramMechanism::Sha256))]
        {
            let producer = Producer::new(self.client(user, mechanism), ProducerOptions::default());
            for (id, secret) in ids.iter().zip(["bonus", "Layoff"]) {
                let record = OwnedRecord::of_value(setup::now(), vec![0, 0, 0, 0, *id, 7].into());
                let error = producer.send(&at, record).await.unwrap().wait().await.unwrap_err().to_string();
                assert!(error.contains(&format!(" {id}")), "{error}");
                assert_eq!(error.contains(secret), user == "admin", "{error}");
            }
        }
    }

    async fn add_users(&self) {
        let admin = Admin::new(self.client("admin", SaslMechanism::Plain));
        let acls =
            [("alice", Operation::Write), ("bob", Operation::Read)].map(|(user, operation)| AclBinding {
                pattern: ResourcePattern {
                    resource: ResourceType::Topic,
                    pattern: PatternType::Literal,
                    name: "orders".to_owned(),
                },
                entry: AclEntry {
                    principal: format!("User:{user}"),
                    host: "127.0.0.1".to_owned(),
                    operation,
                    permission: Permission::Allow,
                },
            });
        SecurityAdmin::new(&admin).create_acls(&acls).await.unwrap();
        SecurityAdmin::new(&admin).set_password("alice", &Secret::new(PASSWORD)).await.unwrap();
    }

    /// The same rules hold in a node and in `klamm registry`. The topic `orders` does not exist.
    async fn assert_rules(&self, api: &Api) {
        let bearer =
            |expires| api.with_header("Authorization", &format!("Bearer {}", self.pki.token("bob", expires)));
        let [admin, alice, eve] = ["admin", "alice", "eve"].map(|user| api.with_login(user, PASSWORD));
        let bob = bearer(u32::MAX);
        admin.wait_ready().await;
        for stranger in [api.clone(), api.with_login("alice", "wrong"), api.with_login("bob", ""), bearer(1)]
        {
            let reply = stranger.get("/subjects").await;
            assert!(reply.status == 401 && reply.head.contains("www-authenticate: basic"), "{reply:?}");
        }
        let own = alice.register("orders-value", &numbered_schema(1)).await.ok()["id"].clone();
        let hidden = admin.register("shop.Hidden", &numbered_schema(2)).await.ok()["id"].clone();
        for reader in [&alice, &bob] {
            assert_eq!(reader.get("/subjects").await.ok(), json!(["orders-value"]));
            reader.get(&format!("/schemas/ids/{own}")).await.ok();
            reader.post("/subjects/orders-value", &numbered_schema(1)).await.ok();
            assert_eq!(reader.get("/schemas").await.ok().as_array().unwrap().len(), 1);
            let denied = [
                reader.get(&format!("/schemas/ids/{hidden}")).await,
                reader.get("/subjects/shop.Hidden/versions/1").await,
                reader.register("other-value", &numbered_schema(3)).await,
                reader.delete("/subjects/orders-value").await,
                reader.put("/config/orders-value", &json!({"compatibility": "NONE"})).await,
                reader.put("/mode", &json!({"mode": "READONLY"})).await,
            ];
            assert!(denied.iter().all(|reply| reply.status == 403), "{denied:#?}");
        }
        assert_eq!(bob.register("orders-value", &numbered_schema(3)).await.code(), 40_301);
        assert_eq!(eve.get("/subjects").await.ok(), json!([]));
        assert_eq!(eve.get(&format!("/schemas/ids/{own}")).await.status, 403);
        assert_eq!(admin.get("/subjects").await.ok(), json!(["orders-value", "shop.Hidden"]));

        let secret = admin.register("salaries-value", &numbered_schema(4)).await.ok()["id"].clone();
        let denial = alice.get(&format!("/schemas/ids/{secret}")).await;
        assert!(denial.status == 403 && !denial.body.to_string().contains("salaries"), "{denial:?}");
        admin.put("/mode/orders-key", &json!({"mode": "IMPORT"})).await.ok();
        let last_id = json!({"schema": "\"int\"", "id": i32::MAX});
        assert_eq!(alice.register("orders-key", &last_id).await.code(), 40_301);
        admin.delete("/mode/orders-key").await.ok();
        assert_references_are_shared(&admin, &alice, &eve).await;
    }

    async fn assert_audited(&self, file: &str) {
        for parts in [
            [r#""event":"login""#, "BEARER", "User:bob"],
            [r#""event":"login_failed""#, "invalid credentials", r#""principal":null"#],
            [
                r#""event":"access_denied""#,
                r#""operation":"WRITE","resource":"TOPIC","name":"orders""#,
                "User:bob",
            ],
            [r#""event":"change""#, r#"["POST /subjects/orders-value/versions"],"errors":[]"#, "User:alice"],
            [r#""event":"change""#, r#"["DELETE /subjects/orders-value"],"errors":[403]"#, "User:alice"],
        ] {
            let what = format!("a line with {parts:?}");
            let audited = wait_for(&what, PATIENCE, async || {
                let log = fs::read_to_string(self.pki.path(file)).unwrap();
                assert!(!log.contains(PASSWORD));
                let mut lines = log.lines().filter(|line| line.contains(r#""listener":"REGISTRY""#));
                let is_found = lines.any(|line| parts.iter().all(|part| line.contains(part)));
                if is_found { Ok(()) } else { Err(log) }
            });
            audited.await.unwrap();
        }
    }
}

/// A user of a topic reads the versions that its schemas refer to, and nothing else of their subject.
async fn assert_references_are_shared(admin: &Api, alice: &Api, eve: &Api) {
    admin.register("shop.Hidden", &numbered_schema(5)).await.ok();
    let using = |version: i32| json!({"schema": r#"["R"]"#, "references": [{"name": "R", "subject": "shop.Hidden", "version": version}]});
    assert_eq!(alice.register("orders-key", &using(1)).await.code(), 40_301);
    let id = admin.register("orders-key", &using(1)).await.ok()["id"].clone();

    alice.get("/subjects/shop.Hidden/versions/1?deleted=true").await.ok();
    alice.post("/subjects/shop.Hidden", &numbered_schema(2)).await.ok();
    assert_eq!(alice.register("orders-key", &using(1)).await.ok()["id"], id);
    let resolved = alice.get(&format!("/schemas/ids/{id}/schema?format=resolved")).await.ok();
    assert_eq!(resolved, json!([{"type": "record", "name": "R", "doc": "2", "fields": []}]));
    let denied = [
        eve.get("/subjects/shop.Hidden/versions/1").await,
        eve.post("/subjects/shop.Hidden", &numbered_schema(2)).await,
        alice.get("/subjects/shop.Hidden/versions/2").await,
        alice.get("/subjects/shop.Hidden/versions/latest").await,
        alice.get("/subjects/shop.Hidden/versions/1/referencedby").await,
        alice.post("/subjects/shop.Hidden", &numbered_schema(5)).await,
        alice.post("/subjects/shop.Hidden", &numbered_schema(6)).await,
        alice.register("orders-key", &using(2)).await,
        alice.register("orders-key", &using(-1)).await,
    ];
    assert!(denied.iter().all(|reply| reply.status == 403), "{denied:#?}");
    admin.delete("/subjects/orders-key").await.ok();
}

/// With the certificate in the file `own`, unless that is empty.
fn tls(pki: &Pki, own: &str) -> ClientSecurity {
    let own = if own.is_empty() { String::new() } else { pki.path(own) };
    let properties = [
        ("security.protocol", "SSL".to_owned()),
        ("ssl.truststore.location", pki.path("ca")),
        ("ssl.keystore.location", own),
    ];
    ClientSecurity::from_properties(&properties.map(|(name, value)| (name.to_owned(), value))).unwrap()
}

#[tokio::test]
async fn a_node_applies_its_users_and_acls() {
    let secured = Secured::start().await;
    let Secured { api, pki, .. } = &secured;
    secured.assert_rules(api).await;
    secured.assert_audited("audit").await;
    assert_eq!(api.with_tls(tls(pki, "alice")).get("/subjects").await.ok(), json!(["orders-value"]));
    assert!(api.with_tls(tls(pki, "foreign")).call("GET", "/subjects", None).await.is_err());
    crate::registry::commands::assert_login_is_used(&secured.node.bootstrap(), pki, api).await;
    secured.assert_refusals_keep_schemas_secret().await;

    let guesser = api.with_header("Authorization", "Bearer guess");
    let mut guesses = tokio::task::JoinSet::new();
    for _ in 0..40 {
        let connection = guesser.connect();
        guesses.spawn(async move {
            loop {
                let status = connection.call("GET", "/", None).await.unwrap().status;
                if status != 401 {
                    return status;
                }
            }
        });
    }
    let first = tokio::time::timeout(PATIENCE, guesses.join_next()).await;
    assert_eq!(first.expect("an address that keeps failing is blocked").unwrap().unwrap(), 429);
}

#[tokio::test]
async fn a_registry_beside_a_cluster_applies_its_users_and_acls() {
    let secured = Secured::start().await;
    let [client, key_store, audit] = ["client", "node", "own-audit"].map(|name| secured.pki.path(name));
    let options = ["--command-config", &client, "--login", "--keystore", &key_store, "--audit-log", &audit];
    let registry = Standalone::start(&secured.bootstrap(), &options);
    secured.assert_rules(&registry.api.with_tls(tls(&secured.pki, ""))).await;
    secured.assert_audited("own-audit").await;
    assert!(metric(&registry.admin, "denied_requests_total").await >= 18);
}

#[test]
fn other_machines_get_no_registry_without_a_login() {
    let [broker, port] = ports::free_array().unwrap();
    let mut command = Command::new(binary().unwrap());
    command.args(["registry", "--bootstrap-server", &format!("127.0.0.1:{broker}")]);
    let output = command.args(["--listen", &format!("0.0.0.0:{port}")]).output().unwrap();
    let said = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.code() == Some(2) && said.contains("needs --login and --keystore"), "{output:?}");
}

pub(crate) async fn references_are_not_fetched_and_large_bodies_and_web_pages_are_refused(api: &Api) {
    let silent = TcpListener::bind("127.0.0.1:0").unwrap();
    silent.set_nonblocking(true).unwrap();
    let url = format!("http://{}/other.json", silent.local_addr().unwrap());
    let json_schema = |schema: serde_json::Value| json!({"schemaType": "JSON", "schema": schema.to_string()});
    api.register("json", &json_schema(json!({"type": "object"}))).await.ok();
    let remote = json_schema(json!({"properties": {"a": {"$ref": url}}}));
    assert_eq!(api.register("remote", &remote).await.code(), 42_201);
    for schema in
        [remote, json_schema(json!({"$id": url, "$ref": "next.json"})), json_schema(json!({"$schema": url}))]
    {
        for path in
            ["/subjects/json/versions", "/subjects/json", "/compatibility/subjects/json/versions/latest"]
        {
            let reply = api.post(path, &schema).await;
            assert!(reply.status < 500, "{reply:?}");
        }
    }
    assert_eq!(
        silent.accept().unwrap_err().kind(),
        std::io::ErrorKind::WouldBlock,
        "the registry has connected"
    );

    for bytes in [2 << 20, 5 << 20] {
        assert_eq!(api.register("large", &json!({"schema": "x".repeat(bytes)})).await.code(), 42_209);
    }
    let doc = "\\\"".repeat(500_000);
    let large = json!({"schema": format!(r#"{{"type":"record","name":"R","doc":"{doc}","fields":[]}}"#)});
    let id = api.register("large", &large).await.ok()["id"].clone();
    assert!(api.get(&format!("/schemas/ids/{id}")).await.ok()["schema"] == large["schema"]);

    let page = api.with_header("Origin", "https://other.example");
    assert_eq!(page.register("page", &numbered_schema(1)).await.status, 403);
    assert_eq!(api.get("/subjects/page/versions").await.code(), 40_401);
}
