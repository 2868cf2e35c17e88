//! The committed code of `klamm-pb` and `klamm-rpc` must be what `proto/` yields.

use std::process::Command;

#[test]
fn the_generated_code_is_current() {
    let output = Command::new(env!("CARGO_BIN_EXE_klamm-protogen")).arg("--check").output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
}
