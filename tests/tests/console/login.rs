//! People log in to the console with users of the cluster, which decides what they may do.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::Path;
use std::time::Duration;

use klamm_client::{
    AclBinding, AclEntry, NodeAddress, Operation, PatternType, Permission, ResourcePattern, ResourceType,
    SecurityAdmin,
};
use klamm_console::ConsoleOptions;
use klamm_tests::cluster::{Cluster, ClusterSpec, wait_for};
use klamm_tests::http::Response;
use klamm_tests::ports;
use klamm_types::{Offset, TopicPartition};

use super::browser::{Browser, encoded};
use super::forms::Session;

/// With characters that a form has to encode.
pub(crate) const PASSWORD: &str = "geheimß &1";

/// One node that has a listener with logins at `address`, besides its open one.
pub(crate) fn with_users(address: &str) -> ClusterSpec {
    let jaas = format!(
        "org.apache.kafka.common.security.plain.PlainLoginModule required user_anna=\"{PASSWORD}\" \
         user_ben=\"{PASSWORD}\";"
    );
    let listeners = format!("PLAINTEXT://127.0.0.1:{{client}},SECURED://{address}");
    ClusterSpec { nodes: 1, ..ClusterSpec::default() }
        .with("listeners", &format!("{listeners},CONTROLLER://127.0.0.1:{{controller}}"))
        .with("advertised.listeners", &listeners)
        .with(
            "listener.security.protocol.map",
            "PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT,SECURED:SASL_PLAINTEXT",
        )
        .with("sasl.enabled.mechanisms", "PLAIN,SCRAM-SHA-256")
        .with("listener.name.secured.plain.sasl.jaas.config", &jaas)
}

#[tokio::test]
async fn people_log_in_as_users_of_the_cluster() {
    let address = format!("127.0.0.1:{}", ports::free(1).unwrap()[0]);
    let audit = tempfile::NamedTempFile::new().unwrap();
    let spec = with_users(&address)
        .with("authorizer.class.name", "org.apache.kafka.metadata.authorizer.StandardAuthorizer")
        .with_registry()
        .with("klamm.audit.log.file", &audit.path().display().to_string())
        .with("super.users", "User:ANONYMOUS;User:anna");
    let mut cluster = Cluster::start(&spec).await.unwrap();
    cluster.wait_ready().await.unwrap();
    let console = Browser::of(with_logins(&address)).await;

    let sent_away = console.get("/topics?name=a").await;
    assert!(sent_away.head.contains("location: /login?to=%2Ftopics%3Fname%3Da"), "{}", sent_away.head);
    console.see("/login", &format!("<title>Log in · {address} · Klamm<")).await;
    assert_eq!(log_in(&console, "anna", "wrong").await.status, 200, "the form again");
    let anna = log_in(&console, "anna", PASSWORD).await;
    assert!(anna.head.contains("location: /topics") && anna.head.contains("HttpOnly; SameSite=Strict"));

    assert!(!anna.head.contains("Secure"), "a browser would drop the cookie without TLS: {}", anna.head);
    the_cookie_is_secure_behind_tls(&console).await;
    super::proxy::a_login_stays_under_the_prefix(&address).await;

    let anna = cookie(&anna);
    let form = console.get_as(&anna, "/new-topic").await;
    assert!(form.body.contains("anna</span>"), "{}", form.body);
    let token = token(&form);
    let create = [("name", "orders"), ("partitions", "1"), ("replicas", "1")];
    let foreign = console.post_with(&anna, &"0".repeat(64), "/new-topic", &create).await;
    assert_eq!(foreign.status, 403, "a form needs the token of its session");
    assert_eq!(console.post_with(&anna, &token, "/new-topic", &create).await.status, 303);

    assert!(console.get_as(&anna, "/topics").await.body.contains("orders"));

    // Ben has no right to anything, and sees that.
    let ben = cookie(&log_in(&console, "ben", PASSWORD).await);
    assert!(!console.get_as(&ben, "/topics").await.body.contains("orders"));
    let form = console.get_as(&ben, "/topics/orders").await;
    assert_eq!(form.status, 404, "{}", form.body);
    assert!(form.body.contains("ben</span>"), "an error page has the menu: {}", form.body);
    forbidden_actions_are_disabled(&cluster, &console, &ben).await;
    super::history::users_get_only_their_figures(&cluster, &console, &ben, &address).await;
    assert!(console.get_as(&anna, "/access").await.body.contains("User:ben"));
    let access = console.get_as(&ben, "/access").await.body;
    assert!(access.contains("needs the ACL operation Describe") && !access.contains("User:ben"), "{access}");
    assert!(access.contains("disabled title=\"Needs the ACL operation Alter "), "{access}");
    let settings = console.get_as(&anna, "/topics/orders/settings").await.body;
    assert!(!settings.contains(" disabled title=") && !settings.contains(" disabled>"), "{settings}");
    the_registry_is_used_as_the_user(&console, &anna, &token, &ben).await;
    the_login_of_the_registry_is_not_lent(&cluster, &address, audit.path()).await;

    let second = cookie(&log_in(&console, "anna", PASSWORD).await);
    assert_eq!(console.post_with(&second, &token, "/logout", &[]).await.status, 403);

    the_logout_ends_pages_and_streams(&console, &anna, &token).await;
}

