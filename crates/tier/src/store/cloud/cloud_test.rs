//! Tests of the cloud backends. Each store and each source of credentials is a mock on loopback.

use parking_lot::Mutex;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::{TcpListener, TcpStream};

use super::*;
use crate::{Location, Store};

const KEYS: &str = "credentials=keys access.key.id=id secret.access.key=secret";
const FAR_FUTURE: &str = "2200-01-01T00:00:00Z";

/// The start of a request line, and the status and body of the response to it.
type Rule = (&'static str, u16, String);

/// An HTTP server that keeps its requests. Those without a rule succeed, with an empty body.
struct Mock {
    url: String,
    requests: Arc<Mutex<Vec<String>>>,
}

impl Mock {
    async fn start(rules: Vec<Rule>) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let mock =
            Self { url: format!("http://{}", listener.local_addr().unwrap()), requests: Arc::default() };
        let requests = Arc::clone(&mock.requests);
        tokio::spawn(async move {
            loop {
                let mut stream = BufReader::new(listener.accept().await.unwrap().0);
                let request = read_request(&mut stream).await;
                let rule = rules.iter().find(|(start, ..)| request.starts_with(start));
                let (status, body) = rule.map_or((200, ""), |(_, status, body)| (*status, body));
                requests.lock().push(request);
                let head = format!("HTTP/1.1 {status} X\r\nConnection: close\r\nETag: x\r\nContent-Length");
                let _ = stream.write_all(format!("{head}: {}\r\n\r\n{body}", body.len()).as_bytes()).await;
            }
        });
        mock
    }

    fn count(&self, text: &str) -> usize {
        self.requests.lock().iter().filter(|request| request.contains(text)).count()
    }

    fn store(&self, settings: &str) -> Store {
        open(&format!("endpoint={} {settings}", self.url)).unwrap()
    }
}

async fn read_request(stream: &mut BufReader<TcpStream>) -> String {
    let mut request = String::new();
    while !request.ends_with("\r\n\r\n") && stream.read_line(&mut request).await.unwrap() > 0 {}
    let len = request.lines().find_map(|line| line.strip_prefix("content-length: ")?.parse().ok());
    stream.take(len.unwrap_or(0)).read_to_string(&mut request).await.unwrap();
    request
}

fn open(settings: &str) -> Result<Store, SettingProblem> {
    Store::open(&Location::from_text(settings)?.unwrap(), None)
}

fn refusal(status: u16, code: &str) -> Vec<Rule> {
    vec![("", status, format!("<Error><Code>{code}</Code><Message>Why.\nRequestId: 7</Message></Error>"))]
}

async fn put(store: &Store) -> Result<(), StoreError> {
    store.put("k", Bytes::from_static(b"x")).await
}

fn file(dir: &tempfile::TempDir, text: &str) -> String {
    let path = dir.path().join("file");
    std::fs::write(&path, text).unwrap();
    format!("credentials.file={}", path.display())
}

#[tokio::test]
async fn only_the_stores_own_code_means_that_an_object_is_missing() {
    for (status, code, expected) in [
        (404, "NoSuchKey", "the object k does not exist"),
        (404, "NoSuchBucket", "the bucket b does not exist"),
        (404, "", "the object store has failed: HOST answers 404 Not Found: Why."),
        (403, "AccessDenied", "the object store denies access: HOST answers 403 AccessDenied: Why."),
        (503, "SlowDown", "the object store has failed: HOST answers 503 SlowDown: Why."),
        (307, "TemporaryRedirect", "the object store has failed: HOST answers 307 TemporaryRedirect: Why."),
    ] {
        let mock = Mock::start(refusal(status, code)).await;
        let error = mock.store(&format!("url=s3://b/p {KEYS}")).get("k", 0..1).await.unwrap_err();
        assert_eq!(error.to_string().replace(&mock.url["http://".len()..], "HOST"), expected);
        assert_eq!((mock.count(""), mock.count("GET /b/p/k ")), (1, 1));
    }
}

