//! Certificates that OpenSSL makes.

use std::fs;
use std::path::Path;

use super::programs::debian::must;

/// The paths of its files, as PEM.
pub struct Certificate {
    pub file: String,
    pub key: String,
    /// The key, the certificate, and that of its authority.
    pub all: String,
}

impl Certificate {
    /// A certificate for `host`. Without an authority it signs itself, and can be an authority.
    pub fn make(folder: &Path, host: &str, authority: Option<&Self>) -> Self {
        let [file, key, all] =
            ["pem", "key", "all"].map(|end| format!("{}/{host}.{end}", folder.display()));
        let (subject, name) = (format!("/CN={host}"), format!("subjectAltName=DNS:{host}"));
        let mut arguments = vec!["req", "-x509", "-nodes", "-days", "2", "-newkey", "ec"];
        arguments.extend([
            "-pkeyopt",
            "ec_paramgen_curve:P-256",
            "-subj",
            &subject,
            "-addext",
            &name,
        ]);
        arguments.extend(["-out", &file, "-keyout", &key]);
        if let Some(it) = authority {
            arguments.extend([
                "-CA",
                &it.file,
                "-CAkey",
                &it.key,
                "-addext",
                "basicConstraints=CA:FALSE",
            ]);
        }
        must("openssl", &arguments);
        let parts = [&key, &file]
            .into_iter()
            .chain(authority.map(|it| &it.file));
        let text: String = parts
            .map(|it| fs::read_to_string(it).expect("PEM"))
            .collect();
        fs::write(&all, text).expect("PEM");
        Self { file, key, all }
    }

    /// The same key in a certificate of X.509 version 1 that signs itself, as old scripts make them.
    #[must_use]
    pub fn in_version_1(&self) -> Self {
        let [file, all] = [&self.file, &self.all].map(|it| format!("{it}.1"));
        let script = r#"openssl req -new -key "$0" -subj /CN=old | openssl x509 -req -signkey "$0" -out "$1" &&
            cat "$0" "$1" > "$2" && openssl x509 -in "$1" -text | grep 'Version: 1'"#;
        must("sh", &["-c", script, &self.key, &file, &all]);
        let key = self.key.clone();
        Self { file, key, all }
    }

    /// The last fields of a TLSA record: the SHA-256 of the public key.
    pub fn tlsa(&self) -> String {
        format!("1 1 {}", self.pin())
    }

    /// The SHA-256 of the public key.
    pub fn pin(&self) -> String {
        let script = r#"openssl pkey -in "$0" -pubout -outform DER | openssl dgst -sha256 -r"#;
        must("sh", &["-c", script, &self.key])[..64].to_owned()
    }
}
