//! The users of the console: any local user, or those who have logged in.
//!
//! A login is that of a user of the cluster. The console connects as this user, so the cluster decides what the user may
//! do, and there is no second system of rights. Passwords and tokens are kept in memory only, as long as the session
//! lives. With single sign-on, each token is a session, and its name.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use axum::http::HeaderMap;
use klamm_client::{ClientError, ClientSecurity, Cluster, Login, SaslMechanism, Secret};
use klamm_protocol::ErrorCode;
use klamm_types::Timestamp;
use parking_lot::Mutex;
use tokio::time::{Instant, timeout};

use super::bearer::{Bearer, SingleSignOn};
use super::proxy::PublicUrl;
use crate::app::{self, App, Connecting};
use crate::html::page::{Frame, Problem};
use crate::html::text::now;
use crate::html::token::Token;

/// How long a session lives without a request.
const IDLE_MAX: Duration = Duration::from_secs(12 * 3600);
/// How long a check of a session's password counts for pages. Open connections outlive a change of the password.
pub(crate) const CHECK_INTERVAL: Duration = Duration::from_secs(5);
/// How long a page waits for that check.
const CHECK_TIMEOUT: Duration = Duration::from_secs(3);
/// How long an unused token keeps its connections once its user has another. It can log in again.
const REPLACED_IDLE_MAX: Duration = Duration::from_secs(30);
/// The oldest ones end when there are more.
const SESSIONS_MAX: usize = 1_000;

/// What the console shows, and to whom. Cheap to clone.
#[derive(Clone, derive_more::Debug)]
// Leaves out the names of the sessions, which are secrets.
#[debug("Site({connecting:?})")]
pub(crate) struct Site {
    connecting: Arc<Connecting>,
    access: Arc<Access>,
    public_url: Option<Arc<PublicUrl>>,
    /// For the login form, which has no session yet.
    pub(crate) token: Token,
}

enum Access {
    Open(App),
    Login(Mutex<BTreeMap<String, Session>>),
}

struct Session {
    app: App,
    used: Instant,
    checked: Instant,
    /// With single sign-on, the owner of the token and its end. The session outlives the token, so that the
    /// next one can take over its forms.
    bearer: Option<(String, Timestamp)>,
}

impl Session {
    fn new(app: App, bearer: Option<(String, Timestamp)>) -> Self {
        Self { app, used: Instant::now(), checked: Instant::now(), bearer }
    }

    fn is_alive(&self) -> bool {
        self.used.elapsed() < IDLE_MAX
    }

    fn expires(&self) -> Timestamp {
        self.bearer.as_ref().map_or(Timestamp(i64::MAX), |(_, expires)| *expires)
    }

    fn is_of(&self, bearer: &Bearer) -> bool {
        self.bearer.as_ref().is_some_and(|(owner, _)| *owner == bearer.owner)
    }
}

impl Site {
    pub(crate) fn new(connecting: Connecting, has_login: bool, public_url: Option<PublicUrl>) -> Self {
        let access = if has_login {
            Access::Login(Mutex::default())
        } else {
            Access::Open(App::new(&connecting, connecting.security.clone(), None))
        };
        Self {
            connecting: Arc::new(connecting),
            access: Arc::new(access),
            public_url: public_url.map(Arc::new),
            token: Token::random(),
        }
    }

    pub(crate) fn public_url(&self) -> Option<&PublicUrl> {
        self.public_url.as_deref()
    }

    /// The path under which the browser finds the pages, without a final slash.
    pub(crate) fn prefix(&self) -> &str {
        self.public_url().map_or("", PublicUrl::prefix)
    }

    pub(crate) fn is_open(&self) -> bool {
        matches!(*self.access, Access::Open(_))
    }

    pub(crate) fn single_sign_on(&self) -> Option<&SingleSignOn> {
        self.connecting.single_sign_on.as_ref()
    }

    /// Whether users type their passwords into the console.
    pub(crate) fn has_login_form(&self) -> bool {
        !self.is_open() && self.single_sign_on().is_none()
    }

    /// The layout of a page that shows nothing of the cluster but its name.
    pub(crate) fn frame(&self) -> Frame {
        Frame::anonymous(self.connecting.naming.label(None))
    }

    /// The cluster as the owner of the request's token may see it. The cluster checks each new token.
    pub(crate) async fn bearer_of(&self, proxy: &SingleSignOn, headers: &HeaderMap) -> Result<App, Problem> {
        let bearer = proxy.read(headers, now())?;
        if let Some(app) = self.visitor(Some(&bearer.token)) {
            return Ok(app);
        }
        let security = ClientSecurity { login: Some(bearer.login()), ..self.connecting.security.clone() };
        let cluster = app::client(self.connecting.bootstrap.clone(), security);
        cluster.metadata(Some(&[])).await.map_err(|error| bearer.problem(error))?;
        let app = self.begin_bearer(bearer, &cluster);
        // The menu of the first page depends on whether there is a schema registry.
        drop(app.schemas().locate().await);
        Ok(app)
    }

    fn begin_bearer(&self, bearer: Bearer, cluster: &Cluster) -> App {
        let sessions = match &*self.access {
            Access::Open(app) => return app.clone(),
            Access::Login(sessions) => sessions,
        };
        let mut sessions = sessions.lock();
        let earlier = sessions.values().find(|session| session.is_of(&bearer)).map(|session| &session.app);
        let app = App::of(&self.connecting, cluster, Some(bearer.user.clone()), earlier);
        sessions.retain(|_, session| !session.is_of(&bearer) || session.used.elapsed() < REPLACED_IDLE_MAX);
        insert(&mut sessions, bearer.token, Session::new(app.clone(), Some((bearer.owner, bearer.expires))));
        app
    }

