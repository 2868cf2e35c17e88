//! OAuth, delegation tokens, renewed certificates and the audit log, on a node with TLS and an authorizer.

use std::fs;

use base64::Engine as _;
use base64::engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD};
use klamm_client::{
    AclBinding, AclEntry, Admin, ClientOptions, ClientSecurity, Connection, Login, NodeAddress, Operation,
    PatternType, Permission, ResourcePattern, ResourceType, SaslMechanism, Secret, SecurityAdmin,
};
use klamm_protocol::ErrorCode;
use klamm_protocol::messages::create_delegation_token_request::CreatableRenewers;
use klamm_protocol::messages::*;
use klamm_tests::cluster::{Cluster, ClusterSpec, wait_for};
use klamm_tests::tools::{self, Jars};
use klamm_tests::{ports, skip};
use serde_json::{Value, json};
use tempfile::TempDir;
use tokio::process::Command;
use tokio::time::Duration;

use crate::cluster::create_with;

const PATIENCE: Duration = Duration::from_secs(120);

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn tokens_log_in_and_are_audited() {
    let pom = tools::workspace().join("tests/interop/java/pom.xml");
    let jars = tokio::task::spawn_blocking(move || Jars::of_pom("interop", &pom)).await.unwrap();
    let endpoint = NodeAddress { host: "127.0.0.1".to_owned(), port: ports::free(1).unwrap()[0] };
    let listener = Listener { files: TempDir::new().unwrap(), endpoint };
    let cluster = listener.start().await;
    let admin = Admin::new(klamm_client::Cluster::new(cluster.bootstrap(), options()));

    let error = listener.log_in("OAUTHBEARER", "", &listener.jwt("alice", "another")).await.err().unwrap();
    assert!(error.contains("sasl.oauthbearer.expected.audience"), "{error}");
    sessions_are_renewed_by_the_same_user(&listener).await;
    delegation_tokens_belong_to_their_users(&listener).await;
    if let Some(jars) = skip::unless("tokens_log_in_and_are_audited (Java)", jars) {
        java_logs_in_with_both_kinds_of_token(&listener, &jars).await;
    }
    expressions_match_only_visible_topics(&listener, &admin).await;

    SecurityAdmin::new(&admin).set_password("dora", &Secret::new("hunter2")).await.unwrap();
    let dora = listener.log_in("SCRAM-SHA-256", "dora", "hunter2").await.unwrap();
    listener.new_certificate();
    wait_for("the new certificate", PATIENCE, async || {
        listener.log_in("SCRAM-SHA-256", "dora", "hunter2").await
    })
    .await
    .unwrap();
    let is_served = async || dora.call(&ListGroupsRequest::default()).await.is_ok();
    assert!(is_served().await);
    SecurityAdmin::new(&admin).delete_user("dora").await.unwrap();
    wait_for("the end of the session", PATIENCE, async || {
        if is_served().await { Err("served".to_owned()) } else { Ok(()) }
    })
    .await
    .unwrap();

    for expected in [
        json!({"event": "login", "mechanism": "OAUTHBEARER", "principal": "User:alice", "listener": "SECURED"}),
        json!({"event": "login_failed", "reason": "the token is not for sasl.oauthbearer.expected.audience"}),
        json!({"event": "access_denied", "principal": "User:carol", "operation": "CREATE_TOKENS"}),
        json!({"event": "change", "api": "AlterUserScramCredentials", "resources": ["delete dora"], "errors": []}),
    ] {
        listener.wait_for_audit(expected).await;
    }
}

async fn sessions_are_renewed_by_the_same_user(listener: &Listener) {
    for (user, expected) in
        [("alice", (0, 3_600_000)), ("bob", (ErrorCode::SaslAuthenticationFailed.code(), 0))]
    {
        let connection = listener.user("alice").await;
        connection.call(&SaslHandshakeRequest { mechanism: "OAUTHBEARER".to_owned() }).await.unwrap();
        let auth_bytes = format!("n,,\x01auth=Bearer {}\x01\x01", listener.jwt(user, "kafka")).into();
        let response = connection.call(&SaslAuthenticateRequest { auth_bytes }).await.unwrap();
        assert_eq!((response.error_code, response.session_lifetime_ms), expected);
    }
}

