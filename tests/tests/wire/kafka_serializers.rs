//! The Java program, run over many messages at once.

use std::fmt::Write as _;
use std::fs::{self, File};
use std::path::PathBuf;
use std::process::Stdio;

use klamm_tests::tools::{Jars, ToolError, workspace};

/// Kafka's serialisers.
pub(crate) struct KafkaSerializers {
    jars: Jars,
}

/// A message to decode and encode.
pub(crate) struct Case {
    /// The message's name in the schema.
    pub(crate) message: String,
    pub(crate) version: i16,
    pub(crate) body: Vec<u8>,
}

impl KafkaSerializers {
    pub(crate) fn find() -> Result<Self, ToolError> {
        let pom = workspace().join("tests/interop/java/pom.xml");
        Ok(Self { jars: Jars::of_pom("interop", &pom)? })
    }

    /// For each case, the bytes that Kafka encodes after decoding it, or its error.
    pub(crate) fn recode(&self, cases: &[Case]) -> Vec<Result<Vec<u8>, String>> {
        let mut input = String::new();
        for case in cases {
            writeln!(input, "{} {} {}", case.message, case.version, hex(&case.body)).unwrap();
        }
        let output = self.run("recode", &input);
        let results: Vec<_> = output
            .lines()
            .map(|line| match line.split_once(' ') {
                Some(("ok", hex)) => Ok(unhex(hex)),
                Some(("no", reason)) => Err(reason.to_owned()),
                _ => panic!("unexpected output: {line}"),
            })
            .collect();
        assert_eq!(results.len(), cases.len());
        results
    }

    /// The archive of this artifact, which carries the published schemas: `kafka-clients` and those of coordinators.
    pub(crate) fn jar(&self, artifact: &str) -> PathBuf {
        let entries = fs::read_dir(self.jars.directory()).unwrap().map(|entry| entry.unwrap().path());
        let is_wanted = |path: &PathBuf| {
            let name = path.file_name().unwrap_or_default().to_string_lossy();
            let version = name.strip_prefix(artifact).and_then(|rest| rest.strip_prefix('-'));
            version.is_some_and(|version| {
                version.starts_with(|c: char| c.is_ascii_digit()) && name.ends_with(".jar")
            })
        };
        entries.filter(is_wanted).min().unwrap_or_else(|| panic!("{artifact} among the jars"))
    }

    /// Kafka's tables of APIs and errors, as lines.
    pub(crate) fn facts(&self) -> String {
        self.run("facts", "")
    }

    fn run(&self, verb: &str, input: &str) -> String {
        let directory = tempfile::tempdir().unwrap();
        let file = directory.path().join("cases");
        fs::write(&file, input).unwrap();
        let program = workspace().join("tests/tests/wire/KafkaSerializers.java");
        // Java compiles a single source file by itself.
        let output = self
            .jars
            .command_with(
                &["-Xmx512m", "-Dorg.slf4j.simpleLogger.defaultLogLevel=off"],
                program.to_str().unwrap(),
            )
            .arg(verb)
            .stdin(Stdio::from(File::open(&file).unwrap()))
            .output()
            .unwrap();
        assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
        String::from_utf8(output.stdout).unwrap()
    }
}

fn hex(bytes: &[u8]) -> String {
    bytes.iter().fold(String::with_capacity(2 * bytes.len()), |mut hex, byte| {
        write!(hex, "{byte:02x}").unwrap();
        hex
    })
}

fn unhex(hex: &str) -> Vec<u8> {
    let digits: Vec<u8> = hex.chars().map(|c| u8::try_from(c.to_digit(16).unwrap()).unwrap()).collect();
    digits.as_chunks().0.iter().map(|[high, low]| high << 4 | low).collect()
}
