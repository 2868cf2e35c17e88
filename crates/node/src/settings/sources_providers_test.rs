use std::fs;
use std::os::unix::fs::symlink;

use klamm_config::keys;
use tempfile::TempDir;

use super::*;
use crate::settings::node_config::NodeConfig;

const SECRET: &str = "hunter2";
const PROVIDERS: &str = "config.providers=file,dir,env
    config.providers.file.class=org.apache.kafka.common.config.provider.FileConfigProvider
    config.providers.file.param.allowed.paths=ROOT/in
    config.providers.dir.class=org.apache.kafka.common.config.provider.DirectoryConfigProvider
    config.providers.dir.param.allowed.paths=ROOT/in
    config.providers.env.class=org.apache.kafka.common.config.provider.EnvVarConfigProvider
    config.providers.env.param.allowlist.pattern=APP_.*";

/// Loads the three providers and `more`. Each of them may read a secret, and must not read another.
fn load(more: &[&str]) -> Result<LoadedSettings, String> {
    let root = TempDir::new().unwrap();
    for dir in ["in", "inner"].map(|dir| root.path().join(dir)) {
        fs::create_dir(&dir).unwrap();
        fs::write(dir.join("keys"), format!("key=old\nkey={SECRET}\nnested=${{env:APP_WORD}}\n")).unwrap();
        fs::write(dir.join("word"), format!("{SECRET}\n")).unwrap();
    }
    symlink("../inner/word", root.path().join("in/link")).unwrap();
    let lines = PROVIDERS.lines().chain(more.iter().copied());
    let overrides = lines.map(|line| line.replace("ROOT", root.path().to_str().unwrap())).collect();
    let variables = [("APP_WORD", SECRET), ("APP_COUNT", "3"), ("APP_SIZE", "1GB"), ("NO_APP_WORD", SECRET)];
    let variables = variables.map(|(name, value)| (name.to_owned(), value.to_owned())).into();
    Sources { variables, overrides, ..Sources::default() }.load().map_err(|errors| errors[0].to_string())
}

#[test]
fn references_are_filled_in_once() {
    for (written, value) in [
        ("${file:ROOT/in/keys:key}", SECRET),
        ("${dir:ROOT/in:word}", SECRET),
        ("a ${env:APP_WORD}-${env:APP_COUNT}.", "a hunter2-3."),
        ("${file:ROOT/in/keys:nested}", "${env:APP_WORD}"),
        ("${ ${other:x} ${env:APP_COUNT} ${env", "${ ${other:x} 3 ${env"),
    ] {
        let settings = load(&[&format!("ssl.key.password={written}")]).unwrap().settings;
        assert_eq!(settings.given(keys::SSL_KEY_PASSWORD), Some(value));
    }
    let more = ["num.partitions=${env:APP_COUNT}", "listener.name.a.ssl.key.password=${env:APP_WORD}"];
    let LoadedSettings { settings, notices, unknown, .. } = load(&more).unwrap();
    assert!(settings.get(keys::NUM_PARTITIONS) == 3 && settings.is_hidden("num.partitions"));
    assert_eq!(settings.of_listener("A", None, keys::SSL_KEY_PASSWORD).flatten().unwrap(), SECRET);
    assert_eq!((notices, unknown), (Vec::new(), Vec::new()));
}

#[test]
fn a_reference_without_an_allowed_value_stops_the_start() {
    for (reference, problem) in [
        ("${file:ROOT/inner/keys:key}", "config.providers.file.param.allowed.paths does not allow"),
        ("${file:ROOT/in/../inner/keys:key}", "allowed.paths does not allow"),
        ("${dir:ROOT/in:link}", "allowed.paths does not allow"),
        ("${env:NO_APP_WORD}", "allowlist.pattern does not allow"),
        ("${dir:ROOT/in:../inner/word}", "must be written as"),
        ("${file:key}", "must be written as"),
        ("${env:a:APP_WORD}", "must be written as"),
        ("${file:ROOT/in/keys:other}", "whose key does not exist"),
        ("${env:APP_OTHER}", "whose key does not exist"),
        ("${dir:ROOT/in:other}", "cannot read"),
    ] {
        let error = load(&[&format!("ssl.key.password={reference}")]).unwrap_err();
        assert!(error.starts_with("--override: ssl.key.password has the reference ${"), "{error}");
        assert!(error.contains(problem) && !error.contains(SECRET), "{error}");
    }
}

#[test]
fn mistakes_in_providers_are_named() {
    for (setting, problem) in [
        ("config.providers=vault", "config.providers.vault.class must be FileConfigProvider"),
        ("config.providers.env.class=com.example.EnvVarConfigProvider", "there are no plug-in classes"),
        ("config.providers.dir.param.allowed.paths=.", "not the absolute path"),
        ("config.providers.dir.param.allowed.paths=ROOT/none", "not the absolute path"),
        ("config.providers.env.param.allowlist.pattern=(", "not a regular expression"),
        ("config.providers.env.param.allowed.paths=/", "there is no setting"),
    ] {
        let error = load(&[setting]).unwrap_err();
        assert!(error.contains(problem), "{error}");
    }
}

#[test]
fn an_error_has_no_part_of_what_was_filled_in() {
    for setting in [
        "num.partitions=${env:APP_WORD}",
        "sasl.login.class=${env:APP_WORD}",
        "listener.name.a.ssl.client.auth=${env:APP_WORD}",
        "log.retention.bytes=${env:APP_SIZE}",
    ] {
        let error = load(&[setting]).unwrap_err();
        assert!(error.contains("cannot have the value of its reference: it must be"), "{error}");
        assert!([SECRET, "1GB", "1073741824"].iter().all(|part| !error.contains(part)), "{error}");
    }
    let node =
        ["node.id=1", "process.roles=broker", "controller.listener.names=C", "listeners=${env:APP_WORD}"];
    let error = NodeConfig::new(&load(&node).unwrap()).unwrap_err()[0].to_string();
    assert!(
        error.contains("listeners cannot have the value of its reference") && !error.contains(SECRET),
        "{error}"
    );
}
