//! One ZooKeeper server on loopback, for brokers of Kafka 2, whose jars include it.

use std::fs::{self, File};
use std::io::{self, Read as _, Write as _};
use std::net::TcpStream;
use std::path::Path;
use std::process::Stdio;

use crate::error::HarnessError;
use crate::ports;
use crate::process::Process;
use crate::single_node::{PATIENCE, poll};
use crate::tools::Jars;

const MACHINE_OPTIONS: [&str; 4] = [
    "-Xmx128m",
    "-XX:TieredStopAtLevel=1",
    "-XX:+UseSerialGC",
    "-Dorg.slf4j.simpleLogger.defaultLogLevel=warn",
];

/// A running server, which ends with this value.
#[derive(Debug)]
pub(super) struct ZooKeeper {
    _process: Process,
    port: u16,
}

impl ZooKeeper {
    /// Starts the server with its files below `dir`, and does not wait for it, since brokers do.
    pub(super) fn start(jars: &Jars, dir: &Path) -> Result<Self, HarnessError> {
        let [port] = ports::free_array()?;
        let home = dir.join("zookeeper");
        // By default the server listens on all addresses, and also serves HTTP there.
        let settings = format!(
            "dataDir={}\nclientPortAddress=127.0.0.1\nclientPort={port}\nadmin.enableServer=false\n\
             tickTime=1000\n4lw.commands.whitelist=dump\n",
            home.display()
        );
        let spawn = || {
            let file = home.with_extension("properties");
            fs::write(&file, settings)?;
            let class = "org.apache.zookeeper.server.ZooKeeperServerMain";
            let mut command = jars.command_with(&MACHINE_OPTIONS, class);
            command.arg(file).stdin(Stdio::null());
            Process::spawn_logged(&mut command, File::create(home.with_extension("log"))?)
        };
        Ok(Self { _process: spawn().map_err(HarnessError::io("start ZooKeeper"))?, port })
    }

    /// The lines with which a broker's file names this server.
    pub(super) fn properties(&self) -> String {
        format!(
            "zookeeper.connect=127.0.0.1:{}\nzookeeper.connection.timeout.ms=120000\n\
             zookeeper.session.timeout.ms=10000\n",
            self.port
        )
    }

    /// Blocks until the session of a killed broker has expired. A broker that starts earlier finds its id taken,
    /// and ends.
    pub(super) fn until_session_ends(&self, broker: u16) -> Result<(), HarnessError> {
        let registration = format!("/brokers/ids/{broker}\n");
        if poll(|| self.sessions().is_ok_and(|sessions| !sessions.contains(&registration))) {
            return Ok(());
        }
        let what = format!("the end of the session of broker {broker}");
        Err(HarnessError::Late { what, limit: PATIENCE, last: format!("{:?}", self.sessions()) })
    }

    /// The sessions with their ephemeral nodes, as text.
    fn sessions(&self) -> io::Result<String> {
        let mut stream = TcpStream::connect(("127.0.0.1", self.port))?;
        stream.write_all(b"dump")?;
        let mut text = String::new();
        stream.read_to_string(&mut text)?;
        Ok(text)
    }
}
