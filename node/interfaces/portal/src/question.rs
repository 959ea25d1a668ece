//! The page that asks before an act that cannot be undone.

use askama::Template;

use crate::page::Frame;

#[derive(Template)]
#[template(path = "question.html")]
pub(super) struct Question {
    pub(super) frame: Frame,
    pub(super) title: String,
    /// What a yes does.
    pub(super) sentences: Vec<String>,
    /// The messages that the question is about, if the customer has selected some.
    pub(super) messages: Vec<super::mail::Line>,
    /// Where a yes is posted, below the domain's address.
    pub(super) path: &'static str,
    /// The form that a yes posts.
    pub(super) fields: Vec<(String, String)>,
    /// The text of the button.
    pub(super) yes: String,
    /// Where a no leads, below the domain's address.
    pub(super) back: String,
}
