//! When the kubelet registers a plugin, it sends the socket's path as `:authority`. That is not a
//! host name, so hyper would reset the stream. This module overwrites the value before hyper reads
//! it. The frames are those of RFC 9113, and their fields those of RFC 7541.

use std::io;

use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};

const PREFACE_BYTES: usize = 24;
const FRAME_HEADER_BYTES: usize = 9;
/// The frame size that the server announces.
pub(crate) const FRAME_BYTES_MAX: u16 = 16_384;
const HEADERS_FRAME: u8 = 1;
/// The flags that put other data before a frame's fields. The kubelet sets neither.
const PADDED_OR_PRIORITY: u8 = 0x28;
/// The index of `:authority` in the static table.
const AUTHORITY_INDEX: usize = 1;

/// Copies a client's frames to the server until either side closes, which is always an error.
pub(crate) async fn copy_frames(
    mut client: impl AsyncRead + Unpin,
    mut server: impl AsyncWrite + Unpin,
) -> io::Result<()> {
    let mut preface = [0; PREFACE_BYTES];
    client.read_exact(&mut preface).await?;
    server.write_all(&preface).await?;
    loop {
        let mut header = [0; FRAME_HEADER_BYTES];
        client.read_exact(&mut header).await?;
        let length = u16::from_be_bytes([header[1], header[2]]);
        if header[0] != 0 || length > FRAME_BYTES_MAX {
            return Err(io::ErrorKind::InvalidData.into());
        }
        let mut payload = vec![0; length.into()];
        client.read_exact(&mut payload).await?;
        if header[3] == HEADERS_FRAME && header[4] & PADDED_OR_PRIORITY == 0 {
            overwrite_authority(&mut payload);
        }
        server.write_all(&header).await?;
        server.write_all(&payload).await?;
    }
}

/// Replaces a literal `:authority` with as many letters as it has bytes. Its entry in the dynamic
/// table may shrink, which is harmless: the server then keeps old entries longer than the client.
fn overwrite_authority(fields: &mut [u8]) -> Option<()> {
    let mut at = 0;
    loop {
        let (index_bits, is_literal) = match fields.get(at)? {
            0x80.. => (7, false),
            0x40..0x80 => (6, true),
            0x20..0x40 => (5, false),
            0..0x20 => (4, true),
        };
        let index = read_integer(fields, &mut at, index_bits)?;
        if !is_literal {
            continue;
        }
        if index == 0 {
            let name_bytes = read_integer(fields, &mut at, 7)?;
            at += name_bytes;
        }
        let length_at = at;
        let value_bytes = read_integer(fields, &mut at, 7)?;
        if index == AUTHORITY_INDEX {
            fields.get_mut(at..at + value_bytes)?.fill(b'x');
            // The new value is not Huffman-coded.
            fields[length_at] &= 0x7f;
            return Some(());
        }
        at += value_bytes;
    }
}

/// Reads an integer that starts in the low `bits` of a byte, and moves `at` past it.
fn read_integer(fields: &[u8], at: &mut usize, bits: u32) -> Option<usize> {
    let mask = (1 << bits) - 1;
    let mut value = usize::from(*fields.get(*at)?) & mask;
    *at += 1;
    if value < mask {
        return Some(value);
    }
    // Three more bytes are enough for any length within a frame.
    for shift in [0, 7, 14] {
        let byte = *fields.get(*at)?;
        *at += 1;
        value += usize::from(byte & 0x7f) << shift;
        if byte < 0x80 {
            return Some(value);
        }
    }
    None
}
