//! An uploaded file: first a proposal, then one change of people and recipients.
//!
//! No node keeps a proposal. The browser sends the parsed file back, and it is checked again.

use std::collections::BTreeSet;

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use bytes::Bytes;
use holdfast_decoder::lists::{Export, PeopleInput};
use holdfast_ledger::{KvRead, Refusal, query};
use holdfast_mail::address::to_unicode;
use holdfast_mail::readable::some_of;
use holdfast_recipient_files::EVERYONE;
use holdfast_recipient_files::people::UnusableFact;

use super::Editor;
use super::identity::{Directory, NameChange};
use super::merge::{Import, Origin, loses_most};
use super::roster::{Lineage, Member};
use super::store::Draft;
use crate::Error;
use crate::domains::recipients;

/// The most names in a note.
const NAMED_MAX: usize = 20;

const SAMPLES_MAX: usize = 5;

#[derive(Clone, Debug)]
pub struct Choices {
    /// Remove the people that the file lacks.
    pub removes_missing: bool,
    /// Also remove their addresses from the list of recipients.
    pub removes_recipients: bool,
    pub same_people: SamePeople,
}

/// The answer to [`Proposal::name_changes`]. Each other mailbox there has a new person, who inherits nothing.
#[derive(Clone, Debug)]
pub enum SamePeople {
    All,
    Only(BTreeSet<String>),
}

/// A file, and how it fits to the stored people.
struct Applied {
    import: Import,
    missing: Vec<String>,
    name_changes: Vec<NameChange>,
}

/// What a file would change, if the missing people are removed and all others stay the same people.
#[derive(Debug, Default)]
pub struct Proposal {
    /// This and the next field are the arguments of [`Editor::save`].
    pub upload: String,
    pub version: String,
    pub joining: Vec<String>,
    /// The first of those who join. They show whether the columns and the letters were read rightly.
    pub samples: Vec<Sample>,
    pub missing: Vec<String>,
    pub changed: Vec<Changed>,
    pub name_changes: Vec<NameChange>,
    pub unchanged: usize,
    /// The people who are not disabled, and have no private address afterwards.
    pub without_private: usize,
    pub disabled: usize,
    pub new_recipients: usize,
    /// The names that [`Choices::removes_recipients`] removes.
    pub missing_recipients: usize,
    /// More than half of the people are missing.
    pub loses_most: bool,
    /// Why the file cannot be saved.
    pub misfit: Option<String>,
    /// Sentences about what is left out, and about the accounts of people who leave.
    pub notes: Vec<String>,
}

#[derive(Debug)]
pub struct Sample {
    pub mailbox: String,
    pub name: String,
    pub private: String,
}

#[derive(Debug)]
pub struct Changed {
    pub mailbox: String,
    pub what: String,
    pub loses_links: bool,
}

impl Editor<'_> {
    /// Reads a file in `customer`'s turn at the decoders, and saves nothing.
    pub async fn propose(self, customer: &str, file: Bytes) -> Result<Proposal, Error> {
        if file.is_empty() {
            return Err(Error::wrong("choose a file first"));
        }
        let export = self.decode(customer, PeopleInput::File, file).await?;
        self.draft(move |view, draft| proposal(view, draft, export))
            .await
    }

    pub async fn save(
        self,
        customer: &str,
        upload: &str,
        version: &str,
        choices: Choices,
    ) -> Result<(), Error> {
        // The decoder names the error of a damaged form.
        let upload = URL_SAFE_NO_PAD.decode(upload).unwrap_or_default();
        let export = self
            .decode(customer, PeopleInput::Proposed, upload.into())
            .await?;
        let seen = version.to_owned();
        let change = self.draft(move |view, mut draft| {
            if draft.before.version() != seen {
                return Err(Refusal::PeopleChanged.into());
            }
            apply(view, &mut draft, export, &choices)?;
            draft.finish(view)
        });
        self.store(change.await?).await
    }
}