async fn the_logout_ends_pages_and_streams(console: &Browser, anna: &str, token: &str) {
    let mut live = super::live::open(console, "", &format!("Cookie: {anna}\r\n")).await;
    assert_eq!(console.post_with(anna, token, "/logout", &[]).await.status, 303);
    let end_of_live = async { while live.next_line().await.unwrap().is_some() {} };
    tokio::time::timeout(Duration::from_secs(120), end_of_live).await.expect("Live ends with its session");
    assert_eq!(console.get_as(anna, "/topics").await.status, 303, "the session has ended");
}

pub(crate) fn with_logins(broker: &str) -> ConsoleOptions {
    let listen = SocketAddr::from(([127, 0, 0, 1], 0));
    ConsoleOptions {
        has_login: true,
        sample_interval: Some(Duration::from_secs(1)),
        ..ConsoleOptions::open(NodeAddress::parse_list(broker).unwrap(), listen)
    }
}

/// The address of the registry has Anna's login, and Ben uses the console.
async fn the_login_of_the_registry_is_not_lent(cluster: &Cluster, broker: &str, audit: &Path) {
    let url = format!("http://anna:{PASSWORD}@{}", cluster.registry_endpoint(1));
    let console =
        Browser::of(ConsoleOptions { schema_registry: url.parse().ok(), ..with_logins(broker) }).await;
    let ben = cookie(&log_in(&console, "ben", PASSWORD).await);
    let list = console.get_as(&ben, "/schemas").await;
    assert!(list.body.contains("orders-value") && !list.body.contains("salaries-value"), "{}", list.body);
    let schema = [("subject", "orders-value"), ("kind", "AVRO"), ("schema", "\"long\"")];
    let ben = Session { console: &console, cookie: ben, token: token(&list) };
    let saved = ben.change("/new-schema", &schema).await;
    assert!(saved.body.contains("User:ben is denied"), "{}", saved.body);
    let audited = wait_for("the line of the change", Duration::from_secs(60), async || {
        let log = std::fs::read_to_string(audit).unwrap();
        log.lines()
            .find(|line| line.contains("POST /subjects/orders-value/versions") && line.contains("User:ben"))
            .map(str::to_owned)
            .ok_or(log)
    });
    let line = audited.await.unwrap();
    assert!(line.contains("[403]"), "{line}");
}

