//! Gets a client's OAuth tokens, from a file or by the grant `client_credentials` (RFC 6749, section 4.4).
//!
//! The settings and the request are those of Kafka's `ClientCredentialsJwtRetriever` (KIP-768, KIP-1139).

use std::collections::BTreeMap;
use std::fs;
use std::ops::Range;
use std::path::PathBuf;
use std::time::{Duration, UNIX_EPOCH};

use base64::Engine as _;
use base64::engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD};
use parking_lot::Mutex;
use serde_json::Value;
use ureq::Agent;

use crate::secret::Secret;
use crate::tls::{HttpsTrust, Store};

const URL: &str = "sasl.oauthbearer.token.endpoint.url";
const CLIENT_ID: &str = "sasl.oauthbearer.client.credentials.client.id";
const CLIENT_SECRET: &str = "sasl.oauthbearer.client.credentials.client.secret";
const SCOPE: &str = "sasl.oauthbearer.scope";
const ENCODES_HEADER: &str = "sasl.oauthbearer.header.urlencode";
const HANDLER: &str = "sasl.login.callback.handler.class";
const RETRIEVER: &str = "sasl.oauthbearer.jwt.retriever.class";
pub(super) const PROPERTIES: [&str; 7] =
    [URL, CLIENT_ID, CLIENT_SECRET, SCOPE, ENCODES_HEADER, HANDLER, RETRIEVER];
/// The classes of Kafka whose work is done here.
const CLASSES: [&str; 4] = [
    "OAuthBearerLoginCallbackHandler",
    "DefaultJwtRetriever",
    "ClientCredentialsJwtRetriever",
    "FileJwtRetriever",
];

const TIMEOUT: Duration = Duration::from_secs(10);
const RESPONSE_BYTES_MAX: u64 = 1 << 20;
/// The issuer is not asked again for this long after it has failed, however many connections wait.
const RETRY_PAUSE: Duration = Duration::from_secs(1);
/// For a token whose lifetime neither the issuer nor the token states.
const ASSUMED_LIFETIME: Duration = Duration::from_secs(60);

#[derive(Clone, Debug, thiserror::Error)]
#[error("cannot get a token from {URL}: {reason}")]
pub struct TokenSourceError {
    reason: String,
    /// Whether a later attempt may succeed with the same settings.
    pub is_temporary: bool,
}

/// Where the tokens of a login come from. All connections of a client share it.
#[derive(derive_more::Debug)]
#[debug("TokenSource")]
pub struct TokenSource {
    endpoint: Endpoint,
    /// The SASL extensions (KIP-342), as the first message has them.
    pub(super) extensions: String,
    /// It stays locked during a request, so that only one is made at a time.
    last: Mutex<Option<Attempt>>,
    token: Mutex<Token>,
}

enum Endpoint {
    File(PathBuf),
    Issuer { agent: Agent, url: String, authorization: String, form: String },
}

/// All times are since 1970.
#[derive(Default)]
struct Token {
    text: Secret,
    expires: Duration,
}

struct Attempt {
    /// The time in which the attempt is not repeated.
    valid: Range<Duration>,
    result: Result<(), TokenSourceError>,
}

