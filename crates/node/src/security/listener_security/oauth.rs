//! The OAUTHBEARER settings of a listener, and the download of the issuer's keys.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use std::{fs, io};

use klamm_broker::broker::Broker;
use klamm_config::{Key, keys};
use klamm_kafka_api::ListenerSecurity;
use klamm_security::Secret;
use klamm_security::oauth::{ClaimRules, KeySet, KeySetError, TokenValidator};
use klamm_security::sasl::SaslMechanism;
use klamm_security::tls::{HttpsTrust, Store, describe};
use klamm_types::{Alarm, AlarmCode};
use tokio::time::Instant;
use ureq::Agent;

use crate::error::NodeError;
use crate::security::refresh::keep_fresh;
use crate::settings::listener_settings::ListenerSettings;

const URL: Key<Option<String>> = keys::SASL_OAUTHBEARER_JWKS_ENDPOINT_URL;
const DOWNLOAD_TIMEOUT: Duration = Duration::from_secs(30);
/// The node's start waits for the first download.
const FIRST_DOWNLOAD_TIMEOUT: Duration = Duration::from_secs(5);
const KEY_SET_BYTES_MAX: u64 = 1 << 20;
/// The least time between two downloads, since any client can cause one with a token that names an unknown
/// key.
const DOWNLOAD_PAUSE: Duration = Duration::from_secs(10);

enum KeySource {
    File(PathBuf),
    Https { agent: Agent, url: String },
}

