//! The address of a registry, with its login and the certificates to trust.

use std::net::IpAddr;
use std::path::PathBuf;
use std::str::FromStr;

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use klamm_client::{ClientSecurity, HttpsTrust, Login, SaslMechanism, Secret, Store, TlsError};
use percent_encoding::percent_decode_str;
use ureq::http;

/// Where a registry is, and how to log in: `http://[USER:PASSWORD@]HOST:PORT`. Commas separate the addresses
/// of several nodes.
#[derive(Clone, derive_more::Debug)]
// Prints only the URL, never the password.
#[debug("{url}")]
pub struct RegistryAddress {
    /// The URL, without the login and without a final slash.
    pub(super) url: String,
    pub(super) host: String,
    pub(super) authorization: Option<String>,
    /// A login whose token expires, and so replaces that of `authorization`.
    pub(super) renewed: Option<Login>,
    pub(super) login_source: LoginSource,
    pub(super) trust: HttpsTrust,
    /// The nodes after the first.
    pub(super) others: Vec<Self>,
}

/// Where the login of an address comes from.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum LoginSource {
    /// The URL has the login, or there is none.
    Url,
    /// The login is the one for the brokers.
    Cluster,
    /// The login for the brokers is not sent, because it would travel in the clear.
    Withheld,
}

impl RegistryAddress {
    /// Parses `url`. If a trust store is given, its certificates are trusted in place of the public
    /// authorities.
    pub fn new(
        url: &str,
        trust_store: Option<PathBuf>,
        password: Option<&str>,
    ) -> Result<Self, RegistryAddressError> {
        let mut address: Self = url.parse()?;
        if let Some(path) = trust_store {
            address.trust =
                HttpsTrust::from_store(&Store::File { path, password: password.map(Secret::new) })?;
        }
        Ok(address)
    }

    /// The URL of each node, and the header `Authorization` for it. Other HTTP services have such addresses too.
    pub fn nodes(&self) -> Vec<(&str, Option<&str>)> {
        let nodes = [self].into_iter().chain(&self.others);
        nodes.map(|node| (node.url.as_str(), node.authorization.as_deref())).collect()
    }

    /// The certificates to trust for all nodes.
    pub fn trust(&self) -> &HttpsTrust {
        &self.trust
    }

    /// Whether the address of every node includes a login.
    pub fn has_login(&self) -> bool {
        self.authorization.is_some() && self.others.iter().all(Self::has_login)
    }

    /// Removes the logins of all nodes, and returns whether there was one.
    pub fn remove_logins(&mut self) -> bool {
        self.renewed = None;
        let mut had_login = self.authorization.take().is_some();
        for node in &mut self.others {
            had_login |= node.remove_logins();
        }
        had_login
    }

    /// Adds the login of a Kafka client. It is left out if TLS or SCRAM protects it on its way to the
    /// brokers, but this address would send it over a network in plain text.
    pub(super) fn with_login_of(self, security: &ClientSecurity) -> Self {
        let is_sent_as_is =
            |mechanism| matches!(mechanism, SaslMechanism::Plain | SaslMechanism::OAuthBearer);
        let is_protected = security
            .login
            .as_ref()
            .is_some_and(|login| security.tls.is_some() || !is_sent_as_is(login.mechanism));
        let is_login_withheld = is_protected && self.is_exposed();
        let authorization = security.login.as_ref().filter(|_| !is_login_withheld).map(|login| {
            let secret = login.secret();
            let password = secret.expose();
            match login.mechanism {
                SaslMechanism::OAuthBearer => format!("Bearer {}", String::from_utf8_lossy(password)),
                _ => basic(&[login.user.as_bytes(), b":", password].concat()),
            }
        });
        let login_source = if is_login_withheld { LoginSource::Withheld } else { LoginSource::Cluster };
        let renewed = security.login.clone().filter(|login| login.tokens.is_some() && !is_login_withheld);
        Self { authorization, renewed, login_source, ..self }
    }

    /// The header `Authorization` for the next request. It may block while it renews a token.
    pub(super) fn current_authorization(&self) -> Option<String> {
        let Some(login) = &self.renewed else { return self.authorization.clone() };
        // Without a new token the registry refuses the old one, which is reported.
        let _ = login.tokens.as_ref().map(|tokens| tokens.refresh());
        Some(format!("Bearer {}", String::from_utf8_lossy(login.secret().expose())))
    }

    pub(super) fn has_tls(&self) -> bool {
        self.url.starts_with("https:")
    }

    /// Whether requests cross a network without TLS.
    fn is_exposed(&self) -> bool {
        !self.has_tls() && !is_loopback(&self.host)
    }
}

pub(super) fn is_loopback(host: &str) -> bool {
    host.eq_ignore_ascii_case("localhost") || host.parse().is_ok_and(|address: IpAddr| address.is_loopback())
}

fn basic(login: &[u8]) -> String {
    format!("Basic {}", BASE64_STANDARD.encode(login))
}

/// An address that cannot be used. The text does not repeat it, since it may have a password.
#[derive(Debug, thiserror::Error)]
pub enum RegistryAddressError {
    #[error("the address of a schema registry is http://HOST:PORT or https://HOST:PORT")]
    Malformed,
    #[error(transparent)]
    TrustStore(#[from] TlsError),
}

impl FromStr for RegistryAddress {
    type Err = RegistryAddressError;