async fn delegation_tokens_belong_to_their_users(listener: &Listener) {
    let (alice, bob, carol) =
        (listener.user("alice").await, listener.user("bob").await, listener.user("carol").await);
    let for_alice = CreateDelegationTokenRequest {
        owner_principal_type: Some("User".to_owned()),
        owner_principal_name: Some("alice".to_owned()),
        ..Default::default()
    };
    assert_eq!(
        carol.call(&for_alice).await.unwrap().error_code,
        ErrorCode::DelegationTokenAuthorizationFailed.code()
    );
    let renewers = vec![CreatableRenewers::default(); 33];
    let rejected = alice.call(&CreateDelegationTokenRequest { renewers, ..Default::default() }).await;
    assert_eq!(rejected.unwrap().error_code, ErrorCode::PolicyViolation.code());
    for version in CreateDelegationTokenRequest::VERSIONS.iter() {
        let renewers =
            vec![CreatableRenewers { principal_type: "User".to_owned(), principal_name: "bob".to_owned() }];
        let create = CreateDelegationTokenRequest { renewers, ..Default::default() };
        let token = alice.start(&create, version, PATIENCE).await.unwrap().wait().await.unwrap();
        assert_eq!((token.error_code, token.expiry_timestamp_ms - token.issue_timestamp_ms), (0, 86_400_000));
        let describe = DescribeDelegationTokenRequest { owners: None };
        let renew = RenewDelegationTokenRequest { hmac: token.hmac.clone(), renew_period_ms: -1 };
        let expire = ExpireDelegationTokenRequest { hmac: token.hmac, expiry_time_period_ms: -1 };
        for (client, visible, expected) in [
            (&carol, 0, ErrorCode::DelegationTokenOwnerMismatch),
            (&bob, 1, ErrorCode::None),
            (&alice, 0, ErrorCode::DelegationTokenNotFound),
        ] {
            let described = client.start(&describe, version, PATIENCE).await.unwrap().wait().await.unwrap();
            assert_eq!(described.tokens.len(), visible);
            assert_eq!(client.call(&renew).await.unwrap().error_code, expected.code());
            assert_eq!(client.call(&expire).await.unwrap().error_code, expected.code());
        }
    }
}

async fn java_logs_in_with_both_kinds_of_token(listener: &Listener, jars: &Jars) {
    const PACKAGE: &str = "org.apache.kafka.common.security";
    let url = format!("file:{}", listener.write("jwt", listener.jwt("erin", "kafka")));
    let create_token = async |login: String| {
        let tls = format!(
            "security.protocol=SASL_SSL\nssl.truststore.type=PEM\nssl.truststore.location={}\n",
            listener.path("certificate.pem")
        );
        let allowed = format!("-Dorg.apache.kafka.sasl.oauthbearer.allowed.urls={url}");
        let tool = jars.command_with(
            &[&allowed, "-XX:TieredStopAtLevel=1"],
            "org.apache.kafka.tools.DelegationTokenCommand",
        );
        let mut command = Command::from(tool);
        command.args([
            "--create",
            "--max-life-time-period",
            "-1",
            "--bootstrap-server",
            &listener.endpoint.to_string(),
        ]);
        command
            .args(["--command-config", &listener.write("java.properties", tls + &login)])
            .output()
            .await
            .unwrap()
    };
    let output = create_token(format!(
        "sasl.mechanism=OAUTHBEARER\nsasl.oauthbearer.token.endpoint.url={url}\n\
         sasl.login.callback.handler.class={PACKAGE}.oauthbearer.OAuthBearerLoginCallbackHandler\n\
         sasl.jaas.config={PACKAGE}.oauthbearer.OAuthBearerLoginModule required;"
    ))
    .await;
    assert!(output.status.success(), "{output:?}");
    let described =
        listener.user("erin").await.call(&DescribeDelegationTokenRequest { owners: None }).await.unwrap();
    let (id, password) = (&described.tokens[0].token_id, STANDARD.encode(&described.tokens[0].hmac));
    let output = create_token(format!(
        "sasl.mechanism=SCRAM-SHA-256\nsasl.jaas.config={PACKAGE}.scram.ScramLoginModule required \
         username=\"{id}\" password=\"{password}\" tokenauth=true;"
    ))
    .await;
    assert!(format!("{output:?}").contains("UnsupportedByAuthenticationException"), "{output:?}");
    listener.wait_for_audit(json!({"mechanism": "DELEGATION_TOKEN", "principal": "User:erin"})).await;
}