impl TokenSource {
    /// `options` are those of the login module.
    pub(super) fn new<'a>(
        given: &impl Fn(&str) -> Option<&'a str>,
        options: &BTreeMap<String, String>,
    ) -> Result<Self, String> {
        for name in [HANDLER, RETRIEVER] {
            if given(name).is_some_and(|class| !CLASSES.iter().any(|known| class.ends_with(known))) {
                return Err(format!(
                    "the class of {name} is not supported; remove it, and set {URL} to an issuer that takes \
                     client credentials, or to a file: with a token"
                ));
            }
        }
        let no_url = || format!("set {URL} to the https: URL of the issuer, or to a file: with a token");
        let url = given(URL).ok_or_else(no_url)?;
        let endpoint = match url.split_once(':') {
            Some(("file", path)) => Endpoint::File(path.strip_prefix("//").unwrap_or(path).into()),
            Some(("http" | "https", _)) if url.parse::<ureq::http::Uri>().is_ok() => {
                issuer(url, given, options)?
            }
            _ => return Err(no_url()),
        };
        let extensions = options
            .iter()
            .filter_map(|(name, value)| Some(format!("{}={value}\x01", name.strip_prefix("extension_")?)));
        Ok(Self {
            endpoint,
            extensions: extensions.collect(),
            last: Mutex::default(),
            token: Mutex::default(),
        })
    }

    /// The token of the last [`refresh`](Self::refresh).
    pub(super) fn token(&self) -> Secret {
        self.token.lock().text.clone()
    }

    /// Gets a new token if most of the last one's lifetime has passed. It blocks while it asks the issuer.
    pub fn refresh(&self) -> Result<(), TokenSourceError> {
        let now = || UNIX_EPOCH.elapsed().unwrap_or_default();
        let mut last = self.last.lock();
        if let Some(attempt) = last.as_ref().filter(|attempt| attempt.valid.contains(&now())) {
            return attempt.result.clone();
        }
        let fetched = self.endpoint.fetch(now());
        let mut token = self.token.lock();
        let now = now();
        let (pause, result) = match fetched {
            Ok(new) => {
                *token = new;
                (token.expires.saturating_sub(now) / 5 * 4, Ok(()))
            }
            Err(_) if now < token.expires => (RETRY_PAUSE, Ok(())),
            Err(error) => (RETRY_PAUSE, Err(error)),
        };
        *last = Some(Attempt { valid: now..now.saturating_add(pause), result: result.clone() });
        result
    }

    /// Has the token replaced soon, since a broker has rejected it.
    pub fn on_rejected(&self) {
        // If it is locked, a new token is on its way.
        if let Some(mut last) = self.last.try_lock()
            && let Some(attempt) = last.as_mut()
        {
            attempt.valid.end = attempt.valid.end.min(attempt.valid.start + RETRY_PAUSE);
        }
    }
}

fn issuer<'a>(
    url: &str,
    given: &impl Fn(&str) -> Option<&'a str>,
    options: &BTreeMap<String, String>,
) -> Result<Endpoint, String> {
    let setting =
        |name: &str, option: &str| given(name).map(str::to_owned).or_else(|| options.get(option).cloned());
    let encodes = given(ENCODES_HEADER).is_some_and(|value| value.eq_ignore_ascii_case("true"));
    let credential = |name: &str, option: &str| {
        let value = setting(name, option)
            .ok_or_else(|| format!("set {name}, or the option {option} of sasl.jaas.config"));
        value.map(|text| if encodes { form_encoded(text.trim()) } else { text.trim().to_owned() })
    };
    let credentials =
        format!("{}:{}", credential(CLIENT_ID, "clientId")?, credential(CLIENT_SECRET, "clientSecret")?);
    // Like Kafka's client, it sends the scope as it is written unless it encodes the header.
    let scope = setting(SCOPE, "scope").map(|text| if encodes { form_encoded(&text) } else { text });
    let form = format!(
        "grant_type=client_credentials{}",
        scope.map(|it| format!("&scope={it}")).unwrap_or_default()
    );
    let password = options.get("ssl.truststore.password").cloned().map(Secret::new);
    let store =
        options.get("ssl.truststore.location").map(|path| Store::File { path: path.into(), password });
    let trust = store.as_ref().map(HttpsTrust::from_store).transpose().map_err(|error| error.to_string())?;
    let config = Agent::config_builder()
        .max_redirects(0)
        .proxy(None)
        .http_status_as_error(false)
        .timeout_global(Some(TIMEOUT));
    Ok(Endpoint::Issuer {
        agent: trust.unwrap_or_default().agent(config),
        url: url.to_owned(),
        authorization: format!("Basic {}", STANDARD.encode(credentials)),
        form,
    })
}

fn form_encoded(text: &str) -> String {
    form_urlencoded::byte_serialize(text.as_bytes()).collect()
}

