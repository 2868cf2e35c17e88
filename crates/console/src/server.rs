//! The listener, and the addresses of the pages.

use std::io;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use axum::extract::{DefaultBodyLimit, RawQuery, Request, State};
use axum::http::{HeaderValue, StatusCode, header};
use axum::response::{IntoResponse, Redirect, Response};
use axum::routing::{get, post};
use axum::{Router, middleware};
use klamm_client::{ClientSecurity, Cluster, NodeAddress};
use klamm_registry::client::RegistryAddress;
use klamm_security::audit::AuditLog;
use klamm_security::settings::{Writers, read_property_file};
use tokio::net::TcpListener;
use tokio::time::sleep;

use crate::app::{self, Connecting};
use crate::auth::bearer::SingleSignOn;
use crate::auth::proxy::{self, PublicUrl};
use crate::auth::sessions::{Site, is_refused_login};
use crate::auth::{guard, login};
use crate::change;
use crate::connect::workers::Workers;
use crate::history::sampler::{self, History, RoundKind};
use crate::html::label::{Colour, ICON, Naming};
use crate::html::page::Problem;
use crate::pages::cluster::{broker, mirrors, overview, partitions};
use crate::pages::groups::{self, group, replay};
use crate::pages::topics::{self, deleted, live, messages, produce, record, settings, topic};
use crate::pages::{access, connect, search, setting, subject_changes, subjects};
use crate::state::loader::{Loader, LoaderThread};

/// How often it is checked whether the address of the schema registry has expired.
const LOCATE_INTERVAL: Duration = Duration::from_secs(1);

/// Which cluster to show, and where.
#[derive(Clone, Debug)]
pub struct ConsoleOptions {
    pub bootstrap: Vec<NodeAddress>,
    /// What the pages call the cluster; by default its id.
    pub name: Option<String>,
    /// By default it follows from the name.
    pub colour: Option<Colour>,
    /// The least time between two samples of the charts. With `None` the charts stay empty.
    pub sample_interval: Option<Duration>,
    /// Where to listen; port 0 takes any free one.
    pub listen: SocketAddr,
    /// The address in the browser, if a reverse proxy is in between.
    pub public_url: Option<PublicUrl>,
    /// TLS and the login, if the cluster wants them.
    pub security: ClientSecurity,
    /// Whether people log in, each as a user of the cluster. `security` then has no login of its own.
    pub has_login: bool,
    /// Users log in by the tokens of an OAuth proxy, and not by a form, whatever `has_login` is.
    pub single_sign_on: Option<SingleSignOn>,
    /// The client properties by which a console with logins samples the charts from its start.
    pub charts_config: Option<PathBuf>,
    /// Whether `listen` may be more than this machine without a login: in a container whose port is published on loopback
    /// only. Everyone who can connect to the port can then do everything.
    pub allow_remote: bool,
    /// Where the schemas of keys and values are; by default in the registry that the brokers serve.
    pub schema_registry: Option<RegistryAddress>,
    /// The workers of Kafka Connect, whose address has the same form as a registry's.
    pub connect: Option<RegistryAddress>,
    /// The file for the changes of connectors, which no broker sees.
    pub audit_log: Option<PathBuf>,
}

impl ConsoleOptions {
    /// The usual time between two samples.
    pub const SAMPLE_INTERVAL: Duration = Duration::from_secs(10);

    /// For people on this machine, who may do everything.
    pub fn open(bootstrap: Vec<NodeAddress>, listen: SocketAddr) -> Self {
        Self {
            bootstrap,
            name: None,
            colour: None,
            sample_interval: Some(Self::SAMPLE_INTERVAL),
            listen,
            public_url: None,
            security: ClientSecurity::default(),
            has_login: false,
            single_sign_on: None,
            charts_config: None,
            allow_remote: false,
            schema_registry: None,
            connect: None,
            audit_log: None,
        }
    }
}

