//! Keeps a node whose state is behind the Raft log from rejecting mail permanently.
//!
//! After a 5xx, a sender bounces its message. But the domain, the recipient or the password may be in an entry that
//! this node has not applied yet. So every answer of a handler comes through here, and a 5xx passes only if the node
//! had applied the commits that it knew of. Other answers never wait.

use holdfast_cluster::{CommitMark, Replica};
use holdfast_mail::mutant;
use holdfast_smtp::reply::Reply;
use holdfast_smtp::server::{Question, Session};

use super::SessionHandler;

const CATCHING_UP: &str =
    "this server is still catching up; please try again or another of our mail exchangers";

#[derive(Default)]
pub(super) struct FinalAnswers {
    mark: Option<CommitMark>,
    /// The last wait for the log timed out. A client with many recipients must not wait again for each of them.
    is_far_behind: bool,
}

impl FinalAnswers {
    /// The handler's answer, or a 4xx in place of a 5xx from old state.
    pub(super) async fn ask(
        &mut self,
        handler: &mut impl SessionHandler,
        question: Question,
        session: &Session,
    ) -> Option<Reply> {
        let Some(replica) = handler.replica() else {
            return handler.ask(question, session).await;
        };
        let is_login = matches!(question, Question::Login(_) | Question::Proof(_));
        // A message is judged by what was known at its last recipient. On a busy node, a later commit is nearly always
        // under way, and content cannot be judged twice.
        if !matches!(question, Question::Content | Question::Message) {
            self.mark = replica.commit_mark();
        }
        let mut is_current = self.mark.is_some_and(|mark| replica.has_applied(mark));
        is_current |= mutant("final-answer-from-old-state");
        self.is_far_behind &= !is_current;
        // A failed login counts against the account, so it is tried only once.
        if is_login && !is_current {
            is_current = self.catch_up(&replica).await;
        }
        if is_current {
            return handler.ask(question, session).await;
        }
        let again = matches!(question, Question::Mail(_) | Question::Rcpt(_));
        let again = again.then(|| question.clone());
        let reply = handler.ask(question, session).await?;
        if reply.code < 500 {
            return Some(reply);
        }
        if let Some(question) = again
            && self.catch_up(&replica).await
        {
            return handler.ask(question, session).await;
        }
        handler.on_old_state();
        Some(if is_login {
            // RFC 4954 section 6.
            Reply::new(454, 7, 0, CATCHING_UP)
        } else {
            Reply::new(451, 3, 0, CATCHING_UP)
        })
    }

    async fn catch_up(&mut self, replica: &Replica) -> bool {
        self.is_far_behind = self.is_far_behind || !Box::pin(replica.catch_up()).await;
        !self.is_far_behind
    }
}