#[derive(Debug, thiserror::Error)]
enum KeySourceError {
    #[error(transparent)]
    File(#[from] io::Error),
    #[error("{}", describe(.0))]
    Download(#[from] ureq::Error),
    #[error("HTTP status {0}; redirects are not followed")]
    Status(u16),
    #[error(transparent)]
    Content(#[from] KeySetError),
}

/// Loads the keys, and keeps them up to date. An issuer that is down does not stop the node: its partitions
/// and its other logins do not depend on it.
pub(super) fn validator(listener: &ListenerSettings<'_>) -> Result<Arc<TokenValidator>, NodeError> {
    let (source, rules) = (KeySource::new(listener)?, claim_rules(listener)?);
    let keys = match (source.load(FIRST_DOWNLOAD_TIMEOUT), &source) {
        (Ok(keys), _) => keys,
        (Err(error), KeySource::File(_)) => {
            return Err(listener.problem(format!("cannot load {URL}: {error}")));
        }
        (Err(error), KeySource::Https { .. }) => {
            tracing::warn!(listener = listener.name, %error, "cannot load {URL}; no token is accepted until it loads");
            KeySet::default()
        }
    };
    let validator = Arc::new(TokenValidator::new(rules, keys));
    let interval = Duration::from_millis(listener.unsigned(keys::SASL_OAUTHBEARER_JWKS_ENDPOINT_REFRESH_MS));
    let (listener, mut loaded, mut tried) = (listener.name.to_owned(), Instant::now(), None::<Instant>);
    keep_fresh(&validator, move |validator| {
        let is_due =
            loaded.elapsed() >= interval || !validator.has_keys() || validator.has_seen_unknown_key();
        if !is_due || tried.is_some_and(|tried| tried.elapsed() < DOWNLOAD_PAUSE) {
            return;
        }
        match source.load(DOWNLOAD_TIMEOUT) {
            Ok(keys) => {
                if !validator.has_keys() {
                    tracing::info!(listener, "loaded {URL}");
                }
                validator.replace_keys(keys);
                loaded = Instant::now();
            }
            Err(error) if validator.has_keys() => {
                tracing::warn!(listener, %error, "cannot load {URL}; keeping the old keys");
            }
            Err(error) => {
                tracing::warn!(listener, %error, "cannot load {URL}; no token is accepted until it loads");
            }
        }
        tried = Some(Instant::now());
    });
    Ok(validator)
}

/// Raises an alarm for as long as the listener has no keys.
pub(crate) fn watch_issuer_keys(broker: &Broker, listener: &str, security: &ListenerSecurity) {
    let Some(validator) = security.sasl.as_ref().and_then(|sasl| sasl.config.oauth.clone()) else { return };
    let message =
        format!("listener {listener} accepts no token, since it cannot load {URL}; the log has the reason");
    let alarm = Alarm::new(AlarmCode::IssuerKeysMissing, message);
    broker.add_alarm_source(move || (!validator.has_keys()).then(|| alarm.clone()));
}

/// Checks the settings without loading the keys.
pub(super) fn check(listener: &ListenerSettings<'_>) -> Result<(), NodeError> {
    KeySource::new(listener).and(claim_rules(listener)).map(drop)
}

fn claim_rules(listener: &ListenerSettings<'_>) -> Result<ClaimRules, NodeError> {
    let issuer = listener.text(keys::SASL_OAUTHBEARER_EXPECTED_ISSUER);
    let audiences = listener.get(keys::SASL_OAUTHBEARER_EXPECTED_AUDIENCE);
    for (expected, is_missing, waiver) in [
        (
            keys::SASL_OAUTHBEARER_EXPECTED_ISSUER.name(),
            issuer.is_none(),
            keys::SASL_OAUTHBEARER_ALLOW_UNVERIFIED_ISSUER,
        ),
        (
            keys::SASL_OAUTHBEARER_EXPECTED_AUDIENCE.name(),
            audiences.is_empty(),
            keys::SASL_OAUTHBEARER_ALLOW_UNVERIFIED_AUDIENCE,
        ),
    ] {
        if is_missing && !listener.get(waiver) {
            return Err(listener.problem(format!("needs {expected}, or {waiver}=true")));
        }
    }
    Ok(ClaimRules {
        issuer,
        audiences,
        subject_claim: listener.text(keys::SASL_OAUTHBEARER_SUB_CLAIM_NAME).unwrap_or_default(),
        clock_skew_ms: listener.unsigned(keys::SASL_OAUTHBEARER_CLOCK_SKEW_SECONDS).cast_signed() * 1_000,
    })
}

impl KeySource {
    /// The URL needs no allow-list, because only the node's own settings can name it.
    fn new(listener: &ListenerSettings<'_>) -> Result<Self, NodeError> {
        let url = listener.text(URL).unwrap_or_default();
        if let Some(path) = url.strip_prefix("file:") {
            return Ok(Self::File(path.strip_prefix("//").unwrap_or(path).into()));
        }
        if !url.starts_with("https://") || url.parse::<ureq::http::Uri>().is_err() {
            return Err(listener.problem(format!("needs {URL} with https: or file: to verify tokens")));
        }
        let agent = trust(listener)?.agent(Agent::config_builder().max_redirects(0).proxy(None));
        Ok(Self::Https { agent, url })
    }

    fn load(&self, timeout: Duration) -> Result<KeySet, KeySourceError> {
        let json = match self {
            Self::File(path) => fs::read(path)?,
            Self::Https { agent, url } => {
                let mut response = agent.get(url).config().timeout_global(Some(timeout)).build().call()?;
                if !response.status().is_success() {
                    return Err(KeySourceError::Status(response.status().as_u16()));
                }
                response.body_mut().with_config().limit(KEY_SET_BYTES_MAX).read_to_vec()?
            }
        };
        Ok(KeySet::parse(&json)?)
    }
}

/// As in Kafka, the trust store for the issuer is an option of the login module.
fn trust(listener: &ListenerSettings<'_>) -> Result<HttpsTrust, NodeError> {
    let module = listener.login_module(SaslMechanism::OAuthBearer)?;
    let option = |name: &str| module.as_ref()?.options.get(name).cloned();
    let store = match (option("ssl.truststore.location"), option("ssl.truststore.certificates")) {
        (Some(path), _) => {
            Store::File { path: path.into(), password: option("ssl.truststore.password").map(Secret::new) }
        }
        (None, Some(certificates)) => Store::Inline { key: None, certificates },
        (None, None) => return Ok(HttpsTrust::default()),
    };
    HttpsTrust::from_store(&store).map_err(|error| listener.problem(format!("cannot load {URL}: {error}")))
}

#[cfg(test)]
mod tests {
    use std::io::{BufRead as _, BufReader, Write as _};
    use std::net::TcpListener;

    use klamm_security::tls::{ClientAuth, TlsSettings, server_config};

    use super::*;

    fn with_listener<T>(given: &[(&str, &str)], run: impl FnOnce(&ListenerSettings<'_>) -> T) -> T {
        let given = given.iter().map(|(name, value)| format!("listener.name.a.oauthbearer.{name}={value}"));
        let (_, config) = crate::settings::test_node::load(given);
        run(&ListenerSettings::new(&config, "A").of_mechanism(SaslMechanism::OAuthBearer))
    }

    fn start(given: &[(&str, &str)]) -> Result<(), String> {
        with_listener(given, |listener| validator(listener).map(drop).map_err(|error| error.to_string()))
    }

    /// Answers one request by HTTPS. Returns the URL and the certificate, which is as `openssl req -x509`
    /// makes it.
    fn serve_keys(status: &'static str) -> (String, String) {
        let mut params = rcgen::CertificateParams::new(["127.0.0.1".to_owned()]).unwrap();
        params.is_ca = rcgen::IsCa::Ca(rcgen::BasicConstraints::Unconstrained);
        let signing_key = rcgen::KeyPair::generate().unwrap();
        let own = rcgen::CertifiedKey { cert: params.self_signed(&signing_key).unwrap(), signing_key };
        let tls = server_config(&TlsSettings {
            key_store: Store::Inline {
                key: Some(Secret::new(own.signing_key.serialize_pem())),
                certificates: own.cert.pem(),
            },
            key_password: None,
            trust_store: None,
            client_auth: ClientAuth::None,
            versions: vec!["TLSv1.3".to_owned()],
            allow_subject_changes: false,
            allow_host_changes: false,
        });
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let url = format!("https://{}/keys", listener.local_addr().unwrap());
        std::thread::spawn(move || {
            let session = rustls::ServerConnection::new(tls.unwrap()).unwrap();
            let mut stream = rustls::StreamOwned::new(session, listener.accept()?.0);
            BufReader::new(&mut stream).lines().map_while(Result::ok).find(String::is_empty);
            let body = r#"{"keys":[{"kty":"RSA","n":"AQAB","e":"AQAB"}]}"#;
            let head = format!("HTTP/1.1 {status}\r\nLocation: /\r\nContent-Length: {}\r\n\r\n", body.len());
            stream.write_all((head + body).as_bytes())?;
            stream.flush()
        });
        (url, own.cert.pem())
    }

    #[test]
    fn keys_come_only_from_a_trusted_server_without_redirects() {
        let download = |status, is_trusted| {
            let (url, certificate) = serve_keys(status);
            let trust = if is_trusted {
                format!("ssl.truststore.certificates=\"{certificate}\"")
            } else {
                String::new()
            };
            let module = format!("OAuthBearerLoginModule required {trust};");
            let source =
                with_listener(&[(URL.name(), &url), ("sasl.jaas.config", &module)], KeySource::new).unwrap();
            source.load(DOWNLOAD_TIMEOUT).map(drop).map_err(|error| error.to_string())
        };
        assert_eq!(download("200 OK", true), Ok(()));
        assert_eq!(
            download("200 OK", false).unwrap_err(),
            "the certificate is self-signed or an authority's, and is not trusted"
        );
        assert!(download("302 Found", true).unwrap_err().contains("redirects"));
    }

    #[test]
    fn a_listener_does_not_start_without_a_source_of_keys_or_an_issuer() {
        let any = [
            ("sasl.oauthbearer.allow.unverified.issuer", "true"),
            ("sasl.oauthbearer.allow.unverified.audience", "true"),
        ];
        assert!(start(&[(URL.name(), "file:/no/keys"), any[0], any[1]]).unwrap_err().contains("cannot load"));
        assert!(start(&[]).unwrap_err().contains("with https: or file:"));
        assert!(start(&[(URL.name(), "http://")]).unwrap_err().contains("with https: or file:"));
        assert!(
            start(&[(URL.name(), "file:keys")])
                .unwrap_err()
                .contains("needs sasl.oauthbearer.expected.issuer")
        );
    }
}