/// Why there is no console.
#[derive(Debug, thiserror::Error)]
pub enum ConsoleError {
    /// Others could reach it, and there is no login.
    #[error(
        "without a login the console listens on loopback addresses only, as 127.0.0.1:8080, not on {listen}"
    )]
    NotLoopback {
        /// Where it was to listen.
        listen: SocketAddr,
    },
    /// The address is not available.
    #[error("the console cannot listen on {listen}: {source}")]
    Listen { listen: SocketAddr, source: io::Error },
    #[error("the console cannot open the audit log {}: {source}", path.display())]
    AuditLog { path: PathBuf, source: io::Error },
    #[error("the console cannot use the credentials for its charts: {problem}")]
    ChartsConfig { problem: String },
}

/// A console with a bound socket. Connections wait until it runs.
#[derive(Debug)]
pub struct Console {
    listener: TcpListener,
    address: SocketAddr,
    site: Site,
    /// The client for the console's own history.
    charts: Option<Cluster>,
    _loader_thread: LoaderThread,
}

impl ConsoleOptions {
    /// Checks the files, and that the console may listen there; whether it can, only [`Console::bind`] finds out.
    pub fn check(&self) -> Result<(), ConsoleError> {
        self.charts_client()?;
        let listen = self.listen;
        if listen.ip().is_loopback() || self.allow_remote || self.users_log_in() {
            Ok(())
        } else {
            Err(ConsoleError::NotLoopback { listen })
        }
    }

    /// Removes the login from the registry's address if users log in, since each of them would get its
    /// rights. Returns whether there was one.
    pub fn remove_shared_login(&mut self) -> bool {
        self.users_log_in() && self.schema_registry.as_mut().is_some_and(RegistryAddress::remove_logins)
    }

    fn users_log_in(&self) -> bool {
        self.has_login || self.single_sign_on.is_some()
    }

    /// The client for the console's own history. Without logins, the history of its one user is that already.
    fn charts_client(&self) -> Result<Option<Cluster>, ConsoleError> {
        let path = self.charts_config.as_deref().filter(|_| self.users_log_in());
        let client = path.map(|path| client_of(path, &self.bootstrap)).transpose();
        client.map_err(|problem| ConsoleError::ChartsConfig { problem })
    }
}

/// The client that a file of properties describes. The listener for users may take only tokens, so the file may
/// name other servers.
fn client_of(path: &Path, bootstrap: &[NodeAddress]) -> Result<Cluster, String> {
    let file = read_property_file(path, Writers::Restricted).map_err(|error| error.to_string())?;
    let properties = Vec::from_iter(file.into_iter().map(|property| (property.name, property.value)));
    let servers = match properties.iter().rfind(|(name, _)| name == "bootstrap.servers") {
        Some((_, list)) => {
            NodeAddress::parse_list(list).map_err(|error| format!("bootstrap.servers: {error}"))?
        }
        None => bootstrap.to_vec(),
    };
    Ok(app::client(servers, ClientSecurity::from_properties(&properties)?))
}

