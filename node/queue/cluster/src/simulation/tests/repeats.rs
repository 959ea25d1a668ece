//! A sender sends an equal message to another node. Is it a repeat?

use holdfast_mail::MessageId;

use crate::acceptor::{Earlier, Outcome, Receipt};
use crate::simulation::faults::Kind;
use crate::simulation::senders::Mail;
use crate::simulation::template::template;
use crate::simulation::{HOSTS, Simulation};

const FOR_EVER_MS: u64 = 1_000_000;

impl Simulation {
    /// Offers the message to a host. Its sender waits for the answer as long as the receipt is kept.
    fn bring(&mut self, host: usize, mail: &Mail) -> Receipt {
        let mail = mail.clone();
        let outcome = self.on(host, 90_000, |replica| async move {
            mail.offer(replica.acceptor().begin()).await
        });
        match outcome {
            Some(Outcome::Accepted(receipt)) => receipt,
            _ => panic!("host {host} does not accept the message"),
        }
    }

    /// The message that the sender hears of.
    fn bring_and_hear(&mut self, host: usize, mail: &Mail) -> MessageId {
        let receipt = self.bring(host, mail);
        let message = receipt.message();
        self.on(host, 30_000, |_| receipt.heard()).unwrap();
        message
    }

    /// Passes the message through at a host. Returns the receipt of the primary's `250`, or that of an earlier one.
    fn pass(&mut self, host: usize, mail: &Mail) -> Receipt {
        let mail = mail.clone();
        let passed = self.on(host, 90_000, |replica| async move {
            let draft = replica.acceptor().begin();
            let finished = draft.finish(mail.sender(), |body| mail.envelope(body));
            let mut message = finished.await.unwrap();
            match message.earlier_pass().await {
                Earlier::Delivered(receipt) => return Some(receipt),
                Earlier::Undecided => return None,
                Earlier::None => {}
            }
            let may_pass = message.begin_pass().await;
            may_pass.then(|| message.passed())
        });
        passed.flatten().expect("the message is passed")
    }

    fn restart(&mut self, host: usize) {
        self.crash(host, 100, false);
        assert!(self.until(30_000, |it| it.replica(host).is_some()));
    }
}

/// One of the nodes that die is the leader.
#[test]
fn a_message_whose_node_died_before_its_answer_is_a_repeat_at_the_next_one() {
    let template = template();
    for host in 0..HOSTS {
        let mut simulation = Simulation::quiet(&template, 0);
        let mail = Mail::new(MessageId(1));
        let unheard = simulation.bring(host, &mail);
        simulation.strike(Kind::Crash {
            host,
            ms: FOR_EVER_MS,
            tear: false,
        });
        let again = simulation.bring_and_hear((host + 1) % HOSTS, &mail);
        assert_eq!(again, unheard.message());
        // Now the sender has an answer from a living node.
        let other = simulation.bring_and_hear((host + 2) % HOSTS, &mail);
        assert_ne!(other, again);
    }
}

#[test]
fn a_node_knows_after_its_restart_which_senders_it_has_answered() {
    let mut simulation = Simulation::quiet(&template(), 0);
    let mails = [1, 2, 3, 4].map(|number| Mail::new(MessageId(number)));
    // At once after the start, and when the node has told the ledger.
    for (pause_ms, heard, unheard) in [(0, 0, 1), (20_000, 2, 3)] {
        let (heard, unheard) = (&mails[heard], &mails[unheard]);
        let answered = simulation.bring_and_hear(0, heard);
        let receipt = simulation.bring(0, unheard);
        let unanswered = receipt.message();
        simulation.restart(0);
        simulation.until(pause_ms, |_| false);
        assert_ne!(simulation.bring_and_hear(1, heard), answered);
        assert_eq!(simulation.bring_and_hear(1, unheard), unanswered);
    }
}

#[test]
fn an_equal_message_is_a_new_one_while_the_first_sender_still_waits() {
    let mut simulation = Simulation::quiet(&template(), 0);
    let mail = Mail::new(MessageId(1));
    let waiting = simulation.bring(0, &mail);
    assert_ne!(simulation.bring_and_hear(1, &mail), waiting.message());
}

#[test]
fn a_passed_message_whose_sender_left_is_a_repeat_at_every_node_until_the_sender_hears() {
    let mut simulation = Simulation::quiet(&template(), 0);
    let mail = Mail::new(MessageId(1));
    let first = simulation.pass(0, &mail).message();
    assert_eq!(simulation.pass(1, &mail).message(), first);
    let third = simulation.pass(2, &mail);
    assert_eq!(third.message(), first);
    simulation.on(2, 1_000, |_| third.heard()).unwrap();
    assert!(!simulation.pass(0, &mail).is_repeat());
}
