//! Conversion for servers without 8BITMIME. The result does not depend on how the message is split into pieces, and
//! has no line end that a server could mistake for another one.

use holdfast_smtp::seven_bit::SevenBit;

use super::reference::is_strict;
use crate::random::Random;

pub(crate) const WORDS: &[&[u8]] = &[
    b"\r\n",
    b"\r\n\r\n",
    b"\r",
    b"\n",
    b"\r\n--b\r\n",
    b"\r\n--b--\r\n",
    b"--",
    b"Content-Type: multipart/mixed; boundary=b\r\n",
    b"Content-Type: multipart/digest; boundary=\"b b\"\r\n",
    b"Content-Type: message/rfc822\r\n\r\n",
    b"Content-Type: application/x\r\n",
    b"Content-Type: text/plain\r\n",
    b"Content-Transfer-Encoding: 8bit\r\n",
    b"Content-Transfer-Encoding: base64\r\n",
    b"MIME-Version: 1.0\r\n",
    b"boundary=",
    b"\"",
    b"\\",
    b";",
    b":",
    b" ",
    b"=",
    b"\xc3\xbc",
];

pub fn seven_bit(message: &[u8]) {
    let sent = converted([message]);
    let pieces = Random::from_bytes(message).cut(message, 40);
    assert_eq!(converted(pieces), sent, "cut otherwise");
    if is_strict(message) {
        assert!(is_strict(&sent), "{}", sent.escape_ascii());
    }
    if message.is_ascii() {
        assert!(sent.is_ascii(), "{}", sent.escape_ascii());
    }
}

fn converted<'a>(pieces: impl IntoIterator<Item = &'a [u8]>) -> Vec<u8> {
    let mut converter = SevenBit::default();
    let mut out = Vec::new();
    for piece in pieces {
        converter.push(piece, &mut out);
    }
    converter.end(&mut out);
    out
}
