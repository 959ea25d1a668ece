//! Other people's programs that read the OpenAPI document: schemathesis, and a generator of Python clients.

use std::fs;
use std::net::SocketAddr;
use std::process::Command;

use serde_json::Value;
use tempfile::TempDir;

use super::Web;
use super::programs::debian::{cache, folder};

pub struct ApiTools {
    folder: TempDir,
    url: String,
}

impl ApiTools {
    /// With the document that this node serves.
    pub fn at(portal: SocketAddr) -> Self {
        let folder = folder("api");
        let document = Web::new(portal).get("/api/v1/openapi.json").json();
        fs::write(folder.path().join("openapi.json"), document.to_string()).expect("a file");
        let url = format!("https://{portal}/api/v1");
        Self { folder, url }
    }

    /// Generates the Python package `holdfast_client`.
    ///
    /// # Panics
    /// The generator has a warning.
    pub fn generate_client(&self) {
        let options = "generate --path openapi.json --meta none --output-path holdfast_client --fail-on-warning";
        self.run("openapi-python-client", &Vec::from_iter(options.split(' ')));
    }

    /// Runs a script that has the generated client, and returns what it prints. Its first argument is the API's URL.
    pub fn python(&self, script: &str, arguments: &[&str]) -> Value {
        let said = self.run("python", &[&["-c", script, &self.url], arguments].concat());
        serde_json::from_str(&said).unwrap_or_else(|_| panic!("no JSON: {said}"))
    }

    /// Sends generated requests to the routes that these options select. `settings` is a `schemathesis.toml`.
    ///
    /// # Panics
    /// An answer does not fit the document.
    pub fn schemathesis(&self, routes: &str, token: &str, settings: &str) -> String {
        fs::write(self.folder.path().join("schemathesis.toml"), settings).expect("a file");
        let login = format!("Authorization: Bearer {token}");
        let options =
            "run openapi.json --tls-verify false --seed 31 --no-color --generation-database none";
        let own = ["--url", &self.url, "--header", &login];
        self.run(
            "schemathesis",
            &Vec::from_iter(options.split(' ').chain(routes.split(' ')).chain(own)),
        )
    }

    fn run(&self, program: &str, arguments: &[&str]) -> String {
        let tools = cache().join("api-tools/bin");
        let ran = Command::new(tools.join(program))
            .args(arguments)
            .current_dir(self.folder.path())
            .env_clear()
            .env("PATH", &tools)
            .env("HOME", self.folder.path())
            .output()
            .unwrap_or_else(|error| panic!("{program}: {error}; `ops/set-up stories` fetches it"));
        let [said, errors] = [&ran.stdout, &ran.stderr].map(|it| String::from_utf8_lossy(it));
        assert!(ran.status.success(), "{program}: {said}{errors}");
        said.into_owned()
    }
}
