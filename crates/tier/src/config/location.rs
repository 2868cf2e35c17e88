//! Parses the settings `klamm.remote.*` that say where the store is, and how a node logs in to it.

use std::collections::BTreeMap;
use std::fmt;
use std::net::IpAddr;
use std::path::PathBuf;

use http::Uri;
use http::uri::Authority;

pub(crate) const URL: &str = "klamm.remote.url";
pub(crate) const ENDPOINT: &str = "klamm.remote.endpoint";
pub(crate) const REGION: &str = "klamm.remote.region";
pub(crate) const SOURCE: &str = "klamm.remote.credentials";
pub(crate) const KEY_ID: &str = "klamm.remote.access.key.id";
pub(crate) const SECRET_KEY: &str = "klamm.remote.secret.access.key";
pub(crate) const FILE: &str = "klamm.remote.credentials.file";
pub(crate) const ROLE: &str = "klamm.remote.credentials.role";
pub(crate) const SOURCE_ENDPOINT: &str = "klamm.remote.credentials.endpoint";
const ENCRYPTION: &str = "klamm.remote.encryption";
const ENCRYPTION_KEY: &str = "klamm.remote.encryption.key.id";

const ALL: [&str; 10] =
    [ENDPOINT, REGION, SOURCE, KEY_ID, SECRET_KEY, FILE, ROLE, SOURCE_ENDPOINT, ENCRYPTION, ENCRYPTION_KEY];
/// The settings that the query of the URL may give.
const IN_QUERY: [(&str, &str); 3] = [("credentials", SOURCE), ("endpoint", ENDPOINT), ("region", REGION)];
const URL_FORMS: &str =
    "s3://BUCKET/PREFIX, gs://BUCKET/PREFIX, az://ACCOUNT/CONTAINER/PREFIX or file:///DIRECTORY";

/// A setting that cannot be used. The message never contains a secret.
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[error("{name} {problem}")]
pub struct SettingProblem {
    pub name: &'static str,
    /// The rest of a sentence that starts with the name.
    pub problem: String,
}

impl SettingProblem {
    pub(crate) fn new(name: &'static str, problem: impl Into<String>) -> Self {
        Self { name, problem: problem.into() }
    }
}

/// The place of an object store.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Location {
    Directory(PathBuf),
    Bucket(Box<Bucket>),
}

/// A bucket, or a container of Azure.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Bucket {
    pub(crate) cloud: Cloud,
    pub(crate) name: String,
    /// The prefix of all keys, which is empty or ends with `/`.
    pub(crate) prefix: String,
    pub(crate) endpoint: Option<String>,
    pub(crate) source: Source,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum Cloud {
    S3 { region: String, encryption: Option<Encryption> },
    Google,
    Azure { account: String },
}

/// The server-side encryption that is requested for each object, as some policies of S3 buckets demand.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Encryption {
    /// The value of the header `x-amz-server-side-encryption`.
    pub(crate) algorithm: String,
    pub(crate) key_id: Option<String>,
}

/// The source of the credentials. A node never looks for them anywhere else.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum Source {
    /// Keys from the settings. Azure has no `id`, so it is empty there.
    Keys {
        id: String,
        secret: Hidden,
    },
    File(PathBuf),
    WebIdentity {
        token_file: PathBuf,
        role: String,
        endpoint: Option<String>,
    },
    Instance {
        client_id: Option<String>,
        endpoint: Option<String>,
    },
}

#[derive(Clone, PartialEq, Eq, derive_more::Debug)]
#[debug("[hidden]")]
pub(crate) struct Hidden(pub(crate) String);

impl Location {
    /// Returns `None` if `klamm.remote.url` is not set. A setting that this kind of store or source of
    /// credentials does not use is an error.
    pub fn from_properties(properties: &BTreeMap<String, String>) -> Result<Option<Self>, SettingProblem> {
        let value =
            |name: &str| properties.get(name).map(|value| value.trim()).filter(|value| !value.is_empty());
        let mut given = Given(ALL.into_iter().filter_map(|name| Some((name, value(name)?))).collect());
        let location = value(URL).map(|url| Self::parse(url, &mut given)).transpose()?;
        let Some(unused) = given.0.into_keys().next() else { return Ok(location) };
        let problem = match location {
            None => "needs klamm.remote.url",
            Some(Self::Directory(_)) => "does not apply to a directory; remove it",
            Some(Self::Bucket(_)) => {
                "does not apply to this kind of store and source of credentials; remove it"
            }
        };
        Err(SettingProblem::new(unused, problem))
    }

