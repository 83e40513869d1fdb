//! Generic netlink: families whose numbers the kernel assigns at run time.

use std::io;

use super::attributes::{AttributeWriter, attributes};
use super::socket::{NetlinkBatch, NetlinkError, NetlinkFamily, NetlinkSocket};

/// From linux/genetlink.h.
const GENL_ID_CTRL: u16 = 0x10;
const CTRL_CMD_GETFAMILY: u8 = 3;
const CTRL_ATTR_FAMILY_ID: u16 = 1;
const CTRL_ATTR_FAMILY_NAME: u16 = 2;
/// The length of the header: command, version, and two reserved bytes.
const GENL_HEADER_LEN: usize = 4;

/// A socket for one family in one network namespace.
#[derive(Debug)]
pub(crate) struct GenericNetlinkSocket {
    socket: NetlinkSocket,
    family: u16,
}

impl GenericNetlinkSocket {
    /// Opens a socket in the calling thread's network namespace, and asks the kernel for the family's number.
    pub(crate) fn open(family: &str) -> io::Result<Self> {
        let mut socket = NetlinkSocket::open(NetlinkFamily::Generic)?;
        let mut number = None;
        socket.dump(
            GENL_ID_CTRL,
            0,
            |out| request(out, CTRL_CMD_GETFAMILY, |a| _ = a.text(CTRL_ATTR_FAMILY_NAME, family)),
            |_, answer| {
                let found = attributes(answer.get(GENL_HEADER_LEN..).unwrap_or_default())
                    .find(|(kind, _)| *kind == CTRL_ATTR_FAMILY_ID);
                number = number.or(found.and_then(|(_, id)| id.first_chunk().map(|id| u16::from_ne_bytes(*id))));
            },
        )?;
        let family =
            number.ok_or_else(|| io::Error::other(format!("the kernel returned no id for netlink family {family}")))?;
        Ok(Self { socket, family })
    }

    /// Sends a change.
    pub(crate) fn change(
        &mut self,
        command: u8,
        body: impl FnOnce(&mut AttributeWriter<'_>),
    ) -> Result<(), NetlinkError> {
        let mut batch = NetlinkBatch::default();
        batch.push(self.family, 0, |out| request(out, command, body));
        self.socket.send(batch).map_err(|(_, refusal)| refusal)
    }

    /// Passes the attributes of every response to `each`.
    pub(crate) fn dump(
        &mut self,
        command: u8,
        body: impl FnOnce(&mut AttributeWriter<'_>),
        mut each: impl FnMut(&[u8]),
    ) -> Result<(), NetlinkError> {
        self.socket.dump(
            self.family,
            libc::NLM_F_DUMP,
            |out| request(out, command, body),
            |_, answer| each(answer.get(GENL_HEADER_LEN..).unwrap_or_default()),
        )
    }
}

fn request(out: &mut Vec<u8>, command: u8, body: impl FnOnce(&mut AttributeWriter<'_>)) {
    const GENL_VERSION: u8 = 1;
    out.extend_from_slice(&[command, GENL_VERSION, 0, 0]);
    body(&mut AttributeWriter(out));
}
