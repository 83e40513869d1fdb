//! What the sender of a tree tells its receiver. Each message is JSON after its length.

use std::{
    ffi::CString,
    io::{self, Read, Write},
};

use hoist_toolbox::json;
use serde::{Deserialize, Serialize};

use super::{CopyError, node::Attributes};

pub(super) const BLOCK_BYTES: usize = 128 << 10;
/// Enough for a directory with several million names.
const MAX_MESSAGE_BYTES: u64 = 1 << 30;

/// A pass is the root directory. A directory is [`Self::Entries`], the messages about those that have changed, and
/// [`Self::End`]. A file is [`Self::File`], its changed blocks, and [`Self::End`].
#[derive(Debug, Serialize, Deserialize)]
pub(super) enum Message {
    /// The sorted names in the current directory; all others are removed.
    Entries(Vec<CString>),
    Directory(CString),
    /// Unless it is new, the receiver has the content of the last pass.
    File {
        name: CString,
        is_new: bool,
        size: u64,
    },
    /// The bytes follow the message.
    Block {
        offset: u64,
        length: usize,
    },
    /// Another name of the file with this path below the root.
    HardLink {
        name: CString,
        first: Vec<CString>,
    },
    /// A symbolic link, a device, a pipe or a socket.
    Special {
        name: CString,
        link: Option<CString>,
        device: (u32, u32),
        attributes: Attributes,
    },
    End(Attributes),
}

impl Message {
    pub fn write(&self, stream: &mut dyn Write) -> Result<(), CopyError> {
        let written = serde_json::to_vec(self).map_err(io::Error::from).and_then(|text| {
            stream.write_all(&(text.len() as u64).to_le_bytes())?;
            stream.write_all(&text)
        });
        written.map_err(CopyError::Stream)
    }

    pub fn read(stream: &mut dyn Read) -> Result<Self, CopyError> {
        let mut read = || {
            let (mut length, mut text) = ([0; 8], Vec::new());
            stream.read_exact(&mut length)?;
            stream.take(u64::from_le_bytes(length).min(MAX_MESSAGE_BYTES)).read_to_end(&mut text)?;
            Ok(json::from_slice(&text)?)
        };
        read().map_err(CopyError::Stream)
    }
}