    /// The store at `url`, for a node whose `properties` may name another. If both are of one kind, the node's
    /// credentials, endpoint and region apply where the query of `url` has none.
    pub fn beside(url: &str, properties: &BTreeMap<String, String>) -> Result<Self, SettingProblem> {
        let value =
            |name: &str| properties.get(name).map(|value| value.trim()).filter(|value| !value.is_empty());
        let own = value(URL).unwrap_or_default();
        let mut given = Given(BTreeMap::new());
        if own.is_empty() || own.split(':').next() == url.split(':').next() {
            given.0.extend(ALL.into_iter().filter_map(|name| Some((name, value(name)?))));
            given.add_query(query_of(own))?;
        }
        let mut replacing = Given(BTreeMap::new());
        replacing.add_query(query_of(url))?;
        given.0.retain(|name, _| !replacing.0.contains_key(name));
        Self::parse(url, &mut given)
    }

    /// Whether the URLs show that one store is the other or lies within it. Endpoints are compared only if
    /// the URLs are equal, because one server may have several endpoints.
    pub fn overlaps(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::Directory(one), Self::Directory(other)) => {
                one.starts_with(other) || other.starts_with(one)
            }
            (Self::Bucket(one), Self::Bucket(other)) => {
                let [first, second] = [one, other].map(|bucket| format!("{bucket}/"));
                match first == second {
                    true => one.endpoint == other.endpoint,
                    false => first.starts_with(&second) || second.starts_with(&first),
                }
            }
            _ => false,
        }
    }

    fn parse<'a>(url: &'a str, given: &mut Given<'a>) -> Result<Self, SettingProblem> {
        let malformed = || SettingProblem::new(URL, format!("must be {URL_FORMS}"));
        let (scheme, rest) = url.split_once("://").ok_or_else(malformed)?;
        if scheme == "file" {
            return rest.starts_with('/').then(|| Self::Directory(rest.into())).ok_or_else(malformed);
        }
        let (path, query) = rest.split_once('?').unwrap_or((rest, ""));
        given.add_query(query)?;
        let path = path.trim_end_matches('/');
        if !crate::key::is_valid_key(path) {
            let problem = format!("must be {URL_FORMS}, with only letters, digits, -, _ and . in the names");
            return Err(SettingProblem::new(URL, problem));
        }
        let endpoint = given.address(ENDPOINT)?;
        let mut parts = path.split('/');
        let cloud = match scheme {
            "s3" => Cloud::S3 { region: given.region(endpoint.is_some())?, encryption: given.encryption()? },
            "gs" => Cloud::Google,
            "az" => Cloud::Azure { account: parts.next().ok_or_else(malformed)?.to_owned() },
            _ => return Err(malformed()),
        };
        let name = parts.next().ok_or_else(malformed)?.to_owned();
        let prefix = parts.flat_map(|part| [part, "/"]).collect();
        let source = given.source(&cloud)?;
        Ok(Self::Bucket(Box::new(Bucket { cloud, name, prefix, endpoint, source })))
    }

    /// Whether the store or its token service is reached by TLS.
    pub fn needs_tls(&self) -> bool {
        let Self::Bucket(bucket) = self else { return false };
        let is_secure = |address: &String| address.starts_with("https:");
        let of_source = match &bucket.source {
            Source::WebIdentity { endpoint, .. } => endpoint.as_ref().is_none_or(is_secure),
            Source::Instance { endpoint, .. } => endpoint.as_ref().is_some_and(is_secure),
            Source::Keys { .. } | Source::File(_) => false,
        };
        of_source || bucket.endpoint.as_ref().is_none_or(is_secure)
    }
}

