//! Tests of the cloud backends. Each store and each source of credentials is a mock on loopback.

use parking_lot::Mutex;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::{TcpListener, TcpStream};

use super::*;
use crate::store::progress::until_stalled;
use crate::{Location, Store};

const KEYS: &str = "credentials=keys access.key.id=id secret.access.key=secret";
const FAR_FUTURE: &str = "2200-01-01T00:00:00Z";

/// The start of a request line, and the status and body of the response to it.
type Rule = (&'static str, u16, String);

/// An HTTP server that keeps its requests.
struct Mock {
    url: String,
    requests: Arc<Mutex<Vec<String>>>,
}

impl Mock {
    /// Requests without a rule succeed, with an empty body.
    async fn start(rules: Vec<Rule>) -> Self {
        Self::responding(move |request| {
            let rule = rules.iter().find(|(start, ..)| request.starts_with(start));
            rule.map_or((200, String::new()), |(_, status, body)| (*status, body.clone()))
        })
        .await
    }

    async fn responding(mut respond: impl FnMut(&str) -> (u16, String) + Send + 'static) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let mock =
            Self { url: format!("http://{}", listener.local_addr().unwrap()), requests: Arc::default() };
        let requests = Arc::clone(&mock.requests);
        tokio::spawn(async move {
            loop {
                let mut stream = BufReader::new(listener.accept().await.unwrap().0);
                let request = read_request(&mut stream).await;
                let (status, body) = respond(&request);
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

async fn read_head(stream: &mut BufReader<TcpStream>) -> String {
    let mut head = String::new();
    while !head.ends_with("\r\n\r\n") && stream.read_line(&mut head).await.unwrap() > 0 {}
    head
}

fn content_length(head: &str) -> u64 {
    head.lines().find_map(|line| line.strip_prefix("content-length: ")?.parse().ok()).unwrap_or(0)
}

async fn read_request(stream: &mut BufReader<TcpStream>) -> String {
    let mut request = read_head(stream).await;
    stream.take(content_length(&request)).read_to_string(&mut request).await.unwrap();
    request
}

fn open(settings: &str) -> Result<Store, SettingProblem> {
    Store::open(&Location::from_text(settings)?.unwrap(), None)
}

fn error_body(code: &str) -> String {
    format!("<Error><Code>{code}</Code><Message>Why.\nRequestId: 7</Message></Error>")
}

fn refusal(status: u16, code: &str) -> Vec<Rule> {
    vec![("", status, error_body(code))]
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

/// The body of a page with one key.
fn page(key: &str, next: Option<&str>) -> String {
    let next = next.map(|token| format!("<NextContinuationToken>{token}</NextContinuationToken>"));
    format!(
        "<ListBucketResult><Contents><Key>{key}</Key><Size>1</Size><LastModified>{FAR_FUTURE}</LastModified>\
         </Contents>{}</ListBucketResult>",
        next.unwrap_or_default()
    )
}

#[tokio::test]
async fn a_listing_repeats_only_the_page_that_got_a_503() {
    for cloud in [format!("url=s3://b/p {KEYS}"), "url=gs://b/p credentials=instance".to_owned()] {
        let mut is_busy = false;
        let mock = Mock::responding(move |request| {
            if request.starts_with("GET /computeMetadata/") {
                return (200, r#"{"access_token":"t","expires_in":3600}"#.to_owned());
            }
            is_busy = !is_busy;
            match request.contains("continuation-token=second") {
                _ if is_busy => (503, error_body("SlowDown")),
                false => (200, page("p/t/a", Some("second"))),
                true => (200, page("p/t/b", None)),
            }
        })
        .await;
        let service =
            if cloud.contains("gs:") { format!("credentials.endpoint={}", mock.url) } else { String::new() };
        let listed = mock.store(&format!("{cloud} {service}")).list("t").await.unwrap();
        assert_eq!(listed.iter().map(|object| &object.key).collect::<Vec<_>>(), ["t/a", "t/b"]);
        assert_eq!((mock.count("prefix=p%2Ft%2F"), mock.count("token=second")), (4, 2), "{cloud}");
    }
}

#[tokio::test]
async fn a_listing_that_is_denied_or_has_no_end_fails() {
    for (status, body, requests) in [(403, error_body("AccessDenied"), 1), (200, page("a", Some("same")), 2)]
    {
        let mock = Mock::start(vec![("", status, body)]).await;
        mock.store(&format!("url=s3://b {KEYS}")).list("").await.unwrap_err();
        assert_eq!(mock.count(""), requests);
    }
}

#[tokio::test]
async fn a_checksum_is_sent_once_the_bucket_has_demanded_it() {
    const HEADER: &str = "x-amz-checksum-sha256: LXEWQrcmsEQBYnyp+6wy9chTD7GQPMTbAiWHF5IaSIE=";
    for (is_locked, requests) in [(true, (3, 2)), (false, (2, 0))] {
        let mock = Mock::responding(move |request| match request.contains(HEADER) == is_locked {
            true => (200, String::new()),
            false => (400, error_body("InvalidRequest")),
        })
        .await;
        let store = mock.store(&format!("url=s3://b {KEYS}"));
        assert_eq!((put(&store).await, put(&store).await), (Ok(()), Ok(())));
        assert_eq!((mock.count(""), mock.count(HEADER)), requests);
    }
}

#[tokio::test]
async fn encryption_is_requested_for_writes_only() {
    let mock = Mock::start(Vec::new()).await;
    let store = mock.store(&format!("url=s3://b {KEYS} encryption=aws:kms encryption.key.id=alias/logs"));
    put(&store).await.unwrap();
    store.get_all("k").await.unwrap();
    assert_eq!(mock.count("x-amz-server-side-encryption: aws:kms\r"), 1);
    assert_eq!(mock.count("x-amz-server-side-encryption-aws-kms-key-id: alias/logs\r"), 1);
    assert_eq!(mock.count(";x-amz-server-side-encryption;"), 1, "the header is signed");
}

#[tokio::test]
async fn objects_are_deleted_one_by_one_if_the_bulk_request_does_not_work() {
    let keys = ["a", "b"].map(str::to_owned);
    let deleted = "<DeleteResult><Deleted><Key>a</Key></Deleted></DeleteResult>".to_owned();
    for (status, body, singles, works) in [
        (200, deleted, 0, true),
        (200, "<DeleteResult></DeleteResult>".to_owned(), 2, true),
        (400, error_body("InvalidArgument"), 2, true),
        (405, error_body("MethodNotAllowed"), 2, true),
        (501, error_body("NotImplemented"), 2, true),
        (503, error_body("SlowDown"), 0, false),
    ] {
        let mock = Mock::start(vec![("POST", status, body)]).await;
        let result = mock.store(&format!("url=s3://b {KEYS}")).delete(&keys).await;
        assert_eq!((mock.count("DELETE /b/"), result.is_ok()), (singles, works), "{status}");
    }
    let denied =
        "<DeleteResult><Error><Key>a</Key><Code>AccessDenied</Code><Message/></Error></DeleteResult>";
    let mock =
        Mock::start(vec![("POST", 200, denied.to_owned()), ("", 403, error_body("AccessDenied"))]).await;
    let result = mock.store(&format!("url=s3://b {KEYS}")).delete(&keys).await;
    assert!(matches!(result, Err(StoreError::Denied { .. })), "{result:?}");
}

/// Serves one request over a link that takes `pause` for each `STEP` bytes. A response has `response_len`
/// bytes.
async fn serve_slowly(listener: TcpListener, pause: Duration, response_len: usize) {
    const STEP: usize = 256 << 10;
    let mut stream = BufReader::new(listener.accept().await.unwrap().0);
    let head = read_head(&mut stream).await;
    let mut buffer = vec![0; STEP];
    for _ in 0..content_length(&head) as usize / STEP {
        stream.read_exact(&mut buffer).await.unwrap();
        tokio::time::advance(pause).await;
    }
    let head = format!("HTTP/1.1 200 OK\r\nETag: x\r\nContent-Length: {response_len}\r\n\r\n");
    stream.write_all(head.as_bytes()).await.unwrap();
    for _ in 0..response_len / STEP {
        stream.write_all(&buffer).await.unwrap();
        tokio::time::advance(pause).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_transfer_on_a_slow_link_outlasts_the_silence_that_ends_a_call() {
    const LEN: usize = 32 << 20;
    const SILENCE_MAX: Duration = Duration::from_secs(10);
    // While a blocking task runs, the clock advances only where the mock says so, and not in each wait for
    // the socket.
    let (_hold, released) = std::sync::mpsc::channel::<()>();
    tokio::task::spawn_blocking(move || released.recv());
    for response_len in [0, LEN] {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let settings = format!("url=s3://b {KEYS} endpoint=http://{}", listener.local_addr().unwrap());
        let Ok(Some(Location::Bucket(bucket))) = Location::from_text(&settings) else { panic!("a bucket") };
        let backend = CloudBackend::new(&bucket, None).unwrap();
        tokio::spawn(serve_slowly(listener, Duration::from_secs(1), response_len));
        let start = tokio::time::Instant::now();
        let transfer = async {
            match response_len {
                0 => backend.put("k", vec![0; LEN].into()).await.map(|()| LEN),
                _ => backend.get("k", None).await.map(|bytes| bytes.len()),
            }
        };
        assert_eq!(until_stalled(SILENCE_MAX, transfer).await, Some(Ok(LEN)));
        assert!(start.elapsed() > 12 * SILENCE_MAX);
    }
}

#[tokio::test]
async fn a_token_is_used_until_the_store_rejects_it_while_its_renewal_fails() {
    let dir = tempfile::tempdir().unwrap();
    let check = async |(settings, rules, _, sent_to_store): (String, Vec<Rule>, &str, &str)| {
        // Each token is due for renewal at once.
        let due = |body: &str| {
            let soon = body.replace(FAR_FUTURE, "2001-01-01T00:00:00Z").replace("7000000000", "1");
            soon.replace("3600", "0")
        };
        let mut steps_left = rules.len();
        let service = Mock::responding(move |request| {
            let rule = rules.iter().find(|(start, ..)| steps_left > 0 && request.starts_with(start));
            steps_left = steps_left.saturating_sub(1);
            rule.map_or((500, error_body("Down")), |(_, status, body)| (*status, due(body)))
        })
        .await;
        let mock = Mock::start(vec![("GET", 401, error_body("ExpiredToken"))]).await;
        let store = mock.store(&format!("{settings} credentials.endpoint={}", service.url));
        put(&store).await.unwrap();
        while !store.get_all("k").await.unwrap_err().to_string().contains("the token cannot be renewed: ") {
            assert!(mock.count("") < 600, "{settings}: no renewal is tried");
            tokio::time::sleep(Duration::from_millis(200)).await;
        }
        assert_eq!(put(&store).await, Ok(()), "{settings}");
        assert_eq!(mock.count(sent_to_store), mock.count(""), "{settings}");
    };
    futures_util::future::join_all(sources(&file(&dir, "jwt")).into_iter().map(check)).await;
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
