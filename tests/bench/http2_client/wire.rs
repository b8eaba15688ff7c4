//! Byte stream of a connection, plain or TLS. Never blocks once it is open.

use std::{
    io::{self, ErrorKind, Read as _, Write as _},
    net::{SocketAddr, TcpStream},
    sync::Arc,
};

use anyhow::{Context as _, Result};
use rustls::{ClientConfig, ClientConnection, pki_types::ServerName};

/// Address and TLS configuration of a connection.
#[derive(Clone, Debug)]
pub(crate) struct ConnectOptions {
    pub(crate) address: SocketAddr,
    /// `None` for plaintext.
    pub(crate) tls: Option<Arc<ClientConfig>>,
}

impl ConnectOptions {
    pub(crate) fn plain(address: SocketAddr) -> Self {
        Self { address, tls: None }
    }
}

pub(crate) struct ClientIo {
    socket: TcpStream,
    tls: Option<Box<ClientConnection>>,
}

impl ClientIo {
    pub(crate) fn open(endpoint: &ConnectOptions) -> Result<Self> {
        let address = endpoint.address;
        let socket = TcpStream::connect(address)
            .with_context(|| format!("failed to connect to {address}"))?;
        socket.set_nodelay(true)?;
        socket.set_nonblocking(true)?;

        let start = |config: &Arc<ClientConfig>| {
            let name = ServerName::from(address.ip());
            ClientConnection::new(config.clone(), name).map(Box::new)
        };
        let tls = endpoint.tls.as_ref().map(start).transpose();
        let tls = tls.context("failed to start a TLS connection")?;
        Ok(Self { socket, tls })
    }

    pub(crate) fn use_tls(&self) -> bool {
        self.tls.is_some()
    }

    pub(crate) fn socket(&self) -> &TcpStream {
        &self.socket
    }

    /// Reads the available bytes; returns zero at the end of the stream. With TLS, one call returns at most the
    /// content of one read from the socket, so `into` must have space for that.
    pub(crate) fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        let Some(tls) = &mut self.tls else {
            return self.socket.read(into);
        };
        if tls.read_tls(&mut self.socket)? == 0 {
            return Ok(0);
        }
        tls.process_new_packets().map_err(io::Error::other)?;
        tls.reader().read(into)
    }

    /// Writes as many bytes as possible without blocking.
    pub(crate) fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        match &mut self.tls {
            None => self.socket.write(bytes),
            Some(tls) => match tls.writer().write(bytes)? {
                // Its buffer is full.
                0 => self.flush().and(Err(ErrorKind::WouldBlock.into())),
                taken => Ok(taken),
            },
        }
    }

    /// Sends buffered TLS records. Returns `true` if none are left.
    pub(crate) fn flush(&mut self) -> io::Result<bool> {
        let Some(tls) = &mut self.tls else {
            return Ok(true);
        };

        while tls.wants_write() {
            match tls.write_tls(&mut self.socket) {
                Ok(_) => {}
                Err(error) if error.kind() == ErrorKind::WouldBlock => return Ok(false),
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                Err(error) => return Err(error),
            }
        }

        Ok(true)
    }
}
