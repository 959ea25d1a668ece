//! The contents of a load: messages of one size, or the sizes of real mail.

use std::sync::LazyLock;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;

use crate::session;

/// Of 100 messages, so many have so many bytes.
const MIX: [(usize, usize); 4] = [
    (55, 10 << 10),
    (35, 75 << 10),
    (9, 600 << 10),
    (1, 5_000_000),
];

/// The bytes in one line of base64.
const LINE_BYTES: usize = 57;

/// Messages without a Message-ID field, each with its final dot.
pub(crate) struct Contents(Vec<Vec<u8>>);

pub(crate) static REAL_MIX: LazyLock<Contents> = LazyLock::new(|| {
    let sizes = MIX
        .iter()
        .flat_map(|(count, bytes)| std::iter::repeat_n(*bytes, *count));
    Contents(sizes.map(with_attachment).collect())
});

impl Contents {
    pub(crate) fn of_size(bytes: usize) -> Self {
        Self(vec![
            (session::message("Subject: load\r\n", bytes) + ".\r\n").into_bytes(),
        ])
    }

    /// The step has no factor in common with 100, so any 100 messages in a row have the mix, in mixed order.
    pub(crate) fn get(&self, number: usize) -> &[u8] {
        &self.0[number * 37 % self.0.len()]
    }

    /// Of the first messages together.
    pub(crate) fn bytes(&self, messages: usize) -> usize {
        (0..messages).map(|number| self.get(number).len()).sum()
    }
}

/// The attachment is noise, as a compressed file is.
fn with_attachment(bytes: usize) -> Vec<u8> {
    let mut text = String::from(
        "From: sender@elsewhere.example\r\nSubject: load\r\nMIME-Version: 1.0\r\n\
         Content-Type: multipart/mixed; boundary=\"=_part\"\r\n\r\n\
         --=_part\r\nContent-Type: text/plain\r\n\r\nPlease see the attachment.\r\n\
         --=_part\r\nContent-Type: application/pdf; name=report.pdf\r\nContent-Transfer-Encoding: base64\r\n\r\n",
    );
    let mut noise = blake3::Hasher::new().finalize_xof();
    while text.len() < bytes {
        let mut line = [0; LINE_BYTES];
        noise.fill(&mut line);
        STANDARD.encode_string(line, &mut text);
        text.push_str("\r\n");
    }
    (text + "--=_part--\r\n.\r\n").into_bytes()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn any_hundred_messages_in_a_row_have_the_mix() {
        for (count, bytes) in MIX {
            let has_size = |number: &usize| REAL_MIX.get(*number).len().abs_diff(bytes) < 100;
            assert_eq!((17..117).filter(has_size).count(), count);
        }
    }
}