impl fmt::Display for Bucket {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.cloud {
            Cloud::S3 { .. } => write!(f, "s3://{}", self.name)?,
            Cloud::Google => write!(f, "gs://{}", self.name)?,
            Cloud::Azure { account } => write!(f, "az://{account}/{}", self.name)?,
        }
        self.prefix.strip_suffix('/').map_or(Ok(()), |prefix| write!(f, "/{prefix}"))
    }
}

/// The query of a bucket's URL. A question mark in the URL of a directory is part of its path.
fn query_of(url: &str) -> &str {
    url.split_once('?').filter(|_| !url.starts_with("file:")).map_or("", |(_, query)| query)
}

/// The settings that have not been used yet.
struct Given<'a>(BTreeMap<&'static str, &'a str>);

impl<'a> Given<'a> {
    fn add_query(&mut self, query: &'a str) -> Result<(), SettingProblem> {
        for option in query.split('&').filter(|option| !option.is_empty()) {
            let (word, value) = option.split_once('=').unwrap_or((option, ""));
            let Some((_, name)) = IN_QUERY.into_iter().find(|(known, _)| *known == word && !value.is_empty())
            else {
                let problem = "may have only credentials=, endpoint= and region= in its query";
                return Err(SettingProblem::new(URL, problem));
            };
            if self.0.insert(name, value).is_some() {
                return Err(SettingProblem::new(name, "is also given in klamm.remote.url; remove one"));
            }
        }
        Ok(())
    }

    fn take(&mut self, name: &'static str) -> Option<String> {
        self.0.remove(name).map(str::to_owned)
    }

    fn require(&mut self, name: &'static str, source: &str) -> Result<String, SettingProblem> {
        self.take(name).ok_or_else(|| SettingProblem::new(name, format!("is needed with {SOURCE}={source}")))
    }

    fn address(&mut self, name: &'static str) -> Result<Option<String>, SettingProblem> {
        let Some(address) = self.take(name) else { return Ok(None) };
        let is_usable = address.parse::<Uri>().is_ok_and(|uri| {
            matches!(uri.scheme_str(), Some("http" | "https"))
                && uri.host().is_some_and(|host| !host.is_empty())
                // `Uri` treats a port that is not a valid number as absent, so that case is rejected here.
                && (uri.port().is_some() || uri.authority().map(Authority::as_str) == uri.host())
        });
        if !is_usable || address.contains(['@', '?', '#']) {
            return Err(SettingProblem::new(name, "must be https://HOST:PORT or http://HOST:PORT"));
        }
        Ok(Some(address.trim_end_matches('/').to_owned()))
    }

    fn region(&mut self, has_endpoint: bool) -> Result<String, SettingProblem> {
        let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || b"-_".contains(&byte);
        match self.take(REGION) {
            Some(region) if region.bytes().all(is_allowed) => Ok(region),
            Some(_) => Err(SettingProblem::new(REGION, "must be the name of a region, such as eu-west-1")),
            None if has_endpoint => Ok("us-east-1".to_owned()),
            None => Err(SettingProblem::new(
                REGION,
                format!("is needed for Amazon's S3; for another store set {ENDPOINT}"),
            )),
        }
    }

    fn encryption(&mut self) -> Result<Option<Encryption>, SettingProblem> {
        let algorithm = self.take(ENCRYPTION);
        let key_id = self.take(ENCRYPTION_KEY);
        match (algorithm.as_deref(), &key_id) {
            (Some("aws:kms" | "aws:kms:dsse"), Some(id))
                if !id.bytes().all(|byte| byte.is_ascii_graphic()) =>
            {
                Err(SettingProblem::new(ENCRYPTION_KEY, "must be the id, alias or ARN of a KMS key"))
            }
            (Some("aws:kms" | "aws:kms:dsse"), _) | (Some("AES256") | None, None) => {
                Ok(algorithm.map(|algorithm| Encryption { algorithm, key_id }))
            }
            (Some("AES256") | None, Some(_)) => Err(SettingProblem::new(
                ENCRYPTION_KEY,
                format!("needs {ENCRYPTION}=aws:kms or aws:kms:dsse"),
            )),
            (Some(_), _) => Err(SettingProblem::new(ENCRYPTION, "must be AES256, aws:kms or aws:kms:dsse")),
        }
    }

