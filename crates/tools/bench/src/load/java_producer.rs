//! Kafka's Java producer, in one JVM for all passes. A new JVM would spend most of a pass on compiling its own code.

use std::fs::File;
use std::io::{BufRead as _, BufReader, Write as _};
use std::os::fd::OwnedFd;
use std::process::{Child, Command, Stdio};

use anyhow::{Context, bail};

/// The process of `tests/clients/java/ProducerRuns.java`. It ends with this value.
pub(crate) struct JavaProducer {
    process: Child,
    input: File,
    output: File,
}

impl JavaProducer {
    pub(super) fn start(mut command: Command) -> anyhow::Result<Self> {
        let mut process =
            command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().context("start Java")?;
        let input = OwnedFd::from(process.stdin.take().context("no input")?).into();
        let output = OwnedFd::from(process.stdout.take().context("no output")?).into();
        Ok(Self { process, input, output })
    }

    pub(crate) fn pid(&self) -> u32 {
        self.process.id()
    }

    /// Runs `kafka-producer-perf-test` with `arguments`, and returns its output.
    pub(super) fn run(&self, arguments: &[String]) -> anyhow::Result<String> {
        writeln!(&self.input, "{}", arguments.join("\t"))?;
        let mut text = String::new();
        for line in BufReader::new(&self.output).lines() {
            match line?.as_str() {
                "done" => return Ok(text),
                line => text.extend([line, "\n"]),
            }
        }
        bail!("ProducerRuns has ended: {text}")
    }
}

impl Drop for JavaProducer {
    fn drop(&mut self) {
        // It may have ended already.
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}
