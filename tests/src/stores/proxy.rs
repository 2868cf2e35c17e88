//! A proxy on loopback in front of an HTTP/1.1 server, which delays requests or makes them fail.

use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::thread;
use std::time::Duration;

use parking_lot::Mutex;

use crate::cluster::HarnessError;
use crate::ports;

const SLOW_DOWN: &str =
    "<Error><Code>SlowDown</Code><Message>Please reduce your request rate.</Message></Error>";
const DENIED: &str = "<Error><Code>AccessDenied</Code><Message>Access Denied</Message></Error>";

/// What happens to each request.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum StoreFault {
    /// It gets the status 503.
    Unavailable,
    /// Its connection is closed.
    Gone,
    /// It never gets a response.
    Hangs,
    /// It reaches the store, and its connection is closed in place of the response.
    LosesResponses,
    /// It gets the status 403 if it reads an object.
    DeniesReads,
    /// It gets the status 403 if it deletes objects.
    DeniesDeletions,
}

impl StoreFault {
    fn applies_to(self, request: &[u8]) -> bool {
        let line = request.split(|byte| *byte == b'\r').next().unwrap_or_default();
        match self {
            Self::DeniesReads => line.starts_with(b"GET ") && !line.contains(&b'?'),
            Self::DeniesDeletions => line.starts_with(b"DELETE ") || line.starts_with(b"POST "),
            _ => true,
        }
    }
}

/// Stops accepting connections when it is dropped.
#[derive(Debug)]
pub struct Proxy {
    port: u16,
    shared: Arc<Shared>,
}

#[derive(Debug, Default)]
struct Shared {
    delay: Mutex<Duration>,
    fault: Mutex<Option<StoreFault>>,
    requests: AtomicU64,
    response_bytes: AtomicU64,
    is_closed: AtomicBool,
}

impl Proxy {
    /// Forwards to the port `target` on loopback.
    pub fn start(target: u16) -> Result<Self, HarnessError> {
        let [port] = ports::free_array()?;
        let listener = TcpListener::bind(("127.0.0.1", port)).map_err(HarnessError::io("bind a proxy"))?;
        let proxy = Self { port, shared: Arc::default() };
        let shared = Arc::clone(&proxy.shared);
        thread::spawn(move || {
            for client in listener.incoming().flatten().take_while(|_| !shared.is_closed.load(Relaxed)) {
                let shared = Arc::clone(&shared);
                thread::spawn(move || {
                    // An error means that one side has closed the connection.
                    let _ = shared.serve(&client, target);
                    let _ = client.shutdown(Shutdown::Both);
                });
            }
        });
        Ok(proxy)
    }

    pub fn port(&self) -> u16 {
        self.port
    }

    /// Each request waits for this long. It then reaches the store even if its sender has given up.
    pub fn set_delay(&self, delay: Duration) {
        *self.shared.delay.lock() = delay;
    }

    pub fn set_fault(&self, fault: Option<StoreFault>) {
        *self.shared.fault.lock() = fault;
    }

    /// How many requests have arrived, failed ones included.
    pub fn requests(&self) -> u64 {
        self.shared.requests.load(Relaxed)
    }

    /// The size of the store's responses, with their headers.
    pub fn response_bytes(&self) -> u64 {
        self.shared.response_bytes.load(Relaxed)
    }
}

impl Drop for Proxy {
    fn drop(&mut self) {
        self.shared.is_closed.store(true, Relaxed);
        // Wakes the thread that accepts.
        let _ = TcpStream::connect(("127.0.0.1", self.port));
    }
}

impl Shared {
    fn serve(&self, client: &TcpStream, target: u16) -> io::Result<()> {
        let server = TcpStream::connect(("127.0.0.1", target))?;
        client.set_nodelay(true)?;
        server.set_nodelay(true)?;
        let drops_response = AtomicBool::new(false);
        let is_pending = AtomicBool::new(false);
        thread::scope(|scope| {
            scope.spawn(|| {
                let _ = self.copy_responses(&server, client, &drops_response, &is_pending);
                let _ = client.shutdown(Shutdown::Both);
            });
            let result = self.copy_requests(client, &server, &drops_response, &is_pending);
            // The server would cancel a request whose connection closes.
            drops_response.store(true, Relaxed);
            if !is_pending.load(Relaxed) {
                let _ = server.shutdown(Shutdown::Both);
            }
            result
        })
    }

    fn copy_requests(
        &self,
        client: &TcpStream,
        mut server: &TcpStream,
        drops_response: &AtomicBool,
        is_pending: &AtomicBool,
    ) -> io::Result<()> {
        let mut reader = BufReader::new(client);
        loop {
            let request = read_request(&mut reader)?;
            self.requests.fetch_add(1, Relaxed);
            let delay = *self.delay.lock();
            thread::sleep(delay);
            let fault = self.fault.lock().filter(|fault| fault.applies_to(&request));
            match fault {
                Some(StoreFault::Gone) => return Ok(()),
                Some(StoreFault::Hangs) => {}
                Some(StoreFault::Unavailable) => refuse(client, "503 Service Unavailable", SLOW_DOWN)?,
                Some(StoreFault::DeniesReads | StoreFault::DeniesDeletions) => {
                    refuse(client, "403 Forbidden", DENIED)?;
                }
                Some(StoreFault::LosesResponses) | None => {
                    drops_response.store(fault.is_some(), Relaxed);
                    is_pending.store(true, Relaxed);
                    server.write_all(&request)?;
                }
            }
        }
    }

    fn copy_responses(
        &self,
        mut server: &TcpStream,
        mut client: &TcpStream,
        drops_response: &AtomicBool,
        is_pending: &AtomicBool,
    ) -> io::Result<()> {
        let mut buffer = vec![0; 256 << 10];
        loop {
            let len = server.read(&mut buffer)?;
            is_pending.store(false, Relaxed);
            if len == 0 || drops_response.load(Relaxed) {
                return Ok(());
            }
            self.response_bytes.fetch_add(len as u64, Relaxed);
            client.write_all(&buffer[..len])?;
        }
    }
}

fn refuse(mut client: &TcpStream, status: &str, body: &str) -> io::Result<()> {
    client.write_all(format!("HTTP/1.1 {status}\r\nContent-Length: {}\r\n\r\n{body}", body.len()).as_bytes())
}

/// The head and the body of a request, which must give its length.
fn read_request(reader: &mut impl BufRead) -> io::Result<Vec<u8>> {
    let mut request = Vec::new();
    let mut body_len = 0;
    while !request.ends_with(b"\r\n\r\n") {
        let mut line = String::new();
        if reader.read_line(&mut line)? == 0 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        if let Some(value) = line.to_ascii_lowercase().strip_prefix("content-length:") {
            body_len = value.trim().parse().map_err(io::Error::other)?;
        }
        request.extend_from_slice(line.as_bytes());
    }
    let head_len = request.len();
    request.resize(head_len + body_len, 0);
    reader.read_exact(&mut request[head_len..])?;
    Ok(request)
}
