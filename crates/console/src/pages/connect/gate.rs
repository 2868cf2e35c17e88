//! The way from a page to the workers: it checks the user's rights, and writes the audit log.
//!
//! The console reaches Connect with a login of its own, and no broker sees these requests. So the cluster is asked
//! for the user's rights at each request, and the console records what a broker would have.

use klamm_client::{ApiError, Operation, ResourcePattern, ResourceType};
use klamm_protocol::ErrorCode;
use klamm_security::audit::AuditEvent;

use crate::app::App;
use crate::change::Command;
use crate::connect::workers::{Call, ConnectError, Workers};
use crate::failure::Failure;

/// The characters of a request that the audit log names.
const AUDITED_CHARS_MAX: usize = 1_000;

/// The workers, for a user who may `Describe` the cluster.
pub(super) async fn to_look(app: &App) -> Result<&Workers, Failure> {
    open(app, Operation::Describe).await
}

/// The workers, for a user who may `Alter` the cluster.
pub(super) async fn to_change(app: &App) -> Result<&Workers, Failure> {
    open(app, Operation::Alter).await
}

async fn open(app: &App, operation: Operation) -> Result<&Workers, Failure> {
    let what = "Kafka Connect here: start the console with --connect URL";
    let workers = app.connect().ok_or_else(|| Failure::NotFound { what: what.to_owned() })?;
    if app.may(operation).await? {
        return Ok(workers);
    }
    app.record(AuditEvent::AccessDenied {
        operation: operation.name(),
        resource: ResourceType::Cluster.name(),
        name: ResourcePattern::CLUSTER,
    });
    let message = Some(format!("this needs the ACL operation {operation:?} on the cluster"));
    Err(ApiError { code: ErrorCode::ClusterAuthorizationFailed, message }.into())
}

/// Makes a change of the connector `name`, if the user has the right, and records it.
pub(super) async fn change(app: &App, name: &str, call: Call) -> Result<Result<(), ConnectError>, Failure> {
    let workers = to_change(app).await?.clone();
    let request = format!("{} {:.AUDITED_CHARS_MAX$}", call.method, call.path);
    let resources = [format!("{name:.AUDITED_CHARS_MAX$}"), request];
    let app = app.clone();
    // In a task of its own, the change is recorded even if the browser leaves before the response.
    let task = tokio::spawn(async move {
        let result = workers.change(call).await;
        let errors = match &result {
            Ok(()) => Some(Vec::new()),
            Err(error) => error.worker_status().map(|status| vec![status.cast_signed()]),
        };
        app.record(AuditEvent::Change { api: "Connect", resources: &resources, errors: errors.as_deref() });
        result
    });
    task.await.map_err(|_| Failure::Interrupted)
}

/// The command that sends the same request. Its body must not have a secret.
pub(super) fn command(workers: &Workers, call: &Call) -> Command {
    let (url, has_login) = workers.url();
    let mut command = Command::new("curl").option("-X", call.method.as_str());
    if has_login {
        command = command.option("--user", "USER");
    }
    if let Some(body) = &call.body {
        command = command.option("-H", "Content-Type: application/json").option("-d", body.to_string());
    }
    command.argument(format!("{url}{}", call.path))
}
