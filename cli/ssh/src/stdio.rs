//! The standard streams as one connection.

use std::{
    fs::File,
    io,
    os::{
        fd::{AsFd, OwnedFd},
        unix::fs::FileTypeExt,
    },
};

use tokio::{
    io::{AsyncRead, AsyncWrite, BufReader, Join},
    net::{UnixStream, unix::pipe},
};

const READ_BUFFER_BYTES: usize = 256 << 10;

pub(crate) type StandardStreams =
    Join<BufReader<Box<dyn AsyncRead + Send + Unpin>>, Box<dyn AsyncWrite + Send + Unpin>>;

/// Opens the streams, which must be pipes or sockets. Tokio's own would pass every packet to another thread.
pub(crate) fn open() -> io::Result<StandardStreams> {
    let (input, output) = (io::stdin().as_fd().try_clone_to_owned()?, io::stdout().as_fd().try_clone_to_owned()?);
    let reader: Box<dyn AsyncRead + Send + Unpin> =
        if is_socket(&input)? { Box::new(socket(input)?) } else { Box::new(pipe::Receiver::from_owned_fd(input)?) };
    let writer: Box<dyn AsyncWrite + Send + Unpin> =
        if is_socket(&output)? { Box::new(socket(output)?) } else { Box::new(pipe::Sender::from_owned_fd(output)?) };
    Ok(tokio::io::join(BufReader::with_capacity(READ_BUFFER_BYTES, reader), writer))
}

fn is_socket(fd: &OwnedFd) -> io::Result<bool> {
    Ok(File::from(fd.try_clone()?).metadata()?.file_type().is_socket())
}

fn socket(fd: OwnedFd) -> io::Result<UnixStream> {
    let socket = std::os::unix::net::UnixStream::from(fd);
    socket.set_nonblocking(true)?;
    UnixStream::from_std(socket)
}
