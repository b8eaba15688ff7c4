//! The frames of RFC 6455, as a server without extensions reads and writes them.
//!
//! WebSocket libraries return only whole messages, which they buffer outside the memory pool. This reader returns a payload
//! in the pieces in which it arrives, so the limits of an HTTP body apply to it.

use std::io;

use bytes::Bytes;
use tokio::io::{
    AsyncBufReadExt as _, AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _, BufReader,
    BufWriter,
};

const CONTINUATION: u8 = 0x0;
const TEXT: u8 = 0x1;
const BINARY: u8 = 0x2;
const CLOSE: u8 = 0x8;
const PING: u8 = 0x9;
const PONG: u8 = 0xa;

/// Bit of the first byte that marks the last frame of a message. The three bits after it are for extensions.
const FINAL: u8 = 0x80;
/// Bit of the second byte that announces a mask. The other bits are the length, or announce a longer field for it.
const MASKED: u8 = 0x80;
const SHORT_LENGTH_MAX: u8 = 125;
const LENGTH_16: u8 = 126;
const LENGTH_64: u8 = 127;

/// Size of the buffer for each direction, in bytes. Both fit into the memory that a connection is charged.
const BUFFER_BYTES: usize = 4096;

/// What a client has sent.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Received {
    /// Next piece of a text or binary message.
    Data(Bytes),
    EndOfMessage,
    Ping(Vec<u8>),
    Close,
}

/// Payload that has not been read completely.
#[derive(Clone, Copy, Debug)]
struct Payload {
    remaining_bytes: u64,
    /// Rotated so that it starts at the next byte.
    mask: [u8; 4],
    is_final: bool,
}

impl Payload {
    /// Unmasks the next bytes, and counts them as read.
    fn consume(&mut self, bytes: &mut [u8]) {
        for (byte, mask) in bytes.iter_mut().zip(self.mask.iter().cycle()) {
            *byte ^= mask;
        }
        self.mask.rotate_left(bytes.len() % 4);
        self.remaining_bytes -= bytes.len() as u64;
    }
}

/// Reads the frames of a client.
pub(super) struct FrameReader<R> {
    socket: BufReader<R>,
    /// Current frame of the message in progress; `None` between messages.
    data: Option<Payload>,
}

impl<R: AsyncRead + Unpin> FrameReader<R> {
    pub(super) fn new(socket: R) -> Self {
        Self {
            socket: BufReader::with_capacity(BUFFER_BYTES, socket),
            data: None,
        }
    }

    /// Waits for the next input. Fails if the connection ends or the client violates the protocol.
    pub(super) async fn next(&mut self) -> io::Result<Received> {
        loop {
            match &mut self.data {
                Some(payload) if payload.remaining_bytes > 0 => {
                    return read_piece(&mut self.socket, payload).await;
                }
                Some(payload) if payload.is_final => {
                    self.data = None;
                    return Ok(Received::EndOfMessage);
                }
                _ => {}
            }

            let (opcode, payload) = self.read_header().await?;
            match (opcode, self.data) {
                (TEXT | BINARY, None) | (CONTINUATION, Some(_)) => self.data = Some(payload),
                (PING, _) => return self.read_control(payload).await.map(Received::Ping),
                (PONG, _) => drop(self.read_control(payload).await?),
                (CLOSE, _) => return self.read_control(payload).await.map(|_| Received::Close),
                _ => return Err(violation("unexpected opcode")),
            }
        }
    }

    /// Returns the opcode, including the bits for extensions, and the description of the payload.
    async fn read_header(&mut self) -> io::Result<(u8, Payload)> {
        let [first, second] = self.socket.read_u16().await?.to_be_bytes();
        if second & MASKED == 0 {
            return Err(violation("unmasked frame"));
        }

        let remaining_bytes = match second & !MASKED {
            LENGTH_16 => self.socket.read_u16().await?.into(),
            LENGTH_64 => self.socket.read_u64().await?,
            short => short.into(),
        };
        let payload = Payload {
            remaining_bytes,
            mask: self.socket.read_u32().await?.to_be_bytes(),
            is_final: first & FINAL != 0,
        };
        Ok((first & !FINAL, payload))
    }

    async fn read_control(&mut self, mut payload: Payload) -> io::Result<Vec<u8>> {
        let length = u8::try_from(payload.remaining_bytes)
            .ok()
            .filter(|length| *length <= SHORT_LENGTH_MAX && payload.is_final)
            .ok_or_else(|| violation("long or fragmented control frame"))?;

        let mut bytes = vec![0; length.into()];
        self.socket.read_exact(&mut bytes).await?;
        payload.consume(&mut bytes);
        Ok(bytes)
    }
}

async fn read_piece(
    socket: &mut BufReader<impl AsyncRead + Unpin>,
    payload: &mut Payload,
) -> io::Result<Received> {
    let available = socket.fill_buf().await?;
    if available.is_empty() {
        return Err(io::ErrorKind::UnexpectedEof.into());
    }

    let remaining_bytes = usize::try_from(payload.remaining_bytes).unwrap_or(usize::MAX);
    let mut piece = available[..available.len().min(remaining_bytes)].to_vec();
    socket.consume(piece.len());
    payload.consume(&mut piece);
    Ok(Received::Data(piece.into()))
}

fn violation(what: &'static str) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, what)
}

/// Writes the frames of a server.
pub(super) struct FrameWriter<W> {
    socket: BufWriter<W>,
    is_in_message: bool,
}

