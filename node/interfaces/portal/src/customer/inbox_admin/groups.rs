//! The addresses that people share, with the catch-all: their table, and the form for one.

use askama::Template;
use axum::extract::Query;
use axum::response::{IntoResponse, Response};
use holdfast_ledger::customers::inbox::CATCH_ALL;
use holdfast_ledger::{KvError, query};
use holdfast_mail::Domain;
use holdfast_mail::address::to_unicode;
use holdfast_operations::people::{Group, GroupForm, Roster, local_part};

use super::pager::{PAGE_ROWS, Pager};
use super::{Admin, changed_meanwhile, some_of, version_of};
use crate::customer::session::Posted;
use crate::page::{Frame, Problem, render, with_parameter};
use crate::web::{Done, filters};

/// The members that a row names.
const MEMBERS_SHOWN: usize = 5;

#[derive(Default, serde::Deserialize)]
#[serde(default)]
pub(super) struct Parameters {
    /// The group in the form. Empty: a new one.
    address: String,
    page: usize,
}

#[derive(Template)]
#[template(path = "customer/inbox_admin/groups.html")]
struct List {
    frame: Frame,
    total: u64,
    rows: Vec<Row>,
    pager: Pager,
}

struct Row {
    path: String,
    title: String,
    members: String,
    may_answer: bool,
}

#[derive(Template)]
#[template(path = "customer/inbox_admin/group.html")]
struct Page {
    frame: Frame,
    title: String,
    form: GroupForm,
    /// Empty: the group is new.
    version: String,
    /// The domain's source feeds its people.
    is_fed: bool,
}

fn title(domain: &Domain, address: &str) -> String {
    let (name, domain) = address
        .split_once('@')
        .unwrap_or((address, domain.as_str()));
    match name {
        CATCH_ALL => format!("Catch-all of {}", to_unicode(domain)),
        _ => format!("{name}@{}", to_unicode(domain)),
    }
}

async fn all(admin: &Admin) -> Result<Vec<Group>, KvError> {
    let groups = admin.read(|view, domain| Ok(Roster::read(view, domain)?.groups()));
    groups.await
}

pub(super) async fn list(
    admin: Admin,
    Query(parameters): Query<Parameters>,
) -> Result<Response, Problem> {
    let groups = all(&admin).await?;
    let tab = format!("/d/{}/inboxes", admin.domain);
    let pager = Pager::new(&format!("{tab}/groups"), parameters.page, groups.len());
    let row = |group: &Group| Row {
        path: with_parameter(&format!("{tab}/group"), "address", &group.address),
        title: title(&admin.domain, &group.address),
        members: some_of(&group.members, MEMBERS_SHOWN),
        may_answer: group.may_answer,
    };
    render(&List {
        frame: admin.frame(),
        total: groups.len() as u64,
        rows: Vec::from_iter(groups.iter().skip(pager.skipped).take(PAGE_ROWS).map(row)),
        pager,
    })
}

impl Page {
    /// The form has no members if no group has this address.
    async fn new(admin: &Admin, typed: &str) -> Result<Self, KvError> {
        let address = local_part(&admin.domain, typed).unwrap_or_else(|| typed.to_lowercase());
        let mut groups = all(admin).await?.into_iter();
        let group = groups.find(|group| to_unicode(&group.address) == to_unicode(&address));
        let mut page = Self {
            frame: admin.frame(),
            title: "Add a group".to_owned(),
            form: GroupForm::default(),
            version: String::new(),
            is_fed: query::people_feeder(&admin.portal.cluster.view(), &admin.domain)?.is_some(),
        };
        if group.is_some() || address == CATCH_ALL {
            page.title = title(&admin.domain, &address);
        }
        if let Some(group) = group {
            page.form.members = group.members.join(", ");
            page.form.may_answer = group.may_answer;
            page.version = version_of(&[page.form.members.as_str()], group.may_answer);
        }
        page.form.address = address;
        Ok(page)
    }

    fn is_catch_all(&self) -> bool {
        self.form.address.split('@').next() == Some(CATCH_ALL)
    }
}

pub(super) async fn show(
    admin: Admin,
    Query(parameters): Query<Parameters>,
) -> Result<Response, Problem> {
    render(&Page::new(&admin, &parameters.address).await?)
}

pub(super) async fn change(admin: Admin, posted: Posted) -> Result<Response, Problem> {
    let fields = &posted.fields;
    let form = GroupForm {
        address: fields.get("address").to_owned(),
        members: fields.get("members").to_owned(),
        may_answer: fields.get("may_answer") == "yes",
    };
    let done = Done::at(format!("/d/{}/inboxes/groups", admin.domain));
    if fields.get("do") == "remove" {
        let members = String::new();
        admin
            .editor_to_remove()
            .set_group(GroupForm { members, ..form })
            .await?;
        return Ok(done.saying("The group is removed.").into_response());
    }
    admin.portal.cluster.read_barrier().await;
    let page = Page::new(&admin, &form.address).await?;
    match fields.get("version") {
        _ if !form.members.contains(char::is_alphanumeric) => {
            Err(Problem::Wrong("name at least one member".to_owned()))
        }
        version if version == page.version => {
            admin.editor()?.set_group(form).await?;
            Ok(done.saying("Saved.").into_response())
        }
        "" => Err(Problem::Wrong(
            "this group exists already. To change its members, open it under Groups".to_owned(),
        )),
        _ => Err(changed_meanwhile("this group")),
    }
}
