//! `holdfast mail export`: receives messages from a node, and passes them to a [`Destination`].
//!
//! `stdout.rs`, `mbox.rs` and `maildir.rs` are the destinations. `envelope.rs` writes the envelope for the last two.

mod envelope;
mod maildir;
mod mbox;
mod stdout;
#[cfg(test)]
mod tests;

use std::io;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use clap::Args;
use holdfast_admin_proto::mail_export_piece::Part;
use holdfast_admin_proto::{
    MailExportEnvelope, MailExportPiece, MailExportRequest, MailExportState,
};
use holdfast_operations::mail_search::State;
use serde_json::json;
use tokio::signal::unix::{SignalKind, signal};
use tonic::Streaming;

use super::states::{self, FinishedStates, OpenStates};
use super::{Filter, check_ids};
use crate::client::{self, Client};
use crate::failure::{Exit, Failure};
use crate::output::{self, Output, count, progress};
use maildir::Maildir;
use mbox::Mbox;
use stdout::StandardOutput;

const NOTHING: &str = "no mail was exported";

const PROGRESS_EVERY: Duration = Duration::from_secs(2);

#[derive(Args, Debug)]
pub(crate) struct ExportMail {
    /// Ids from `mail list`
    #[arg(value_name = "ID")]
    ids: Vec<String>,
    /// Write the messages to this new file, in the format mboxrd
    #[arg(long, value_name = "FILE", conflicts_with = "maildir")]
    mbox: Option<PathBuf>,
    /// Write the messages to this new Maildir
    #[arg(long, value_name = "DIR")]
    maildir: Option<PathBuf>,
    #[command(flatten)]
    pub(crate) filter: Filter,
    #[command(flatten)]
    open: OpenStates,
    #[command(flatten)]
    ended: FinishedStates,
}

/// Where messages are written. A reader never finds a message there that [`Self::keep`] has not completed.
trait Destination {
    fn begin(&mut self, envelope: &MailExportEnvelope) -> io::Result<()>;

    fn write(&mut self, content: &[u8]) -> io::Result<()>;

    fn keep(&mut self) -> io::Result<()>;

    /// Removes the message that was begun and not kept, if there is one.
    fn discard(&mut self) -> io::Result<()>;

    /// Makes the kept messages durable. `is_complete`: no more messages were to come.
    fn close(&mut self, is_complete: bool) -> io::Result<()>;

    /// Removes a destination that has no message.
    fn remove(&mut self) -> io::Result<()>;

    /// Where the kept messages are now. `None`: on standard output.
    fn path(&self) -> Option<&Path>;
}

/// An export in progress.
struct Receiver {
    destination: Box<dyn Destination>,
    /// The id of the last message that was begun.
    id: String,
    written: u64,
    unreadable: u64,
    state: MailExportState,
}

pub(super) async fn run(
    client: &mut Client,
    asked: ExportMail,
    output: Output,
) -> Result<(), Failure> {
    check_ids("export", &asked.ids)?;
    let mut which = asked.filter.request(client).await?;
    which.states = asked.states();
    asked.ended.narrow(client, &mut which).await?;
    let request = MailExportRequest {
        ids: asked.ids.clone(),
        which: Some(which),
    };
    // From here on, a signal leaves time to clean up.
    let mut interrupt = signal(SignalKind::interrupt())?;
    let mut terminate = signal(SignalKind::terminate())?;
    // The destination comes first, so that a wrong path leaves no entry in the audit.
    let mut receiver = Receiver::new(asked.destination()?);
    let interrupted = || Err(Failure::new(NOTHING, "it was interrupted"));
    let received = tokio::select! {
        biased;
        _ = interrupt.recv() => interrupted(),
        _ = terminate.recv() => interrupted(),
        received = receiver.receive(client, request) => received,
    };
    receiver.finish(received)?;
    if receiver.written == 0 {
        return Err(receiver.why_nothing(&asked.filter));
    }
    receiver.report(output)
}

impl ExportMail {
    /// With an empty list, the node chooses the states.
    fn states(&self) -> Vec<String> {
        let mut finished = self.ended.states();
        if finished.is_empty() && self.ended.since.is_some() {
            finished.extend(State::FINISHED);
        }
        states::words(&[self.open.others.states(self.open.queued), finished].concat())
    }

    fn destination(&self) -> Result<Box<dyn Destination>, Failure> {
        let unusable = |path: &Path, error: io::Error| {
            Failure::new(NOTHING, format!("{}: {error}", path.display()))
                .fix("choose a name that does not exist yet, in a folder that you can write to")
        };
        if self.mbox.as_deref().or(self.maildir.as_deref()) == Some(Path::new("-")) {
            let why = "an mbox or a Maildir cannot go to standard output";
            let failure = Failure::new(NOTHING, why).exit(Exit::Usage);
            return Err(failure.fix("give a new name in place of -"));
        }
        match (&self.mbox, &self.maildir, self.ids.len()) {
            (Some(file), ..) => Ok(Box::new(
                Mbox::create(file).map_err(|error| unusable(file, error))?,
            )),
            (_, Some(dir), _) => Ok(Box::new(
                Maildir::create(dir).map_err(|error| unusable(dir, error))?,
            )),
            (None, None, 1) => Ok(Box::new(StandardOutput::default())),
            (None, None, _) => Err(Failure::new(
                NOTHING,
                "standard output takes exactly one message, by its id",
            )
            .exit(Exit::Usage)
            .fix("give one id, or add --mbox FILE or --maildir DIR")),
        }
    }
}

