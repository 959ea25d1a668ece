//! Prepares an operator's search for words or a Message-ID, and says what that search leaves out.

use std::collections::BTreeSet;

use futures::future::BoxFuture;
use holdfast_context::Cluster;
use holdfast_ledger::Role;
use holdfast_mail::MessageId;
use holdfast_operations::Error;
use holdfast_operations::mail_search::{MailDescription, Rights};

use crate::{MailTraceRequest, trace};

#[derive(Debug, Default)]
pub struct DescribedMail {
    /// The messages with the typed Message-ID, for [`MailDescription::of_operator`].
    pub identified: BTreeSet<MessageId>,
    /// Sentences that say why the search may miss mail.
    pub unsearched: Vec<String>,
}

pub fn look_up<'a>(
    cluster: &'a Cluster,
    role: Role,
    typed: &'a str,
) -> BoxFuture<'a, Result<DescribedMail, Error>> {
    Box::pin(async move {
        let mut found = DescribedMail::default();
        let sees_subjects = Rights::shows_subjects_to(role);
        let description = MailDescription::of_operator(typed, sees_subjects, BTreeSet::new())?;
        if description.may_be_in_subject() && !sees_subjects {
            let why = "Subjects are not searched, because that needs the role admin.";
            found.unsearched.push(why.to_owned());
        }
        let Some(header_id) = MailDescription::message_id(typed) else {
            return Ok(found);
        };
        let request = MailTraceRequest {
            header_id: header_id.to_owned(),
            ..MailTraceRequest::default()
        };
        let reply = trace::trace(cluster.clone(), &request).await?;
        // The trace also has the notifications about these messages, which have other Message-IDs.
        let events = reply.story.iter().filter(|it| it.header_id == header_id);
        found.identified = events.filter_map(|it| it.id.parse().ok()).collect();
        let gaps = trace::gaps(&reply, "search for the sender or the subject");
        // Each history has a beginning, which matters only if the message was not found.
        let may_miss_mail = found.identified.is_empty() || !reply.silent.is_empty();
        if may_miss_mail && !gaps.is_empty() {
            found.unsearched.push(format!(
                "The search for the Message-ID may miss mail: {}.",
                gaps.join("; ")
            ));
        }
        Ok(found)
    })
}