impl Console {
    /// Listens. The cluster need not run yet.
    pub async fn bind(mut options: ConsoleOptions) -> Result<Self, ConsoleError> {
        options.check()?;
        options.remove_shared_login();
        let has_login = options.users_log_in();
        let charts = options.charts_client()?;
        let history = charts.as_ref().map(|cluster| Arc::new(History::of_console(cluster)));
        let first_broker = options.bootstrap.first().map(ToString::to_string).unwrap_or_default();
        let listen = options.listen;
        let failed = |source| ConsoleError::Listen { listen, source };
        let audit = options.audit_log.map(|path| {
            AuditLog::open(path.clone()).map_err(|source| ConsoleError::AuditLog { path, source })
        });
        let audit = audit.transpose()?;
        let listener = match TcpListener::bind(listen).await {
            // `[::]` means every address, also on a system without IPv6.
            Err(error)
                if listen.ip() == Ipv6Addr::UNSPECIFIED && error.kind() != io::ErrorKind::AddrInUse =>
            {
                TcpListener::bind((Ipv4Addr::UNSPECIFIED, listen.port())).await
            }
            bound => bound,
        };
        let listener = listener.map_err(failed)?;
        let address = listener.local_addr().map_err(failed)?;
        let (thread, loader) = LoaderThread::start().map_err(failed)?;
        let connecting = Connecting {
            bootstrap: options.bootstrap,
            security: options.security,
            schema_registry: options.schema_registry,
            connect: options.connect.map(Workers::new),
            audit,
            loader: loader.clone(),
            naming: Arc::new(Naming::new(options.name.as_deref(), options.colour, first_broker)),
            single_sign_on: options.single_sign_on,
            history: history.clone(),
        };
        let site = Site::new(connecting, has_login, options.public_url);
        if let Some(interval) = options.sample_interval {
            start_sampling(&site, history.as_ref(), &loader, interval);
        }
        loader.spawn(locate_registries(site.clone()));
        Ok(Self { listener, address, site, charts, _loader_thread: thread })
    }

    /// Where it listens.
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// Waits until a broker responds, and returns the error if it refuses the login for the charts.
    pub fn refusal_of_charts(&self) -> impl Future<Output = Option<ConsoleError>> + use<> {
        let charts = self.charts.clone();
        async move {
            loop {
                match charts.as_ref()?.any_broker().await.err()? {
                    error if is_refused_login(&error) => {
                        return Some(ConsoleError::ChartsConfig { problem: error.to_string() });
                    }
                    _ => sleep(Duration::from_secs(5)).await,
                }
            }
        }
    }

    /// Serves until the future is dropped.
    ///
    /// # Errors
    /// The listener has failed.
    pub async fn run(self) -> io::Result<()> {
        axum::serve(self.listener, router(self.site).into_make_service_with_connect_info::<SocketAddr>())
            .await
    }
}

/// Starts to take the samples for the charts of each user, and for the console's own history.
fn start_sampling(site: &Site, own: Option<&Arc<History>>, loader: &Loader, interval: Duration) {
    for kind in [RoundKind::Traffic, RoundKind::Lag] {
        let site = site.clone();
        let histories = move || site.visitors().iter().map(|app| Arc::clone(app.history())).collect();
        loader.spawn(sampler::sample(kind, histories, loader.clone(), interval));
        if let Some(own) = own.cloned() {
            loader.spawn(sampler::sample(kind, move || vec![Arc::clone(&own)], loader.clone(), interval));
        }
    }
}

/// Keeps the address of the schema registry current for each user, so that pages need not wait for it.
async fn locate_registries(site: Site) {
    loop {
        for app in site.visitors() {
            // A page that needs the registry shows the error.
            drop(app.schemas().locate().await);
        }
        sleep(LOCATE_INTERVAL).await;
    }
}

/// A router's own layers run after its routing, so an outer one removes the prefix.
fn router(site: Site) -> Router {
    async fn remove_prefix(State(site): State<Site>, request: Request) -> Request {
        proxy::remove_prefix(site.prefix(), request)
    }
    if site.prefix().is_empty() {
        return pages(site);
    }
    Router::new()
        .fallback_service(pages(site.clone()))
        .layer(middleware::map_request_with_state(site, remove_prefix))
}

