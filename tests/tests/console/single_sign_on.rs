//! The console behind an OAuth proxy, and its charts from before a login. Here the test is the proxy and the
//! provider; `single_sign_on/real_proxy.rs` has real ones.

mod real_proxy;

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use klamm_client::{
    AclBinding, AclEntry, NewTopic, Operation, PatternType, Permission, ResourcePattern, ResourceType,
    SecurityAdmin,
};
use klamm_console::{ConsoleOptions, SingleSignOn};
use klamm_tests::cluster::{Cluster, ClusterSpec, wait_for};
use klamm_tests::ports;
use klamm_types::{Offset, TopicPartition};
use tokio::time::sleep;

use super::browser::Browser;
use super::forms::Session;
use super::history::{is_positive, legend, newest};
use super::login::{token, with_logins};
use super::produce;
use crate::security::pki::Pki;

const HEADER: &str = "X-Forwarded-Access-Token";
const PATIENCE: Duration = Duration::from_secs(120);
/// The end of a token that outlives the test, in seconds since 1970.
const LATE: u32 = 4_000_000_000;
const LAG: (&str, &str) = ("Lag in records", "lag");

/// A node with a listener for tokens, which are checked with the key set in the file `keys`.
fn with_tokens(port: u16, keys: &str, issuer: &str) -> ClusterSpec {
    let listeners = format!("PLAINTEXT://127.0.0.1:{{client}},TOKENS://127.0.0.1:{port}");
    ClusterSpec { nodes: 1, ..ClusterSpec::default() }
        .with("listeners", &format!("{listeners},CONTROLLER://127.0.0.1:{{controller}}"))
        .with("advertised.listeners", &listeners)
        .with(
            "listener.security.protocol.map",
            "PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT,TOKENS:SASL_PLAINTEXT",
        )
        .with("listener.name.tokens.sasl.enabled.mechanisms", "OAUTHBEARER")
        .with("sasl.oauthbearer.jwks.endpoint.url", &format!("file:{keys}"))
        .with("sasl.oauthbearer.expected.issuer", issuer)
        .with("sasl.oauthbearer.expected.audience", "kafka")
        .with("authorizer.class.name", "org.apache.kafka.metadata.authorizer.StandardAuthorizer")
        .with("super.users", "User:ANONYMOUS;User:anna;User:carl")
        .with("log.retention.ms", "-1")
        .with("offsets.topic.num.partitions", "1")
}

/// A browser whose requests get this token from the proxy.
fn behind_proxy(console: SocketAddr, token: &str) -> Browser {
    let mut browser = Browser::at(console);
    browser.header = Some((HEADER, token.to_owned()));
    browser
}

#[tokio::test(flavor = "multi_thread")]
async fn the_token_of_a_proxy_decides_what_is_seen() {
    let pki = Pki::new();
    let [broker, port] = ports::free_array().unwrap();
    let console = SocketAddr::from(([127, 0, 0, 1], port));
    let spec = with_tokens(broker, &pki.path("keys"), "issuer")
        .with("klamm.console.listener", &console.to_string())
        .with("klamm.console.name", "production <eu>")
        .with("klamm.console.colour", "red")
        .with("klamm.console.token.header", HEADER)
        .with("klamm.console.logout.url", "/oauth2/sign_out");
    let mut cluster = Cluster::start(&spec).await.unwrap();
    cluster.wait_ready().await.unwrap();
    only_tokens_that_the_cluster_accepts_count(console, &pki).await;
    a_form_belongs_to_its_user(console, &pki).await;
    tokio::join!(
        Box::pin(a_session_ends_with_its_token(console, &pki)),
        Box::pin(charts_begin_before_the_login(&cluster, broker, &pki))
    );
}

async fn only_tokens_that_the_cluster_accepts_count(console: SocketAddr, pki: &Pki) {
    let direct = Browser::at(console);
    let page = direct.get("/topics").await;
    assert!(page.status == 401 && page.body.contains("through its OAuth proxy"), "{page:?}");
    assert!(page.body.contains("<title>Problem · production &lt;eu&gt; · Klamm<"), "{page:?}");
    assert!(page.body.contains("data-colour=\"red\""), "{page:?}");
    assert_eq!(direct.get("/login").await.status, 303, "there is no form for passwords");

    assert_eq!(behind_proxy(console, &pki.token("anna", LATE)).get("/topics").await.status, 200);
    for (token, problem) in [
        (Pki::new().token("anna", LATE), "the cluster does not accept your token"),
        (pki.token("anna", 1), "has expired"),
        ("opaque-token".to_owned(), "is not a JWT"),
    ] {
        let page = behind_proxy(console, &token).get("/topics").await;
        assert!(page.status == 401 && page.body.contains(problem), "{page:?}");
        assert!(!format!("{page:?}").contains(&token) && !page.body.contains("anna"), "{page:?}");
    }
}