    fn source(&mut self, cloud: &Cloud) -> Result<Source, SettingProblem> {
        let is_azure = matches!(cloud, Cloud::Azure { .. });
        match self.take(SOURCE).as_deref() {
            Some("keys") if *cloud == Cloud::Google => Err(SettingProblem::new(
                SOURCE,
                "cannot be keys for gs://; use file, web-identity or instance",
            )),
            Some("keys") => Ok(Source::Keys {
                id: if is_azure { String::new() } else { self.require(KEY_ID, "keys")? },
                secret: Hidden(self.require(SECRET_KEY, "keys")?),
            }),
            Some("file") => Ok(Source::File(self.require(FILE, "file")?.into())),
            Some("web-identity") => self.web_identity(is_azure),
            Some("instance") => Ok(Source::Instance {
                client_id: if is_azure { self.take(ROLE) } else { None },
                endpoint: self.address(SOURCE_ENDPOINT)?,
            }),
            _ => Err(SettingProblem::new(
                SOURCE,
                "must name the source of credentials: keys, file, web-identity or instance",
            )),
        }
    }

    fn web_identity(&mut self, is_azure: bool) -> Result<Source, SettingProblem> {
        let token_file = self.require(FILE, "web-identity")?.into();
        let role = self.require(ROLE, "web-identity")?;
        if is_azure && !role.contains('/') {
            return Err(SettingProblem::new(ROLE, "must be TENANT/CLIENT-ID for Azure"));
        }
        let endpoint = self.address(SOURCE_ENDPOINT)?;
        let is_exposed = |address: &String| {
            address.starts_with("http:") && !address.parse().is_ok_and(|uri: Uri| is_loopback(&uri))
        };
        if endpoint.as_ref().is_some_and(is_exposed) {
            return Err(SettingProblem::new(
                SOURCE_ENDPOINT,
                "must start with https://, since the token is a secret",
            ));
        }
        Ok(Source::WebIdentity { token_file, role, endpoint })
    }
}

/// The host of `uri`, without the brackets of an IPv6 address.
pub(crate) fn host_of(uri: &Uri) -> &str {
    uri.host().unwrap_or_default().trim_matches(['[', ']'])
}

pub(crate) fn is_loopback(uri: &Uri) -> bool {
    let host = host_of(uri);
    host == "localhost" || host.parse().is_ok_and(|address: IpAddr| address.is_loopback())
}

