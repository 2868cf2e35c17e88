//! The stored identity and ports of a cluster.

use std::fs;
use std::io;
use std::path::Path;

use super::error::{LayoutError, failed};
use super::ports::Ports;

/// The file in the cluster's directory that is kept between runs.
pub(super) const CLUSTER_FILE: &str = "cluster.properties";
/// How far above the clients' ports those of the controllers are looked for.
const CONTROLLER_PORTS_ABOVE: u16 = 1_000;
/// How far above the clients' ports those for metrics are looked for.
const ADMIN_PORTS_ABOVE: u16 = 2_000;

/// The values that must stay the same as long as the data exists.
pub(super) struct Saved {
    pub(super) cluster_id: String,
    /// Node 1 first.
    pub(super) controller_ports: Vec<u16>,
    /// The ports for metrics and health, node 1 first.
    pub(super) admin_ports: Vec<u16>,
}

impl Saved {
    pub(super) fn size(&self) -> u16 {
        u16::try_from(self.controller_ports.len()).unwrap_or(u16::MAX)
    }

    pub(super) fn read(dir: &Path) -> Result<Option<Self>, LayoutError> {
        let path = dir.join(CLUSTER_FILE);
        let text = match fs::read_to_string(&path) {
            Ok(text) => text,
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            Err(error) => return Err(failed("read", &path)(error)),
        };
        let damaged = |what: &str| LayoutError::Damaged {
            path: path.clone(),
            what: what.to_owned(),
            dir: dir.to_owned(),
        };
        let properties = klamm_node::read_properties(&text).unwrap_or_default();
        let value = |name: &str| Some(properties.iter().find(|one| one.name == name)?.value.trim());
        let ports = |name: &str, text: &str| {
            let ports: Option<Vec<u16>> = text.split(',').map(|port| port.trim().parse().ok()).collect();
            ports.ok_or_else(|| damaged(&format!("{name} as numbers")))
        };
        let cluster_id = value("cluster.id").ok_or_else(|| damaged("cluster.id"))?.to_owned();
        let controllers = value("controller.ports").ok_or_else(|| damaged("controller.ports"))?;
        let controller_ports = ports("controller.ports", controllers)?;
        let admin_ports = value("admin.ports").map_or(Ok(Vec::new()), |text| ports("admin.ports", text))?;
        Ok(Some(Self { cluster_id, controller_ports, admin_ports }))
    }

    pub(super) fn write(&self, dir: &Path) -> Result<(), LayoutError> {
        let path = dir.join(CLUSTER_FILE);
        let list = |ports: &[u16]| ports.iter().map(u16::to_string).collect::<Vec<_>>().join(",");
        let text = format!(
            "# Of klamm dev: the nodes find each other by the ports of the controllers.\ncluster.id={}\n\
             controller.ports={}\nadmin.ports={}\n",
            self.cluster_id,
            list(&self.controller_ports),
            list(&self.admin_ports),
        );
        fs::write(&path, text).map_err(failed("write", &path))
    }

    pub(super) fn make(nodes: u16, first_port: u16, ports: &mut Ports) -> Result<Self, LayoutError> {
        let mut controller_ports = Vec::new();
        let mut from = first_port.saturating_add(CONTROLLER_PORTS_ABOVE);
        for _ in 0..nodes {
            let port = ports.free_from(from)?;
            controller_ports.push(port);
            from = port.saturating_add(1);
        }
        let cluster_id = klamm_node::random_cluster_id();
        Self { cluster_id, controller_ports, admin_ports: Vec::new() }.with_admin_ports(first_port, ports)
    }

    /// Checks that the ports are free, and reserves them. The nodes only know each other's controller ports,
    /// so an admin port that is taken can be replaced.
    pub(super) fn take_ports(self, first_port: u16, ports: &mut Ports) -> Result<Self, LayoutError> {
        for (node, port) in (1..).zip(&self.controller_ports) {
            if !ports.take(*port) {
                return Err(LayoutError::PortTaken { node, port: *port });
            }
        }
        self.with_admin_ports(first_port, ports)
    }

    fn with_admin_ports(mut self, first_port: u16, ports: &mut Ports) -> Result<Self, LayoutError> {
        let mut from = first_port.saturating_add(ADMIN_PORTS_ABOVE);
        let known = std::mem::take(&mut self.admin_ports);
        // Reserve the saved ports that are still free first, so that none is given to another node.
        let mut kept: Vec<Option<u16>> =
            known.into_iter().map(|port| ports.take(port).then_some(port)).collect();
        kept.resize(self.controller_ports.len(), None);
        for port in kept {
            let port = match port {
                Some(port) => port,
                None => {
                    let port = ports.free_from(from)?;
                    from = port.saturating_add(1);
                    port
                }
            };
            self.admin_ports.push(port);
        }
        Ok(self)
    }
}
