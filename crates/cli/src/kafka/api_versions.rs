//! `kafka-broker-api-versions.sh`.

use std::ffi::OsString;
use std::io::Write;

use klamm_client::Connection;
use klamm_protocol::ApiKey;

use super::connect::Connect;
use super::{Ended, parse};
use crate::exit::Exit;
use crate::session::block_on;

/// Retrieve broker version information.
#[derive(Debug, clap::Parser)]
#[command(name = "kafka-broker-api-versions.sh", infer_long_args = true)]
struct Args {
    #[command(flatten)]
    connect: Connect,
}

pub(super) fn run(arguments: &[OsString], stdout: &mut impl Write) -> Result<Exit, Ended> {
    let args: Args = parse(arguments)?;
    block_on(async {
        let admin = args.connect.admin().await?;
        for broker in admin.describe_cluster().await?.brokers {
            let rack = broker.rack.as_deref().unwrap_or("null");
            let (id, host, port) = (broker.id, &broker.host, broker.port);
            let is_fenced = broker.is_fenced;
            write!(stdout, "{host}:{port} (id: {id} rack: {rack} isFenced: {is_fenced}) -> ")?;
            match admin.cluster().broker(broker.id).await {
                Ok(connection) => writeln!(stdout, "(\n{}\n)", versions(&connection).join(",\n"))?,
                Err(error) => writeln!(stdout, "ERROR: {}", super::exceptions::exception(&error))?,
            }
        }
        Ok(Exit::Done)
    })
}

fn versions(connection: &Connection) -> Vec<String> {
    // Kafka's tool does not expect from a broker the APIs that only controllers serve.
    let expected = ApiKey::ALL.iter().filter(|key| key.is_on_broker());
    let line = |key: &ApiKey| {
        let served = connection.served().iter().find(|(served, _)| served == key).map(|(_, range)| *range);
        let name = format!("\t{key}({}): ", key.code());
        let Some(range) = served else { return name + "UNSUPPORTED" };
        let range_text = if range.min() == range.max() {
            range.min().to_string()
        } else {
            format!("{} to {}", range.min(), range.max())
        };
        let usable = range.max().min(key.stable_versions().max());
        format!("{name}{range_text} [usable: {usable}]")
    };
    expected.map(line).collect()
}
