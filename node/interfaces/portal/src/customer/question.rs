//! The page that asks for confirmation before an action that cannot be undone.

use askama::Template;
use axum::response::Response;
use holdfast_mail::Sentence;
use holdfast_operations::mail_search::MailRow;

use super::mail::{Line, Note};
use crate::page::Frame;
use crate::web::{Problem, Shown, filters, render};

#[derive(Template)]
#[template(path = "customer/question.html")]
pub(crate) struct Question {
    pub(crate) frame: Frame,
    pub(crate) title: String,
    /// The consequences of confirming.
    pub(crate) sentences: Vec<Sentence>,
    /// The messages that the question is about, if the customer has selected some.
    pub(crate) messages: Vec<(MailRow, Option<Note>)>,
    /// The path to which the confirmation is posted, below `/d/DOMAIN/`.
    pub(crate) path: &'static str,
    /// The hidden fields of the confirmation.
    pub(crate) fields: Vec<(String, String)>,
    /// The text of the button.
    pub(crate) yes: String,
    /// The path for cancelling, below `/d/DOMAIN/`.
    pub(crate) back: String,
}

impl Question {
    pub(crate) fn show(&self) -> Result<Response, Problem> {
        Ok(Shown::Question.page(render(self)?))
    }
}
