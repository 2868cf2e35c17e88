//! Keeps the committed records that a truncation is about to remove, in a directory that ends with `-stray`.
//!
//! The directory has only segments and the topic's id. Without a `partition.metadata` it is never
//! taken for a whole log.

use std::io;
use std::path::{Path, PathBuf};

use klamm_types::Offset;

use super::deletion::{name_out_of_the_way, remove_dir_all};
use super::strays::{STRAY, TAIL_OWNER_FILE};
use crate::disk::checkpoint::render_topic_id;
use crate::disk::fs::{OpenMode, read_exact_at, replace_file, write_all_at};
use crate::disk::names::{FileKind, segment_file_name};
use crate::error::{Describe as _, LogError};
use crate::log::Log;
use crate::segment::{Segment, floor_segment};

const COPY_BYTES: u64 = 1 << 20;

impl Log {
    /// Durably keeps the local records from `offset` on, and returns their directory. The log must not be
    /// written meanwhile. Only the segment with `offset` is copied, since a truncation changes it in place.
    /// The later ones get hard links.
    pub fn save_tail(&self, offset: Offset) -> Result<PathBuf, LogError> {
        self.check_present()?;
        let log_dir = self.dir.log_dir();
        let path = log_dir.path().join(name_out_of_the_way(self.partition(), STRAY));
        self.dir.fs().create_dir_all(&path).describe("create", &path)?;
        self.save_segments(offset, &path).inspect_err(|_| drop(remove_dir_all(self.dir.fs(), &path)))?;
        log_dir.sync()?;
        log_dir.new_strays.lock().push(path.clone());
        Ok(path)
    }

    fn save_segments(&self, offset: Offset, dir: &Path) -> Result<(), LogError> {
        let fs = self.dir.fs();
        let segments = self.segments();
        for segment in
            segments[floor_segment(&segments, offset)..].iter().filter(|segment| segment.size() > 0)
        {
            let to = dir.join(segment_file_name(segment.base_offset().max(offset), FileKind::Log));
            if segment.base_offset() > offset && fs.link(&segment.log().path(), &to).is_ok() {
                segment.sync(false)?;
            } else {
                let position = segment.position_of(offset.max(segment.base_offset()), segment.size())?;
                self.copy_segment(segment, position, &to).describe("write", &to)?;
            }
        }
        if let Some(id) = self.topic_id() {
            let file = dir.join(TAIL_OWNER_FILE);
            let text = render_topic_id(id, self.partition().partition, false);
            replace_file(fs, &file, text.as_bytes()).describe("write", &file)?;
        }
        Ok(fs.sync_dir(dir).describe("sync", dir)?)
    }

    fn copy_segment(&self, segment: &Segment, start: u64, to: &Path) -> io::Result<()> {
        let source = self.dir.fs().open(&segment.log().path(), OpenMode::Read)?;
        let target = self.dir.fs().open(to, OpenMode::Truncate)?;
        let mut buffer = Vec::new();
        let mut position = start;
        while position < segment.size() {
            buffer.resize((segment.size() - position).min(COPY_BYTES) as usize, 0);
            read_exact_at(source.as_ref(), &mut buffer, position)?;
            write_all_at(target.as_ref(), &buffer, position - start)?;
            position += buffer.len() as u64;
        }
        target.sync_data()
    }
}
