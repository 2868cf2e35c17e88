//! The users of the console: any local user, or those who have logged in.
//!
//! A login is that of a user of the cluster. The console connects as this user, so the cluster decides what the user may
//! do, and there is no second system of rights. Passwords are kept in memory only, as long as the session lives.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use klamm_client::{ClientError, ClientSecurity, Login, SaslMechanism, Secret};
use klamm_protocol::ErrorCode;
use parking_lot::Mutex;
use tokio::time::{Instant, timeout};

use crate::app::{App, Connecting};
use crate::html::token::Token;

/// How long a session lives without a request.
const IDLE_MAX: Duration = Duration::from_secs(12 * 3600);
/// How long a page that has failed waits for the check of its password.
const CHECK_TIMEOUT: Duration = Duration::from_secs(3);
/// The oldest ones end when there are more.
const SESSIONS_MAX: usize = 1_000;

/// What the console shows, and to whom. Cheap to clone.
#[derive(Clone, Debug)]
pub(crate) struct Site {
    connecting: Arc<Connecting>,
    access: Arc<Access>,
    /// For the login form, which has no session yet.
    pub(crate) token: Token,
}

#[derive(Debug)]
enum Access {
    Open(App),
    Login(Mutex<BTreeMap<String, Session>>),
}

#[derive(Debug)]
struct Session {
    app: App,
    used: Instant,
}

impl Session {
    fn is_alive(&self) -> bool {
        self.used.elapsed() < IDLE_MAX
    }
}

impl Site {
    pub(crate) fn new(connecting: Connecting, has_login: bool) -> Self {
        let access = if has_login {
            Access::Login(Mutex::default())
        } else {
            Access::Open(App::new(&connecting, connecting.security.clone(), None))
        };
        Self { connecting: Arc::new(connecting), access: Arc::new(access), token: Token::random() }
    }

    pub(crate) fn is_open(&self) -> bool {
        matches!(*self.access, Access::Open(_))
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

    /// The cluster as each user sees it. Sessions that have expired are forgotten, with their passwords.
    pub(crate) fn visitors(&self) -> Vec<App> {
        match &*self.access {
            Access::Open(app) => vec![app.clone()],
            Access::Login(sessions) => {
                let mut sessions = sessions.lock();
                sessions.retain(|_, session| session.is_alive());
                let users: BTreeMap<_, _> =
                    sessions.values().map(|session| (session.app.identity(), &session.app)).collect();
                users.into_values().cloned().collect()
            }
        }
    }

    /// Logs in by the mechanism that the cluster offers and has a password for. Returns the secret name of the session.
    pub(crate) async fn log_in(&self, user: &str, password: &str) -> Result<String, ClientError> {
        let mut last_error = ClientError::NoBootstrap;
        // The strongest first. `ALL` begins with the password in plain text.
        for mechanism in SaslMechanism::ALL.into_iter().rev() {
            let login = Login { mechanism, user: user.to_owned(), password: Secret::new(password) };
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
            sessions.insert(name.clone(), Session { app, used: Instant::now() });
            if sessions.len() > SESSIONS_MAX {
                let oldest = sessions.iter().min_by_key(|(_, session)| session.used);
                let oldest = oldest.map(|(name, _)| name.clone());
                oldest.and_then(|name| sessions.remove(&name));
            }
        }
        name
    }

    /// Tries the session's password on a new connection. If the cluster refuses it, this ends the session and
    /// returns true.
    pub(crate) async fn end_if_refused(&self, session: Option<&str>) -> bool {
        let Some(app) = self.visitor(session).filter(|_| !self.is_open()) else { return false };
        let cluster = app.cluster().apart();
        let result = timeout(CHECK_TIMEOUT, cluster.metadata(Some(&[]))).await;
        let is_refused = matches!(&result, Ok(Err(error)) if is_refused_login(error));
        if is_refused {
            self.log_out(session);
        }
        is_refused
    }

    pub(crate) fn log_out(&self, session: Option<&str>) {
        if let (Access::Login(sessions), Some(session)) = (&*self.access, session) {
            sessions.lock().remove(session);
        }
    }
}

fn is_refused_login(error: &ClientError) -> bool {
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
