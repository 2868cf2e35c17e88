//! `klamm console`, and the console that a cluster brings along.

use std::io::{self, Write as _};
use std::net::{Ipv4Addr, SocketAddr};
use std::process::ExitCode;
use std::thread;

use klamm_console::{
    Colour, Console, ConsoleError, ConsoleOptions, NodeAddress, PublicUrl, RegistryAddress, SingleSignOn,
    SingleSignOnError,
};
use klamm_node::{CheckedSettings, Endpoint, NodeConfig, Sources, keys};
use tokio::runtime::{Builder, Runtime};

use crate::args::{ConsoleArgs, DevArgs};
use crate::connect::local_ports;
use crate::{EXIT_CONFIGURATION, EXIT_FAILED, complain};

/// Where `klamm dev` serves the console, and how many ports it tries from there.
const PORT: u16 = 8080;
const PORTS_TRIED: u16 = 100;
/// The SASL mechanism of single sign-on.
const BEARER: &str = "OAUTHBEARER";

/// Serves the console until the process is stopped.
pub(crate) fn run(args: &ConsoleArgs) -> ExitCode {
    let options = match options_of_command(args) {
        Ok(options) => options,
        Err(error) => {
            complain(&error);
            return ExitCode::from(EXIT_CONFIGURATION);
        }
    };
    let (runtime, console) = match bind(options) {
        Ok(bound) => bound,
        Err(error) => {
            let fix = match error {
                ConsoleError::NotLoopback { .. } => "add --login, or choose such an address with --listen",
                ConsoleError::Listen { .. } => "--listen chooses another address",
                ConsoleError::AuditLog { .. } => "--audit-log chooses another file",
                ConsoleError::ChartsConfig { .. } => "correct the file of --charts-config",
            };
            complain(&format!("{error}; {fix}"));
            return ExitCode::from(EXIT_CONFIGURATION);
        }
    };
    // A closed stdout does not stop the console.
    let _ = writeln!(io::stdout().lock(), "console: http://{}", console.address());
    args.cluster.warn_of_no_broker();
    match runtime.block_on(console.run()) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            complain(&format!("the console has stopped: {error}"));
            ExitCode::from(EXIT_FAILED)
        }
    }
}

fn options_of_command(args: &ConsoleArgs) -> Result<ConsoleOptions, String> {
    let proxy = |header| SingleSignOn::new(header, &args.user_claim, args.logout_url.as_deref());
    let single_sign_on =
        args.token_header.as_deref().map(proxy).transpose().map_err(|error| match error {
            SingleSignOnError::Header => format!("--token-header: {error}"),
            SingleSignOnError::LogoutUrl => format!("--logout-url: {error}"),
        })?;
    let (bootstrap, security) = args.cluster.connection(args.login || single_sign_on.is_some())?;
    Ok(ConsoleOptions {
        name: args.name.clone(),
        colour: args.colour,
        public_url: args.public_url.clone(),
        single_sign_on,
        charts_config: args.charts_config.clone(),
        security,
        has_login: args.login,
        allow_remote: args.allow_remote,
        schema_registry: args.registry.address()?,
        connect: args.connect.address()?,
        audit_log: args.audit_log.clone(),
        ..ConsoleOptions::open(bootstrap, args.listen)
    })
}

/// The console of a `klamm dev` cluster, still without the brokers and the port. It shares the nodes' audit log.
///
/// # Errors
/// What is wrong with an argument, in one line.
pub(crate) fn options_of_dev(args: &DevArgs) -> Result<ConsoleOptions, String> {
    let given = |wanted: &str| {
        let settings = args.set.iter().filter_map(|setting| setting.split_once('='));
        let last = settings.rev().find(|(name, _)| name.trim() == wanted);
        last.map(|(_, value)| value.trim()).filter(|value| !value.is_empty())
    };
    let of_logins = ["klamm.console.token.header", "klamm.console.logout.url", "klamm.console.charts.config"];
    if let Some(setting) = of_logins.into_iter().find(|name| given(name).is_some()) {
        return Err(format!("{setting}: the console of klamm dev has no login; run klamm console instead"));
    }
    Ok(ConsoleOptions {
        name: Some(given("klamm.console.name").unwrap_or("dev").to_owned()),
        public_url: public_url_of(given("klamm.console.public.url"))?,
        colour: colour_of(given("klamm.console.colour"))?,
        connect: args.connect.address()?,
        audit_log: given("klamm.audit.log.file").map(Into::into),
        ..ConsoleOptions::open(Vec::new(), SocketAddr::from((Ipv4Addr::LOCALHOST, PORT)))
    })
}

