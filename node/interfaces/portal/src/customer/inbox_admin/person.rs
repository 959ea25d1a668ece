//! The page of one person: the form, the links, and the removal.

use askama::Template;
use axum::extract::Query;
use axum::response::{IntoResponse, Response};
use holdfast_ledger::customers::inbox::{AddressConsent, Inbox, Key};
use holdfast_ledger::{KvError, KvRead, level, query};
use holdfast_mail::{Domain, Timestamp};
use holdfast_message::shown;
use holdfast_operations::inbox_links::can_be_asked;
use holdfast_operations::people::{PersonForm, Roster};

use super::table::{Label, person_path};
use super::validity::Validity;
use super::{Admin, back, changed_meanwhile, version_of};
use crate::customer::session::{Fields, Posted};
use crate::page::{Frame, Problem, render};
use crate::web::{Done, filters};

#[derive(Default, serde::Deserialize)]
#[serde(default)]
pub(super) struct Parameters {
    /// Empty: a new person.
    mailbox: String,
}

#[derive(Default, Template)]
#[template(path = "customer/inbox_admin/person.html")]
struct Page {
    frame: Frame,
    /// The domain has a list of recipients that no source replaces.
    has_own_list: bool,
    form: PersonForm,
    /// Empty: the person is new.
    version: String,
    stored: Option<Stored>,
    /// What removing or disabling the person does to portal accounts.
    accounts: Vec<String>,
}

/// What the page shows beside the form.
struct Stored {
    inbox: Inbox,
    label: Label,
    /// The reply with which the last link was refused.
    bounce: Option<String>,
    links: Vec<ValidLink>,
    /// The logged time in milliseconds. The form sends it back, so that a reload makes no further link.
    read_at_ms: u64,
    can_be_mailed: bool,
    /// The mailbox is not on the list of recipients.
    is_unlisted: bool,
    /// `None`: there is no private address, or the feature level has no confirmations.
    consent: Option<AddressConsent>,
    can_be_asked: bool,
    /// The person's first sign-in at the domain's issuer.
    bound_since: Option<Timestamp>,
    /// The domain's source keeps this person up to date.
    is_fed: bool,
}

struct ValidLink {
    key: Key,
    validity: Validity,
}

impl Stored {
    fn read(
        view: &dyn KvRead,
        domain: &Domain,
        inbox: Inbox,
        now: Timestamp,
    ) -> Result<Self, KvError> {
        let mut links = Vec::new();
        for key in inbox.keys.iter().rev() {
            if let Some(validity) = Validity::read(view, domain, key, now)? {
                let key = key.clone();
                links.push(ValidLink { key, validity });
            }
        }
        let can_confirm = query::level(view)? >= level::CONFIRMED_ADDRESSES;
        Ok(Self {
            label: Label::from_state(query::link_state(view, domain, &inbox, now)?),
            bounce: inbox.bounce().map(shown),
            links,
            read_at_ms: query::now(view)?.0,
            bound_since: query::issuer(view, domain)?.and_then(|it| inbox.bound_since(&it.id)),
            can_be_mailed: query::link_sender(view, domain, &inbox)?.is_some(),
            is_unlisted: !query::takes_mail_for(view, domain, &inbox.name)?,
            consent: inbox.consent().filter(|_| can_confirm),
            can_be_asked: can_be_asked(view, domain, &inbox)?,
            is_fed: inbox.is_from_source && query::people_feeder(view, domain)?.is_some(),
            inbox,
        })
    }
}

impl Page {
    /// The form is empty if no person has this mailbox.
    async fn new(admin: &Admin, mailbox: &str) -> Result<Self, KvError> {
        let cluster = &admin.portal.cluster;
        let mut page = Self {
            frame: admin.frame(),
            ..Self::default()
        };
        let (mailbox, now) = (mailbox.to_owned(), cluster.time());
        let page = admin.read(move |view, domain| {
            page.has_own_list = query::has_named_recipients(view, domain)?
                && query::source(view, domain)?.is_none();
            if !mailbox.is_empty()
                && let Some(inbox) = query::inbox(view, domain, &mailbox)?
                && let Some(form) = Roster::read(view, domain)?.form(&mailbox)
            {
                let texts: [&str; 4] = [&form.name, &form.private, &form.aliases, &form.groups];
                page.version = version_of(&texts, form.is_disabled);
                page.form = form;
                page.stored = Some(Stored::read(view, domain, inbox, now)?);
            }
            Ok(page)
        });
        page.await
    }

    fn title(&self) -> String {
        match &self.stored {
            Some(stored) => format!("{}@{}", stored.inbox.name, self.frame.domain_name()),
            None => "Add a user".to_owned(),
        }
    }

    fn has_directory_id(&self) -> bool {
        (self.stored.as_ref()).is_some_and(|it| !it.inbox.directory_id.is_empty())
    }
}

pub(super) async fn show(
    admin: Admin,
    Query(parameters): Query<Parameters>,
) -> Result<Response, Problem> {
    let mut page = Page::new(&admin, &parameters.mailbox).await?;
    if page.stored.is_none() && !parameters.mailbox.is_empty() {
        return Err(Problem::NotFound);
    }
    if page.stored.is_some() {
        let editor = admin.editor_to_remove();
        page.accounts = editor
            .accounts_at_stake(&parameters.mailbox)
            .await?
            .sentences();
    }
    render(&page)
}

pub(super) async fn change(admin: Admin, posted: Posted) -> Result<Response, Problem> {
    let fields = &posted.fields;
    match fields.get("do") {
        "save" => save(&admin, fields).await,
        "remove" => remove(&admin, fields).await,
        _ => Err(Problem::damaged_form()),
    }
}

async fn remove(admin: &Admin, fields: &Fields) -> Result<Response, Problem> {
    let mailbox = fields.get("mailbox");
    let recipients = fields.get("remove_recipients") == "yes";
    let accounts = admin.editor_to_remove().accounts_at_stake(mailbox).await?;
    admin
        .editor_to_remove()
        .remove_person(mailbox, recipients)
        .await?;
    let mut sentences = vec!["The person is removed, and their links were revoked.".to_owned()];
    sentences.extend(accounts.sentences());
    let (done, text) = (back(&admin.domain), sentences.join(" "));
    let done = if accounts.kept.is_empty() {
        done.saying(text)
    } else {
        done.warning(text)
    };
    Ok(done.into_response())
}

async fn save(admin: &Admin, fields: &Fields) -> Result<Response, Problem> {
    let form = PersonForm {
        is_new: fields.get("version").is_empty(),
        mailbox: fields.get("mailbox").to_owned(),
        name: fields.get("name").to_owned(),
        private: fields.get("private").to_owned(),
        aliases: fields.get("aliases").to_owned(),
        groups: fields.get("groups").to_owned(),
        is_disabled: fields.get("disabled") == "yes",
    };
    admin.portal.cluster.read_barrier().await;
    let page = Page::new(admin, if form.is_new { "" } else { &form.mailbox }).await?;
    if page.version != fields.get("version") {
        return Err(match page.stored {
            Some(_) => changed_meanwhile("this person"),
            None => Problem::Wrong("this person was removed after you opened the page".to_owned()),
        });
    }
    let mailbox = admin.editor()?.set_person(form).await?;
    admin.request_confirmations().await;
    let done = Done::at(person_path(&admin.domain, &mailbox));
    Ok(done.saying("Saved.").into_response())
}