fn apply(
    view: &dyn KvRead,
    draft: &mut Draft,
    export: Export,
    choices: &Choices,
) -> Result<Applied, Error> {
    let import = Import::checked(export.people, Directory::FILES, &draft.domains);
    let mut people = import.identified(&draft.before);
    let name_changes = import.name_changes(&people);
    if let SamePeople::Only(same) = &choices.same_people {
        let mailboxes = name_changes.iter().map(|it| it.mailbox.clone());
        let others = Vec::from_iter(mailboxes.filter(|it| !same.contains(it)));
        people.give_to_successors(&others);
    }
    let origin = Origin::Upload {
        removes_missing: choices.removes_missing,
    };
    draft.after = import.merged(&people, origin, &draft.domains);
    let mut names = BTreeSet::new();
    for name in export.recipients.iter().filter(|it| *it != EVERYONE) {
        names.insert(
            recipients::parse(name, &draft.domains.own)
                .map_err(Error::wrong)?
                .to_lowercase(),
        );
    }
    let mut left = BTreeSet::new();
    if choices.removes_recipients {
        left = draft.after.names_left_from(&people);
        left.retain(|it| !import.people.aliases.contains_key(it));
        names.retain(|it| !left.contains(it));
    }
    draft.change_recipients(view, &names, &left)?;
    Ok(Applied {
        missing: import.missing(&people),
        import,
        name_changes,
    })
}

fn proposal(view: &dyn KvRead, mut draft: Draft, export: Export) -> Result<Proposal, Error> {
    let upload = URL_SAFE_NO_PAD.encode(serde_json::to_vec(&export).map_err(Error::broken)?);
    let all = Choices {
        removes_missing: true,
        removes_recipients: true,
        same_people: SamePeople::All,
    };
    let Applied {
        import,
        missing,
        name_changes,
    } = apply(view, &mut draft, export, &all)?;
    let mut proposal = Proposal {
        upload,
        version: draft.before.version(),
        name_changes,
        loses_most: loses_most(missing.len(), &draft.before),
        missing,
        new_recipients: draft
            .recipients
            .add
            .iter()
            .filter(|it| *it != EVERYONE)
            .count(),
        missing_recipients: draft.recipients.remove.len(),
        misfit: draft.misfit(view)?,
        notes: notes(view, &draft, &import)?,
        ..Proposal::default()
    };
    for (mailbox, new) in &draft.after.0 {
        proposal.disabled += usize::from(new.is_disabled);
        proposal.without_private += usize::from(!new.is_disabled && new.private.address.is_empty());
        match draft.before.earlier(mailbox, new) {
            None if new.lineage == Lineage::Successor => proposal.changed.push(Changed {
                mailbox: mailbox.clone(),
                what: "a new person, who inherits nothing".to_owned(),
                loses_links: true,
            }),
            None => {
                proposal.joining.push(mailbox.clone());
                if proposal.samples.len() < SAMPLES_MAX {
                    proposal.samples.push(Sample {
                        mailbox: mailbox.clone(),
                        name: new.name.clone(),
                        private: to_unicode(&new.private.address).into_owned(),
                    });
                }
            }
            Some(old) if difference(old, new).is_empty() => proposal.unchanged += 1,
            Some(old) => proposal.changed.push(Changed {
                mailbox: mailbox.clone(),
                what: difference(old, new),
                loses_links: new.loses_links(old),
            }),
        }
    }
    // A page shows only the first ones.
    proposal.changed.sort_by_key(|it| !it.loses_links);
    Ok(proposal)
}