fn colour_of(setting: Option<&str>) -> Result<Option<Colour>, String> {
    setting.map(str::parse::<Colour>).transpose().map_err(|error| format!("klamm.console.colour: {error}"))
}

fn public_url_of(setting: Option<&str>) -> Result<Option<PublicUrl>, String> {
    let url = setting.map(str::parse::<PublicUrl>).transpose();
    url.map_err(|error| format!("klamm.console.public.url: {error}"))
}

/// Serves the console on a thread of its own as long as the process lives; gives its address.
///
/// # Errors
/// If the address cannot be bound.
pub(crate) fn start(options: ConsoleOptions) -> Result<SocketAddr, ConsoleError> {
    let listen = options.listen;
    let (runtime, console) = bind(options)?;
    let address = console.address();
    let serve = move || {
        if let Err(error) = runtime.block_on(console.run()) {
            complain(&format!("the console has stopped: {error}"));
        }
    };
    let thread = thread::Builder::new().name("console".to_owned()).spawn(serve);
    thread.map_err(|source| ConsoleError::Listen { listen, source })?;
    Ok(address)
}

/// Serves the console of a `klamm dev` cluster on port 8080, or the next free one.
///
/// # Errors
/// If no port is free.
pub(crate) fn start_on_free_port(
    options: &ConsoleOptions,
    bootstrap: &str,
) -> Result<SocketAddr, ConsoleError> {
    let bootstrap = NodeAddress::parse_list(bootstrap).unwrap_or_default();
    let on = |port| {
        let listen = SocketAddr::from((Ipv4Addr::LOCALHOST, port));
        start(ConsoleOptions { bootstrap: bootstrap.clone(), listen, ..options.clone() })
    };
    let reserved = local_ports(options.connect.as_ref());
    let found =
        (PORT..PORT + PORTS_TRIED).filter(|port| !reserved.contains(port)).find_map(|port| on(port).ok());
    found.map_or_else(|| on(0), Ok)
}

/// Serves the console of a node, if `klamm.console.listener` is set. With `check`, it only validates that
/// setting. If other settings are invalid it does nothing, since the node reports those.
///
/// # Errors
/// The node's exit code, and what is wrong with the setting or with its address.
pub(crate) fn start_of_node(sources: &Sources, check: bool) -> Result<(), (u8, String)> {
    let Ok(checked) = CheckedSettings::read(sources) else { return Ok(()) };
    let options = options_of_node(&checked.config).map_err(|problem| (EXIT_CONFIGURATION, problem))?;
    let Some(options) = options else { return Ok(()) };
    let setting = |error: &ConsoleError| match error {
        ConsoleError::ChartsConfig { .. } => "klamm.console.charts.config",
        _ => "klamm.console.listener",
    };
    if check {
        return options
            .check()
            .map_err(|error| (EXIT_CONFIGURATION, format!("{}: {error}", setting(&error))));
    }
    let exit = |error: &ConsoleError| match error {
        // The machine may still get the address.
        ConsoleError::Listen { source, .. } if source.kind() == io::ErrorKind::AddrNotAvailable => {
            EXIT_FAILED
        }
        _ => EXIT_CONFIGURATION,
    };
    start(options).map(drop).map_err(|error| (exit(&error), format!("{error}; change {}", setting(&error))))
}