async fn the_registry_is_used_as_the_user(console: &Browser, anna: &str, token: &str, ben: &str) {
    for subject in ["orders-value", "salaries-value"] {
        let schema = [("subject", subject), ("kind", "AVRO"), ("schema", "\"int\"")];
        let session = Session { console, cookie: anna.to_owned(), token: token.to_owned() };
        assert_eq!(session.change("/new-schema", &schema).await.status, 303);
        assert!(console.get_as(anna, "/schemas").await.body.contains(subject));
    }
    // Ben may read the topic orders.
    let schemas = console.get_as(ben, "/schemas").await.body;
    assert!(schemas.contains("orders-value") && !schemas.contains("salaries-value"), "{schemas}");
    let subject = console.get_as(ben, "/schema?subject=salaries-value").await.body;
    assert!(subject.contains("User:ben is denied"), "{subject}");
}

/// A proxy with TLS passes on the browser's `Host` and `Origin`.
async fn the_cookie_is_secure_behind_tls(console: &Browser) {
    let (token, origin) = (token(&console.get("/login").await), format!("https://{}", console.host));
    let fields = [("user", "anna"), ("password", PASSWORD)];
    let response = console.post_as((&console.host, &origin, &token), "/login", &fields).await;
    assert!(response.head.contains("HttpOnly; SameSite=Strict; Secure"), "{}", response.head);
    assert_eq!(console.get_as(&cookie(&response), "/new-topic").await.status, 200);
}

async fn forbidden_actions_are_disabled(cluster: &Cluster, console: &Browser, ben: &str) {
    let read = AclBinding {
        pattern: ResourcePattern {
            resource: ResourceType::Topic,
            pattern: PatternType::Literal,
            name: "orders".to_owned(),
        },
        entry: AclEntry {
            principal: "User:ben".to_owned(),
            host: "*".to_owned(),
            operation: Operation::Read,
            permission: Permission::Allow,
        },
    };
    let mut of_group = read.clone();
    of_group.pattern.resource = ResourceType::Group;
    of_group.pattern.name = "billing".to_owned();
    SecurityAdmin::new(&cluster.admin()).create_acls(&[read, of_group]).await.unwrap();
    let attempt = async || {
        let page = console.get_as(ben, "/topics/orders/partitions").await;
        if page.status == 200 { Ok(page.body) } else { Err(page.body) }
    };
    let page = wait_for("ben sees the topic", Duration::from_secs(60), attempt).await.unwrap();
    for operation in ["Write", "Delete", "Alter"] {
        assert!(page.contains(&format!("disabled title=\"Needs the ACL operation {operation} ")), "{page}");
    }
    let page = see_as(console, ben, "/cluster", "may not see the state of the brokers").await;
    assert!(!page.contains("could not be seen") && !page.contains("All is well"), "{page}");

    let offsets = BTreeMap::from([(TopicPartition::parse_dir_name("orders-0").unwrap(), Offset(0))]);
    cluster.admin().alter_committed_offsets("billing", &offsets).await.unwrap();
    for path in ["/group?id=billing", "/group/delete?id=billing"] {
        see_as(console, ben, path, "the ACL operation Delete on this group").await;
    }
}

async fn see_as(console: &Browser, user: &str, path: &str, text: &str) -> String {
    let attempt = async || {
        let page = console.get_as(user, path).await.body;
        if page.contains(text) { Ok(page) } else { Err(page) }
    };
    wait_for(text, Duration::from_secs(60), attempt).await.unwrap()
}

pub(crate) async fn log_in(console: &Browser, user: &str, password: &str) -> Response {
    let token = token(&console.get("/login").await);
    let fields = [("user", user), ("password", password), ("to", "/topics")];
    console.post_with("", &token, "/login", &fields).await
}

pub(crate) fn token(page: &Response) -> String {
    let rest = page.body.split("name=\"token\" value=\"").nth(1).expect(&page.body);
    rest.split('"').next().unwrap().to_owned()
}

pub(crate) fn cookie(response: &Response) -> String {
    let line =
        response.head.lines().find_map(|line| line.strip_prefix("set-cookie: ")).expect(&response.head);
    line.split(';').next().unwrap().to_owned()
}

/// A secret in an address would be kept by the browser.
#[test]
fn what_is_encoded_is_no_secret() {
    assert_eq!(encoded("ß &"), "%C3%9F%20%26");
}
