//! An image of the metadata in a file: a line that names the format, a CRC-32C, and a `StoredImage`.
//!
//! A broker appends later changes as further fields of that message, syncs them, and then updates the checksum. So
//! the valid part of a file is the sequence of fields that has its checksum. It is inverted in a file with changes.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use klamm_log::fs::{LogFs, OpenMode, read_file, replace_file, write_all_at};
use klamm_metadata::{MetadataImage, SnapshotReader, SnapshotWriter};
use klamm_pb::metadata::v1::follow_event::Event;
use klamm_pb::metadata::v1::{CommittedEntries, FollowEvent, StoredImage};
use prost::Message as _;

use super::feed::Feed;

const FORMAT: &[u8] = b"klamm metadata image 1\n";
/// Far more than the image of any cluster, in bytes.
const LEN_MAX: u64 = 1 << 30;
/// A smaller file is as quickly rewritten as appended to.
const APPENDED_LEN_MIN: u64 = 32 << 10;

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
            rest.split_first_chunk().and_then(|(crc, body)| valid_part(body, u32::from_be_bytes(*crc)));
        let body = checked.ok_or_else(|| invalid("it is corrupt or incomplete"))?;
        let StoredImage { cluster_id, parts, changes } = StoredImage::decode(bytes.slice_ref(body))?;
        let snapshot = SnapshotReader::read_all(parts).map_err(|error| invalid(&error.to_string()))?;
        let mut entries = CommittedEntries::default();
        changes.into_iter().try_for_each(|change| entries.merge(change))?;
        let event = FollowEvent { event: Some(Event::Entries(entries)) };
        let step = Feed::new(Arc::new(snapshot.clone())).on_event(event);
        let step = step.map_err(|error| invalid(&error.to_string()))?;
        Ok(Self { cluster_id, image: step.map_or(snapshot, |step| MetadataImage::clone(&step.image)) })
    }

    pub fn to_bytes(&self) -> Vec<u8> {
        let parts = SnapshotWriter::new(&self.image).parts().collect();
        let body =
            StoredImage { cluster_id: self.cluster_id.clone(), parts, changes: Vec::new() }.encode_to_vec();
        [FORMAT, &crc32c::crc32c(&body).to_be_bytes(), &body].concat()
    }

    /// Replaces the file at `path`.
    pub(super) fn write(&self, fs: &dyn LogFs, path: PathBuf) -> io::Result<WrittenImage> {
        let bytes = self.to_bytes();
        replace_file(fs, &path, &bytes)?;
        let len = bytes.len() as u64;
        let crc = crc32c::crc32c(&bytes[FORMAT.len() + size_of::<u32>()..]);
        Ok(WrittenImage { path, snapshot_len: len, len, crc })
    }
}

/// The longest sequence of whole fields at the start of `body` that has this checksum. Each field of a `StoredImage`
/// is a tag of one byte, a length, and that many bytes.
fn valid_part(body: &[u8], stored_crc: u32) -> Option<&[u8]> {
    let mut valid = None;
    let mut crc = 0;
    let mut rest = body;
    while let Some((_, mut value)) = rest.split_first()
        && let Ok(len) = prost::decode_length_delimiter(&mut value)
        && let Some(next) = value.get(len..)
    {
        crc = crc32c::crc32c_append(crc, &rest[..rest.len() - next.len()]);
        rest = next;
        valid = [crc, !crc].contains(&stored_crc).then(|| &body[..body.len() - rest.len()]).or(valid);
    }
    valid
}

/// A file that this process has written.
#[derive(Debug)]
pub(super) struct WrittenImage {
    pub(super) path: PathBuf,
    snapshot_len: u64,
    len: u64,
    crc: u32,
}

impl WrittenImage {
    /// Appends encoded `CommittedEntries`. Returns `None` if the file must be rewritten instead: it is small, would be
    /// more than twice as long as its snapshot, or cannot be written.
    pub(super) fn append(self, fs: &dyn LogFs, changes: Vec<Bytes>) -> Option<Self> {
        let bytes = StoredImage { changes, ..StoredImage::default() }.encode_to_vec();
        let len = self.len + bytes.len() as u64;
        if self.snapshot_len < APPENDED_LEN_MIN || len > 2 * self.snapshot_len {
            return None;
        }
        let file =
            fs.open(&self.path, OpenMode::Write).ok().filter(|file| file.len().ok() == Some(self.len))?;
        let crc = crc32c::crc32c_append(self.crc, &bytes);
        for (bytes, position) in [(bytes.as_slice(), self.len), (&(!crc).to_be_bytes(), FORMAT.len() as u64)]
        {
            write_all_at(file.as_ref(), bytes, position).and_then(|()| file.sync_data()).ok()?;
        }
        Some(Self { len, crc, ..self })
    }
}

#[cfg(test)]
mod tests {
    use klamm_log::fs::{MemoryFs, write_file};
    use klamm_metadata::{ConfigResource, MetadataDelta, MetadataProvenance, MetadataRecord, to_batch};
    use klamm_pb::metadata::v1::CommittedEntry;
    use klamm_types::{Offset, QuorumId};

    use super::*;

    fn set(key: &str, len: usize) -> MetadataRecord {
        let resource = ConfigResource::BrokerDefault;
        MetadataRecord::ConfigChanged { resource, key: key.to_owned(), value: Some("v".repeat(len)) }
    }

    fn change(offset: i64, record: MetadataRecord) -> Vec<Bytes> {
        let entries = vec![CommittedEntry { offset, epoch: 1, batch: Some(to_batch(&[record])) }];
        vec![CommittedEntries { entries, committed_end_offset: offset + 1 }.encode_to_vec().into()]
    }

    #[test]
    fn a_change_is_appended_and_counts_once_the_checksum_covers_it() {
        let fs = MemoryFs::new();
        let path = Path::new("/image");
        let mut delta = MetadataDelta::new(MetadataImage::empty());
        for key in ["a", "b"] {
            delta.replay(&set(key, 20_000)).unwrap();
        }
        let image = delta.apply(MetadataProvenance { last_offset: Offset(0), last_epoch: 1 });
        let written = ImageFile { cluster_id: "c".to_owned(), image }.write(&fs, path.to_owned()).unwrap();
        let written = written.append(&fs, change(1, set("c", 1))).unwrap();
        let before = read_file(&fs, path, LEN_MAX).unwrap();
        let written = written.append(&fs, change(2, set("d", 1))).unwrap();
        let after = read_file(&fs, path, LEN_MAX).unwrap();
        assert!(after.len() < before.len() + 100);
        let read = |bytes: Vec<u8>| ImageFile::from_bytes(&bytes.into()).map(|file| file.image);
        assert_eq!(
            read(after.clone()).unwrap().configs.value(&ConfigResource::BrokerDefault, "d"),
            Some("v")
        );
        for end in before.len()..=after.len() {
            let interrupted = [&before, &after[before.len()..end]].concat();
            assert_eq!(read(interrupted).unwrap().provenance.last_offset, Offset(1), "{end}");
        }
        assert!(read(after[..before.len()].to_vec()).is_err(), "it has lost a change");
        let (crc, body) = after[FORMAT.len()..].split_first_chunk().unwrap();
        assert_ne!(u32::from_be_bytes(*crc), crc32c::crc32c(body));
        let large = [change(3, set("e", 21_000)), change(4, set("f", 21_000))].concat();
        assert!(written.append(&fs, large).is_none());
    }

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
