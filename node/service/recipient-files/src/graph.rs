//! Reads one page of a collection of Microsoft Graph.
//!
//! Every mail address of the domain is a recipient. Only members of the tenant are people, and groups name them by
//! their ID. So a guest or a contact gains nothing from a colleague's address.

use std::collections::BTreeSet;

use holdfast_mail::Domain;
use serde::{Deserialize, Serialize};

use crate::people::Entry;
use crate::{EVERYONE, recipient};

const ID_BYTES_MAX: usize = 64;
const LINK_BYTES_MAX: usize = 16 << 10;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Collection {
    Users,
    Groups,
    Contacts,
    /// The members of a group, and of the groups in it.
    Members {
        id: String,
        address: String,
    },
}

impl Collection {
    /// Path and query of the first page, relative to the API's version.
    pub fn first_page(&self) -> String {
        let (path, properties) = match self {
            Self::Users => (
                "users".to_owned(),
                "id,mail,proxyAddresses,displayName,otherMails,accountEnabled,userType",
            ),
            Self::Groups => ("groups".to_owned(), "id,mail,proxyAddresses,visibility"),
            Self::Contacts => ("contacts".to_owned(), "id,mail,proxyAddresses"),
            Self::Members { id, .. } => (format!("groups/{id}/transitiveMembers"), "id"),
        };
        format!("{path}?$select={properties}&$top=999")
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum NoPage {
    #[error("the answer is not a list of Microsoft Graph")]
    OtherForm,
    #[error(
        "the answer lacks the aliases; the application needs the permission Directory.Read.All"
    )]
    NoAliases,
}

#[derive(Debug, Default, Serialize, Deserialize)]
pub struct Page {
    pub names: BTreeSet<String>,
    pub records: usize,
    /// The members of each group on this page that has an address in the domain.
    pub members: Vec<Collection>,
    /// The link to the next page. An empty page can have one too.
    pub next: Option<String>,
}

#[derive(Deserialize)]
struct Answer {
    value: Vec<Object>,
    #[serde(rename = "@odata.nextLink")]
    next: Option<String>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Object {
    id: String,
    mail: Option<String>,
    proxy_addresses: Option<Vec<String>>,
    display_name: Option<String>,
    other_mails: Option<Vec<String>>,
    account_enabled: Option<bool>,
    user_type: Option<String>,
    visibility: Option<String>,
}

impl Page {
    /// Also returns the entries of the page's people and groups.
    pub fn read(
        body: &[u8],
        collection: &Collection,
        domain: &Domain,
    ) -> Result<(Self, Vec<Entry>), NoPage> {
        let Answer { value, next } = serde_json::from_slice(body).map_err(|_| NoPage::OtherForm)?;
        let is_link_too_long = next.as_ref().is_some_and(|it| it.len() > LINK_BYTES_MAX);
        if is_link_too_long || !value.iter().all(Object::has_valid_id) {
            return Err(NoPage::OtherForm);
        }
        let mut page = Self {
            records: value.len(),
            next,
            ..Self::default()
        };
        if let Collection::Members { address, .. } = collection {
            let ids = value.iter().map(|it| ("member", it.id.as_str()));
            return Ok((page, Vec::from_iter(group(address, ids))));
        }
        let mut entries = Vec::new();
        for object in &value {
            if object.mail.is_some() && object.proxy_addresses.is_none() {
                return Err(NoPage::NoAliases);
            }
            let names = object.names(domain);
            match (collection, names.first()) {
                (Collection::Users, Some(_)) => entries.extend(object.person()),
                (Collection::Groups, Some(name)) => {
                    let address = format!("{name}@{}", domain.own_name());
                    entries.extend(group(&address, object.addresses().map(|it| ("alias", it))));
                    // Hidden members need a further permission, and a refused request would fail each fetch.
                    if !is(object.visibility.as_deref(), "HiddenMembership") {
                        let id = object.id.clone();
                        page.members.push(Collection::Members { id, address });
                    }
                }
                _ => {}
            }
            page.names.extend(names);
        }
        Ok((page, entries))
    }
}

impl Object {
    /// An ID becomes a part of a URL, and must not look like an address.
    fn has_valid_id(&self) -> bool {
        (1..=ID_BYTES_MAX).contains(&self.id.len())
            && self
                .id
                .bytes()
                .all(|it| it.is_ascii_alphanumeric() || it == b'-')
    }

    /// The addresses for mail, beginning with the main one.
    fn addresses(&self) -> impl Iterator<Item = &str> {
        let proxies = self.proxy_addresses.iter().flatten().filter_map(|proxy| {
            let (kind, address) = proxy.split_once(':')?;
            kind.eq_ignore_ascii_case("smtp").then_some(address)
        });
        let all = self.mail.as_deref().into_iter().chain(proxies);
        // Exchange has no catch-all address, so `*@` must not become one here.
        all.map(str::trim).filter(|it| {
            it.split_once('@')
                .is_some_and(|(name, _)| !name.contains(EVERYONE))
        })
    }

    fn names(&self, domain: &Domain) -> Vec<String> {
        let names = self.addresses().filter_map(|it| recipient(it, domain).ok());
        names.map(|it| it.to_lowercase()).collect()
    }