impl Receiver {
    fn new(destination: Box<dyn Destination>) -> Self {
        Self {
            destination,
            id: String::new(),
            written: 0,
            unreadable: 0,
            state: MailExportState::default(),
        }
    }

    async fn receive(
        &mut self,
        client: &mut Client,
        request: MailExportRequest,
    ) -> Result<(), Failure> {
        let mut pieces = client::untimed(NOTHING, client.mail_export(request).await)?;
        let mut last_progress = Instant::now();
        while !self.state.done {
            self.take(next_part(&mut pieces).await?)
                .map_err(|error| Failure::new(NOTHING, format!("writing failed: {error}")))?;
            if self.written > 0 && last_progress.elapsed() >= PROGRESS_EVERY {
                last_progress = Instant::now();
                progress::on_stderr(&format!("{} written", count(self.written, "message")));
            }
        }
        Ok(())
    }

    fn take(&mut self, part: Part) -> io::Result<()> {
        match part {
            Part::Envelope(envelope) => {
                self.destination.begin(&envelope)?;
                self.id = envelope.id;
            }
            Part::Content(content) => self.destination.write(&content)?,
            Part::Whole(_) => {
                self.destination.keep()?;
                self.written += 1;
            }
            Part::Unreadable(why) => {
                self.destination.discard()?;
                self.unreadable += 1;
                let line = format!("{} is left out: {why}", self.id);
                eprintln!("warning: {}", output::plain(&line));
            }
            Part::State(state) => {
                warn_of_changes(&self.state, &state);
                self.state = state;
            }
        }
        Ok(())
    }

    /// Leaves only whole messages at the destination. An error says how many those are.
    fn finish(&mut self, received: Result<(), Failure>) -> Result<(), Failure> {
        let closed = self.close(received.is_ok());
        let failure = match (received, closed) {
            (Ok(()), Ok(())) => return Ok(()),
            (Ok(()), Err(error)) => Failure::new(NOTHING, format!("writing failed: {error}")),
            (Err(failure), Ok(())) => failure,
            (Err(failure), Err(error)) => failure.because(vec![format!(
                "the output could not be closed, so do not rely on it: {error}"
            )]),
        };
        match (self.written, self.destination.path()) {
            (0, _) => Err(failure),
            // Standard output has its one message.
            (_, None) => Ok(()),
            (written, Some(path)) => Err(failure.reworded(format!(
                "the export stopped early; {} has {}",
                path.display(),
                count(written, "whole message")
            ))),
        }
    }

    fn close(&mut self, is_complete: bool) -> io::Result<()> {
        self.destination.discard()?;
        match self.written {
            0 => self.destination.remove(),
            _ => self.destination.close(is_complete),
        }
    }

    fn why_nothing(&self, filter: &Filter) -> Failure {
        if self.unreadable > 0 {
            return self.left_out(NOTHING);
        }
        let why = match &omissions(&self.state)[..] {
            [] => filter.nothing_found(),
            reasons => reasons.join("; "),
        };
        Failure::new(NOTHING, why).exit(Exit::NotFound)
    }

    fn left_out(&self, what: &str) -> Failure {
        let why = format!("{} could not be read", count(self.unreadable, "message"));
        Failure::new(what, why).fix("export those ids again in a moment, or at another node")
    }

    fn report(&self, output: Output) -> Result<(), Failure> {
        let Some(path) = self.destination.path() else {
            return Ok(());
        };
        let messages = count(self.written, "message");
        let mut text = format!("{messages} written to {}.", path.display());
        for reason in omissions(&self.state) {
            text += &format!("\nLeft out: {reason}.");
        }
        let object = json!({
            "path": path.to_string_lossy(),
            "messages": self.written,
            "without_content": self.state.without_content,
            "deleted": self.state.deleted,
            "unreadable": self.unreadable,
            "may_be_behind": self.state.may_be_behind,
            "audited": !self.state.is_unaudited,
        });
        output.result("mail-export/v1", &object, &text)?;
        match self.unreadable {
            0 => Ok(()),
            _ => Err(self.left_out("the export is incomplete")),
        }
    }
}

async fn next_part(pieces: &mut Streaming<MailExportPiece>) -> Result<Part, Failure> {
    let why = match client::next(NOTHING, pieces).await? {
        Some(MailExportPiece { part: Some(part) }) => return Ok(part),
        Some(_) => "the node runs a newer version, whose answer this program cannot read",
        None => "the node closed the connection before the end",
    };
    Err(Failure::new(NOTHING, why).exit(Exit::Unreachable))
}

/// The mail that matches and is not written.
fn omissions(state: &MailExportState) -> Vec<String> {
    let mut reasons = Vec::new();
    if state.without_content > 0 {
        let messages = count(state.without_content, "selected message");
        reasons.push(format!("the content of {messages} is no longer kept"));
    }
    if state.deleted > 0 {
        let messages = count(state.deleted, "deleted or discarded message");
        reasons.push(format!(
            "{messages}, which only --deleted --discarded exports"
        ));
    }
    reasons
}

fn warn_of_changes(old: &MailExportState, new: &MailExportState) {
    if new.may_be_behind && !old.may_be_behind {
        eprintln!(
            "warning: this node has no quorum or is catching up, so its copy of the queue may be behind. It may lack \
             new mail, and have mail that was delivered or deleted."
        );
    }
    if new.is_unaudited && !old.is_unaudited {
        eprintln!(
            "warning: the cluster cannot record this export in the audit or in the customer's log. Only this node's \
             log and history have it."
        );
    }
}