impl<W: AsyncWrite + Unpin> FrameWriter<W> {
    pub(super) fn new(socket: W) -> Self {
        Self {
            socket: BufWriter::with_capacity(BUFFER_BYTES, socket),
            is_in_message: false,
        }
    }

    /// Sends the next part of a text message. Empty messages are omitted.
    pub(super) async fn text(&mut self, part: &[u8], is_last: bool) -> io::Result<()> {
        if part.is_empty() && !(self.is_in_message && is_last) {
            return Ok(());
        }

        let is_continued = std::mem::replace(&mut self.is_in_message, !is_last);
        let opcode = if is_continued { CONTINUATION } else { TEXT };
        let flag = if is_last { FINAL } else { 0 };
        self.write(flag | opcode, part).await
    }

    pub(super) async fn pong(&mut self, ping: &[u8]) -> io::Result<()> {
        self.write(FINAL | PONG, ping).await
    }

    pub(super) async fn close(&mut self) -> io::Result<()> {
        const NORMAL_CLOSURE: u16 = 1000;

        let status = NORMAL_CLOSURE.to_be_bytes();
        self.write(FINAL | CLOSE, &status).await?;
        self.socket.shutdown().await
    }

    async fn write(&mut self, first: u8, payload: &[u8]) -> io::Result<()> {
        self.socket.write_u8(first).await?;
        match (u8::try_from(payload.len()), u16::try_from(payload.len())) {
            (Ok(length @ ..=SHORT_LENGTH_MAX), _) => self.socket.write_u8(length).await?,
            (_, Ok(length)) => {
                self.socket.write_u8(LENGTH_16).await?;
                self.socket.write_u16(length).await?;
            }
            _ => {
                self.socket.write_u8(LENGTH_64).await?;
                self.socket.write_u64(payload.len() as u64).await?;
            }
        }

        self.socket.write_all(payload).await?;
        self.socket.flush().await
    }
}

#[cfg(test)]
mod tests {
    use kvorum_test_support::{Rng, seeds};

    use super::*;

    /// Returns a frame as a client sends it.
    async fn masked_frame(first: u8, payload: &[u8], mask: [u8; 4]) -> Vec<u8> {
        let mut writer = FrameWriter::new(Vec::new());
        writer.write(first, payload).await.expect("in memory");

        let mut frame = writer.socket.into_inner();
        frame.truncate(frame.len() - payload.len());
        frame[1] |= MASKED;
        frame.extend(mask);
        frame.extend((0..payload.len()).map(|at| payload[at] ^ mask[at % 4]));
        frame
    }

    #[tokio::test]
    async fn fragmented_messages_arrive_in_small_pieces() {
        for seed in seeds(20) {
            let mut random = Rng::with_seed(seed);
            let (mut wire, mut sent) = (Vec::new(), Vec::new());
            for _ in 0..3 {
                let fragments = random.usize(1..4);
                for fragment in 1..=fragments {
                    let length = [0, 1, 125, 126, 5001, 65_535, 65_536][random.usize(..7)];
                    let payload = Vec::from_iter((0..length).map(|_| random.u8(b'a'..=b'z')));
                    let opcode = if fragment == 1 { TEXT } else { CONTINUATION };
                    let flag = if fragment == fragments { FINAL } else { 0 };
                    let mask = random.u32(..).to_be_bytes();

                    wire.extend(masked_frame(FINAL | PING, b"?", mask).await);
                    wire.extend(masked_frame(FINAL | PONG, b"ignored", mask).await);
                    wire.extend(masked_frame(flag | opcode, &payload, mask).await);
                    sent.push(b'?');
                    sent.extend(payload);
                }
                sent.push(b'\n');
            }
            wire.extend(masked_frame(FINAL | CLOSE, &[], [0; 4]).await);

            let mut reader = FrameReader::new(&wire[..]);
            let mut received = Vec::new();
            loop {
                match reader.next().await.expect("valid") {
                    Received::Data(piece) => {
                        assert!(piece.len() <= BUFFER_BYTES);
                        received.extend(piece);
                    }
                    Received::Ping(ping) => received.extend(ping),
                    Received::EndOfMessage => received.push(b'\n'),
                    Received::Close => break,
                }
            }
            assert!(received == sent, "seed {seed}");
        }
    }

    #[tokio::test]
    async fn rejects_violations() {
        for (name, wire) in [
            ("unmasked", &b"\x81\x00"[..]),
            ("extension", b"\xc1\x80mask"),
            ("unknown opcode", b"\x83\x80mask"),
            ("continuation without a start", b"\x80\x80mask"),
            ("start within a message", b"\x01\x80mask\x81\x80mask"),
            ("fragmented ping", b"\x09\x80mask"),
            ("long ping", b"\x89\xfe\x00\x7emask"),
        ] {
            let error = FrameReader::new(wire).next().await.expect_err(name);
            assert_eq!(error.kind(), io::ErrorKind::InvalidData, "{name}");
        }
    }

    #[tokio::test]
    async fn frames_match_the_examples_of_the_rfc() {
        let mut reader = FrameReader::new(&b"\x81\x85\x37\xfa\x21\x3d\x7f\x9f\x4d\x51\x58"[..]);
        let hello = reader.next().await.expect("valid");
        assert_eq!(hello, Received::Data("Hello".into()));

        let mut writer = FrameWriter::new(Vec::new());
        for (part, is_last) in [("", true), ("Hel", false), ("", false), ("lo", true)] {
            let written = writer.text(part.as_bytes(), is_last).await;
            written.expect("in memory");
        }
        assert_eq!(writer.socket.into_inner(), b"\x01\x03Hel\x80\x02lo");
    }
}
