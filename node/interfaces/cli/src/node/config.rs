//! `holdfast config check`: validates a node's configuration file without starting the node.

use std::path::{Path, PathBuf};

use clap::Subcommand;
use holdfast_net::tls;

use crate::cli::Global;
use crate::failure::{Exit, Failure};
use crate::output::Output;

const CHECK: &str = r#"Examples:
  holdfast config check
  holdfast config check new.toml"#;

#[derive(Debug, Subcommand)]
pub(crate) enum Config {
    /// Check a configuration file (exit 3 if it has a fault)
    #[command(after_help = CHECK)]
    Check {
        /// The file [default: that of this machine's node]
        file: Option<PathBuf>,
    },
}

pub(crate) fn run(global: &Global, command: Config, output: Output) -> Result<Exit, Failure> {
    let Config::Check { file } = command;
    let file = file.unwrap_or_else(|| global.config_file().to_owned());
    let checked = holdfast_config::Config::read(&file);
    if output.is_json() {
        output.json(
            "config-check/v1",
            &serde_json::json!({
                "file": file,
                "good": checked.is_ok(),
                "line": checked.as_ref().err().and_then(|error| error.line),
                "error": checked.as_ref().err().map(|error| match &error.fix {
                    Some(fix) => format!("{}; {fix}", error.what),
                    None => error.what.clone(),
                }),
                "warnings": checked.as_ref().map_or(Vec::new(), warnings),
            }),
        )?;
        return Ok(Exit::of_check(checked.is_ok()));
    }
    match checked {
        Ok(config) => {
            output.line(summary(&file, &config))?;
            for warning in warnings(&config) {
                output.line(format!("warning: {warning}"))?;
            }
            Ok(Exit::Done)
        }
        Err(error) => Err(Failure::new("the file has a fault", error).exit(Exit::Unhealthy)),
    }
}

/// Lists settings that are valid but suspicious. A missing certificate is no error: it can be installed later.
fn warnings(config: &holdfast_config::Config) -> Vec<String> {
    let mut warnings = config.warnings();
    if let (Some(cert), Some(key)) = (&config.smtp.tls_cert, &config.smtp.tls_key)
        && let Err(error) = tls::Identity::read(cert, key)
    {
        warnings.push(format!(
            "smtp.tls_cert and smtp.tls_key cannot be used here: {error}. A new node does not start without them. \
             A member starts, and shows another certificate"
        ));
    }
    warnings
}

/// The line that is printed for a valid file.
pub(crate) fn summary(file: &Path, config: &holdfast_config::Config) -> String {
    let listen: Vec<String> = config.smtp.listen.iter().map(ToString::to_string).collect();
    format!(
        "{} is valid: node {} in region {}, mail on {}",
        file.display(),
        config.name,
        config.region,
        listen.join(" and ")
    )
}
