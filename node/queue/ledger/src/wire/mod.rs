//! Converts values to prost messages, for the log and the rows.
//!
//! An encoded value decodes to the same value. Anything else is [`Undecodable`], never a guess, because a replica
//! that guesses would have different state from then on.

pub(crate) mod custom;
pub(crate) mod field;

use std::net::SocketAddr;

use holdfast_mail::{
    Address, Authentication, BodyRef, BodyType, Domain, Envelope, MessageId, Notify, Proof,
    Recipient, Ret, ReversePath, Summary, Timestamp, Writer,
};
use holdfast_proto::ledger as proto;

use field::Field;

/// The bytes are damaged, or a newer version wrote them. A log entry that cannot be decoded stops the node. It is
/// never skipped.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "{0}; nothing was changed and the mail is safe; if other nodes run a newer version, update \
     this one, otherwise replace it by a new member"
)]
pub struct Undecodable(String);

impl Undecodable {
    pub(crate) fn damaged(what: &str, error: &prost::DecodeError) -> Self {
        Self(format!("a {what} is damaged ({error})"))
    }

    pub(crate) fn unknown(what: &str) -> Self {
        Self(format!("a {what} is of a kind this version does not know"))
    }

    pub(crate) fn retired(what: &str) -> Self {
        Self(format!(
            "a {what} is of an older feature level than this version applies"
        ))
    }

    pub(crate) fn field(name: &str) -> Self {
        Self(format!("the field `{name}` is missing or not valid"))
    }
}

pub(crate) fn domain(text: &str) -> Result<Domain, Undecodable> {
    Domain::from_stored(text).map_err(|_| Undecodable::field("domain"))
}

pub(crate) fn message_id(bytes: &[u8]) -> Result<MessageId, Undecodable> {
    MessageId::from_bytes(bytes).ok_or(Undecodable::field("message id"))
}

/// Bytes of a fixed length.
pub(crate) fn exactly<const N: usize>(
    name: &'static str,
    bytes: &[u8],
) -> Result<[u8; N], Undecodable> {
    bytes.try_into().map_err(|_| Undecodable::field(name))
}

/// An address without port, and a port.
pub(crate) fn socket(address: &str, port: u32) -> Result<SocketAddr, Undecodable> {
    let ip = address.parse().map_err(|_| Undecodable::field("address"))?;
    let port = u16::try_from(port).map_err(|_| Undecodable::field("port"))?;
    Ok(SocketAddr::new(ip, port))
}

/// A nested message that must exist. proto3 cannot require that.
pub(crate) fn present<T>(name: &'static str, value: Option<T>) -> Result<T, Undecodable> {
    value.ok_or(Undecodable::field(name))
}

pub(crate) fn envelope_to(envelope: &Envelope) -> proto::Envelope {
    proto::Envelope {
        id: envelope.id.to_bytes().to_vec().into(),
        reverse_path: envelope.reverse_path.as_str().to_owned(),
        recipients: envelope.recipients.iter().map(recipient_to).collect(),
        body_len: envelope.body.len,
        body_digest: envelope.body.digest.to_vec().into(),
        received_at_ms: envelope.received_at.0,
        body_type: match envelope.body_type {
            BodyType::SevenBit => proto::BodyType::SevenBit,
            BodyType::EightBitMime => proto::BodyType::EightBitMime,
        }
        .into(),
        smtputf8: envelope.smtputf8,
        ret: match envelope.ret {
            None => proto::Ret::Unspecified,
            Some(Ret::Full) => proto::Ret::Full,
            Some(Ret::Headers) => proto::Ret::Headers,
        }
        .into(),
        envid: envelope.envid.clone(),
        helo: envelope.helo.clone(),
        client: envelope.client.clone(),
        account: envelope.account.clone(),
        authentication: envelope.authentication.as_ref().map(authentication_to),
        summary: envelope.summary.as_deref().map(summary_to),
        signature: envelope.signature.clone(),
        writer: envelope.writer.as_deref().map(writer_to),
    }
}

fn writer_to(writer: &Writer) -> proto::Writer {
    proto::Writer {
        inbox: writer.inbox.as_str().to_owned(),
        disclosed: writer.disclosed,
    }
}

fn writer_from(writer: &proto::Writer) -> Result<Box<Writer>, Undecodable> {
    Ok(Box::new(Writer {
        inbox: Address::from_stored(&writer.inbox).map_err(|_| Undecodable::field("writer"))?,
        disclosed: writer.disclosed,
    }))
}