    fn from_str(mut text: &str) -> Result<Self, RegistryAddressError> {
        // A password may contain commas too, so only a comma before a scheme separates addresses.
        let starts_address =
            |rest: &str| ["http://", "https://"].iter().any(|scheme| rest.starts_with(scheme));
        let mut others = Vec::new();
        while let Some((comma, _)) =
            text.rmatch_indices(',').find(|(comma, _)| starts_address(text[comma + 1..].trim_start()))
        {
            others.insert(0, Self::of_node(&text[comma + 1..])?);
            text = &text[..comma];
        }
        Ok(Self { others, ..Self::of_node(text)? })
    }
}

impl RegistryAddress {
    fn of_node(text: &str) -> Result<Self, RegistryAddressError> {
        let text = text.trim().trim_end_matches('/');
        let (scheme, rest) = text.split_once("://").ok_or(RegistryAddressError::Malformed)?;
        // A password may have any character, also `/`, so the last `@` ends the login.
        let (login, place) = match rest.rsplit_once('@') {
            Some((login, place)) => (Some(login), place),
            None => (None, rest),
        };
        let url = format!("{scheme}://{place}");
        let parsed: http::Uri = url.parse().map_err(|_| RegistryAddressError::Malformed)?;
        let authority = parsed.authority().ok_or(RegistryAddressError::Malformed)?;
        let has_bad_port = authority.port().is_none() && authority.as_str() != authority.host();
        if !matches!(scheme, "http" | "https") || authority.host().is_empty() || has_bad_port {
            return Err(RegistryAddressError::Malformed);
        }
        let host = authority.host().trim_matches(['[', ']']).to_owned();
        let authorization = login.map(|login| basic(&Vec::from_iter(percent_decode_str(login))));
        Ok(Self {
            url,
            host,
            authorization,
            renewed: None,
            login_source: LoginSource::Url,
            trust: HttpsTrust::default(),
            others: Vec::new(),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_address_may_have_a_login_which_is_not_shown() {
        let address: RegistryAddress = "https://anna:p@ss@registry.example:8081/base/".parse().unwrap();
        assert_eq!(format!("{address:?}"), "https://registry.example:8081/base");
        assert_eq!(address.authorization.as_deref(), Some("Basic YW5uYTpwQHNz"));
        for bad in ["registry:8081", "ftp://registry", "http://", "http://a b", "http://anna:se/cret"] {
            assert!(matches!(bad.parse::<RegistryAddress>(), Err(RegistryAddressError::Malformed)), "{bad}");
        }
    }

    #[test]
    fn commas_separate_nodes_with_their_own_logins() {
        let address: RegistryAddress =
            "http://anna:a,b@one:1/,http://two:2, https://three:3".parse().unwrap();
        assert_eq!(
            format!("{address:?} {:?}", address.others),
            "http://one:1 [http://two:2, https://three:3]"
        );
        assert_eq!(address.authorization, Some(basic(b"anna:a,b")));
        assert!(address.others.iter().all(|node| !node.has_login()) && !address.has_login());
    }

    #[test]
    fn only_plain_http_to_another_machine_exposes_a_password() {
        let is_exposed = |url: &str| url.parse::<RegistryAddress>().unwrap().is_exposed();
        assert!(is_exposed("http://kafka-1:8081"));
        assert!(!is_exposed("https://kafka-1:8081"));
        assert!(!is_exposed("http://[::1]:8081"));
    }

    #[test]
    fn a_scram_password_never_crosses_a_network_in_the_clear() {
        let is_sent = |mechanism, url: &str| {
            let login = Login::new(mechanism, "anna".to_owned(), Secret::new("secret"));
            let security = ClientSecurity { login: Some(login), ..ClientSecurity::default() };
            let address = url.parse::<RegistryAddress>().unwrap().with_login_of(&security);
            assert_ne!(address.has_login(), address.login_source == LoginSource::Withheld);
            address.has_login()
        };
        let scram = SaslMechanism::from_name("SCRAM-SHA-512").unwrap();
        assert!(!is_sent(scram, "http://kafka-1:8081"));
        assert!(is_sent(scram, "https://kafka-1:8081") && is_sent(scram, "http://localhost:8081"));
        assert!(is_sent(SaslMechanism::Plain, "http://kafka-1:8081"), "the brokers get it in the same way");
    }

    #[test]
    fn the_logins_of_all_nodes_are_removed() {
        let mut address: RegistryAddress =
            "http://one:1,http://a:b@two:2,http://a:b@three:3".parse().unwrap();
        assert!(address.remove_logins());
        assert!(address.others.iter().all(|node| !node.has_login()) && !address.remove_logins());
    }

    #[test]
    fn a_password_may_have_any_character() {
        for (written, meant) in
            [("a/b+c=", "a/b+c="), ("80/?# @", "80/?# @"), ("a%2Fb%40", "a/b@"), ("5%+1%", "5%+1%")]
        {
            let address: RegistryAddress = format!("http://anna:{written}@[::1]:8081").parse().unwrap();
            assert_eq!(address.url, "http://[::1]:8081");
            let login = BASE64_STANDARD.encode(format!("anna:{meant}"));
            assert_eq!(address.authorization, Some(format!("Basic {login}")), "{written}");
        }
    }
}
