//! MinIO, an S3 server, with one empty bucket.

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use crate::cluster::HarnessError;
use crate::http::Http;
use crate::ports;
use crate::process::Process;
use crate::single_node::{PATIENCE, poll};
use crate::tools::{ToolError, conda_program};

pub const BUCKET: &str = "klamm";
pub const ACCESS_KEY: &str = "test-key";
pub const SECRET_KEY: &str = "test-secret-key";

/// A running server, which is killed when it is dropped.
#[derive(Debug)]
pub struct Minio {
    port: u16,
    _process: Process,
}

impl Minio {
    /// Installs it if necessary.
    pub fn program() -> Result<PathBuf, ToolError> {
        Ok(conda_program("minio-server", "2025.01.20.14.49.07")?.with_file_name("minio"))
    }

    /// Starts it on loopback with its files in `home`, and waits until it serves.
    pub fn start(program: &Path, home: &Path) -> Result<Self, HarnessError> {
        let [port] = ports::free_array()?;
        let data = home.join("minio");
        fs::create_dir_all(data.join(BUCKET)).map_err(HarnessError::io("make a bucket"))?;
        let log = home.join("minio.log");
        let mut command = Command::new(program);
        command.args(["server", "--quiet", "--address", &format!("127.0.0.1:{port}"), "--certs-dir"]);
        command.arg(home.join("certs")).arg(&data).stdin(Stdio::null()).env_clear().env("HOME", home);
        command.env("MINIO_ROOT_USER", ACCESS_KEY).env("MINIO_ROOT_PASSWORD", SECRET_KEY);
        // It would ask its maker for updates, and listen for its console on all addresses.
        command.envs(["MINIO_UPDATE", "MINIO_BROWSER", "MINIO_CALLHOME_ENABLE"].map(|name| (name, "off")));
        let started = File::create(&log).and_then(|log| Process::spawn_logged(&mut command, log));
        let process = started.map_err(HarnessError::io("start MinIO"))?;
        if !poll(|| is_serving(port)) {
            let last = fs::read_to_string(log).unwrap_or_default();
            return Err(HarnessError::Late { what: "the start of MinIO".to_owned(), limit: PATIENCE, last });
        }
        Ok(Self { port, _process: process })
    }

    pub fn port(&self) -> u16 {
        self.port
    }
}

fn is_serving(port: u16) -> bool {
    let response = Http::at(format!("127.0.0.1:{port}")).send_blocking("GET", "/minio/health/cluster", "");
    response.is_ok_and(|response| response.status == 200)
}
