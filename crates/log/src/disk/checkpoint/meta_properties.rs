//! `meta.properties`: the cluster, node and id of a log directory (KIP-858).

use std::path::Path;

use klamm_config::{escape_value as escape, read_properties};
use klamm_types::{BrokerId, QuorumId};
use uuid::Uuid;

use super::table::read_text;
use crate::disk::fs::{LogFs, replace_file};
use crate::error::{Describe as _, LogError};

/// The identity of a log directory.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct MetaProperties {
    /// The cluster it belongs to.
    pub cluster_id: String,
    /// The node it belongs to.
    pub node_id: BrokerId,
    /// The directory itself: a wiped and formatted disk gets another one.
    pub directory_id: Uuid,
    /// The metadata quorum to which the directory's content belongs (`quorum.id`, which Kafka does not have);
    /// `None` until the node has applied any metadata.
    pub quorum_id: Option<QuorumId>,
}

impl MetaProperties {
    /// The name of the file in a log directory.
    pub const FILE: &str = "meta.properties";

    /// Reads the file of `dir`; `None` if there is none.
    pub fn read(fs: &dyn LogFs, dir: &Path) -> Result<Option<Self>, LogError> {
        let path = dir.join(Self::FILE);
        let Some(text) = read_text(fs, &path)? else { return Ok(None) };
        let damaged = |what: &str| LogError::Damaged {
            path: path.clone(),
            reason: format!("{what} is missing or wrong"),
        };
        let properties = read_properties(&text);
        let properties = properties
            .map_err(|error| LogError::Damaged { path: path.clone(), reason: error.to_string() })?;
        let property = |name: &str| Some(properties.iter().find(|one| one.name == name)?.value.trim());
        if property("version") != Some("1") {
            return Err(damaged("version (1)"));
        }
        let cluster_id = property("cluster.id").ok_or_else(|| damaged("cluster.id"))?.to_owned();
        let node_id = property("node.id").and_then(|id| id.parse().ok()).ok_or_else(|| damaged("node.id"))?;
        let directory_id =
            property("directory.id").and_then(parse_id).ok_or_else(|| damaged("directory.id"))?;
        let quorum_id = property("quorum.id").map(|id| id.parse().map_err(|_| damaged("quorum.id")));
        Ok(Some(Self {
            cluster_id,
            node_id: BrokerId(node_id),
            directory_id,
            quorum_id: quorum_id.transpose()?,
        }))
    }

    /// Replaces the file of `dir`. Durable on return.
    pub fn write(&self, fs: &dyn LogFs, dir: &Path) -> Result<(), LogError> {
        let path = dir.join(Self::FILE);
        let Self { cluster_id, node_id, directory_id, quorum_id } = self;
        let (cluster_id, directory_id) = (escape(cluster_id), id_text(*directory_id));
        let mut text =
            format!("version=1\ncluster.id={cluster_id}\nnode.id={node_id}\ndirectory.id={directory_id}\n");
        if let Some(quorum_id) = quorum_id {
            text.push_str(&format!("quorum.id={quorum_id}\n"));
        }
        // Without this line, a node that is downgraded to 0.6.0 would allow open listeners.
        text.push_str("closed.by.default=true\n");
        Ok(replace_file(fs, &path, text.as_bytes()).describe("replace", &path)?)
    }
}

/// A directory id has the text form of a topic id.
pub(super) fn id_text(id: Uuid) -> String {
    klamm_types::TopicId(*id.as_bytes()).to_string()
}

pub(super) fn parse_id(text: &str) -> Option<Uuid> {
    let id: klamm_types::TopicId = text.parse().ok()?;
    Some(Uuid::from_bytes(id.0))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::disk::fs::MemoryFs;

    #[test]
    fn any_text_is_kept_as_the_id_of_a_cluster() {
        let fs = MemoryFs::new();
        let dir = Path::new("/d");
        fs.create_dir_all(dir).unwrap();
        for id in ["4L6g3nShT-eMCtK--X86sw", "my cluster", "a\\b=c:#d!", "Größe 🦀", "\\u0041"] {
            let written = MetaProperties {
                cluster_id: id.to_owned(),
                node_id: BrokerId(1),
                directory_id: Uuid::from_u128(1),
                quorum_id: None,
            };
            written.write(&fs, dir).unwrap();
            assert_eq!(MetaProperties::read(&fs, dir).unwrap(), Some(written), "{id}");
        }
        // Java and earlier releases escape more characters.
        let escaped =
            "version=1\ncluster.id=my\\=Gr\\u00F6\\u00DFe\nnode.id=1\ndirectory.id=4L6g3nShT-eMCtK--X86sw\n";
        replace_file(&fs, &dir.join(MetaProperties::FILE), escaped.as_bytes()).unwrap();
        assert_eq!(MetaProperties::read(&fs, dir).unwrap().unwrap().cluster_id, "my=Größe");
    }
}
