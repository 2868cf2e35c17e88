//! The console behind a reverse proxy, and under a path prefix.

use std::fs;
use std::path::Path;
use std::process::Stdio;
use std::time::Duration;

use klamm_console::ConsoleOptions;
use klamm_tests::cluster::{Cluster, wait_for};
use klamm_tests::{ports, skip, tools};
use klamm_types::TopicPartition;
use serde_json::json;
use tokio::net::TcpStream;
use tokio::process::Command;
use tokio::task::spawn_blocking;
use tokio::time::timeout;

use super::browser::Browser;
use super::forms::between;
use super::login::{PASSWORD, cookie, token, with_logins, with_users};
use super::{live, pages, produce};

const PUBLIC_URL: &str = "http://ops.example:81/eu/kafka";
const PREFIX: &str = "/eu/kafka";

/// For a cluster with the topic `orders`.
pub(crate) async fn pages_are_served_under_a_prefix(cluster: &Cluster) {
    let options = ConsoleOptions::open(cluster.bootstrap(), ([127, 0, 0, 1], 0).into());
    let public_url = PUBLIC_URL.parse().ok();
    let mut browser = Browser::of(ConsoleOptions { public_url, sample_interval: None, ..options }).await;
    browser.host = "ops.example".to_owned();
    browser.origin = "http://ops.example:81".to_owned();
    assert!(browser.get(PREFIX).await.head.contains("location: /eu/kafka/topics"));

    let value = "<a href=\"/topics\">";
    let sent = browser.post("/eu/kafka/topics/orders/produce", &[("value", value), ("partition", "0")]).await;
    let record = sent.head.lines().find_map(|line| line.strip_prefix("location: ")).expect(&sent.body);
    assert!(record.starts_with("/eu/kafka/topics/orders/record?"), "{record}");
    browser.see(record, "&lt;a href=&quot;/topics&quot;&gt;").await;
    let download = browser.get(&format!("{}&part=value", record.replace("/record?", "/download?"))).await;
    assert_eq!(download.body, value);
    // A proxy may have removed the prefix.
    for path in [record, "/eu/kafka/cluster", "/topics", "/topics/orders/empty", "/no-such-page"] {
        let page = browser.get(path).await.body;
        let links = Vec::from_iter(between(&page, "=\"/", "\""));
        assert!(
            links.len() > 5 && links.iter().all(|link| link.starts_with("eu/kafka/")),
            "{path}: {links:?}"
        );
    }

    let mut stream = live::open(&browser, "", "").await;
    produce(&cluster.admin(), &TopicPartition::parse_dir_name("orders-0").unwrap(), 1_000, "key", b"").await;
    let row =
        async { while !stream.next_line().await.unwrap().unwrap().contains("href=\"/eu/kafka/topics/") {} };
    timeout(Duration::from_secs(120), row).await.expect("a live row links to its record");

    browser.origin = "http://ops.example:82".to_owned();
    let form = browser.post("/eu/kafka/new-topic", &[("name", "foreign")]).await;
    browser.host = "other.example".to_owned();
    for rejected in [form, browser.get("/eu/kafka/topics").await] {
        assert!(rejected.status == 403 && rejected.body.contains("Host $http_host"), "{rejected:?}");
    }
}

/// For a broker that knows the user `anna`.
pub(crate) async fn a_login_stays_under_the_prefix(broker: &str) {
    let public_url = PUBLIC_URL.parse().ok();
    let console =
        Browser::of(ConsoleOptions { public_url, sample_interval: None, ..with_logins(broker) }).await;
    let sent_away = console.get("/eu/kafka/groups").await;
    assert!(sent_away.head.contains("location: /eu/kafka/login?to=%2Fgroups"), "{}", sent_away.head);
    let form = console.get("/eu/kafka/login?to=%2Fgroups").await;
    assert!(form.body.contains("name=\"to\" value=\"/groups\""), "{}", form.body);
    let fields = [("user", "anna"), ("password", PASSWORD), ("to", "/groups")];
    let entered = console.post_with("", &token(&form), "/eu/kafka/login", &fields).await;
    for part in ["location: /eu/kafka/groups", "; Path=/eu/kafka;"] {
        assert!(entered.head.contains(part), "{}", entered.head);
    }
    let session = cookie(&entered);
    let page = console.get_as(&session, "/eu/kafka/new-topic").await;
    let left = console.post_with(&session, &token(&page), "/eu/kafka/logout", &[]).await;
    assert!(left.head.contains("klamm-session=; Path=/eu/kafka;"), "{}", left.head);
}

/// A way to put nginx in front of a console.
struct Setup {
    scheme: &'static str,
    /// The `Host` that nginx sends.
    host: &'static str,
    has_login: bool,
    /// The path of the public URL, if the console has one, and the path of `proxy_pass`.
    paths: Option<(&'static str, &'static str)>,
    works: bool,
}

