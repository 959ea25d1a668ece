//! The feature level of every command, and of each of its fields. `declare.rs` explains the syntax.

use holdfast_mail::Timestamp;

use super::*;
use crate::inbox::USUAL_END;
use crate::level::declare::fields;

fields! {
    Command {
        Self::Accept: FIRST(envelope);
        Self::Submit: FIRST(account, envelope);
        Self::Cancel: FIRST(message);
        Self::SetDomain: FIRST(domain, primary, must_be_new, must_exist);
        Self::RemoveDomain: FIRST(domain);
        Self::Invite: FIRST(token_id, secret_hash, expires_at);
        Self::Redeem: FIRST(token_id, secret_hash, member);
        Self::RemoveMember: FIRST(node);
        Self::AcquireLease: FIRST(domain, node, ttl_ms);
        Self::RenewLeases: FIRST(node, leases, ttl_ms);
        Self::ReleaseLease: FIRST(domain, node, epoch);
        Self::Flush: FIRST(domain, via);
        Self::Settle: FIRST(domain, node, epoch, outcomes);
        Self::LeaseBounceSender: FIRST(node, ttl_ms, epoch);
        Self::Report: FIRST(node, epoch, about, kind, version, envelope = of_notification(envelope)), FATES(merged);
        Self::SettleReports: FIRST(node, epoch, outcomes);
        Self::Dispose: FIRST(domain, how, messages, queued, by), FATES(states);
        Self::Review: FIRST(domain, seqs), ANSWER_LOG(routine);
        Self::SetPolicy: FIRST(domain, change);
        Self::SetRecipients: FIRST(domain, add, remove, clear);
        Self::CacheAnswer: FIRST(domain, name, node, takes, reply);
        Self::ForgetAnswers: FIRST(domain, names);
        Self::SetPlan: FIRST(name, change, must_be_new, must_exist);
        Self::RemovePlan: FIRST(name);
        Self::Subscribe: FIRST(domain, plan, extra_steps, follow);
        Self::Observe: FIRST(node, seen);
        Self::SetPickupAcl: FIRST(domain, pickup_acl);
        Self::OfAccount: FIRST(name, change);
        Self::EndReceiveSession: FIRST(domain, session);
        Self::BeginDrill: FIRST(id, plan);
        Self::NoteDrill: FIRST(id, event);
        Self::EndDrill: FIRST(id, report);
        Self::ScheduleDrill: FIRST(name, schedule);
        Self::OfferAuthority: FIRST(authority, certificate, key, cross);
        Self::RetireAuthority: FIRST(authority);
        Self::TrustAuthority: FIRST(node, authority, used);
        Self::Grant: FIRST(name, role, certificate, authority, expires_at);
        Self::Revoke: FIRST(name);
        Self::Acme: FIRST(change);
        Self::SetDrained: FIRST(node, drained);
        Self::RaiseLevel: FIRST(level = *level, members);
        Self::Audited: FIRST(who, from, says, command);
        Self::Sweep: FIRST();
        Self::Note: FIRST();
        Self::Bootstrap: FIRST(cluster_id, ca_certificate, ca_key, first, level);
        Self::SetRoute: FIRST(domain, route);
        Self::RenewReceiveSession: FIRST(domain, session, account, to, over, ttl_ms);

        Self::Answered: FINGERPRINTS(fingerprint, message, heard);
        Self::MergeDomain: MERGES(from, into);
        Self::ChangeMember: MEMBERS_CHANGE(member);
        Self::StageRecipients: IMPORTS(domain, import, piece, add, remove);
        Self::ImportRecipients: IMPORTS(domain, import, clear, added, removed);
        Self::RestartProbation: 5(domain);
        Self::Receive: FINGERPRINTS(origin, command);

        Self::EraseDomain: ERASURE(domain);
        Self::ContinueErasure: ERASURE(domain);
        Self::RecordWipe: ERASURE(node, index);
        Self::PlaceOrder: PROVIDERS(domain, reference, code, terms, source);
        Self::ChangeOrder: PROVIDERS(domain, code, terms);
        Self::ProveOrder: PROVIDERS(domain, code);
        Self::Suspend: PROVIDERS(domain, suspended);
        Self::PauseDelivery: SELF_SERVICE(domain, until);
        Self::EndPause: SELF_SERVICE(domain);
        Self::ReviewPause: SELF_SERVICE(domain);
        Self::RequestServerChange: SELF_SERVICE(domain, account, host, port);
        Self::CancelServerChange: SELF_SERVICE(domain);
        Self::ReviewServerChange: SELF_SERVICE(domain);
        Self::InviteColleague: SELF_SERVICE(domain, by, mailbox, secret_hash, may_read);
        Self::JoinDomain: SELF_SERVICE(domain, name, secret_hash, password);
        Self::RemoveColleague: SELF_SERVICE(domain, by, name);
        Self::SetSource: PROVIDERS(domain, source);
        Self::RecordFetch: PROVIDERS(domain, version, error), PARTIAL_LISTS(is_partial);
        Self::SetReading: INBOXES(domain, on);
        Self::AddInboxKeys: INBOXES(domain, account, names, hashes, expires_at = of_key_end(*expires_at));
        Self::UseInboxKey: INBOXES(domain, name, hash, browser);
        Self::RevokeInboxKeys: INBOXES(domain, name, hashes);
        Self::SetAliases: INBOXES(domain, name, aliases);
        Self::AddSigningKey: SIGNING(domain, selector, public_key, private_key);
        Self::SeeSigningKey: SIGNING(domain, selector, published);
        Self::UseSigningKey: SIGNING(domain, selector);
        Self::StopSigning: SIGNING(domain);
        Self::Recheck: FATES(message, proof);
        Self::GiveWay: FATES(content_bytes);
        Self::MarkDamaged: DAMAGE(messages);
        Self::MarkRepaired: DAMAGE(messages);
        Self::EndGrace: GRACE(domain);
        Self::EndPlanGrace: GRACE(name);
        Self::ConfirmRecipients: GRACE(domain, lost_at);
        Self::RecordZones: EVENTS(checks);
        Self::Announce: EVENTS(announcements);
        Self::SettleNotices: EVENTS(node, epoch, domain, target, outcomes);
        Self::AddTarget: EVENTS(domain, target, event);
        Self::ConfirmTarget: EVENTS(domain, target, code);
        Self::TestTarget: EVENTS(domain, target, event);
        Self::RemoveTarget: EVENTS(domain, target);
        Self::AddOperatorToken: PROVIDERS(token);
        Self::RemoveOperatorToken: PROVIDERS(name);
        Self::AddOperator: PROVIDERS(name, role, password, second_factor);
        Self::MakeSignInLink: PROVIDERS(account);
        Self::UseSignInLink: PROVIDERS(account, made_at);
        Self::SetBrand: PROVIDERS(brand, logo);

        Self::EndOrder: CUSTOMER_LIFE(domain, code);
        Self::SetReference: CUSTOMER_LIFE(domain, old, new);
        Self::CancelDomain: CUSTOMER_LIFE(domain);
        Self::EndCancellation: CUSTOMER_LIFE(domain);
        Self::HeedTarget: CUSTOMER_LIFE(domain, target, not_before, is_gone);
        Self::BeginFetch: FETCHES_BEGIN(domain, version);
        Self::AddMailedKeys: PEOPLE(domain, account, names, hashes, expires_at), PEOPLE_LIST(messages, addresses);
        Self::ProlongInboxKeys: PEOPLE(domain, until);
        Self::SetInboxNames: PEOPLE(domain, names, aliases, writes_as);
        Self::SetPrivateAddresses: PEOPLE(domain, account, names, addresses);
        Self::MarkMail: PEOPLE(domain, names, position, is_answered);
        Self::EndRecovery: RECOVERY_ENDS();

        Self::SetPrimary: PRIMARY_WITH_ROUTE(domain, primary, route, must_be_new, must_exist);
        Self::ExpireHeldMail: RETIREMENT(domain, messages);
        Self::EndRetirement: RETIREMENT(domain);
        Self::PurgeRetired: RETIREMENT(domain);
        Self::ReviveDomain: RETIREMENT(domain);
        Self::WithholdReports: WITHHELD_REPORTS(messages);
        Self::EvictCopies: EVICTED_COPIES(content_bytes);
        Self::NoteBounceAnswer: BOUNCE_ANSWERS(bounce, domain, client, is_refused, codes);
        Self::NotePassed: ROUNDS(domain, node);
        Self::RecordReadiness: READINESS(remarks);
        Self::RecordBackup: READINESS();
        Self::SetMayAct: CONSOLE_ACTIONS(name, may);
        Self::ProposeIssuer: SINGLE_SIGN_ON(domain, account, epoch, id, url, client_id, secret);
        Self::RecordIssuerTest: SINGLE_SIGN_ON(domain, account, epoch, id);
        Self::ChooseIssuer: SINGLE_SIGN_ON(domain, account, epoch, id);
        Self::RenewIssuerSecret: SINGLE_SIGN_ON(domain, account, epoch, id, secret);
        Self::RemoveIssuer: SINGLE_SIGN_ON(domain, account, id);
        Self::LinkAccount: SINGLE_SIGN_ON(name, epoch, domain, issuer, subject, begun_at);
        Self::UnlinkAccount: SINGLE_SIGN_ON(name, issuer);
        Self::UseAccountSignIn: SINGLE_SIGN_ON(name, domain, issuer, subject, begun_at);
        Self::OpenInbox: SINGLE_SIGN_ON(domain, name, issuer, subject, begun_at, hash, browser);
        Self::UnbindPerson: SINGLE_SIGN_ON(domain, account, name);
        Self::ProposeResetAddress: SINGLE_SIGN_ON(name, epoch, address, hash);
        Self::ConfirmResetAddress: SINGLE_SIGN_ON(name, hash);
        Self::RemoveResetAddress: SINGLE_SIGN_ON(name);
        Self::RequestReset: SINGLE_SIGN_ON(name, address, hash);
        Self::ResetPassword: SINGLE_SIGN_ON(name, hash, password);
        Self::ChangeOwnPassword: SINGLE_SIGN_ON(name, epoch, password);
        Self::SetPeopleFeed: PEOPLE_LIST(domain, version, account, may_remove);
        Self::RecordPeopleFeed: PEOPLE_LIST(domain, version, error, missing);
        Self::SetAutomaticLinks: OUTAGE_MAILS(domain, account, after_ms, tells_return, portal_url);
        Self::DeclineInboxes: OUTAGE_MAILS(domain);
        Self::StepOutageMails: OUTAGE_MAILS(domain, names, addresses, messages, hashes);
        Self::StagePeople: PEOPLE_LIST(domain, import, version, entries);
        Self::ImportPeople: PEOPLE_LIST(domain, import, account, version, source, people, clear, added, removed);
        Self::SettlePeople: PEOPLE_LIST(domain, discard);
        Self::EndInboxKeys: PEOPLE_LIST(domain);

        Self::SetAlarms: ALARMS(version, open, raised, reminded, cleared);
        Self::RecordStall: STALLS(domain, since_ms, reply);
        Self::RecordIssuerCheck: ISSUER_CHECKS(domain, id, version, error, is_refused);
        Self::UseRecipientList: PARTIAL_LISTS(domain, has_groups);

        Self::KeepRefusedMail: ANSWER_LOG(domain, since_ms, until_ms);
        Self::SetSharedSettings: SHARED_SETTINGS(postmaster, portal_url, if_unset);

        Self::NoteFirstPrimary: FIRST_PRIMARIES(domain);
        Self::NoteSkippedDomain: ZONE_FACTS(domain, key, reason);
        Self::RequestAddressConfirmations: CONFIRMED_ADDRESSES(domain, account, names, addresses, hashes);
        Self::ConfirmPrivateAddress: CONFIRMED_ADDRESSES(domain, name, address, hash);
        Self::CountInboxGuess: CONFIRMED_ADDRESSES(hash);
        Self::RecordFedLists: FEED_RECORDS(server, domains);
        Self::RecordFeedRun: FEED_RECORDS(server);
        Self::AnnounceSilentFeed: FEED_RECORDS(server, domain);
        Self::EndFeed: FEED_RECORDS(server);
        Self::ForgetFedList: FEED_RECORDS(domain);
    }
}

/// Released versions do not check the fields of level 5 in a notification's envelope, and their logs must replay.
fn of_notification(envelope: &Envelope) -> u32 {
    let level = envelope.needs();
    if level < FATES { FIRST } else { level }
}

fn of_key_end(end: Timestamp) -> u32 {
    if end == USUAL_END { PEOPLE } else { FIRST }
}
