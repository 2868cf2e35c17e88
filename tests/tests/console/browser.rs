//! Acts as a browser: plain HTTP with the headers that browsers send.

use klamm_console::{Console, ConsoleOptions, NodeAddress};
use klamm_tests::cluster::wait_for;
use std::net::SocketAddr;
use std::time::Duration;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::task::JoinHandle;

/// A response of the console.
#[derive(Debug)]
pub(crate) struct Response {
    pub(crate) status: u16,
    /// The header lines, in lower case as far as their names go.
    pub(crate) head: String,
    pub(crate) body: String,
}

impl Response {
    pub(crate) fn is_loading(&self) -> bool {
        self.body.contains(" data-loading>")
    }
}

/// A console of the test's own, and who looks at it.
pub(crate) struct Browser {
    pub(crate) address: SocketAddr,
    /// The `Host` that is sent.
    pub(crate) host: String,
    pub(crate) origin: String,
    pub(crate) token: String,
    /// `None` for a console in another process.
    serving: Option<JoinHandle<()>>,
}

impl Drop for Browser {
    fn drop(&mut self) {
        if let Some(serving) = &self.serving {
            serving.abort();
        }
    }
}

impl Browser {
    /// Opens a console of its own for the cluster.
    pub(crate) async fn open(bootstrap: Vec<NodeAddress>) -> Self {
        let listen = SocketAddr::from(([127, 0, 0, 1], 0));
        Self::of(ConsoleOptions::open(bootstrap, listen)).await
    }

    /// Reads the pages of a running console.
    pub(crate) fn at(address: SocketAddr) -> Self {
        let (host, origin) = (address.to_string(), format!("http://{address}"));
        Self { address, host, origin, token: String::new(), serving: None }
    }

    /// Opens a console with these options.
    pub(crate) async fn of(options: ConsoleOptions) -> Self {
        let has_login = options.has_login;
        let console = Console::bind(options).await.unwrap();
        let address = console.address();
        let serving = tokio::spawn(async move { console.run().await.unwrap() });
        let mut browser = Self::at(address);
        browser.serving = Some(serving);
        if has_login {
            return browser;
        }
        browser.read_token().await;
        browser
    }

    /// Takes the token for changes from a form.
    pub(crate) async fn read_token(&mut self) {
        let form = self.get("/new-topic").await;
        assert_eq!(form.status, 200, "{}", form.body);
        let token = form.body.split("name=\"token\" value=\"").nth(1).and_then(|rest| rest.split('"').next());
        self.token = token.unwrap().to_owned();
    }

    /// A page when nothing on it is loading any more.
    pub(crate) async fn get(&self, path: &str) -> Response {
        self.get_as("", path).await
    }

    /// Like [`Self::get`], as the owner of a session.
    pub(crate) async fn get_as(&self, cookie: &str, path: &str) -> Response {
        self.poll(cookie, path, |page| !page.is_loading()).await
    }

    /// The first response, in which parts may be loading.
    pub(crate) async fn get_once(&self, path: &str) -> Response {
        self.poll("", path, |_| true).await
    }

    /// Loads a page until it contains `text`: some of its data is loaded in the background.
    pub(crate) async fn see(&self, path: &str, text: &str) -> String {
        self.poll("", path, |page| page.body.contains(text)).await.body
    }

    async fn poll(&self, cookie: &str, path: &str, is_done: impl Fn(&Response) -> bool) -> Response {
        let request = format!(
            "GET {path} HTTP/1.1\r\nHost: {}\r\nCookie: {cookie}\r\nConnection: close\r\n\r\n",
            self.host
        );
        let attempt = async || {
            let page = self.send(&request).await;
            if is_done(&page) {
                return Ok(page);
            }
            // Leaves the processor to the load.
            tokio::time::sleep(Duration::from_millis(200)).await;
            Err(page.body)
        };
        wait_for(&format!("the expected state of {path}"), Duration::from_secs(180), attempt).await.unwrap()
    }

    /// Sends a form with this cookie and token.
    pub(crate) async fn post_with(
        &self,
        cookie: &str,
        token: &str,
        path: &str,
        fields: &[(&str, &str)],
    ) -> Response {
        let host = format!("{}\r\nCookie: {cookie}", self.host);
        self.post_as((&host, &self.origin, token), path, fields).await
    }

    /// Sends a form as the console's own pages do.
    pub(crate) async fn post(&self, path: &str, fields: &[(&str, &str)]) -> Response {
        self.post_as((&self.host, &self.origin, &self.token), path, fields).await
    }

    /// Sends a form with this host, origin and token.
    pub(crate) async fn post_as(
        &self,
        (host, origin, token): (&str, &str, &str),
        path: &str,
        fields: &[(&str, &str)],
    ) -> Response {
        let mut form = format!("token={token}");
        for (name, value) in fields {
            form.push_str(&format!("&{name}={}", encoded(value)));
        }
        let head = format!(
            "POST {path} HTTP/1.1\r\nHost: {host}\r\nOrigin: {origin}\r\nConnection: close\r\n\
             Content-Type: application/x-www-form-urlencoded\r\nContent-Length: {}\r\n\r\n",
            form.len()
        );
        self.send(&format!("{head}{form}")).await
    }

    async fn send(&self, request: &str) -> Response {
        let mut stream = TcpStream::connect(self.address).await.unwrap();
        stream.write_all(request.as_bytes()).await.unwrap();
        let mut bytes = Vec::new();
        stream.read_to_end(&mut bytes).await.unwrap();
        let text = String::from_utf8_lossy(&bytes);
        let (head, body) = text.split_once("\r\n\r\n").unwrap();
        let status = head.split(' ').nth(1).unwrap().parse().unwrap();
        Response { status, head: head.to_owned(), body: body.to_owned() }
    }
}

/// Every byte that is no letter or digit as `%XX`.
pub(crate) fn encoded(text: &str) -> String {
    let byte = |byte: u8| match byte {
        b'a'..=b'z' | b'A'..=b'Z' | b'0'..=b'9' => char::from(byte).to_string(),
        _ => format!("%{byte:02X}"),
    };
    text.bytes().map(byte).collect()
}
