//! `holdfast top`: the cluster on one screen, as it changes.

mod rates;
mod screen;

use std::io::{IsTerminal, stdout};
use std::time::Duration;

use ratatui::DefaultTerminal;
use ratatui::crossterm::event::{self, Event, KeyCode, KeyEvent, KeyEventKind, KeyModifiers};
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::mpsc;
use tokio::time::{MissedTickBehavior, interval};

use crate::client::Client;
use crate::failure::{Exit, Failure};
use crate::status;
use screen::Screen;

const ASK_EVERY: Duration = Duration::from_secs(1);

pub(crate) async fn run(client: &mut Client) -> Result<Exit, Failure> {
    if !stdout().is_terminal() {
        return Err(
            Failure::new("top needs a terminal", "standard output is not a terminal")
                .exit(Exit::Usage)
                .fix("use `holdfast status`, or `holdfast events --follow --json` for changes"),
        );
    }
    // Ask once before taking over the terminal, so that an error stays readable.
    let first = status::ask(client).await?;
    let mut screen = Screen::default();
    screen.show(Ok(first));
    let mut terminal = ratatui::try_init()?;
    let ended = watch(client, &mut terminal, &mut screen).await;
    ratatui::restore();
    ended.map(|()| Exit::Done)
}

async fn watch(
    client: &mut Client,
    terminal: &mut DefaultTerminal,
    screen: &mut Screen,
) -> Result<(), Failure> {
    let mut keys = keys();
    let mut stop = signal(SignalKind::terminate())?;
    let mut ticks = interval(ASK_EVERY);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    ticks.reset();
    loop {
        terminal.draw(|frame| screen.draw(frame))?;
        tokio::select! {
            _ = ticks.tick(), if !screen.is_paused() => {
                // Keys must work while the node does not answer.
                tokio::select! {
                    asked = status::ask(client) => screen.show(asked.map_err(|why| why.to_string())),
                    key = keys.recv() => if handle_event(screen, key) { return Ok(()) },
                    _ = stop.recv() => return Ok(()),
                }
            }
            key = keys.recv() => if handle_event(screen, key) { return Ok(()) },
            _ = stop.recv() => return Ok(()),
        }
    }
}

/// Handles a key. Returns whether it ends the program, as the loss of the keyboard (`None`) does.
fn handle_event(screen: &mut Screen, event: Option<Event>) -> bool {
    match event {
        None => true,
        Some(Event::Key(key)) if key.kind != KeyEventKind::Release => screen.press(key),
        // The screen is drawn again after every event, such as a change of size.
        Some(_) => false,
    }
}

impl Screen {
    /// Returns whether the key ends the program.
    fn press(&mut self, key: KeyEvent) -> bool {
        match key.code {
            KeyCode::Char('q') | KeyCode::Esc => return true,
            KeyCode::Char('c') if key.modifiers.contains(KeyModifiers::CONTROL) => return true,
            KeyCode::Char(' ' | 'p') => self.toggle_pause(),
            KeyCode::Down | KeyCode::Char('j') => self.scroll(1),
            KeyCode::Up | KeyCode::Char('k') => self.scroll(-1),
            KeyCode::PageDown => self.scroll(10),
            KeyCode::PageUp => self.scroll(-10),
            _ => {}
        }
        false
    }
}

/// Reads keys in a thread that ends with the process.
fn keys() -> mpsc::Receiver<Event> {
    let (pressed, keys) = mpsc::channel(16);
    std::thread::spawn(move || {
        while let Ok(event) = event::read() {
            if pressed.blocking_send(event).is_err() {
                return;
            }
        }
    });
    keys
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn q_escape_and_control_c_end_it_and_no_other_key() {
        let mut screen = Screen::default();
        let plain = |code| KeyEvent::new(code, KeyModifiers::NONE);
        assert!(screen.press(plain(KeyCode::Char('q'))));
        assert!(screen.press(plain(KeyCode::Esc)));
        let control_c = KeyEvent::new(KeyCode::Char('c'), KeyModifiers::CONTROL);
        assert!(screen.press(control_c));
        for code in [KeyCode::Char('c'), KeyCode::Char('x'), KeyCode::Down] {
            assert!(!screen.press(plain(code)));
        }
        assert!(!screen.is_paused());
        assert!(!screen.press(plain(KeyCode::Char(' '))));
        assert!(screen.is_paused());
    }
}
