//! Single sign-on with oauth2-proxy and Keycloak, in a real browser. `tests/clients/browser/sign_on.js` says what
//! the users do.

use std::fs::{self, File};
use std::path::Path;
use std::process::Stdio;
use std::time::Duration;

use klamm_tests::cluster::{Cluster, wait_for};
use klamm_tests::http::Http;
use klamm_tests::node_process::binary;
use klamm_tests::tools::{self, Jars};
use klamm_tests::{ports, skip};
use serde_json::json;
use tokio::process::{Child, Command};
use tokio::task::spawn_blocking;
use tokio::time::sleep;

use super::{HEADER, with_tokens};
use crate::console::browser::Browser;
use crate::console::pages;

const TEST: &str = "people_sign_on_with_oauth2_proxy_and_keycloak";
/// How long a token is valid.
const TOKEN_SECONDS: u32 = 30;
const CLAIM: &str = "preferred_username";

#[ignore = "starts Keycloak and a browser"]
#[tokio::test(flavor = "multi_thread")]
async fn people_sign_on_with_oauth2_proxy_and_keycloak() {
    let install = || {
        let keycloak =
            Jars::of_pom("keycloak", &tools::workspace().join("tests/applications/keycloak/pom.xml"))?;
        Ok::<_, tools::ToolError>((keycloak, tools::conda_program("oauth2-proxy", "7.15.1")?))
    };
    let Some((keycloak, proxy)) = skip::unless(TEST, spawn_blocking(install).await.unwrap()) else { return };
    let [provider_port, proxy_port, console_port, broker] = ports::free_array().unwrap();
    let browser = Browser::at(([127, 0, 0, 1], proxy_port).into());
    let Some(mut script) = pages::script(TEST, "sign_on.js", &browser).await else { return };
    let home = tempfile::tempdir().unwrap();
    let home = home.path();
    let _keycloak = start_keycloak(&keycloak, home, provider_port, &browser.origin).await;
    // A node takes keys only from a file or by TLS.
    let keys = home.join("keys.json");
    fs::write(&keys, serving(provider_port, "/realms/shop/protocol/openid-connect/certs", home).await)
        .unwrap();
    let issuer = format!("http://127.0.0.1:{provider_port}/realms/shop");
    let audit = home.join("audit.log");
    let spec = with_tokens(broker, &keys.display().to_string(), &issuer)
        .with("sasl.oauthbearer.sub.claim.name", CLAIM)
        .with("klamm.audit.log.file", &audit.display().to_string());
    let mut cluster = Cluster::start(&spec).await.unwrap();
    cluster.wait_ready().await.unwrap();

    let options = format!(
        "console --bootstrap-server 127.0.0.1:{broker} --listen 127.0.0.1:{console_port} --name staging \
         --token-header {HEADER} --user-claim {CLAIM} --logout-url /oauth2/sign_out"
    );
    let _console = start(Command::new(binary().unwrap()), &options, &home.join("console.log"));
    let options = format!(
        "--provider=oidc --oidc-issuer-url={issuer} --client-id=console --client-secret=client-secret \
         --code-challenge-method=S256 --email-domain=* --skip-provider-button --http-address=127.0.0.1:{proxy_port} \
         --redirect-url={}/oauth2/callback --cookie-secret=0123456789abcdef0123456789abcdef --cookie-secure=false \
         --upstream=http://127.0.0.1:{console_port} --pass-access-token --cookie-refresh=5s \
         --backend-logout-url={issuer}/protocol/openid-connect/logout?id_token_hint={{id_token}}",
        browser.origin
    );
    let _proxy = start(Command::new(proxy), &options, &home.join("proxy.log"));
    serving(console_port, "/console.css", home).await;
    serving(proxy_port, "/ping", home).await;

    let status =
        script.env("KLAMM_TOKEN_SECONDS", TOKEN_SECONDS.to_string()).stdin(Stdio::null()).status().await;
    assert!(status.unwrap().success(), "{}", logs(home));
    let audit = fs::read_to_string(audit).unwrap();
    assert!(audit.lines().any(|line| line.contains("CreateTopics") && line.contains("User:anna")), "{audit}");
    // Every JSON Web Token begins like this.
    assert!(!(audit + &fs::read_to_string(home.join("console.log")).unwrap()).contains("eyJ"));
}

async fn start_keycloak(archive: &Jars, home: &Path, port: u16, proxy: &str) -> Child {
    let archive = archive.directory().join("keycloak-quarkus-dist-26.7.3.tar.gz");
    let mut unpack = Command::new("tar");
    unpack.args(["--strip-components=1", "-xzf"]).arg(archive).current_dir(home);
    assert!(unpack.status().await.unwrap().success());
    let user = |name: &str| {
        json!({"username": name, "enabled": true, "email": format!("{name}@example.com"), "emailVerified": true,
            "firstName": name, "lastName": name, "credentials": [{"type": "password", "value": "password"}]})
    };
    let audience = json!({"name": "kafka", "protocol": "openid-connect", "protocolMapper": "oidc-audience-mapper",
        "config": {"included.custom.audience": "kafka", "access.token.claim": "true"}});
    let client = json!({"clientId": "console", "secret": "client-secret", "protocolMappers": [audience],
        "redirectUris": [format!("{proxy}/oauth2/callback")]});
    let realm = json!({"realm": "shop", "enabled": true, "accessTokenLifespan": TOKEN_SECONDS, "clients": [client],
        "users": [user("anna"), user("ben")]});
    fs::create_dir_all(home.join("data/import")).unwrap();
    fs::write(home.join("data/import/shop-realm.json"), realm.to_string()).unwrap();
    let mut command = Command::new(home.join("bin/kc.sh"));
    command.env("JAVA_OPTS", "-XX:TieredStopAtLevel=1 -XX:+UseSerialGC -Xmx1g");
    let options = format!("start-dev --import-realm --cache=local --http-host=127.0.0.1 --http-port={port}");
    start(command, &options, &home.join("keycloak.log"))
}

fn start(mut command: Command, options: &str, log: &Path) -> Child {
    let log = File::create(log).unwrap();
    command
        .args(options.split_whitespace())
        .stdin(Stdio::null())
        .stdout(log.try_clone().unwrap())
        .stderr(log);
    command.kill_on_drop(true).spawn().unwrap()
}

/// Waits until a server has this page, and returns it.
async fn serving(port: u16, path: &str, home: &Path) -> String {
    let attempt = async || match Http::at(format!("127.0.0.1:{port}")).get(path).await {
        Ok(response) if response.status == 200 => Ok(response.body),
        _ => {
            sleep(Duration::from_millis(200)).await;
            Err(logs(home))
        }
    };
    wait_for(path, Duration::from_secs(900), attempt).await.unwrap()
}

fn logs(home: &Path) -> String {
    let log = |name| fs::read_to_string(home.join(name)).unwrap_or_default();
    ["keycloak.log", "proxy.log", "console.log"].map(log).concat()
}
