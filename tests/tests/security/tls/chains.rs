//! What Apache Kafka does with the generated certificate chains. The tests of `klamm-security` run Klamm on the same
//! cases, and allow none that Klamm accepts and Kafka refuses.

use std::fs::{self, File};
use std::process::Command;

use klamm_security::tls::{Store, subject_of, trusted_certificates};
use klamm_tests::skip;
use klamm_tests::tools::{JavaProgram, workspace};

use crate::security::jars;

#[ignore = "takes half a minute to confirm the recorded verdicts of Kafka"]
#[test]
fn verdicts_and_users_are_those_of_apache_kafka() {
    let source = workspace().join("tests/tests/security/KafkaChains.java");
    let program = jars().and_then(|jars| JavaProgram::compile(jars, &source));
    let Some(program) = skip::unless("verdicts_and_users_are_those_of_apache_kafka", program) else { return };
    let dir = tempfile::tempdir().unwrap();
    let run = |command: &mut Command| {
        let output = command.current_dir(&dir).output().unwrap();
        assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
        String::from_utf8(output.stdout).unwrap()
    };
    let cases = run(Command::new("sh").arg(workspace().join("crates/security/src/tls/trust/chains.sh")));
    fs::write(dir.path().join("cases"), &cases).unwrap();
    let verdicts = run(program.command().stdin(File::open(dir.path().join("cases")).unwrap()));
    assert_eq!(verdicts.lines().count(), cases.lines().count());

    let mut wrong = Vec::new();
    for (case, verdict) in cases.lines().zip(verdicts.lines()) {
        let [name, _, kafka, _] = case.split('|').collect::<Vec<_>>()[..] else { panic!("{case}") };
        let is_expected = if kafka == "accepts" {
            let peer = Store::File { path: dir.path().join(format!("{name}.peer")), password: None };
            verdict == format!("accepts|{}", subject_of(&trusted_certificates(&peer).unwrap()[0]).unwrap())
        } else {
            verdict.starts_with("refuses|")
        };
        if !is_expected {
            wrong.push(format!("{case}: {verdict}"));
        }
    }
    assert!(wrong.is_empty(), "{wrong:#?}");
}