    fn person(&self) -> Option<Entry> {
        if !is(self.user_type.as_deref(), "Member") {
            return None;
        }
        let is_enabled = (self.account_enabled == Some(true)).to_string();
        let id = format!("graph {}", self.id);
        let mut attributes = vec![
            ("objectId", id.as_str()),
            ("uid", self.id.as_str()),
            ("mail", self.addresses().next()?),
            ("accountEnabled", is_enabled.as_str()),
        ];
        attributes.extend(self.display_name.as_deref().map(|it| ("displayName", it)));
        attributes.extend(self.addresses().map(|it| ("alias", it)));
        let private = self.other_mails.iter().flatten();
        attributes.extend(private.map(|it| ("otherMails", it.as_str())));
        entry(attributes.into_iter())
    }
}

fn is(value: Option<&str>, word: &str) -> bool {
    value.is_some_and(|it| it.eq_ignore_ascii_case(word))
}

fn group<'a>(
    address: &'a str,
    more: impl Iterator<Item = (&'static str, &'a str)>,
) -> Option<Entry> {
    entry(
        [("mail", address), ("objectClass", "group")]
            .into_iter()
            .chain(more),
    )
}

fn entry<'a>(attributes: impl Iterator<Item = (&'static str, &'a str)>) -> Option<Entry> {
    Entry::of_attributes(attributes.map(|(name, value)| (name.to_owned(), value.to_owned())))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::people::join;

    const USERS: &str = r#"{"value": [
        {"id": "1", "userType": "Member", "accountEnabled": true, "mail": "Ann@A.example", "displayName": "Ann Lee",
         "otherMails": ["ann@home.example"],
         "proxyAddresses": ["smtp: lee@a.example", "SMTP:Ann@A.example", "SIP:phone@a.example", "smtp:*@a.example"]},
        {"id": "2", "userType": "Member", "accountEnabled": false, "mail": "info@a.example", "proxyAddresses": []},
        {"id": "3", "userType": "Guest", "accountEnabled": true, "mail": "info@a.example", "proxyAddresses": [],
         "otherMails": ["guest@far.example"]},
        {"id": "4", "userType": null, "accountEnabled": true, "mail": "old@a.example", "proxyAddresses": []},
        {"id": "5", "userType": "Member", "accountEnabled": true, "mail": null, "proxyAddresses": []}]}"#;

    const GROUPS: &str = r#"{"value": [
        {"id": "6", "mail": "sales@a.onmicrosoft.com", "proxyAddresses": ["smtp:sales@a.example", "smtp:shop@a.example"]},
        {"id": "7", "mail": "board@a.example", "proxyAddresses": [], "visibility": "HiddenMembership"},
        {"id": "8", "mail": "all@b.example", "proxyAddresses": []}]}"#;

    fn domain() -> Domain {
        Domain::parse("a.example").unwrap()
    }

    #[test]
    fn all_addresses_are_recipients_and_only_members_of_the_tenant_are_people() {
        let mut entries = Vec::new();
        let mut read = |body: &str, collection: &Collection| {
            let (page, found) = Page::read(body.as_bytes(), collection, &domain()).unwrap();
            entries.extend(found);
            page
        };
        let users = read(USERS, &Collection::Users);
        assert_eq!(Vec::from_iter(users.names), ["ann", "info", "lee", "old"]);
        let groups = read(GROUPS, &Collection::Groups);
        assert_eq!(Vec::from_iter(groups.names), ["board", "sales", "shop"]);
        assert_eq!(groups.members.len(), 1);
        read(
            r#"{"value": [{"id": "1"}, {"id": "3"}]}"#,
            &groups.members[0],
        );

        let people = join(&entries, &domain(), &[]).unwrap();
        assert_eq!(Vec::from_iter(people.persons.keys()), ["ann", "info"]);
        let (ann, info) = (&people.persons["ann"], &people.persons["info"]);
        assert_eq!(ann.name.as_deref(), Some("Ann Lee"));
        assert_eq!(ann.private.as_deref(), Some("ann@home.example"));
        assert_eq!(
            (ann.is_disabled, info.is_disabled),
            (Some(false), Some(true))
        );
        assert_eq!(info.private, None);
        for alias in ["lee", "sales", "shop"] {
            assert_eq!(Vec::from_iter(&people.aliases[alias]), ["ann"], "{alias}");
        }
        assert_eq!(Vec::from_iter(people.groups), ["board", "sales", "shop"]);
    }

    #[test]
    fn an_answer_that_may_lack_addresses_is_no_page() {
        for body in [
            "",
            r#"{"error": {"code": "Authorization_RequestDenied"}}"#,
            r#"{"value": [{"id": "1", "mail": "ann@a.example"}]}"#,
            r#"{"value": [{"id": "../users"}]}"#,
            r#"{"value": [], "@odata.nextLink": 2}"#,
            &GROUPS[..GROUPS.len() - 1],
        ] {
            let page = Page::read(body.as_bytes(), &Collection::Groups, &domain());
            assert!(page.is_err(), "{body}");
        }
    }
}
