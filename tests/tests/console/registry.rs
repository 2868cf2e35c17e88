//! A schema registry of the test's own, with three versions of one schema, of which the second is deleted.

use std::net::SocketAddr;

use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::{TcpListener, TcpStream};

const FIRST: &str =
    r#"{\"type\":\"record\",\"name\":\"Order\",\"fields\":[{\"name\":\"id\",\"type\":\"long\"}]}"#;
const SECOND: &str = r#"{\"type\":\"record\",\"name\":\"Order\",\"fields\":[{\"name\":\"id\",\"type\":\"long\"},{\"name\":\"note\",\"type\":\"string\",\"default\":\"\"}]}"#;
const CUSTOMER: &str = r#"{\"type\":\"record\",\"name\":\"Customer\",\"fields\":[]}"#;

pub(crate) const GUID: &str = "3f2c5d1e-8a47-4b90-9c36-7e1d0a5b2f84";
const REFERENCES: &str = r#"[{"name":"Customer","subject":"customer","version":1}]"#;

/// Serves requests as long as the test runs.
pub(crate) async fn start() -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    tokio::spawn(async move {
        loop {
            let (stream, _) = listener.accept().await.unwrap();
            tokio::spawn(serve(stream));
        }
    });
    address
}

async fn serve(stream: TcpStream) {
    let mut stream = BufReader::new(stream);
    let (mut request, mut length) = (String::new(), 0);
    stream.read_line(&mut request).await.unwrap();
    loop {
        let mut line = String::new();
        stream.read_line(&mut line).await.unwrap();
        let line = line.trim().to_ascii_lowercase();
        if line.is_empty() {
            break;
        }
        length = line.strip_prefix("content-length: ").map_or(length, |length| length.parse().unwrap());
    }
    let mut body = vec![0; length];
    stream.read_exact(&mut body).await.unwrap();
    let path = request.split(' ').nth(1).unwrap();
    let (status, answer) = match path.split('?').next().unwrap() {
        "/schemas/ids/7" => ("200 OK", format!(r#"{{"schema":"{FIRST}"}}"#)),
        "/schemas/ids/11" => ("200 OK", r#"{"schemaType":"JSON","schema":"{}"}"#.to_owned()),
        "/subjects" => ("200 OK", r#"["orders-value"]"#.to_owned()),
        "/schemas/ids/8/versions" => ("200 OK", r#"[{"subject":"returns-value","version":4}]"#.to_owned()),
        "/subjects/orders-value/versions" if request.starts_with("GET") => {
            ("200 OK", if path.ends_with("deleted=true") { "[1,2,3]" } else { "[1,3]" }.to_owned())
        }
        "/subjects/orders-value/versions" => {
            ("422 Unprocessable Entity", r#"{"error_code":42201,"message":"Invalid schema"}"#.to_owned())
        }
        "/subjects/orders-value/versions/1" => ("200 OK", format!(r#"{{"id":7,"schema":"{FIRST}"}}"#)),
        "/subjects/orders-value/versions/3" | "/subjects/orders-value/versions/latest" => {
            ("200 OK", format!(r#"{{"id":8,"guid":"{GUID}","references":{REFERENCES},"schema":"{SECOND}"}}"#))
        }
        "/subjects/customer/versions/1" => ("200 OK", format!(r#"{{"id":6,"schema":"{CUSTOMER}"}}"#)),
        "/config" => ("200 OK", r#"{"compatibilityLevel":"BACKWARD"}"#.to_owned()),
        "/compatibility/subjects/orders-value/versions/latest" => (
            "200 OK",
            r#"{"is_compatible":false,"messages":["READER_FIELD_MISSING_DEFAULT_VALUE"]}"#.to_owned(),
        ),
        _ => ("404 Not Found", r#"{"error_code":40403,"message":"Schema not found"}"#.to_owned()),
    };
    let length = answer.len();
    let head = format!("HTTP/1.1 {status}\r\nContent-Length: {length}\r\nConnection: close\r\n\r\n");
    // The console may have gone meanwhile.
    let _ = stream.write_all(format!("{head}{answer}").as_bytes()).await;
}