fn difference(old: &Member, new: &Member) -> String {
    let mut parts = Vec::new();
    if let Lineage::RenamedFrom(mailbox) = &new.lineage {
        parts.push(format!("renamed from {mailbox}"));
    }
    if old.is_disabled != new.is_disabled {
        parts.push(
            if new.is_disabled {
                "disabled"
            } else {
                "enabled"
            }
            .to_owned(),
        );
    }
    if old.private != new.private {
        parts.push(match new.private.address.as_str() {
            "" => "no private address".to_owned(),
            address => format!("private address {}", to_unicode(address)),
        });
    }
    if old.name != new.name {
        parts.push(format!("name {}", new.name));
    }
    for (alias, access) in &new.addresses {
        let verb = match old.addresses.get(alias) {
            Some(had) if had == access => continue,
            None => "gets",
            Some(had) if had.may_write == access.may_write && access.is_group => "shares",
            Some(had) if had.may_write == access.may_write => "no longer shares",
            Some(_) if access.may_write => "may write as",
            Some(_) => "only reads",
        };
        parts.push(format!("{verb} {}", to_unicode(alias)));
    }
    let lost = old
        .addresses
        .keys()
        .filter(|it| !new.addresses.contains_key(*it));
    parts.extend(lost.map(|alias| format!("loses {}", to_unicode(alias))));
    parts.join(", ")
}

fn notes(view: &dyn KvRead, draft: &Draft, import: &Import) -> Result<Vec<String>, Error> {
    let members = import.people.aliases.values().flatten();
    let held = draft.after.holders();
    let strangers =
        members.filter(|it| !draft.after.0.contains_key(*it) && !held.contains_key(it.as_str()));
    let strangers = BTreeSet::from_iter(strangers.cloned());
    let lists = [
        (
            "These names are left out, because an inbox cannot have them, or their domain has no inboxes:",
            &import.unusable,
        ),
        (
            "These members of groups are left out, because they have no row of their own:",
            &strangers,
        ),
    ];
    let mut notes = unusable_facts(import);
    notes.extend(
        lists
            .iter()
            .filter(|(_, names)| !names.is_empty())
            .map(|(text, names)| format!("{text} {}.", named(names))),
    );
    notes.extend(draft.leaver_accounts(view)?.sentences());
    let domain = &draft.domains.own;
    let facts = [
        (
            draft.recipients.add.iter().any(|it| it == EVERYONE),
            "Mail for all other names stays accepted: your list of recipients was empty, and gets the entry *.",
        ),
        (
            query::source(view, domain)?.is_some(),
            "Your recipients come from your directory, so this file does not change them.",
        ),
        (
            query::people_feeder(view, domain)?.is_some(),
            "Your directory also keeps the people up to date. Where the file differs, the directory wins.",
        ),
    ];
    notes.extend(
        facts
            .into_iter()
            .filter(|(is_true, _)| *is_true)
            .map(|(_, text)| text.to_owned()),
    );
    Ok(notes)
}

/// One note for each kind of fact that the file has, and that cannot be used.
pub(super) fn unusable_facts(import: &Import) -> Vec<String> {
    let note =
        |(fact, names): (&UnusableFact, _)| format!("{} {}.", left_out_text(*fact), named(names));
    import.people.incomplete.iter().map(note).collect()
}

/// The beginning of a sentence that ends with the names of the rows.
fn left_out_text(fact: UnusableFact) -> &'static str {
    match fact {
        UnusableFact::Member => {
            "A member is left out if it has no address in your domains. Check the members of"
        }
        UnusableFact::Group => {
            "A group is left out if it has no address in your domains. Check the groups of"
        }
        UnusableFact::Alias => {
            "An alias is left out if it is another person's mailbox. Check the aliases of"
        }
        UnusableFact::PrivateAddress => {
            "A private address is left out unless it is a single address outside your domains. Check the private address of"
        }
        UnusableFact::Expiry => {
            "An expiry date is left out unless it is written like 2027-12-31. Check the date of"
        }
    }
}

fn named(names: &BTreeSet<String>) -> String {
    let names = names.iter().map(|it| to_unicode(it).into_owned());
    some_of(&Vec::from_iter(names), NAMED_MAX)
}