#[tokio::test]
async fn a_server_that_ignores_the_range_gives_an_error() {
    let mock = Mock::start(vec![("", 200, "ab".to_owned())]).await;
    let result = mock.store(&format!("url=s3://b {KEYS}")).get("k", 1..2).await;
    assert!(matches!(result, Err(StoreError::Failed { .. })), "{result:?}");
}

#[tokio::test]
async fn a_short_object_takes_no_more_memory_than_its_size() {
    let mock = Mock::start(vec![("", 200, "ab".to_owned())]).await;
    let bytes = mock.store(&format!("url=s3://b {KEYS}")).get_all("k").await.unwrap();
    assert_eq!(bytes.try_into_mut().map(|bytes| bytes.capacity()), Ok(2));
}

#[tokio::test]
async fn a_response_that_makes_the_library_panic_fails_one_call() {
    let unasked =
        "<DeleteResult><Error><Key>other</Key><Code>X</Code><Message>Y</Message></Error></DeleteResult>";
    let mock = Mock::start(vec![("POST", 200, unasked.to_owned())]).await;
    let store = mock.store(&format!("url=s3://b {KEYS}"));
    let result = store.delete(&["k".to_owned()]).await;
    assert!(matches!(result, Err(StoreError::Failed { .. })), "{result:?}");
    assert_eq!(put(&store).await, Ok(()));
}

#[tokio::test(start_paused = true)]
async fn a_listing_may_take_long_as_long_as_it_advances() {
    let pages = |pause: Duration| {
        let page = move |len| async move {
            tokio::time::sleep(pause).await;
            Ok(Object { key: "k".to_owned(), len })
        };
        stream::iter(0..10).then(page).boxed()
    };
    assert_eq!(collect_listing(pages(DEADLINE / 2)).await.map(|objects| objects.len()), Ok(10));
    assert!(matches!(collect_listing(pages(DEADLINE * 2)).await, Err(StoreError::TimedOut { .. })));
}

#[tokio::test]
async fn a_credentials_file_is_read_again() {
    let dir = tempfile::tempdir().unwrap();
    let profile = |id: &str| format!("aws_access_key_id = {id}\naws_secret_access_key = secret\n");
    let path = file(&dir, &format!("[other]\n{}[default] # main\n{}", profile("other"), profile("first")));
    let mock = Mock::start(Vec::new()).await;
    let settings = format!("url=s3://b credentials=file {path}");
    let store = mock.store(&settings);
    put(&store).await.unwrap();
    assert_eq!(mock.count("Credential=first/"), 1);
    file(&dir, &format!("{}aws_session_token: session", profile("second")));
    while mock.count("Credential=second/") == 0 {
        assert!(mock.count("") < 300, "the file is not read again");
        tokio::time::sleep(Duration::from_millis(100)).await;
        put(&store).await.unwrap();
    }
    assert_eq!(mock.count("x-amz-security-token: session"), 1);
    file(&dir, "aws_secret_access_key=hunter2");
    let problem = open(&format!("endpoint={} {settings}", mock.url)).unwrap_err().to_string();
    assert!(problem.ends_with("has no aws_access_key_id in the profile default"), "{problem}");
}

