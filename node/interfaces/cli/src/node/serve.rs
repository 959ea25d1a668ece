//! `holdfast serve`: one node, in the foreground.

use clap::Args;
use holdfast_node::ServeError;

use crate::cli::Global;
use crate::client;
use crate::failure::{Exit, Failure};

const EXAMPLE: &str = r#"Examples:
  holdfast serve
  holdfast serve --config n1.toml"#;

#[derive(Args, Debug)]
#[command(after_help = EXAMPLE)]
pub(crate) struct Serve {
    /// Stop when the parent process exits, so that a sandbox leaves nothing behind
    #[arg(long, hide = true)]
    die_with_parent: bool,
}

pub(crate) async fn run(global: &Global, args: Serve) -> Result<Exit, Failure> {
    let file = global.config_file();
    if args.die_with_parent {
        rustix::process::set_parent_process_death_signal(Some(rustix::process::Signal::TERM))
            .map_err(|error| Failure::new("the node was not started", error))?;
    }
    match holdfast_node::serve(file).await {
        Ok(()) => Ok(Exit::Done),
        Err(error @ ServeError::Removed(_)) => Err(Failure::new("the node stopped", error)
            .exit(Exit::Removed)
            .fix("stop its sockets too, or they start the node again: systemctl stop 'holdfast*.socket' holdfast.service")),
        Err(error) => {
            let fix = client::fix_for_unreadable(file).map(str::to_owned).or(error.fix());
            let failure = Failure::new("the node stopped", error);
            Err(match fix {
                Some(fix) => failure.fix(fix),
                None => failure,
            })
        }
    }
}
