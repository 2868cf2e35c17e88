//! An image of the metadata in a file: a line that names the format, a CRC-32C, and a `StoredImage`.

use std::io;
use std::path::Path;

use bytes::Bytes;
use klamm_log::fs::{LogFs, read_file};
use klamm_metadata::{MetadataImage, SnapshotReader, SnapshotWriter};
use klamm_pb::metadata::v1::StoredImage;
use prost::Message as _;

const FORMAT: &[u8] = b"klamm metadata image 1\n";
/// Far more than the image of any cluster, in bytes.
const LEN_MAX: u64 = 1 << 30;

/// The content of the copy that each broker keeps, and of a backup.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ImageFile {
    pub cluster_id: String,
    pub image: MetadataImage,
}

impl ImageFile {
    /// The name of a broker's copy, in a log directory.
    pub const NAME: &str = "metadata-image";

    /// # Errors
    /// Those of the disk, and [`io::ErrorKind::InvalidData`] for a damaged file or one of another kind.
    pub fn read(fs: &dyn LogFs, path: &Path) -> io::Result<Self> {
        Self::from_bytes(&read_file(fs, path, LEN_MAX)?.into())
    }

    pub fn from_bytes(bytes: &Bytes) -> io::Result<Self> {
        let invalid = |reason: &str| io::Error::new(io::ErrorKind::InvalidData, reason);
        let rest = bytes.strip_prefix(FORMAT).ok_or_else(|| invalid("it is no image of the metadata"))?;
        let checked =
            rest.split_first_chunk().filter(|(crc, body)| u32::from_be_bytes(**crc) == crc32c::crc32c(body));
        let (_, body) = checked.ok_or_else(|| invalid("it is corrupt or incomplete"))?;
        let StoredImage { cluster_id, parts } = StoredImage::decode(bytes.slice_ref(body))?;
        let image = SnapshotReader::read_all(parts).map_err(|error| invalid(&error.to_string()))?;
        Ok(Self { cluster_id, image })
    }

    pub fn to_bytes(&self) -> Vec<u8> {
        let parts = SnapshotWriter::new(&self.image).parts().collect();
        let body = StoredImage { cluster_id: self.cluster_id.clone(), parts }.encode_to_vec();
        [FORMAT, &crc32c::crc32c(&body).to_be_bytes(), &body].concat()
    }
}

#[cfg(test)]
mod tests {
    use klamm_log::fs::{MemoryFs, write_file};
    use klamm_types::QuorumId;

    use super::*;

    #[test]
    fn every_changed_or_missing_byte_is_noticed() {
        let fs = MemoryFs::new();
        let path = Path::new("/image");
        let image = MetadataImage { quorum_id: Some(QuorumId([1; 16])), ..MetadataImage::empty() };
        let file = ImageFile { cluster_id: "c".to_owned(), image };
        let read = |bytes: &[u8]| write_file(&fs, path, bytes).and_then(|()| ImageFile::read(&fs, path));
        let bytes = file.to_bytes();
        assert_eq!(read(&bytes).unwrap(), file);
        for at in 0..bytes.len() {
            let mut changed = bytes.clone();
            changed[at] ^= 1;
            assert!(read(&changed).is_err() && read(&bytes[..at]).is_err(), "byte {at}");
        }
    }
}
