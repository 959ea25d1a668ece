//! A customer's mail server, on this machine.

use tokio::io::{AsyncBufReadExt, BufReader};

use super::*;

/// How long the server takes to answer about a recipient whose name begins with `slow`.
pub(super) const SLOW_ANSWER: Duration = Duration::from_millis(100);

/// How long the server takes to accept a message with the body `think`.
const THINKING_TIME: Duration = Duration::from_secs(2);

/// A mail server that decides by the name of the recipient and by the body of the message. It also refuses one client,
/// if it is told which client the mail came from.
pub(super) struct FakePrimary {
    pub(super) port: u16,
    accepted: Arc<Mutex<Vec<String>>>,
}

/// Refused recipients in one session. With more, the server ends it, as Postfix does.
const ERRORS_MAX: usize = 20;

/// What the server does with a line of a session.
enum Action {
    Say(&'static str),
    /// Closes the connection after these words.
    Dismiss(&'static str),
    Listen,
    /// Closes the connection.
    Leave,
    /// Keeps the connection open, and says nothing more.
    Hang,
}

impl FakePrimary {
    pub(super) fn start() -> Self {
        let listener = any_port();
        let port = listener.address().unwrap().port();
        let accepted = Arc::new(Mutex::new(Vec::new()));
        let messages = accepted.clone();
        tokio::spawn(async move {
            loop {
                let (stream, _) = listener.accept().await;
                tokio::spawn(serve_sender(stream, messages.clone()));
            }
        });
        Self { port, accepted }
    }

    /// The content of the messages that the server has accepted.
    pub(super) fn accepted(&self) -> Vec<String> {
        self.accepted.lock().clone()
    }
}

async fn serve_sender(stream: TcpStream, accepted: Arc<Mutex<Vec<String>>>) {
    let mut session = BufReader::new(stream);
    let mut action = Action::Say("220 primary.example");
    let mut content: Option<String> = None;
    let (mut leaves_at_data, mut is_blocked, mut is_idle_for_long) = (false, false, false);
    let (mut errors, mut recipients) = (0, 0);
    loop {
        match action {
            Action::Say(reply) => {
                let line = format!("{reply}\r\n");
                if session.write_all(line.as_bytes()).await.is_err() {
                    return;
                }
            }
            Action::Dismiss(reply) => {
                let _is_gone = session.write_all(format!("{reply}\r\n").as_bytes()).await;
                return;
            }
            Action::Listen => {}
            Action::Leave => return,
            Action::Hang => std::future::pending().await,
        }
        let mut line = String::new();
        if !matches!(session.read_line(&mut line).await, Ok(1..)) {
            return;
        }
        action = match content.take() {
            Some(whole) if line == ".\r\n" => at_end(whole, &accepted).await,
            Some(whole) => {
                content = Some(whole + &line);
                Action::Listen
            }
            None if line.starts_with("EHLO") => {
                Action::Say("250-primary.example\r\n250 XCLIENT NAME ADDR HELO")
            }
            None if line.starts_with("XCLIENT") => {
                is_blocked = line.contains(" ADDR=198.51.100.7 ");
                Action::Say("220 primary.example")
            }
            None if line.starts_with("RCPT") && is_blocked => {
                Action::Say("554 5.7.1 Client host [198.51.100.7] blocked using zen.example")
            }
            // The question about the recipient was long ago.
            None if line.starts_with("RSET") && is_idle_for_long => Action::Leave,
            None if line.starts_with("DATA") && leaves_at_data => Action::Leave,
            None if line.starts_with("DATA") => {
                content = Some(String::new());
                Action::Say("354 go on")
            }
            None if line.starts_with("RCPT TO:<unknown") && errors == ERRORS_MAX => {
                Action::Dismiss("421 4.7.0 primary.example Error: too many errors")
            }
            None if line.starts_with("RCPT TO:<unknown") => {
                errors += 1;
                Action::Say("550 5.1.1 <unknown>: User unknown")
            }
            None if line.starts_with("RCPT TO:<alone@") && recipients > 0 => {
                Action::Say("452 4.5.3 too many recipients")
            }
            None if line.starts_with("RCPT TO:<slow") => {
                tokio::time::sleep(SLOW_ANSWER).await;
                Action::Say("250 ok")
            }
            None => {
                recipients = if line.starts_with("RCPT") {
                    recipients + 1
                } else {
                    0
                };
                leaves_at_data |= line.starts_with("RCPT TO:<leave@");
                is_idle_for_long |= line.starts_with("RCPT TO:<idle@");
                Action::Say("250 ok")
            }
        };
    }
}

async fn at_end(content: String, accepted: &Mutex<Vec<String>>) -> Action {
    let body = content.split_once("\r\n\r\n").map_or("", |(_, body)| body);
    match body.trim() {
        "spam" => Action::Say("554 5.7.1 Spam message rejected"),
        "later" => Action::Say("451 4.7.1 Greylisted, please try again"),
        "blocklist" => {
            Action::Say("554 5.7.1 Service unavailable; Client host blocked using zen.example")
        }
        "leave" => Action::Leave,
        "hang" => Action::Hang,
        word => {
            accepted.lock().push(content.clone());
            if word == "think" {
                tokio::time::sleep(THINKING_TIME).await;
            }
            Action::Say("250 2.0.0 Ok: queued as 4F")
        }
    }
}
