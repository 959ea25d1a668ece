//! Sends each form that it finds three times: with a mistake, as it is meant, and again from the old page.

use std::collections::BTreeMap;
use std::net::SocketAddr;

use holdfast_cluster_tests::harness::Sandbox;
use holdfast_cluster_tests::story::{Reply, Web, unescaped};

use super::page::{Field, Submission, submissions};
use crate::PASSWORD;

/// What is typed into each field by mistake.
const MISTAKE: &str = "<b>\"wrong\" & ü";

/// The titles of the pages that have an error without its form.
const BARE_ERRORS: [&str; 2] = ["That did not work</h1>", "Page not found</h1>"];

/// A browser at one site.
pub(super) struct Walk<'a> {
    pub(super) sandbox: &'a Sandbox,
    /// The nodes for the form as it is meant, for the mistake, and for the old page.
    pub(super) nodes: [SocketAddr; 3],
    /// The session. Empty: the user is not signed in.
    pub(super) cookie: String,
    /// What the user types into a field. `None`: the field stays as it is.
    pub(super) typed: fn(&Submission, &str) -> Option<&'static str>,
    pub(super) sent: BTreeMap<String, Submission>,
    pub(super) faults: Vec<String>,
}

impl Walk<'_> {
    pub(super) fn web(&self, node: usize) -> Web {
        Web::new(self.nodes[node]).with_cookie(&self.cookie)
    }

    /// Sends the forms of these pages, and of the pages that they lead to, unless they are left for `later`.
    pub(super) fn visit(&mut self, pages: &[impl AsRef<str>], later: &[&str]) {
        for url in pages.iter().map(AsRef::as_ref) {
            while let Some(form) = self.next_form_at(url, later) {
                self.send(&form, false, later);
            }
        }
    }

    fn next_form_at(&self, url: &str, later: &[&str]) -> Option<Submission> {
        let reply = self.web(0).get(url);
        let url = reply.header("location").unwrap_or(url);
        self.next_form(url, &self.web(0).follow(&reply), later)
    }

    fn next_form(&self, url: &str, page: &Reply, later: &[&str]) -> Option<Submission> {
        submissions(url, &page.body).into_iter().find(|form| {
            let is_later = |name: &&str| *name == form.verb() || form.path().ends_with(name);
            !self.sent.contains_key(&form.name()) && !later.iter().any(is_later)
        })
    }

    /// `is_question`: the form is on the answer to another form, so it cannot be shown again.
    fn send(&mut self, form: &Submission, is_question: bool, later: &[&str]) {
        self.sent.insert(form.name(), form.clone());
        if form.fields.iter().any(is_kept) {
            let reply = self.post(1, form, true);
            let is_refused = reply.code >= 400 && !is_question;
            if is_refused && !unescaped(&reply.body).contains(MISTAKE) {
                self.fault(form, "what was typed is lost", &reply);
            }
            self.check(1, form, &reply);
            self.sandbox.settle();
        }
        let reply = self.post(0, form, false);
        let next = self.check(0, form, &reply);
        println!("{}: {} {}", form.name(), reply.code, next.outcome());
        let again = self.post(2, form, false);
        self.check(2, form, &again);
        self.sandbox.settle();
        let url = reply.header("location").unwrap_or(&form.action);
        let is_question = reply.code == 200;
        if let Some(form) = self
            .next_form(url, &next, later)
            .filter(|_| reply.code < 400)
        {
            self.send(&form, is_question, later);
        }
    }

    fn post(&mut self, node: usize, form: &Submission, is_mistake: bool) -> Reply {
        let fields = form.fields.iter().map(|field| {
            let value = match (self.typed)(form, &field.name) {
                _ if is_mistake && field.is_typed => MISTAKE,
                Some(text) if field.is_typed || field.value.is_empty() => text,
                _ => field.value.as_str(),
            };
            (field.name.as_str(), value)
        });
        let web = self.web(node).on_page(&form.page);
        let reply = web.send_form(&form.action, &Vec::from_iter(fields));
        // A change of the account renews its session.
        if let Some(renewed) = reply.cookie()
            && renewed.split('=').next() == self.cookie.split('=').next()
        {
            renewed.clone_into(&mut self.cookie);
            self.sandbox.settle();
        }
        reply
    }

    /// Returns the page that the user sees next. The router has rejected a 200 that the handler has not declared.
    fn check(&mut self, node: usize, form: &Submission, reply: &Reply) -> Reply {
        let next = self.web(node).follow(reply);
        let is_bare = BARE_ERRORS.iter().any(|it| next.body.contains(it));
        let fault = match reply.code {
            _ if next.body.contains(PASSWORD) => "the page has the password",
            _ if is_bare => "the error has no form",
            200 => return next,
            303 if reply.header("location").is_none() => "the redirect leads nowhere",
            303 if next.code >= 400 => "the next page fails",
            303 if reply.confirmation().is_none() => return next,
            303 if !next.confirmation().is_some_and(|it| it.ends_with('=')) => {
                "the confirmation is not used up"
            }
            303 => {
                let url = reply.header("location").expect("a redirect");
                match self.web(node).get(url).outcome().as_str() {
                    "" => return next,
                    _ => "a reload confirms it again",
                }
            }
            400..500 if next.body.contains("role=\"alert\"") => return next,
            400..500 => "the error does not look like one",
            _ => "it fails",
        };
        self.fault(form, fault, &next);
        next
    }

    fn fault(&mut self, form: &Submission, fault: &str, reply: &Reply) {
        let (name, code, outcome) = (form.name(), reply.code, reply.outcome());
        self.faults
            .push(format!("{name}: {fault} ({code} {outcome})"));
    }
}

/// Whether a form that is shown again still has what was typed into this field.
fn is_kept(field: &Field) -> bool {
    field.is_typed && !["code", "secret"].contains(&field.name.as_str())
}