async fn expressions_match_only_visible_topics(listener: &Listener, admin: &Admin) {
    create_with(admin, "t-hidden", 1, 1).await;
    create_with(admin, "t-own", 1, 1).await;
    let acls = [ResourceType::Topic, ResourceType::Group].map(|resource| AclBinding {
        pattern: ResourcePattern { resource, pattern: PatternType::Literal, name: "t-own".to_owned() },
        entry: AclEntry {
            principal: "User:alice".to_owned(),
            host: "*".to_owned(),
            operation: Operation::Read,
            permission: Permission::Allow,
        },
    });
    SecurityAdmin::new(admin).create_acls(&acls).await.unwrap();
    let alice = listener.user("alice").await;
    let find = FindCoordinatorRequest { coordinator_keys: vec!["t-own".to_owned()], ..Default::default() };
    let join = ConsumerGroupHeartbeatRequest {
        group_id: "t-own".to_owned(),
        member_id: "member".to_owned(),
        rebalance_timeout_ms: 60_000,
        subscribed_topic_regex: Some("t-.*".to_owned()),
        topic_partitions: Some(Vec::new()),
        ..Default::default()
    };
    let assigned = wait_for("an assignment", PATIENCE, async || {
        alice.call(&find).await.unwrap();
        let response = alice.call(&join).await.unwrap();
        let topics = response.assignment.iter().flat_map(|assignment| &assignment.topic_partitions);
        let ids: Vec<_> = topics.map(|topic| topic.topic_id).collect();
        if ids.is_empty() { Err(format!("{response:?}")) } else { Ok(ids) }
    });
    assert_eq!(assigned.await.unwrap(), [admin.wait_for_leaders("t-own").await.unwrap().topic_id]);
}

fn options() -> ClientOptions {
    ClientOptions {
        connect_timeout: PATIENCE,
        request_timeout: PATIENCE,
        operation_timeout: PATIENCE,
        ..Default::default()
    }
}

/// The secured listener, with its files and the key of its token issuer.
struct Listener {
    files: TempDir,
    endpoint: NodeAddress,
}

