//! `klamm kubernetes`: the commands that the Helm chart runs in its pods.
//!
//! A template that made a password would make another one at each upgrade. So a job makes them, and never
//! replaces one that exists.

use std::collections::BTreeMap;
use std::io::Write;

use clap::Subcommand;
use ring::rand::SystemRandom;

use self::api::{ApiArgs, Secret, Secrets};
use crate::exit::{Exit, Failure};
use crate::records::signals::StopSignals;
use crate::session::block_on;

mod api;
mod certificate;
mod check;
mod guard;
mod pods;
mod pre_stop;

/// The commands that run in a pod.
#[derive(Debug, Subcommand)]
pub enum KubernetesCommand {
    /// Check a revision of the chart against Kubernetes and the running cluster.
    Check(Box<check::CheckArgs>),
    /// Create the passwords and the certificate that are missing in the pod's namespace.
    Secrets(SecretsArgs),
    /// Wait until this pod can stop safely. On a scale-down, move its replicas first.
    PreStop(Box<pre_stop::PreStopArgs>),
    /// Hold a rollout while its newest pod cannot start, and keep the Services connected to their pods.
    Guard(guard::GuardArgs),
    /// Keep a pod running without its node, for repairs: port 9190 reports it as alive and not ready.
    Idle,
}

/// The Secrets that must exist.
#[derive(Debug, clap::Args)]
pub struct SecretsArgs {
    /// A Secret with random text under this key; may be repeated.
    #[arg(long, value_name = "SECRET/KEY", value_parser = secret_and_key)]
    random: Vec<(String, String)>,
    /// A Secret with tls.crt, tls.key and ca.crt. The certificate is issued again if it lacks a host, and keeps its other hosts.
    #[arg(long, value_name = "SECRET", value_parser = name, requires_all = ["authority", "host"])]
    certificate: Option<String>,
    /// The Secret with the CA that signs the certificate.
    #[arg(long, value_name = "SECRET", value_parser = name, requires = "certificate")]
    authority: Option<String>,
    /// A name or an IP address for the certificate; may be repeated.
    #[arg(long, value_name = "HOST", requires = "certificate")]
    host: Vec<String>,
    /// A label for the Secrets that are written; may be repeated.
    #[arg(long, value_name = "KEY=VALUE", value_parser = key_and_value)]
    label: Vec<(String, String)>,
    /// An annotation for them; may be repeated.
    #[arg(long, value_name = "KEY=VALUE", value_parser = key_and_value)]
    annotation: Vec<(String, String)>,
    #[command(flatten)]
    api: ApiArgs,
}

impl KubernetesCommand {
    /// Whether the caller must respond to the pod's probes while the command runs.
    pub fn is_idle(&self) -> bool {
        matches!(self, Self::Idle)
    }

    pub(super) fn run(self, stdout: &mut impl Write) -> Result<Exit, Failure> {
        match self {
            Self::Check(args) => block_on(check::run(&args, stdout)),
            Self::Secrets(args) => ensure_secrets(&args, stdout),
            Self::PreStop(args) => block_on(pre_stop::run(&args)),
            Self::Guard(args) => block_on(guard::run(&args)),
            Self::Idle => block_on(async {
                StopSignals::new()?.next().await;
                Ok(Exit::Done)
            }),
        }
    }
}

fn ensure_secrets(args: &SecretsArgs, stdout: &mut impl Write) -> Result<Exit, Failure> {
    let mut secrets = args.api.connect()?;
    secrets.labels.clone_from(&args.label);
    secrets.annotations.clone_from(&args.annotation);
    for (name, key) in &args.random {
        writeln!(stdout, "secret {name}: {}", ensure_random(&mut secrets, name, key)?)?;
    }
    if let (Some(name), Some(authority)) = (&args.certificate, &args.authority) {
        let outcome = certificate::ensure(&mut secrets, name, authority, &args.host, crate::clock::now())?;
        writeln!(stdout, "secret {name}: {outcome}")?;
    }
    Ok(Exit::Done)
}

fn key_and_value(text: &str) -> Result<(String, String), &'static str> {
    let (key, value) = text.split_once('=').ok_or("the form is KEY=VALUE")?;
    Ok((key.to_owned(), value.to_owned()))
}

/// A name becomes a part of a URL, so it may have only the characters that Kubernetes allows.
fn name(text: &str) -> Result<String, String> {
    let is_allowed = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit() || "-.".contains(c);
    let is_valid = text.starts_with(|c: char| c.is_ascii_alphanumeric()) && text.chars().all(is_allowed);
    is_valid.then(|| text.to_owned()).ok_or_else(|| "a name has small letters, digits, - and .".to_owned())
}

fn secret_and_key(text: &str) -> Result<(String, String), String> {
    let (secret, key) = text.split_once('/').ok_or("the form is SECRET/KEY")?;
    Ok((name(secret)?, name(key)?))
}

/// Returns what it did.
fn ensure_random(secrets: &mut impl Secrets, name: &str, key: &str) -> Result<&'static str, Failure> {
    match secrets.get(name)? {
        Some(secret) if secret.data.contains_key(key) => Ok("kept"),
        Some(_) => Err(Failure::Impossible {
            message: format!("the Secret {name} exists, and has no key {key}"),
            hint: "add that key, or name another Secret",
        }),
        None => {
            let data = BTreeMap::from([(key.to_owned(), random_text()?)]);
            secrets.put(name, &Secret { version: None, data })?;
            Ok("created")
        }
    }
}

/// Hexadecimal digits need no quotes in a shell, a URL or a properties file.
fn random_text() -> Result<String, Failure> {
    let random = ring::rand::generate::<[u8; 24]>(&SystemRandom::new());
    let random = random.map_err(|_| Failure::Runtime(std::io::Error::other("no random numbers")))?;
    Ok(hex::encode(random.expose()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_password_is_made_once_and_another_secret_is_left_alone() {
        let mut secrets = BTreeMap::new();
        assert_eq!(ensure_random(&mut secrets, "one", "password").unwrap(), "created");
        assert_eq!(ensure_random(&mut secrets, "two", "password").unwrap(), "created");
        let before = secrets.clone();
        assert_eq!(before["one"].data["password"].len(), 48);
        assert!(before["one"].data != before["two"].data);
        assert_eq!(ensure_random(&mut secrets, "one", "password").unwrap(), "kept");
        let refusal = ensure_random(&mut secrets, "one", "secret").unwrap_err();
        assert_eq!(refusal.to_string(), "the Secret one exists, and has no key secret");
        assert!(secrets == before);
    }

    #[test]
    fn a_name_cannot_leave_its_place_in_a_url() {
        assert_eq!(secret_and_key("a-1.b/key"), Ok(("a-1.b".to_owned(), "key".to_owned())));
        for bad in ["a", "/key", "a/", "../key", "a?b/key", "a/b/c", "A/key"] {
            assert!(secret_and_key(bad).is_err(), "{bad}");
        }
    }
}
