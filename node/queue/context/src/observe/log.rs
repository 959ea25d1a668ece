//! Sets up the diagnostic log: format and level. `holdfast_system::log` writes it, and never waits for its reader.

use std::backtrace::{Backtrace, BacktraceStatus};
use std::io::{self, Write};
use std::sync::OnceLock;

use holdfast_system::log;
use tracing::{Level, Metadata};
use tracing_subscriber::fmt::MakeWriter;
use tracing_subscriber::prelude::*;
use tracing_subscriber::{EnvFilter, Registry, reload};

use super::addresses;
use super::journal::{self, Journal};
use holdfast_config::{Log, LogFormat, LogLevel};

static FILTER: OnceLock<reload::Handle<EnvFilter, Registry>> = OnceLock::new();

/// Starts logging to standard error. `HOLDFAST_LOG` overrides the level, in the syntax of tracing's `EnvFilter`.
pub fn start_log(settings: &Log) -> io::Result<()> {
    addresses::set(settings.addresses);
    let (filter, handle) = reload::Layer::new(filter(settings.level));
    let out = tracing_subscriber::fmt::layer().with_ansi(false);
    let out = match (settings.format, journal::is_connected_to(&io::stderr())) {
        (LogFormat::Text, false) => out.with_writer(Backlog).boxed(),
        (LogFormat::Json, false) => out.json().with_writer(Backlog).boxed(),
        // The journal adds the time.
        (LogFormat::Text, true) => out.without_time().with_writer(Journal(Backlog)).boxed(),
        (LogFormat::Json, true) => {
            let out = out.json().without_time();
            out.with_writer(Journal(Backlog)).boxed()
        }
    };
    let subscriber = tracing_subscriber::registry().with(filter);
    match subscriber.with(out).try_init() {
        Ok(()) => {
            let _first = FILTER.set(handle);
            log::start()?;
            log_panics();
        }
        Err(error) => eprintln!("the log had been started before: {error}"),
    }
    Ok(())
}

/// Changes all settings of the running log but its format. `HOLDFAST_LOG` still overrides the level.
pub fn reload_log(settings: &Log) {
    addresses::set(settings.addresses);
    if let Some(handle) = FILTER.get()
        && let Err(error) = handle.reload(filter(settings.level))
    {
        tracing::error!("the log level stays as it was: {error}");
    }
}

fn filter(level: LogLevel) -> EnvFilter {
    // openraft logs every vote at `info`, and every missed heartbeat at `warn`.
    let mut default = format!("{},openraft=error", level.as_str());
    if matches!(level, LogLevel::Debug | LogLevel::Trace) {
        // The resolver would log each query, and those to a blocklist can contain the subscriber's key.
        default.push_str(",hickory=info");
    }
    EnvFilter::try_from_env("HOLDFAST_LOG").unwrap_or_else(|_| EnvFilter::new(default))
}

/// The default panic hook blocks while standard error is not read. Only the main thread may do so, because its panic
/// ends the process.
fn log_panics() {
    let default_hook = std::panic::take_hook();
    std::panic::set_hook(Box::new(move |panic| {
        if std::thread::current().name() == Some("main") {
            log::flush();
            return default_hook(panic);
        }
        let backtrace = Backtrace::capture();
        match backtrace.status() {
            BacktraceStatus::Captured => tracing::error!("a thread {panic}\n{backtrace}"),
            _ => tracing::error!("a thread {panic}"),
        }
    }));
}

struct Backlog;

impl MakeWriter<'_> for Backlog {
    type Writer = Event;

    fn make_writer(&self) -> Event {
        Event { is_error: false }
    }

    fn make_writer_for(&self, event: &Metadata<'_>) -> Event {
        let is_error = *event.level() == Level::ERROR;
        Event { is_error }
    }
}

/// Takes one event, which comes in one write.
struct Event {
    is_error: bool,
}

impl Write for Event {
    fn write(&mut self, text: &[u8]) -> io::Result<usize> {
        // Bidirectional control characters from a peer could reorder the line on the operator's screen.
        let is_bidi_control = |it: char| !it.is_ascii() && holdfast_mail::printable::controls(it);
        match str::from_utf8(text) {
            Ok(line) if line.contains(is_bidi_control) => log::add(
                line.replace(is_bidi_control, "\u{fffd}").as_bytes(),
                self.is_error,
            ),
            _ => log::add(text, self.is_error),
        }
        Ok(text.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
