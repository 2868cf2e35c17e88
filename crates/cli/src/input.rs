//! What commands read from people: answers, arguments that name partitions and positions, and text files.

pub(crate) mod ask;
pub(crate) mod places;
pub(crate) mod text_file;
