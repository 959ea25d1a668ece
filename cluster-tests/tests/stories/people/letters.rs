//! Messages with HTML and a file, for the stories of the inbox.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;

pub(super) const PDF: &[u8] = b"%PDF-1.4\n% \xe2\xe3\xcf\xd3 the offer\n%%EOF\n";

pub(super) fn with_file(header: &str, html: &str, file: &str, content: &[u8]) -> String {
    format!(
        "{header}\nMIME-Version: 1.0\nContent-Type: multipart/mixed; boundary=b\n\n\
         --b\nContent-Type: text/html; charset=iso-8859-1\nContent-Transfer-Encoding: base64\n\n{}\n\
         --b\n{file}\nContent-Transfer-Encoding: base64\n\n{}\n--b--",
        STANDARD.encode(html.chars().map(|c| c as u8).collect::<Vec<_>>()),
        STANDARD.encode(content)
    )
}

pub(super) fn offer() -> String {
    with_file(
        "From: Riverside Shipyard <orders@shipyard.test>\nTo: Joe Doe <joe@example.test>\nCc: kim@example.test\n\
         Subject: =?ISO-8859-1?Q?Our_offer_for_the_F=E4hre?=\nMessage-ID: <offer-1@shipyard.test>",
        "<h2 style=\"color:#146\">Offer 2027-114</h2><p>Dear Mr Doe,</p><p>we can overhaul the F\u{e4}hre in March.</p>\
         <table border=1 cellpadding=6><tr><td>Hull</td><td>48,000</td></tr></table><img src=\"https://shipyard.test/seen.gif\">",
        "Content-Type: application/pdf\nContent-Disposition: attachment; filename=\"Offer 114.pdf\"",
        PDF,
    )
}
