//! BDAT. Only the length ends a chunk, and line ends are repaired as after DATA.

use super::reference::{is_strict, repaired};
use super::server::Server;
use crate::choices::Choices;
use crate::random::Random;

/// The input has the lengths of the chunks, and then the content.
pub fn bdat(data: &[u8]) {
    let mut choices = Choices::new(data);
    let longest = 1 + choices.below(96) as usize;
    let read = 1 + choices.below(64) as usize;
    let content = choices.rest();

    let mut stream = b"EHLO c.example\r\nMAIL FROM:<>\r\nRCPT TO:<a@b.example>\r\n".to_vec();
    let mut random = Random::from_bytes(data);
    for chunk in random.cut(content, longest) {
        stream.extend(format!("BDAT {}\r\n", chunk.len()).into_bytes());
        stream.extend(chunk);
    }
    stream.extend(b"BDAT 0 LAST\r\nNOOP\r\n");

    let mut server = Server::willing();
    server.go_on();
    for piece in random.cut(&stream, read) {
        server.take(piece);
    }
    server.speaks_smtp();
    let said = String::from_utf8_lossy(&server.diary.said);
    let kept = repaired(content);
    assert!(is_strict(&kept));
    assert_eq!(server.diary.messages, [kept]);
    assert!(said.ends_with("250 2.0.0 Ok\r\n"), "{said}");
    assert!(!server.diary.closed);
}