async fn a_form_belongs_to_its_user(console: SocketAddr, pki: &Pki) {
    let anna = behind_proxy(console, &pki.token("anna", LATE));
    let form = anna.get("/new-topic").await;
    assert!(form.body.contains(">anna</span>") && !format!("{form:?}").contains("eyJ"), "{form:?}");
    let secret = token(&form);
    let topic = [("name", "orders"), ("partitions", "1")];
    let ben = behind_proxy(console, &format!("Bearer {}", pki.token("ben", LATE)));
    assert_eq!(
        ben.post_with("", &secret, "/new-topic", &topic).await.status,
        403,
        "another user in her browser"
    );
    let forged = anna.post_as((&anna.host, "https://other.example", &secret), "/new-topic", &topic).await;
    assert_eq!(forged.status, 403);
    assert_eq!(anna.post_with("", "", "/new-topic", &topic).await.status, 403);

    // Her form stays valid with the next token, and has its effect once.
    let renewed = behind_proxy(console, &pki.token("anna", LATE + 1));
    for browser in [&renewed, &behind_proxy(console, &pki.token("anna", LATE + 2)), &anna] {
        let session = Session { console: browser, cookie: String::new(), token: secret.clone() };
        let created = session.send(&form.body, &topic).await;
        assert_eq!(created.status, 303, "{}", created.body);
    }
    renewed.see("/topics", "href=\"/topics/orders\"").await;
    assert_eq!(ben.get("/topics/orders").await.status, 404, "the ACLs decide");

    let left = anna.post_with("", &secret, "/logout", &[]).await;
    assert!(left.head.contains("refresh: 0; url=/oauth2/sign_out"), "{left:?}");
    assert_eq!(renewed.post_with("", &secret, "/new-topic", &topic).await.status, 403, "her forms are void");
}

#[expect(clippy::disallowed_methods, reason = "tokens end by the wall clock")]
async fn a_session_ends_with_its_token(console: SocketAddr, pki: &Pki) {
    let log_in = async || {
        let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_secs();
        let browser = behind_proxy(console, &pki.token("carl", u32::try_from(now + 5).unwrap()));
        let page = browser.get_once("/topics").await;
        if page.body.contains(">carl</span>") { Ok(browser) } else { Err(page.body) }
    };
    let browser = wait_for("a login within five seconds", PATIENCE, log_in).await.unwrap();
    assert!(!browser.see("/topics", "your token has expired").await.contains("orders"));
}

/// The lags are gone when the users log in, so only the console's own history has them.
async fn charts_begin_before_the_login(cluster: &Cluster, broker: u16, pki: &Pki) {
    let options = ConsoleOptions {
        single_sign_on: SingleSignOn::new(HEADER, "sub", None).ok(),
        charts_config: Some(pki.write("charts", format!("bootstrap.servers={}", cluster.endpoint(1))).into()),
        ..with_logins(&format!("127.0.0.1:{broker}"))
    };
    let console = Browser::of(options).await;
    let user = |name: &str| behind_proxy(console.address, &pki.token(name, LATE));
    let admin = cluster.admin();
    let topics = ["common", "wages"].map(|name| NewTopic { name: name.to_owned(), ..NewTopic::default() });
    admin.create_topics(&topics, false).await.unwrap();
    allow(cluster, "ben", &["orders", "common"], &["billing", "audit"]).await;
    allow(cluster, "dora", &["orders", "common", "__consumer_offsets"], &["*"]).await;
    let commits = [("billing", "orders"), ("payroll", "common"), ("audit", "common"), ("audit", "wages")];
    let at = |topic: &str| TopicPartition::parse_dir_name(&format!("{topic}-0")).unwrap();
    for topic in ["orders", "common", "wages"].repeat(3) {
        produce(&admin, &at(topic), 1, "key", b"value").await;
    }
    // Each step takes one of Anna's rounds, so the console has had one of its own between them.
    for offset in 0..=3 {
        for (group, topic) in commits {
            admin
                .alter_committed_offsets(group, &BTreeMap::from([(at(topic), Offset(offset))]))
                .await
                .unwrap();
        }
        newest(&user("anna"), "/cluster", LAG, |lag| lag == (4 * (3 - offset)).to_string()).await;
    }
    let anna = user("anna");
    let secret = token(&anna.get("/new-topic").await);
    let session = Session { console: &anna, cookie: String::new(), token: secret };
    assert_eq!(session.confirm_by_name("/topics/wages/delete", "wages").await.status, 303);
    assert!(!anna.get("/topics").await.body.contains("Log out"), "only the proxy could end the session");

    let orders = "/topics/orders/history";
    let common = "/topics/common/history";
    let audit = "/group?id=audit";
    for (name, seen, hidden) in [
        ("carl", &[orders, common, audit, "/cluster"][..], &[][..]),
        ("ben", &[orders, "/group?id=billing"], &[common, audit, "/cluster"]),
        ("dora", &[orders, common], &[audit, "/cluster"]),
    ] {
        let browser = user(name);
        for path in seen {
            let attempt = async || {
                sleep(Duration::from_millis(200)).await;
                has_old_lag(&browser, path).await.then_some(()).ok_or_else(String::new)
            };
            wait_for(&format!("{name} sees the old lag on {path}"), PATIENCE, attempt).await.unwrap();
        }
        for path in hidden {
            assert!(!has_old_lag(&browser, path).await, "{name} sees the old lag on {path}");
        }
    }
}

async fn has_old_lag(browser: &Browser, path: &str) -> bool {
    let page = browser.get(path).await.body;
    is_positive(legend(&page, LAG.0, LAG.1).expect(&page)[1])
}

/// Lets a user describe the cluster, and these topics and groups.
async fn allow(cluster: &Cluster, user: &str, topics: &[&str], groups: &[&str]) {
    let kinds = [
        (ResourceType::Cluster, &[ResourcePattern::CLUSTER][..]),
        (ResourceType::Topic, topics),
        (ResourceType::Group, groups),
    ];
    let mut acls = Vec::new();
    for (resource, names) in kinds {
        acls.extend(names.iter().map(|name| AclBinding {
            pattern: ResourcePattern { resource, pattern: PatternType::Literal, name: (*name).to_owned() },
            entry: AclEntry {
                principal: format!("User:{user}"),
                host: "*".to_owned(),
                operation: Operation::Describe,
                permission: Permission::Allow,
            },
        }));
    }
    SecurityAdmin::new(&cluster.admin()).create_acls(&acls).await.unwrap();
}
