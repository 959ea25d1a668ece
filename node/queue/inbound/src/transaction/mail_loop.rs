//! Rejects mail in a loop, by the number of its `Received` fields.

use holdfast_mail::content::trace::Hops;
use holdfast_smtp::reply::Reply;

/// RFC 5321 section 6.3: "Simple counting of the number of Received: header fields in a message has proven to be an
/// effective … method of detecting loops"; "the counting … SHOULD reject … over a large threshold, normally at least
/// 100".
const RECEIVED_MAX: usize = 100;

/// How often one message may pass this cluster. Once is normal, and each forwarding by a primary may add one.
const OUR_HOPS_MAX: usize = 4;

pub(super) fn rejection(Hops { received, ours }: Hops) -> Option<Reply> {
    (received > RECEIVED_MAX || ours > OUR_HOPS_MAX).then(|| {
        let text = format!("mail loop: received {received} times, by us {ours} times");
        Reply::new(554, 4, 6, text)
    })
}
