//! Reads the client's address from a PROXY protocol header, version 1 or 2 (HAProxy's `proxy-protocol.txt`).

use std::io;
use std::net::SocketAddr;

use ppp::{HeaderResult, v1, v2};
use tokio::io::{AsyncRead, AsyncReadExt as _};

/// The longest header of version 1, and the part of version 2 that ends with the length of the rest.
const LINE_BYTES_MAX: usize = 107;
const FIXED_BYTES: usize = 16;

/// Reads the header, and no byte after it. `None`: the balancer has connected for itself, as for a health check.
pub(crate) async fn read(stream: &mut (impl AsyncRead + Unpin)) -> io::Result<Option<SocketAddr>> {
    let mut bytes = vec![stream.read_u8().await?];
    if bytes[0] == b'\r' {
        bytes.resize(FIXED_BYTES, 0);
        stream.read_exact(&mut bytes[1..]).await?;
        let rest = u16::from_be_bytes([bytes[FIXED_BYTES - 2], bytes[FIXED_BYTES - 1]]);
        bytes.resize(FIXED_BYTES + usize::from(rest), 0);
        stream.read_exact(&mut bytes[FIXED_BYTES..]).await?;
    } else {
        while !bytes.ends_with(b"\n") && bytes.len() < LINE_BYTES_MAX {
            bytes.push(stream.read_u8().await?);
        }
    }
    let client: SocketAddr = match HeaderResult::parse(&bytes) {
        HeaderResult::V1(header) => match header.map_err(io::Error::other)?.addresses {
            v1::Addresses::Tcp4(it) => (it.source_address, it.source_port).into(),
            v1::Addresses::Tcp6(it) => (it.source_address, it.source_port).into(),
            v1::Addresses::Unknown => return Ok(None),
        },
        HeaderResult::V2(header) => {
            let header = header.map_err(io::Error::other)?;
            match header.addresses {
                _ if header.command == v2::Command::Local => return Ok(None),
                v2::Addresses::IPv4(it) => (it.source_address, it.source_port).into(),
                v2::Addresses::IPv6(it) => (it.source_address, it.source_port).into(),
                v2::Addresses::Unspecified | v2::Addresses::Unix(_) => return Ok(None),
            }
        }
    };
    Ok(Some((client.ip().to_canonical(), client.port()).into()))
}

#[cfg(test)]
mod tests {
    use super::*;

    const SIGNATURE: &[u8] = b"\r\n\r\n\0\r\nQUIT\n";

    #[tokio::test]
    async fn the_client_is_read_and_what_it_sends_stays() {
        let v2 = |rest: &[u8]| [SIGNATURE, rest].concat();
        // The last four bytes are an extension.
        let of_client = [
            0x21, 0x11, 0, 16, 192, 0, 2, 7, 10, 0, 0, 1, 0, 9, 0, 25, 4, 0, 1, 0,
        ];
        for (header, client) in [
            (
                b"PROXY TCP4 192.0.2.7 10.0.0.1 9 25\r\n".to_vec(),
                Some("192.0.2.7:9"),
            ),
            (
                b"PROXY TCP6 2001:db8::7 fd00::1 9 25\r\n".to_vec(),
                Some("[2001:db8::7]:9"),
            ),
            (
                b"PROXY TCP6 ::ffff:192.0.2.7 fd00::1 9 25\r\n".to_vec(),
                Some("192.0.2.7:9"),
            ),
            (b"PROXY UNKNOWN\r\n".to_vec(), None),
            (v2(&of_client), Some("192.0.2.7:9")),
            (v2(&[0x20, 0, 0, 0]), None),
        ] {
            let sent = [&header[..], b"EHLO"].concat();
            let mut stream = &sent[..];
            let found = read(&mut stream).await.unwrap();
            assert_eq!(found, client.map(|it| it.parse().unwrap()));
            assert_eq!(stream, b"EHLO");
        }
        for other in [
            &b"EHLO a.example\r\n"[..],
            b"PROXY TCP4 192.0.2.7\r\n",
            &[b'P'; 200],
            SIGNATURE,
        ] {
            assert!(read(&mut &*other).await.is_err());
        }
    }
}