const SETUPS: [Setup; 9] = [
    Setup { scheme: "http", host: "$proxy_host", has_login: false, paths: None, works: false },
    Setup { scheme: "http", host: "$http_host", has_login: false, paths: None, works: false },
    Setup { scheme: "http", host: "$host", has_login: true, paths: None, works: false },
    Setup { scheme: "https", host: "$proxy_host", has_login: false, paths: None, works: true },
    Setup { scheme: "https", host: "$host", has_login: true, paths: None, works: true },
    Setup { scheme: "http", host: "$http_host", has_login: true, paths: None, works: true },
    Setup { scheme: "http", host: "$host", has_login: false, paths: Some(("/kafka", "")), works: true },
    Setup {
        scheme: "http",
        host: "$proxy_host",
        has_login: true,
        paths: Some(("/eu/kafka", "/")),
        works: true,
    },
    Setup {
        scheme: "https",
        host: "$http_host",
        has_login: false,
        paths: Some(("/cluster", "")),
        works: true,
    },
];

/// `tests/clients/browser/proxy.js` says what the user does.
#[ignore = "starts nginx and a browser"]
#[tokio::test(flavor = "multi_thread")]
async fn people_use_the_console_behind_nginx() {
    const TEST: &str = "people_use_the_console_behind_nginx";
    let nginx = spawn_blocking(|| tools::conda_program("nginx", "1.31.1")).await.unwrap();
    let Some(nginx) = skip::unless(TEST, nginx) else { return };
    let ports = ports::free(SETUPS.len() + 1).unwrap();
    let secured = format!("127.0.0.1:{}", ports[SETUPS.len()]);
    let mut cluster = Cluster::start(&with_users(&secured)).await.unwrap();
    cluster.wait_ready().await.unwrap();

    let mut consoles = Vec::new();
    let mut servers = String::new();
    let mut cases = Vec::new();
    for (Setup { scheme, host, has_login, paths, works }, port) in SETUPS.into_iter().zip(&ports) {
        let (prefix, upstream_path) = paths.unwrap_or_default();
        let url = format!("{scheme}://ops.test:{port}{prefix}");
        let open = ConsoleOptions::open(cluster.bootstrap(), ([127, 0, 0, 1], 0).into());
        let options = if has_login { with_logins(&secured) } else { open };
        let public_url = paths.map(|_| url.parse().unwrap());
        let console = Browser::of(ConsoleOptions { public_url, sample_interval: None, ..options }).await;
        let tls = if scheme == "https" { "ssl" } else { "" };
        let upstream = &console.origin;
        servers.push_str(&format!(
            "server {{ listen 127.0.0.1:{port} {tls}; location {prefix}/ {{ \
             proxy_pass {upstream}{upstream_path}; proxy_set_header Host {host}; }} }}\n"
        ));
        cases.push(json!({"url": url, "password": has_login.then_some(PASSWORD), "works": works}));
        consoles.push(console);
    }
    let Some(mut script) = pages::script(TEST, "proxy.js", &consoles[0]).await else { return };
    let home = tempfile::tempdir().unwrap();
    let _nginx = configured(Command::new(nginx), home.path(), &servers).spawn().unwrap();
    let listens =
        async || TcpStream::connect(("127.0.0.1", ports[0])).await.map_err(|error| error.to_string());
    wait_for("nginx", Duration::from_secs(60), listens).await.unwrap();
    let status = script.env("KLAMM_SETUPS", json!(cases).to_string()).stdin(Stdio::null()).status().await;
    assert!(status.unwrap().success(), "the script has printed why");
}

/// Makes nginx one process that keeps all its files in `home`. It does not change its user then, but as root it looks
/// up the configured one, whose default may not exist.
fn configured(mut nginx: Command, home: &Path, servers: &str) -> Command {
    let identity = rcgen::generate_simple_self_signed(["ops.test".to_owned()]).unwrap();
    fs::write(home.join("tls.pem"), identity.cert.pem() + &identity.signing_key.serialize_pem()).unwrap();
    let temporary = ["client_body", "proxy", "fastcgi", "uwsgi", "scgi"]
        .map(|kind| format!("{kind}_temp_path {kind};"))
        .concat();
    let config = format!(
        "daemon off; master_process off; user root; pid nginx.pid; events {{}}\n\
         http {{ access_log off; gzip on; ssl_certificate tls.pem; ssl_certificate_key tls.pem; {temporary}\n{servers} }}"
    );
    fs::write(home.join("nginx.conf"), config).unwrap();
    nginx.args(["-e", "stderr", "-p"]).arg(home).arg("-c").arg(home.join("nginx.conf")).kill_on_drop(true);
    nginx
}