impl Endpoint {
    fn fetch(&self, now: Duration) -> Result<Token, TokenSourceError> {
        let lasting = |reason: String| TokenSourceError { reason, is_temporary: false };
        let temporary =
            |error: ureq::Error| TokenSourceError { reason: error.to_string(), is_temporary: true };
        let mut response = match self {
            Self::File(path) => {
                let text = fs::read_to_string(path)
                    .map_err(|error| lasting(format!("{}: {error}", path.display())))?;
                // Another program renews the file, so it is read for every login.
                return Ok(Token { text: Secret::new(text.trim()), expires: now });
            }
            Self::Issuer { agent, url, authorization, form } => agent
                .post(url)
                .header("Authorization", authorization)
                .header("Accept", "application/json")
                .header("Content-Type", "application/x-www-form-urlencoded")
                .send(form.as_str())
                .map_err(temporary)?,
        };
        let status = response.status();
        let body =
            response.body_mut().with_config().limit(RESPONSE_BYTES_MAX).read_to_vec().map_err(temporary)?;
        let body: Value = serde_json::from_slice(&body).unwrap_or_default();
        let text = |name: &str| body.get(name).and_then(Value::as_str);
        if !status.is_success() {
            let code: String = text("error").unwrap_or("no reason").escape_debug().take(100).collect();
            return Err(TokenSourceError {
                reason: format!("the issuer responds with status {} ({code})", status.as_u16()),
                is_temporary: status.is_server_error() || status.as_u16() == 429,
            });
        }
        let token =
            text("access_token").ok_or_else(|| lasting("the response has no access_token".to_owned()))?;
        let lifetime = body.get("expires_in").and_then(Value::as_u64).map(Duration::from_secs);
        let expires = lifetime.map(|it| now.saturating_add(it)).or_else(|| expiry(token));
        Ok(Token { text: Secret::new(token), expires: expires.unwrap_or(now + ASSUMED_LIFETIME) })
    }
}

/// The claim `exp`, if the token is a JWT.
fn expiry(token: &str) -> Option<Duration> {
    let claims: Value =
        serde_json::from_slice(&URL_SAFE_NO_PAD.decode(token.split('.').nth(1)?).ok()?).ok()?;
    claims.get("exp")?.as_u64().map(Duration::from_secs)
}

#[cfg(test)]
mod tests {
    use std::io::{Read as _, Write as _};
    use std::net::TcpListener;
    use std::thread;

    use super::*;

    #[test]
    fn a_token_is_requested_as_by_kafkas_client_and_kept_for_its_lifetime() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let url = format!("http://{}/token", listener.local_addr().unwrap());
        let responses = [
            (200, r#"{"access_token":"short","expires_in":0}"#),
            (200, r#"{"access_token":"long","expires_in":86400}"#),
            (401, r#"{"error":"invalid_client"}"#),
            (503, ""),
        ];
        let issuer = thread::spawn(move || {
            responses.map(|(status, body)| {
                let (mut socket, _) = listener.accept().unwrap();
                let mut request = Vec::new();
                while !request.ends_with(b"\r\n\r\ngrant_type=client_credentials&scope=read+all") {
                    let mut byte = [0];
                    socket.read_exact(&mut byte).unwrap();
                    request.extend(byte);
                }
                let length = body.len();
                write!(
                    socket,
                    "HTTP/1.1 {status} X\r\nConnection: close\r\nContent-Length: {length}\r\n\r\n{body}"
                )
                .unwrap();
                String::from_utf8(request).unwrap()
            })
        });
        let properties =
            BTreeMap::from([(URL, url.as_str()), (CLIENT_ID, "copier"), (ENCODES_HEADER, "true")]);
        let options = [("clientSecret", "a:b"), ("scope", "read all"), ("extension_pool", "7")];
        let options = BTreeMap::from(options.map(|(name, value)| (name.to_owned(), value.to_owned())));
        let new = || TokenSource::new(&|name: &str| properties.get(name).copied(), &options).unwrap();
        let source = new();
        assert_eq!(source.extensions, "pool=7\x01");
        for expected in ["short", "long", "long"] {
            source.refresh().unwrap();
            assert!(source.token().is(expected.as_bytes()), "{expected}");
        }
        let refused = new().refresh().unwrap_err();
        assert!(!refused.is_temporary && refused.to_string().contains("401 (invalid_client)"), "{refused}");
        assert!(new().refresh().unwrap_err().is_temporary);
        let header = format!("Basic {}\r\n", STANDARD.encode("copier:a%3Ab"));
        assert!(
            issuer.join().unwrap().iter().all(|it| it.starts_with("POST /token ") && it.contains(&header))
        );
    }
}
