//! Ports for the nodes.

use std::net::{Ipv4Addr, TcpListener};

use super::error::LayoutError;

/// Finds free ports. They remain reserved until all are chosen.
#[derive(Default)]
pub(super) struct Ports {
    held: Vec<TcpListener>,
}

impl Ports {
    pub(super) fn take(&mut self, port: u16) -> bool {
        let bound = klamm_os::bind_unused((Ipv4Addr::LOCALHOST, port).into());
        bound.map(|listener| self.held.push(listener)).is_ok()
    }

    /// The first free one from `port` on.
    pub(super) fn free_from(&mut self, port: u16) -> Result<u16, LayoutError> {
        for port in port..=u16::MAX {
            if self.take(port) {
                return Ok(port);
            }
        }
        self.any()
    }

    /// Any free one.
    pub(super) fn any(&mut self) -> Result<u16, LayoutError> {
        let bound = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).map_err(LayoutError::NoPort)?;
        let port = bound.local_addr().map_err(LayoutError::NoPort)?.port();
        self.held.push(bound);
        Ok(port)
    }
}
