//! A real authenticator: `oathtool` of the OATH Toolkit.

use super::programs::debian::run;

/// The code for a key in base32, at this many seconds of Unix time.
pub fn code(key: &str, seconds: u64) -> String {
    let time = format!("@{seconds}");
    let shown = run("oathtool", &["--totp", "--base32", "--now", &time, key]);
    let shown = shown.expect("oathtool: `ops/set-up tests` installs it");
    shown.trim().to_owned()
}