pub(crate) fn summary_to(summary: &Summary) -> proto::Summary {
    proto::Summary {
        from_name: summary.from_name.clone(),
        from_address: summary.from_address.clone(),
        to: summary.to.clone(),
        subject: summary.subject.clone(),
        has_attachments: summary.has_attachments,
    }
}

pub(crate) fn summary_from(summary: proto::Summary) -> Box<Summary> {
    Box::new(Summary {
        from_name: summary.from_name,
        from_address: summary.from_address,
        to: summary.to,
        subject: summary.subject,
        has_attachments: summary.has_attachments,
    })
}

/// The proof that follows from the other fields. Only a different one is encoded.
fn implied_proof(is_authenticated: bool, results: &str) -> Proof {
    let has = |result: &str| {
        results
            .split("; ")
            .any(|it| it.split(' ').next() == Some(result))
    };
    if is_authenticated {
        Proof::Authenticated
    } else if has("spf=temperror") || has("dkim=temperror") {
        Proof::DnsFailed
    } else if has("spf=fail") {
        Proof::Forged
    } else {
        Proof::Unknown
    }
}

fn authentication_to(checked: &Authentication) -> proto::Authentication {
    let proven = checked.proof == Proof::Authenticated;
    let is_implied = checked.proof == implied_proof(proven, &checked.results);
    proto::Authentication {
        proven,
        results: checked.results.clone(),
        spam_status: checked.spam_status.clone(),
        relies_on_spf: checked.relies_on_spf,
        proof: if is_implied {
            0
        } else {
            checked.proof.to_wire()
        },
    }
}

fn authentication_from(checked: proto::Authentication) -> Result<Authentication, Undecodable> {
    Ok(Authentication {
        proof: match checked.proof {
            0 => implied_proof(checked.proven, &checked.results),
            proof => Proof::from_wire("proof", proof)?,
        },
        results: checked.results,
        spam_status: checked.spam_status,
        relies_on_spf: checked.relies_on_spf,
    })
}

pub(crate) fn envelope_from(envelope: proto::Envelope) -> Result<Envelope, Undecodable> {
    let id = message_id(&envelope.id)?;
    let reverse_path = if envelope.reverse_path.is_empty() {
        ReversePath::Null
    } else {
        ReversePath::Mailbox(address(&envelope.reverse_path)?)
    };
    Ok(Envelope {
        id,
        reverse_path,
        recipients: envelope
            .recipients
            .into_iter()
            .map(recipient_from)
            .collect::<Result<_, _>>()?,
        body: BodyRef {
            id,
            len: envelope.body_len,
            digest: exactly("body digest", &envelope.body_digest)?,
        },
        received_at: Timestamp(envelope.received_at_ms),
        body_type: match proto::BodyType::try_from(envelope.body_type) {
            Ok(proto::BodyType::SevenBit) => BodyType::SevenBit,
            Ok(proto::BodyType::EightBitMime) => BodyType::EightBitMime,
            Err(_) => return Err(Undecodable::unknown("body type")),
        },
        smtputf8: envelope.smtputf8,
        ret: match proto::Ret::try_from(envelope.ret) {
            Ok(proto::Ret::Unspecified) => None,
            Ok(proto::Ret::Full) => Some(Ret::Full),
            Ok(proto::Ret::Headers) => Some(Ret::Headers),
            Err(_) => return Err(Undecodable::unknown("RET")),
        },
        envid: envelope.envid,
        helo: envelope.helo,
        client: envelope.client,
        account: envelope.account,
        authentication: envelope
            .authentication
            .map(authentication_from)
            .transpose()?,
        summary: envelope.summary.map(summary_from),
        signature: envelope.signature,
        writer: envelope.writer.as_ref().map(writer_from).transpose()?,
    })
}

fn recipient_to(recipient: &Recipient) -> proto::Recipient {
    proto::Recipient {
        address: recipient.address.as_str().to_owned(),
        notify: recipient.notify.map(|notify| proto::Notify {
            success: notify.success,
            failure: notify.failure,
            delay: notify.delay,
        }),
        orcpt: recipient.orcpt.clone(),
    }
}

fn recipient_from(recipient: proto::Recipient) -> Result<Recipient, Undecodable> {
    Ok(Recipient {
        address: address(&recipient.address)?,
        notify: recipient.notify.map(|notify| Notify {
            success: notify.success,
            failure: notify.failure,
            delay: notify.delay,
        }),
        orcpt: recipient.orcpt,
    })
}

/// Allows UTF-8: SMTPUTF8 was checked when the address was received.
fn address(text: &str) -> Result<Address, Undecodable> {
    Address::from_stored(text).map_err(|_| Undecodable::field("address"))
}