#[cfg(test)]
impl Location {
    /// Parses settings that are separated by spaces and lack their prefix `klamm.remote.`.
    pub(crate) fn from_text(settings: &str) -> Result<Option<Self>, SettingProblem> {
        let pairs = settings.split_whitespace().filter_map(|setting| setting.split_once('='));
        Self::from_properties(
            &pairs.map(|(name, value)| (format!("klamm.remote.{name}"), value.to_owned())).collect(),
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn bucket(settings: &str) -> Bucket {
        match Location::from_text(settings) {
            Ok(Some(Location::Bucket(bucket))) => *bucket,
            other => panic!("{settings}: {other:?}"),
        }
    }

    #[test]
    fn one_line_names_a_store() {
        assert_eq!(Location::from_text(""), Ok(None));
        assert_eq!(Location::from_text("url=file:///a/b"), Ok(Some(Location::Directory("/a/b".into()))));
        let short = bucket("url=s3://logs/a/b/?credentials=instance&region=eu-west-1");
        assert_eq!(short, bucket("url=s3://logs/a/b credentials=instance region=eu-west-1"));
        assert_eq!((short.to_string().as_str(), short.prefix.as_str()), ("s3://logs/a/b", "a/b/"));
        let azure = bucket("url=az://acme/logs credentials=keys secret.access.key=hunter2");
        assert_eq!((azure.to_string().as_str(), azure.name.as_str()), ("az://acme/logs", "logs"));
        assert!(!format!("{azure:?}").contains("hunter2"));
    }

    #[test]
    fn a_second_store_takes_the_settings_that_its_url_lacks() {
        let own = [
            (URL, "s3://logs/a?region=r&endpoint=http://own"),
            (SOURCE, "keys"),
            (KEY_ID, "i"),
            (SECRET_KEY, "s"),
        ];
        let own = own.map(|(name, value)| (name.to_owned(), value.to_owned())).into();
        let target = Location::from_properties(&own).unwrap().unwrap();
        let keys = "credentials=keys access.key.id=i secret.access.key=s region=r";
        for (url, settings, overlaps) in [
            ("s3://logs/ab", format!("{keys} endpoint=http://own"), false),
            ("s3://logs/a/", format!("{keys} endpoint=http://own"), true),
            ("s3://logs/a?endpoint=http://other", keys.to_owned(), false),
            ("s3://logs?endpoint=http://other&credentials=instance", "region=r".to_owned(), true),
            ("gs://logs/a?credentials=instance", String::new(), false),
            ("file:///logs/a", String::new(), false),
        ] {
            let source = Location::beside(url, &own).unwrap();
            assert_eq!(source.overlaps(&target), overlaps, "{url}");
            assert_eq!(Ok(Some(source)), Location::from_text(&format!("url={url} {settings}")));
        }
    }

    #[test]
    fn the_wrong_setting_is_named_without_its_secret() {
        let s3 = "url=s3://b region=r";
        let web = "credentials=web-identity credentials.file=/t credentials.role=r";
        for (settings, name) in [
            ("url=logs".to_owned(), URL),
            ("url=file://relative".to_owned(), URL),
            ("url=https://host/bucket".to_owned(), URL),
            ("url=s3://".to_owned(), URL),
            ("url=s3://id:hunter2@b".to_owned(), URL),
            ("url=s3://b/../c".to_owned(), URL),
            ("url=s3://b?secret=hunter2".to_owned(), URL),
            ("url=az://account credentials=instance".to_owned(), URL),
            ("url=s3://b credentials=instance".to_owned(), REGION),
            ("url=s3://b?region=r region=r".to_owned(), REGION),
            ("url=s3://b region=a.b/".to_owned(), REGION),
            ("url=s3://b endpoint=host:9000".to_owned(), ENDPOINT),
            ("url=s3://b endpoint=http://id:hunter2@host".to_owned(), ENDPOINT),
            ("url=s3://b endpoint=http://host:90000".to_owned(), ENDPOINT),
            ("endpoint=http://host".to_owned(), ENDPOINT),
            ("url=file:///a credentials=keys".to_owned(), SOURCE),
            ("url=gs://b credentials=keys".to_owned(), SOURCE),
            (format!("{s3} access.key.id=a secret.access.key=hunter2"), SOURCE),
            (format!("{s3} credentials=keys secret.access.key=hunter2"), KEY_ID),
            (format!("{s3} credentials=keys access.key.id=a"), SECRET_KEY),
            (format!("{s3} credentials=instance secret.access.key=hunter2"), SECRET_KEY),
            (format!("{s3} credentials=file"), FILE),
            (format!("{s3} credentials=web-identity credentials.file=/t"), ROLE),
            (format!("{s3} {web} credentials.endpoint=http://sts.example"), SOURCE_ENDPOINT),
            (format!("url=az://a/b {web}"), ROLE),
            (format!("{s3} encryption=kms"), ENCRYPTION),
            (format!("{s3} encryption=AES256 encryption.key.id=k"), ENCRYPTION_KEY),
            (format!("{s3} encryption=aws:kms encryption.key.id=é"), ENCRYPTION_KEY),
            ("url=gs://b credentials=instance encryption=AES256".to_owned(), ENCRYPTION),
        ] {
            let error = Location::from_text(&settings).expect_err(&settings);
            assert_eq!(error.name, name, "{settings}: {error}");
            assert!(!error.to_string().contains("hunter2"), "{error}");
        }
    }
}
