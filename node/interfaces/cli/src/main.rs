//! `holdfast`: the server and its clients in one binary.
//!
//! `serve` runs a node, which starts its decoder processes as `holdfast worker`. `dev` and `demo` run several nodes as
//! processes. Most other commands make a gRPC call to a running node (`client.rs`), and print the reply as JSON or text
//! (`output/`), or an error with its exit code (`failure.rs`). `node/interfaces/admin/` answers the calls.
//!
//! | folder | commands |
//! |---|---|
//! | `cli/` | the list of all commands, the global options, the groups of the help, man pages |
//! | `status/`, `events/`, `doctor/` | `status` and `top`; `events` and `notify`; `doctor` |
//! | `domain/` | `domain …`; the keys of a file for `domain apply` are in `domain/file/entry.rs` |
//! | `messages/` | `mail …` |
//! | `senders.rs` | `sender …` |
//! | `customers/` | `account`, `plan`, `usage`, `brand` |
//! | `cluster/`, `node/`, `drill/` | `cluster` and `snapshot`; `node`, `serve` and `config`; `drill` |
//! | `setup/` | `setup`: a new machine's file, its service, and its way into a cluster |
//! | `access/` | `access`, `audit` |
//! | `dev/`, `demo/` | the sandbox and its tour; `demo` |

#![recursion_limit = "256"]

mod access;
mod cli;
mod client;
mod cluster;
mod customers;
mod demo;
mod dev;
mod doctor;
mod domain;
mod drill;
mod events;
mod failure;
mod messages;
mod node;
mod output;
mod senders;
mod setup;
mod status;

use std::process::ExitCode;

use access::audit;
use cli::{Cli, Command, Global, generate, help, if_missing};
use cluster::snapshot;
use customers::{account, brand, plan, usage};
use events::notify;
use failure::{Exit, Failure};
use node::{config, serve};
use output::Output;
use status::top;

/// RocksDB uses this allocator too. It allocates and frees on many threads, and the C library's allocator would keep
/// about twice the memory that a node uses.
#[cfg(feature = "jemalloc")]
#[global_allocator]
static ALLOCATOR: tikv_jemallocator::Jemalloc = tikv_jemallocator::Jemalloc;

fn main() -> ExitCode {
    // A decoder process branches off before any thread is started.
    if std::env::args_os().skip(1).eq([holdfast_decoder::ARGUMENT]) {
        return holdfast_decoder::serve();
    }
    exit_on_broken_pipe();
    let cli = help::parse();
    let runtime = match tokio::runtime::Runtime::new() {
        Ok(runtime) => runtime,
        Err(error) => {
            return Failure::new("the program could not start its threads", error).report();
        }
    };
    match runtime.block_on(run(cli)) {
        Ok(exit) => exit.into(),
        Err(failure) => failure.report(),
    }
}

/// Exits quietly, instead of panicking, when printing fails because a reader such as `head` has closed the pipe.
fn exit_on_broken_pipe() {
    let usual = std::panic::take_hook();
    std::panic::set_hook(Box::new(move |panic| {
        let text = panic.payload_as_str().unwrap_or_default();
        if text.starts_with("failed printing to std") {
            std::process::exit(Exit::Failed as i32);
        }
        usual(panic);
    }));
}

async fn run(cli: Cli) -> Result<Exit, Failure> {
    let output = Output::new(cli.global.format());
    if cli.global.if_missing {
        if_missing::run(&cli.global, cli.command, output).await
    } else {
        dispatch(&cli.global, cli.command, output).await
    }
}

async fn dispatch(global: &Global, command: Command, output: Output) -> Result<Exit, Failure> {
    match command {
        Command::Setup(asked) => setup::run(global, asked, output).await,
        Command::Serve(args) => serve::run(global, args).await,
        Command::Doctor(asked) => doctor::run(global, asked, output).await,
        Command::Config(command) => config::run(global, command, output),
        Command::Status(asked) => status::run(global, asked, output).await,
        Command::Events(asked) => events::run(global, asked, output).await,
        Command::Top => top::run(&mut client::connect(global).await?).await,
        Command::Cluster(command) => cluster::run(global, command, output).await,
        Command::Node(command) => node::run(global, command, output).await,
        Command::Domain(command) => domain::run(global, command, output).await,
        Command::Mail(command) => messages::run(global, command, output).await,
        Command::Sender(command) => senders::run(global, command, output).await,
        Command::Notify(asked) => notify::run(global, asked, output).await,
        Command::Account(command) => account::run(global, command, output).await,
        Command::Brand(asked) => brand::run(global, asked, output).await,
        Command::Plan(command) => plan::run(global, command, output).await,
        Command::Usage(asked) => usage::run(global, asked, output).await,
        Command::Snapshot(command) => snapshot::run(global, command, output).await,
        Command::Drill(command) => drill::run(global, command, output).await,
        Command::Access(command) => access::run(global, command, output).await,
        Command::Audit(which) => audit::run(global, which, output).await,
        Command::Dev(args) => dev::run(args, output).await,
        Command::Generate { dir } => generate::run(&dir, output),
        Command::Demo(args) => demo::run(args, output).await,
    }
}