fn pages(site: Site) -> Router {
    Router::new()
        .route("/", get(|| async { Redirect::to("/topics") }))
        .route("/topics", get(topics::list::show))
        .route("/topics/{name}", get(messages::show))
        .route("/topics/{name}/history", get(topics::history::show))
        .route("/topics/{name}/live", get(live::stream))
        .route("/topics/{name}/export", get(topics::export::download))
        .route("/topics/{name}/record", get(record::show))
        .route("/topics/{name}/download", get(record::download))
        .route(
            "/topics/{name}/partitions",
            get(topic::partitions).post(change::submit::<topics::grow::AddPartitions>),
        )
        .route("/topics/{name}/groups", get(topic::groups))
        .route("/topics/{name}/settings", get(settings::show).post(change::submit::<setting::ChangeSetting>))
        .route("/deleted-topics", get(deleted::list))
        .route("/deleted-topic", get(deleted::show))
        .route("/groups", get(groups::list::show))
        .route("/group", get(group::show))
        .route("/cluster", get(overview::show))
        .route("/mirrors", get(mirrors::show))
        .route("/partitions", get(partitions::list))
        .route("/broker", get(broker::show))
        .merge(access_and_changes())
        .route("/search", get(search::show))
        .route("/schemas", get(subjects::list))
        .route("/schema", get(subjects::show))
        .merge(connect::routes())
        .route("/login", get(login::ask).post(login::enter))
        .route("/logout", post(login::leave))
        .route(
            "/console.css",
            get(|| async { asset("text/css; charset=utf-8", include_str!("../assets/console.css")) }),
        )
        .route(
            "/console.js",
            get(|| async { asset("text/javascript; charset=utf-8", include_str!("../assets/console.js")) }),
        )
        .route("/icon.svg", get(icon))
        .fallback(|| async {
            Problem::new(StatusCode::NOT_FOUND, "there is no such page", "The menu shows what there is.")
        })
        .with_state(site.clone())
        .layer(DefaultBodyLimit::max(guard::FORM_BYTES_MAX))
        .layer(middleware::from_fn_with_state(site, guard::check))
}

/// The pages of Access, and the changes that have an address of their own.
fn access_and_changes() -> Router<Site> {
    Router::new()
        .route("/access", get(access::list::show))
        .route("/access/rights", get(access::rights::show))
        .route("/access/quotas", get(access::list::quotas))
        .route("/access/acl", change::route::<access::acl::AddAcls>())
        .route("/access/acl/remove", change::route::<access::acl::RemoveAcls>())
        .route("/access/user", change::route::<access::user::SetUser>())
        .route("/access/user/delete", change::route::<access::user::DeleteUser>())
        .route("/access/quota", change::route::<access::quota::SetQuota>())
        .route("/topics/{name}/empty", change::route::<topics::trim::TrimTopic>())
        .route("/new-topic", change::route::<topics::create::CreateTopic>())
        .route("/topics/{name}/produce", change::route::<produce::Produce>())
        .route("/topics/{name}/delete", change::route::<topics::delete::DeleteTopic>())
        .route("/deleted-topic/undelete", change::route::<deleted::Undelete>())
        .route("/deleted-topic/erase", change::route::<deleted::Erase>())
        .route("/new-schema", change::route::<subject_changes::AddSchema>())
        .route("/group/replay", change::route::<replay::SendBack>())
        .route("/group/reset", change::route::<groups::reset::ResetOffsets>())
        .route("/group/delete", change::route::<groups::delete::DeleteGroup>())
        .route("/broker/setting", change::route::<setting::ChangeSetting>())
        .route("/schema/delete", change::route::<subject_changes::DeleteSchema>())
        .route("/schema/level", change::route::<subject_changes::SetLevel>())
}

/// The icon of a browser's tab has the cluster's colour, which its query names.
async fn icon(RawQuery(colour): RawQuery) -> Response {
    let colour = colour.and_then(|name| name.parse().ok());
    asset("image/svg+xml", colour.map_or_else(|| ICON.to_owned(), Colour::icon))
}

fn asset(kind: &'static str, text: impl IntoResponse) -> Response {
    let headers = [
        (header::CONTENT_TYPE, HeaderValue::from_static(kind)),
        // The asset is cached only briefly, since it may differ in the next version of the program.
        (header::CACHE_CONTROL, HeaderValue::from_static("max-age=60")),
    ];
    (headers, text).into_response()
}