    /// The cluster as the visitor may see it; `None` before the login.
    pub(crate) fn visitor(&self, session: Option<&str>) -> Option<App> {
        match &*self.access {
            Access::Open(app) => Some(app.clone()),
            Access::Login(sessions) => {
                let mut sessions = sessions.lock();
                let session = sessions.get_mut(session?).filter(|session| session.is_alive())?;
                session.used = Instant::now();
                Some(session.app.clone())
            }
        }
    }

    /// Whether the session of `app` still lives. Its password is checked, unless that was done within `interval`.
    pub(crate) async fn has_session(&self, app: &App, interval: Duration) -> bool {
        let Access::Login(sessions) = &*self.access else { return true };
        let is_its = |session: &&mut Session| session.is_alive() && session.app.token() == app.token();
        let Some(checked) = sessions.lock().values_mut().find(is_its).map(|session| session.checked) else {
            return false;
        };
        if !self.has_login_form() || checked.elapsed() < interval {
            return true;
        }
        // During an outage, pages show what is known.
        drop(timeout(CHECK_TIMEOUT, self.check_password(app)).await);
        let mut sessions = sessions.lock();
        let Some(session) = sessions.values_mut().find(is_its) else { return false };
        session.checked = Instant::now();
        true
    }

    /// Tries the password on a new connection. If the cluster refuses it, all sessions with that password end.
    pub(crate) async fn check_password(&self, app: &App) -> Result<(), ClientError> {
        let result = app.cluster().apart().metadata(Some(&[])).await;
        if result.as_ref().is_err_and(is_refused_login) {
            self.forget(app);
        }
        result.map(drop)
    }

    /// The cluster as each user sees it. Sessions that have expired are forgotten, with their passwords.
    pub(crate) fn visitors(&self) -> Vec<App> {
        match &*self.access {
            Access::Open(app) => vec![app.clone()],
            Access::Login(sessions) => {
                let mut sessions = sessions.lock();
                sessions.retain(|_, session| session.is_alive());
                let now = now();
                let mut valid = Vec::from_iter(sessions.values().filter(|session| session.expires() > now));
                // Of the tokens of a user, the one that ends last stays in the map.
                valid.sort_by_key(|session| session.expires());
                let users: BTreeMap<_, _> =
                    valid.into_iter().map(|session| (session.app.identity(), &session.app)).collect();
                users.into_values().cloned().collect()
            }
        }
    }

    /// Logs in by the mechanism that the cluster offers and has a password for. Returns the secret name of the session.
    pub(crate) async fn log_in(&self, user: &str, password: &str) -> Result<String, ClientError> {
        let mut last_error = ClientError::NoBootstrap;
        // The strongest first. `ALL` begins with the password in plain text.
        for mechanism in SaslMechanism::ALL.into_iter().rev() {
            let login = Login::new(mechanism, user.to_owned(), Secret::new(password));
            let security = ClientSecurity { login: Some(login), ..self.connecting.security.clone() };
            let app = App::new(&self.connecting, security, Some(user.to_owned()));
            match app.cluster().metadata(Some(&[])).await {
                Ok(_) => {
                    // The menu of the first page depends on whether there is a schema registry.
                    drop(app.schemas().locate().await);
                    return Ok(self.begin(app));
                }
                // If no broker responds, the other mechanisms would fail too.
                Err(error) if error.is_unreachable() => return Err(error),
                Err(error) => last_error = error,
            }
        }
        Err(last_error)
    }

    fn begin(&self, app: App) -> String {
        let name = Token::random().to_string();
        if let Access::Login(sessions) = &*self.access {
            let mut sessions = sessions.lock();
            // The password must match too: after a change, the old one cannot open connections.
            let same = sessions.values().find(|session| credentials(&session.app) == credentials(&app));
            let app = same.map(|session| session.app.with_new_token()).unwrap_or(app);
            insert(&mut sessions, name.clone(), Session::new(app, None));
        }
        name
    }

    pub(crate) fn log_out(&self, session: Option<&str>) {
        if let (Access::Login(sessions), Some(session)) = (&*self.access, session) {
            sessions.lock().remove(session);
        }
    }

    /// Forgets all tokens of a user, or all sessions with the same password.
    pub(crate) fn forget(&self, user: &App) {
        if let Access::Login(sessions) = &*self.access {
            sessions.lock().retain(|_, session| session.app.identity() != user.identity());
        }
    }
}

fn insert(sessions: &mut BTreeMap<String, Session>, name: String, session: Session) {
    sessions.insert(name, session);
    if sessions.len() > SESSIONS_MAX {
        let oldest = sessions.iter().min_by_key(|(_, session)| session.used);
        let oldest = oldest.map(|(name, _)| name.clone());
        oldest.and_then(|name| sessions.remove(&name));
    }
}

pub(crate) fn is_refused_login(error: &ClientError) -> bool {
    match error {
        ClientError::Api(error) => error.code == ErrorCode::SaslAuthenticationFailed,
        ClientError::NoBroker { last } => is_refused_login(last),
        _ => false,
    }
}

fn credentials(app: &App) -> Option<(&str, &[u8])> {
    let login = app.cluster().options().security.login.as_ref()?;
    Some((&login.user, login.password.expose()))
}
