//! The page that asks before an act that cannot be undone.

use askama::Template;

use crate::page::Frame;

#[derive(Template)]
#[template(path = "customer/question.html")]
pub(crate) struct Question {
    pub(crate) frame: Frame,
    pub(crate) title: String,
    /// What a yes does.
    pub(crate) sentences: Vec<String>,
    /// The messages that the question is about, if the customer has selected some.
    pub(crate) messages: Vec<super::mail::Line>,
    /// Where a yes is posted, below the domain's address.
    pub(crate) path: &'static str,
    /// The form that a yes posts.
    pub(crate) fields: Vec<(String, String)>,
    /// The text of the button.
    pub(crate) yes: String,
    /// Where a no leads, below the domain's address.
    pub(crate) back: String,
}