/// The settings of a source, the responses of its service, what it must be sent, and what the store must be
/// sent.
fn sources(token_file: &str) -> Vec<(String, Vec<Rule>, &'static str, &'static str)> {
    let web = format!("credentials=web-identity {token_file} credentials.role=tenant/role");
    let keys =
        format!(r#"{{"AccessKeyId":"id","SecretAccessKey":"s","Token":"t","Expiration":"{FAR_FUTURE}"}}"#);
    let assumed = format!(
        "<AssumeRoleWithWebIdentityResponse><AssumeRoleWithWebIdentityResult><Credentials>\
         <SessionToken>t</SessionToken><SecretAccessKey>s</SecretAccessKey><AccessKeyId>id</AccessKeyId>\
         <Expiration>{FAR_FUTURE}</Expiration></Credentials></AssumeRoleWithWebIdentityResult>\
         </AssumeRoleWithWebIdentityResponse>"
    );
    let instance = vec![
        ("PUT /latest/api/token ", 200, "session".to_owned()),
        ("GET /latest/meta-data/iam/security-credentials/ ", 200, "role".to_owned()),
        ("GET /latest/meta-data/iam/security-credentials/role ", 200, keys),
    ];
    let token = r#"{"access_token":"t","expires_in":3600,"expires_on":"7000000000"}"#;
    let bearer = |start| vec![(start, 200, token.to_owned())];
    let signed = "x-amz-security-token: t\r";
    let borne = "authorization: Bearer t\r";
    vec![
        ("url=s3://b credentials=instance".to_owned(), instance, "x-aws-ec2-metadata-token: session", signed),
        (format!("url=s3://b {web}"), vec![("POST /", 200, assumed)], "WebIdentityToken=jwt", signed),
        (
            "url=gs://b credentials=instance".to_owned(),
            bearer("GET /computeMetadata/"),
            "flavor: Google",
            borne,
        ),
        (format!("url=gs://b {web}"), bearer("POST /v1/token "), "&audience=tenant%2Frole&", borne),
        (
            "url=az://a/b credentials=instance credentials.role=me".to_owned(),
            bearer("GET /metadata/identity/oauth2/token?"),
            "client_id=me",
            borne,
        ),
        (format!("url=az://a/b {web}"), bearer("POST /tenant/oauth2/"), "client_assertion=jwt", borne),
    ]
}

#[tokio::test]
async fn each_token_service_is_asked_once_for_many_calls() {
    let dir = tempfile::tempdir().unwrap();
    for (settings, rules, sent_to_service, sent_to_store) in sources(&file(&dir, "jwt")) {
        let steps = rules.len();
        let service = Mock::start(rules).await;
        let mock = Mock::start(Vec::new()).await;
        let store = mock.store(&format!("{settings} credentials.endpoint={}", service.url));
        assert_eq!(service.count(""), 0, "{settings}");
        assert_eq!((put(&store).await, put(&store).await), (Ok(()), Ok(())), "{settings}");
        assert_eq!(mock.count(sent_to_store), 2, "{settings}: {:?}", mock.requests);
        assert_eq!(service.count(""), steps, "{settings}");
        assert!(service.count(sent_to_service) > 0, "{settings}: {:?}", service.requests);
    }
}

#[tokio::test]
async fn a_source_that_fails_has_no_fallback_and_is_not_a_missing_object() {
    let dir = tempfile::tempdir().unwrap();
    for (settings, ..) in sources(&file(&dir, "jwt")) {
        let service = Mock::start(refusal(404, "NoSuchKey")).await;
        let mock = Mock::start(Vec::new()).await;
        let store = mock.store(&format!("{settings} credentials.endpoint={}", service.url));
        let error = store.get("k", 0..1).await.unwrap_err();
        assert!(matches!(error, StoreError::NoCredentials { .. }), "{settings}: {error}");
        assert!(!error.to_string().contains("jwt"), "{error}");
        assert_eq!((service.count(""), mock.count("")), (1, 0), "{settings}");
    }
}

#[tokio::test]
async fn a_sas_token_is_sent_but_not_shown() {
    let dir = tempfile::tempdir().unwrap();
    let mock = Mock::start(refusal(403, "AuthenticationFailed")).await;
    let store =
        mock.store(&format!("url=az://a/b credentials=file {}", file(&dir, "?sv=2024&sig=hunter2\n")));
    let problem = store.probe().await.unwrap_err();
    assert_eq!(mock.count("sig=hunter2"), 1);
    assert_eq!(problem.name, "klamm.remote.credentials");
    assert!(!problem.to_string().contains("hunter2"), "{problem}");
}

#[tokio::test]
async fn a_file_that_is_no_google_key_is_refused_without_its_content() {
    let dir = tempfile::tempdir().unwrap();
    let mock = Mock::start(Vec::new()).await;
    let settings = format!("url=gs://b endpoint={} credentials=file {}", mock.url, file(&dir, "\"hunter2\""));
    let problem = open(&settings).unwrap_err().to_string();
    assert!(problem.ends_with("file is not the JSON key of a service account"), "{problem}");
}
