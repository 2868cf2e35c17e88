//! The HTTP client of all tests, for admin listeners, the registry, the console and other projects' servers.
//!
//! It follows no redirect, uses no proxy, and returns a response of any status. A test opens a socket itself only to
//! send what no client would.

use std::fmt::Display;
use std::io;
use std::time::Duration;

use tokio::sync::oneshot;
use ureq::Agent;
use ureq::config::ConfigBuilder;
use ureq::http::Request;
use ureq::typestate::AgentScope;

/// A request that takes this long hangs. A shorter limit would end requests to nodes that a test has paused.
const REQUEST_TIME_MAX: Duration = Duration::from_secs(300);

/// A client of one server. It keeps its connection open until it is dropped.
#[derive(Clone, Debug)]
pub struct Http {
    agent: Agent,
    origin: String,
    headers: Vec<(String, String)>,
}

/// A complete response.
#[derive(Debug)]
pub struct Response {
    pub status: u16,
    /// A line `name: value` for each header, with the name in lower case.
    pub head: String,
    pub body: String,
}

impl Http {
    /// Returns a client of the server at `HOST:PORT`, without TLS.
    pub fn at(address: impl Display) -> Self {
        Self { agent: config().build().new_agent(), origin: format!("http://{address}"), headers: Vec::new() }
    }

    /// Returns a client with TLS. `agent` adds the certificates to the configuration.
    pub fn with_tls(address: impl Display, agent: impl FnOnce(ConfigBuilder<AgentScope>) -> Agent) -> Self {
        Self { agent: agent(config()), origin: format!("https://{address}"), headers: Vec::new() }
    }

    /// Adds a header to all requests. A `Host` replaces the server's address.
    #[must_use]
    pub fn with_header(mut self, name: &str, value: &str) -> Self {
        self.headers.push((name.to_owned(), value.to_owned()));
        self
    }

    pub async fn get(&self, path: &str) -> io::Result<Response> {
        self.send("GET", path, "").await
    }

    /// Sends a request from a thread of its own. A runtime waits for its blocking pool when it ends, so there a
    /// request to a paused node would hold up a test that has failed.
    pub async fn send(&self, method: &str, path: &str, body: &str) -> io::Result<Response> {
        let client = self.clone();
        let [method, path, body] = [method, path, body].map(str::to_owned);
        let (sender, response) = oneshot::channel();
        std::thread::spawn(move || drop(sender.send(client.send_blocking(&method, &path, &body))));
        response.await.map_err(io::Error::other)?
    }

    pub fn send_blocking(&self, method: &str, path: &str, body: &str) -> io::Result<Response> {
        self.exchange(method, path, body).map_err(ureq::Error::into_io)
    }

    fn exchange(&self, method: &str, path: &str, body: &str) -> Result<Response, ureq::Error> {
        let mut request = Request::builder().method(method).uri(format!("{}{path}", self.origin));
        for (name, value) in &self.headers {
            request = request.header(name, value);
        }
        let mut response = match method {
            "GET" | "DELETE" if body.is_empty() => self.agent.run(request.body(())?)?,
            _ => self.agent.run(request.body(body)?)?,
        };
        let mut head = String::new();
        for (name, value) in response.headers() {
            head += &format!("{name}: {}\n", String::from_utf8_lossy(value.as_bytes()));
        }
        let body = response.body_mut().with_config().read_to_vec()?;
        Ok(Response {
            status: response.status().as_u16(),
            head,
            body: String::from_utf8_lossy(&body).into_owned(),
        })
    }
}

fn config() -> ConfigBuilder<AgentScope> {
    let config = Agent::config_builder().proxy(None).max_redirects(0).http_status_as_error(false);
    config.timeout_global(Some(REQUEST_TIME_MAX))
}
