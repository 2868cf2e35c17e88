//! The listener of `--admin`, which serves health and metrics for a process that is no node.

use std::sync::Arc;
use std::thread;

use klamm_types::NodeAddress;
use tokio::runtime::Builder;
use tokio_util::sync::CancellationToken;

use crate::error::NodeError;
use crate::monitoring::admin_http::AdminListener;
use crate::monitoring::metrics::ToolView;
use crate::roles::sockets::{BACKLOG, ListenAt};
use crate::tasks;

/// Serves on a thread of its own until the process ends.
pub fn serve_admin(address: &NodeAddress, view: ToolView) -> Result<(), NodeError> {
    let no_thread = |source| NodeError::System { what: "start threads", source };
    let runtime = Builder::new_current_thread().enable_all().build().map_err(no_thread)?;
    runtime.block_on(listen(&address.host, address.port, view))?;
    let serve = move || runtime.block_on(std::future::pending::<()>());
    thread::Builder::new().name("admin".to_owned()).spawn(serve).map(drop).map_err(no_thread)
}

/// Serves on the current runtime.
pub(crate) async fn listen(host: &str, port: u16, view: ToolView) -> Result<(), NodeError> {
    for socket in (ListenAt { host, port, name: "admin", setting: "--admin" }).bind(BACKLOG).await? {
        let listener = AdminListener::of_socket(socket);
        let listener = listener.map_err(|source| NodeError::System { what: "name a socket", source })?;
        tasks::spawn(Box::pin(listener.run(Arc::new(view.clone()), CancellationToken::new())));
    }
    Ok(())
}