/// The console as a node's settings have it; `None` if they want none.
fn options_of_node(config: &NodeConfig) -> Result<Option<ConsoleOptions>, String> {
    let Some(text) = config.settings.get(keys::KLAMM_CONSOLE_LISTENER).filter(|text| text != "none") else {
        return Ok(None);
    };
    let listen = text.replace("localhost:", "127.0.0.1:").parse().map_err(|_| {
        format!("klamm.console.listener={text} must be an address with a port, as in 127.0.0.1:8080, or none")
    })?;
    let settings = &config.settings;
    let trust_store = settings.get(keys::KLAMM_CONSOLE_SCHEMA_REGISTRY_SSL_TRUSTSTORE_LOCATION);
    let password = settings.get(keys::KLAMM_CONSOLE_SCHEMA_REGISTRY_SSL_TRUSTSTORE_PASSWORD);
    let schema_registry = settings
        .get(keys::KLAMM_CONSOLE_SCHEMA_REGISTRY_URL)
        .map(|url| RegistryAddress::new(&url, trust_store.map(Into::into), password.as_deref()))
        .transpose();
    let schema_registry =
        schema_registry.map_err(|error| format!("klamm.console.schema.registry.url: {error}"))?;
    let given = |key| settings.get::<Option<String>>(key).filter(|text| !text.is_empty());
    let logout_url = given(keys::KLAMM_CONSOLE_LOGOUT_URL);
    let header = given(keys::KLAMM_CONSOLE_TOKEN_HEADER);
    if logout_url.is_some() && header.is_none() {
        return Err("klamm.console.logout.url has no effect without klamm.console.token.header".to_owned());
    }
    let broker = listener_for_console(config, header.is_some())?;
    let claim = settings.of_listener(&broker.name, Some(BEARER), keys::SASL_OAUTHBEARER_SUB_CLAIM_NAME);
    let claim = claim.unwrap_or_else(|| settings.get(keys::SASL_OAUTHBEARER_SUB_CLAIM_NAME));
    let single_sign_on = header.map(|header| SingleSignOn::new(&header, &claim, logout_url.as_deref()));
    let single_sign_on = single_sign_on.transpose().map_err(|error| match error {
        SingleSignOnError::Header => format!("klamm.console.token.header: {error}"),
        SingleSignOnError::LogoutUrl => format!("klamm.console.logout.url: {error}"),
    })?;
    // The console requires a login if the listener does.
    let has_login = !config.listeners.is_plain(broker);
    let charts_config = given(keys::KLAMM_CONSOLE_CHARTS_CONFIG).map(Into::into);
    if charts_config.is_some() && !has_login {
        return Err("klamm.console.charts.config has no effect, since this console has no login".to_owned());
    }
    let host = if broker.is_every_address() { "127.0.0.1".to_owned() } else { broker.host.clone() };
    Ok(Some(ConsoleOptions {
        name: given(keys::KLAMM_CONSOLE_NAME).or_else(|| config.cluster_id.clone()),
        colour: colour_of(given(keys::KLAMM_CONSOLE_COLOUR).as_deref())?,
        public_url: public_url_of(given(keys::KLAMM_CONSOLE_PUBLIC_URL).as_deref())?,
        has_login,
        single_sign_on,
        charts_config,
        schema_registry,
        ..ConsoleOptions::open(vec![NodeAddress { host, port: broker.port }], listen)
    }))
}

/// The listener by which the console of a node reaches the cluster.
fn listener_for_console(config: &NodeConfig, has_tokens: bool) -> Result<&Endpoint, &'static str> {
    let listeners = &config.listeners;
    let mut clients = listeners.clients.iter().filter(|listener| listener.port > 0);
    if has_tokens {
        let takes_tokens = |listener: &&Endpoint| {
            let own = config.settings.of_listener(&listener.name, None, keys::SASL_ENABLED_MECHANISMS);
            let mechanisms = own.unwrap_or_else(|| config.settings.get(keys::SASL_ENABLED_MECHANISMS));
            listeners.has_plain_login(listener)
                && mechanisms.iter().any(|name| name.eq_ignore_ascii_case(BEARER))
        };
        return clients.find(takes_tokens).ok_or(
            "klamm.console.token.header needs a SASL_PLAINTEXT listener with OAUTHBEARER and a fixed port on this \
             node; run klamm console instead",
        );
    }
    let plain = clients.clone().find(|listener| listeners.is_plain(listener));
    plain.or_else(|| clients.find(|listener| listeners.has_plain_login(listener))).ok_or(
        "klamm.console.listener needs a PLAINTEXT or SASL_PLAINTEXT listener for clients with a fixed port on this \
         node; run klamm console instead",
    )
}

/// Two threads, so that pages are served while a large response of a broker is decoded.
fn bind(mut options: ConsoleOptions) -> Result<(Runtime, Console), ConsoleError> {
    if options.remove_shared_login() {
        complain(
            "the console ignores the login in the address of the schema registry, because each user acts with \
             their own; remove it",
        );
    }
    let listen = options.listen;
    let runtime = Builder::new_multi_thread().worker_threads(2).enable_all().build();
    let runtime = runtime.map_err(|source| ConsoleError::Listen { listen, source })?;
    let console = runtime.block_on(Console::bind(options))?;
    let refusal = console.refusal_of_charts();
    runtime.spawn(async move {
        if let Some(error) = refusal.await {
            complain(&format!("{error}; each user's charts begin with their login"));
        }
    });
    Ok((runtime, console))
}

#[cfg(test)]
mod tests {
    use clap::Parser as _;

    use super::*;
    use crate::args::{Args, Command};

    #[test]
    fn a_dev_cluster_is_called_dev_unless_it_is_named() {
        let name = |line: &str| match Args::parse_from(line.split(' ')).command {
            Command::Dev(args) => options_of_dev(&args).unwrap().name,
            other => panic!("{other:?}"),
        };
        assert_eq!(name("klamm dev").as_deref(), Some("dev"));
        assert_eq!(name("klamm dev --set klamm.console.name=shop").as_deref(), Some("shop"));
    }
}
