//! Applies the spam filters at RCPT and at the end of the content. Mail that customers submit is not filtered.

use holdfast_mail::{Address, Authentication, Domain};
use holdfast_smtp::reply::Reply;
use holdfast_smtp::server::Session;

use super::Transaction;
use crate::filters::session::Message;

impl Transaction<'_> {
    /// The rejection if a blocklist has the client, and the domain does not take such mail now.
    pub(super) async fn filter_client(&mut self, to: &Address, domain: &Domain) -> Option<Reply> {
        let mail = self.mail.as_ref().filter(|_| self.account.is_none())?;
        let filters = &mut self.filters;
        filters
            .reject_recipient(&mail.reverse_path, to, domain)
            .await
    }

    /// Adds what the filters say to what is known of the message, or returns its rejection.
    pub(super) async fn filter_message(
        &mut self,
        session: &Session,
        authentication: Option<Authentication>,
    ) -> Result<Option<Authentication>, Reply> {
        let (Some(mail), Some(content), Some(id)) = (&self.mail, &mut self.content, self.message)
        else {
            return Ok(authentication);
        };
        let Some(copy) = content.copy.take() else {
            return Ok(authentication);
        };
        let message = Message {
            id,
            client: self.client.to_canonical(),
            helo: session.helo(),
            reverse_path: &mail.reverse_path,
            recipients: &self.recipients,
            header: &content.header,
            sender_proof: content.sender_proof,
        };
        let checked = Box::pin(self.filters.check(&message, copy, authentication)).await;
        checked.map_err(|rejection| self.reject("filter", rejection))
    }
}