impl Listener {
    async fn start(&self) -> Cluster {
        self.new_certificate();
        self.openssl("genrsa -out issuer.key 2048");
        // A 2048-bit RSAPublicKey: 9 bytes of DER headers, the modulus, the exponent.
        let modulus = URL_SAFE_NO_PAD
            .encode(&self.openssl("rsa -in issuer.key -RSAPublicKey_out -outform DER")[9..265]);
        let keys =
            self.write("keys", json!({"keys": [{"kty": "RSA", "kid": "1", "n": modulus, "e": "AQAB"}]}));
        let listeners = format!("PLAINTEXT://127.0.0.1:{{client}},SECURED://{}", self.endpoint);
        let spec = ClusterSpec { nodes: 1, ..ClusterSpec::default() }
            .with("listeners", &format!("{listeners},CONTROLLER://127.0.0.1:{{controller}}"))
            .with("advertised.listeners", &listeners)
            .with(
                "listener.security.protocol.map",
                "PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT,SECURED:SASL_SSL",
            )
            .with("ssl.keystore.location", &self.path("store.pem"))
            .with("sasl.enabled.mechanisms", "OAUTHBEARER,SCRAM-SHA-256")
            .with("sasl.oauthbearer.jwks.endpoint.url", &format!("file:{keys}"))
            .with("sasl.oauthbearer.expected.issuer", "issuer")
            .with("sasl.oauthbearer.expected.audience", "kafka")
            .with("listener.name.secured.oauthbearer.connections.max.reauth.ms", "3600000")
            .with("delegation.token.secret.key", "key")
            .with("offsets.topic.num.partitions", "1")
            .with("klamm.audit.log.file", &self.path("audit"))
            .with("authorizer.class.name", "org.apache.kafka.metadata.authorizer.StandardAuthorizer")
            .with("super.users", "User:ANONYMOUS");
        Cluster::start(&spec).await.unwrap()
    }

    fn path(&self, name: &str) -> String {
        self.files.path().join(name).display().to_string()
    }

    fn write(&self, name: &str, content: impl ToString) -> String {
        fs::write(self.path(name), content.to_string()).unwrap();
        self.path(name)
    }

    fn openssl(&self, arguments: &str) -> Vec<u8> {
        let output = std::process::Command::new("openssl")
            .args(arguments.split(' '))
            .current_dir(&self.files)
            .output()
            .unwrap();
        assert!(output.status.success(), "{output:?}");
        output.stdout
    }

    /// From now on, new clients trust only this certificate.
    fn new_certificate(&self) {
        let own = rcgen::generate_simple_self_signed([self.endpoint.host.clone()]).unwrap();
        self.write("certificate.pem", own.cert.pem());
        self.write("store.pem", own.signing_key.serialize_pem() + &own.cert.pem());
    }

    fn jwt(&self, user: &str, audience: &str) -> String {
        let claims = json!({"sub": user, "iss": "issuer", "aud": audience, "iat": 1, "exp": u32::MAX});
        let signed = [json!({"alg": "RS256", "kid": "1"}), claims]
            .map(|part| URL_SAFE_NO_PAD.encode(part.to_string()))
            .join(".");
        self.write("signed", &signed);
        format!("{signed}.{}", URL_SAFE_NO_PAD.encode(self.openssl("dgst -sha256 -sign issuer.key signed")))
    }

    async fn log_in(&self, mechanism: &str, user: &str, password: &str) -> Result<Connection, String> {
        let tls = [
            ("security.protocol".to_owned(), "SSL".to_owned()),
            ("ssl.truststore.location".to_owned(), self.path("certificate.pem")),
        ];
        let mechanism = SaslMechanism::from_name(mechanism).unwrap();
        let login = Some(Login::new(mechanism, user.to_owned(), Secret::new(password)));
        let options = ClientOptions {
            security: ClientSecurity { login, ..ClientSecurity::from_properties(&tls)? },
            ..options()
        };
        Connection::open(self.endpoint.clone(), &options).await.map_err(|error| error.to_string())
    }

    async fn user(&self, user: &str) -> Connection {
        self.log_in("OAUTHBEARER", user, &self.jwt(user, "kafka")).await.unwrap()
    }

    /// Waits for an event with these fields.
    async fn wait_for_audit(&self, fields: Value) {
        let matches =
            |event: Value| fields.as_object().unwrap().iter().all(|(name, value)| event[name] == *value);
        wait_for(&fields.to_string(), PATIENCE, async || {
            let log = fs::read_to_string(self.path("audit")).unwrap();
            if log.lines().any(|line| serde_json::from_str(line).is_ok_and(matches)) {
                Ok(())
            } else {
                Err(log)
            }
        })
        .await
        .unwrap();
    }
}
