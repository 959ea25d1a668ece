//! The difference between a domain and a file for `domain apply`, and the requests that change the domain.

use std::collections::{BTreeMap, BTreeSet};

use holdfast_admin_proto::{
    Domain as Shown, DomainSetRequest, PickupAclSetRequest, RecipientsSetReply,
    RecipientsSetRequest, Route as ShownRoute, RouteSetRequest, Shortened,
};
use holdfast_mail::Domain;
use holdfast_operations::domains::explain::BY_MX;
use holdfast_operations::domains::settings::RECIPIENTS_MAX;
use holdfast_proto::ledger::Policy;
use holdfast_recipient_files as files;

use crate::client::{self, Client};
use crate::domain::change::{Subscription, of_plans, send, undo_options};
use crate::domain::file::entry::Entry;
use crate::domain::route::{self, Route, RouteChange};
use crate::domain::shortened::{check_unit, former_lifetime};
use crate::domain::{flags, or_none, pickup_acl, recipients};
use crate::failure::{Exit, Failure};
use crate::output;

/// One setting that is not as the file says.
#[derive(Debug, PartialEq)]
pub(crate) struct Change {
    /// The key in the file.
    pub(crate) key: String,
    /// `None`: the domain is new.
    pub(crate) before: Option<String>,
    pub(crate) after: String,
}

/// The options with which an operator permits changes that can expire or reject mail.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Allowed {
    pub(crate) expire_now: bool,
    pub(crate) confirm_removal: bool,
    pub(crate) short_lifetime: bool,
}

#[derive(Debug)]
pub(crate) struct Difference {
    pub(crate) name: Domain,
    pub(crate) is_new: bool,
    pub(crate) changes: Vec<Change>,
    /// The queued mail whose lifetime becomes shorter, and the options of `domain set` that undo it.
    pub(crate) shortened: Option<(Shortened, String)>,
    /// Sentences about the mail that the change moves or ends, and the links that it ends.
    pub(crate) consequences: Vec<String>,
    /// The node's reply about lost names, which `domain/recipients/mod.rs` explains.
    pub(crate) loss: RecipientsSetReply,
    allowed: Allowed,
    // The large requests are boxed, because most domains of a long file need none.
    domain: Option<Box<DomainSetRequest>>,
    route: Option<Box<RouteSetRequest>>,
    pickup_acl: Option<PickupAclSetRequest>,
    recipients: Option<RecipientsSetRequest>,
}

impl Difference {
    /// Compares an entry with its domain, and has the node check the changes in dry runs. Nothing is changed.
    pub(crate) async fn between(
        mut client: Client,
        entry: Entry,
        known: Option<Shown>,
        allowed: Allowed,
    ) -> Result<Self, Failure> {
        let failed = format!(
            "line {}: {} cannot be set as the file says; nothing was changed",
            entry.line,
            entry.name.to_unicode()
        );
        let mut found = Self {
            name: entry.name.clone(),
            is_new: known.is_none(),
            changes: Vec::new(),
            shortened: None,
            consequences: Vec::new(),
            loss: RecipientsSetReply {
                lost: known.as_ref().map_or(0, |known| known.lost_names),
                ..RecipientsSetReply::default()
            },
            allowed,
            domain: None,
            route: None,
            pickup_acl: None,
            recipients: None,
        };
        let known = known.as_ref();
        found
            .compare_domain(&mut client, &entry, known, &failed)
            .await?;
        found
            .compare_route(&mut client, &entry, known, &failed)
            .await?;
        found.compare_pickup_acl(&entry, known);
        found
            .compare_recipients(&mut client, &entry, &failed)
            .await?;
        Ok(found)
    }

    fn add(&mut self, key: &str, before: Option<String>, after: String) {
        self.changes.push(Change {
            key: key.replace('-', "_"),
            before: before.filter(|_| !self.is_new),
            after,
        });
    }

    async fn compare_domain(
        &mut self,
        client: &mut Client,
        entry: &Entry,
        known: Option<&Shown>,
        failed: &str,
    ) -> Result<(), Failure> {
        let new = Shown::default();
        let before = known.unwrap_or(&new);
        let usual = self.is_new && !entry.settings.first_mx();
        let primary = entry.primary.clone().or(usual.then(|| BY_MX.to_owned()));
        let primary = primary.unwrap_or_default();
        if self.is_new && !entry.name.as_str().contains('.') {
            let why = "the domain is new, and its name has no dot";
            return Err(Failure::new(failed, why)
                .exit(Exit::Usage)
                .fix("write the whole name, such as example.org"));
        }
        let subscription = changed_subscription(&entry.subscription, before);
        let changed = changed_settings(&entry.settings, before);
        let new_lifetime = entry
            .settings
            .lifetime_ms
            .filter(|ms| before.policy.is_none_or(|it| it.lifetime_ms != Some(*ms)));
        check_unit(failed, new_lifetime, self.allowed.short_lifetime)?;
        let ends_grace = self.allowed.expire_now && before.shortened.is_some();
        let mut request = DomainSetRequest {
            name: entry.name.to_string(),
            primary: if primary == before.primary {
                String::new()
            } else {
                primary
            },
            policy: (!changed.is_empty()).then_some(entry.settings),
            must_exist: !self.is_new,
            expire_now: self.allowed.expire_now,
            dry_run: true,
            ..of_plans(&subscription)
        };
        let is_named = !request.primary.is_empty() || subscription != Subscription::default();
        if is_named || request.policy.is_some() || ends_grace {
            let asked = client.domain_set(request.clone());
            let answer = client::answer(failed, asked).await;
            let plan = subscription.plan.as_deref().unwrap_or_default();
            let answer =
                answer.map_err(|failure| failure.about("plan", plan).in_line(entry.line))?;
            self.consequences = answer.consequences;
            let names_lifetime = entry.settings.lifetime_ms.is_some();
            self.shortened = answer.shortened.map(|shortened| {
                let undo = undo_options(known, &subscription, names_lifetime, &shortened);
                (shortened, undo)
            });
            if !request.primary.is_empty() && answer.primary == before.primary {
                // The file names the same server in another notation.
                request.primary.clear();
            } else if !request.primary.is_empty() {
                self.add("primary", Some(before.primary.clone()), answer.primary);
            }
        }
        for (name, old, new) in changed {
            self.add(name, old, new);
        }
        if let Some(plan) = &subscription.plan {
            self.add("plan", Some(or_none(&before.plan)), plan.clone());
        }
        if let Some(steps) = subscription.extra_steps {
            let old = before.extra_steps.to_string();
            self.add("extra_steps", Some(old), steps.to_string());
        }
        if subscription.follow_plan {
            self.add("follow_plan", Some("no".to_owned()), "yes".to_owned());
        }
        if ends_grace {
            self.add("grace", Some("running".to_owned()), "ended".to_owned());
        }
        request.dry_run = false;
        let is_needed = !self.changes.is_empty();
        self.domain = is_needed.then(|| Box::new(request));
        Ok(())
    }

    async fn compare_route(
        &mut self,
        client: &mut Client,
        entry: &Entry,
        known: Option<&Shown>,
        failed: &str,
    ) -> Result<(), Failure> {
        let request = self.domain.as_ref();
        let has_new_primary = request.is_some_and(|request| !request.primary.is_empty());
        // A new domain has no route that could conflict with its primary.
        if entry.route == Route::default() && (self.is_new || !has_new_primary) {
            return Ok(());
        }
        let old = known.and_then(|known| known.route.clone());
        let old = old.unwrap_or_else(|| ShownRoute {
            tls: "auto".to_owned(),
            ..ShownRoute::default()
        });
        let mut asked = entry.route.clone();
        let host = |primary: &str| {
            primary
                .rsplit_once(':')
                .map_or(primary, |(host, _)| host)
                .to_owned()
        };
        let mut primaries = self.changes.iter().filter(|it| it.key == "primary");
        let has_new_host =
            primaries.any(|it| it.before.as_deref().map(host) != Some(host(&it.after)));
        if asked.secret_file.is_none() && asked.login.as_ref() == Some(&old.user) && !has_new_host {
            // The login is unchanged, so the cluster keeps its secret.
            asked.login = None;
        }
        if asked.secret_file.is_none() && asked.login.is_some() {
            return Err(Failure::new(
                failed,
                "the login is new or for a new primary, and has no secret",
            )
            .exit(Exit::Usage)
            .fix("write the secret into a file, and add: secret_file = \"FILE\""));
        }
        let request = route::request(&entry.name.to_string(), &asked, failed)?;
        let primary = known.map(|known| &known.primary[..]);
        let RouteChange { request, new } =
            RouteChange::ask(client, request, entry.primary.as_deref(), primary, failed).await?;
        // Send the route with a new primary even if it seems unchanged: this node's state may be stale.
        let goes_with_primary = has_new_primary && !self.is_new && asked != Route::default();
        if !new.changed {
            self.route = goes_with_primary.then(|| Box::new(request));
            return Ok(());
        }
        let changes = self.changes.len();
        for (key, old, new) in route::changes(&old, &new) {
            self.add(&key, Some(old), new);
        }
        if self.changes.len() == changes && asked.secret_file.is_some() {
            let login = new.user.clone();
            self.add(
                "login",
                Some(login.clone()),
                format!("{login}, with another secret"),
            );
        }
        self.route = Some(Box::new(request));
        Ok(())
    }

    fn compare_pickup_acl(&mut self, entry: &Entry, known: Option<&Shown>) {
        let Some(wanted) = &entry.pickup_acl else {
            return;
        };
        let before = known.and_then(|known| known.pickup_acl.as_ref());
        let before = before.map_or_else(|| vec!["anybody".to_owned()], pickup_acl::words);
        let sorted = |texts: &[String]| texts.iter().cloned().collect::<BTreeSet<_>>();
        if sorted(wanted) != sorted(&before) {
            self.add("pickup_acl", Some(before.join(", ")), wanted.join(", "));
            self.pickup_acl = Some(pickup_acl::request(entry.name.as_str(), wanted));
        }
    }

    async fn compare_recipients(
        &mut self,
        client: &mut Client,
        entry: &Entry,
        failed: &str,
    ) -> Result<(), Failure> {
        let name = entry.name.as_str();
        let wanted = match (&entry.listed, &entry.listed_file) {
            (Some(names), _) => names.to_set(),
            (None, Some(file)) => {
                let found = recipients::read(file, name, failed)?;
                for sentence in found.left_out.sentences() {
                    eprintln!("{}: left out: {sentence}", file.display());
                }
                found.names
            }
            (None, None) => return Ok(()),
        };
        if wanted.len() > RECIPIENTS_MAX {
            let why = format!(
                "the list has {} names, and a domain has at most {RECIPIENTS_MAX}",
                wanted.len()
            );
            return Err(Failure::new(failed, why)
                .exit(Exit::Usage)
                .fix("ask the primary instead: recipients = \"verify\""));
        }
        let listed = if self.is_new {
            Vec::new()
        } else {
            recipients::listed(client, name, failed).await?
        };
        let listed: BTreeSet<String> = listed.into_iter().collect();
        let difference = files::Difference::between(&listed, &wanted, &BTreeSet::new(), true);
        let confirms = self.allowed.confirm_removal && self.loss.lost > 0;
        if difference.is_empty() && !confirms {
            return Ok(());
        }
        let count = |names: &BTreeSet<String>| output::count(names.len() as u64, "name");
        let mut after = count(&wanted);
        for (what, names) in [("new", &difference.added), ("removed", &difference.removed)] {
            if !names.is_empty() {
                after.push_str(&format!(", {what}: {}", recipients::some(names)));
            }
        }
        if difference.is_empty() {
            self.add(
                "lost_names",
                Some(self.loss.lost.to_string()),
                "0".to_owned(),
            );
        } else {
            self.add("listed", Some(count(&listed)), after);
        }
        let whole = |names: Vec<String>| -> Vec<String> {
            let names = names.into_iter();
            names
                .map(|local| recipients::unambiguous(local, name))
                .collect()
        };
        // Send all changes in one request, so that the cluster can notice that the list loses most of its names.
        let request = RecipientsSetRequest {
            domain: name.to_owned(),
            clear: difference.kept == 0,
            add: whole(difference.added),
            remove: whole(difference.removed),
            confirm_removal: self.allowed.confirm_removal,
        };
        if !request.remove.is_empty() || self.loss.lost > 0 {
            self.loss = recipients::set(client, request.clone(), true, failed).await?;
        }
        self.recipients = Some(request);
        Ok(())
    }

    /// Sends the requests that the comparison has prepared.
    pub(crate) async fn apply(mut self, mut client: Client) -> Result<Self, Failure> {
        let failed = format!("{} does not match the file yet", self.name.to_unicode());
        let is_list_first = self.is_list_first();
        if is_list_first {
            self.set_recipients(&mut client, &failed).await?;
        }
        let made = send(
            &mut client,
            self.domain.as_deref().cloned(),
            self.route.as_deref().cloned(),
            &failed,
        )
        .await?;
        if self.domain.is_some() {
            // Report the new counts: the queue may have changed since the dry run.
            self.consequences = made.consequences;
            let undo = self.shortened.take().map(|(_, undo)| undo);
            self.shortened = made.shortened.map(|shortened| {
                let undo = undo.unwrap_or_else(|| former_lifetime(&shortened));
                (shortened, undo)
            });
        }
        if let Some(pickup_acl) = self.pickup_acl.clone() {
            client::answer(&failed, client.askers_set(pickup_acl)).await?;
        }
        if !is_list_first {
            self.set_recipients(&mut client, &failed).await?;
        }
        Ok(self)
    }

    /// Whether to send the recipients first: the list must be complete before unlisted names are rejected.
    fn is_list_first(&self) -> bool {
        let policy = self.domain.as_ref().and_then(|request| request.policy);
        !self.is_new && policy.is_some_and(|policy| policy.listed_only == Some(true))
    }

    async fn set_recipients(&mut self, client: &mut Client, failed: &str) -> Result<(), Failure> {
        if let Some(list) = self.recipients.clone() {
            self.loss = recipients::set(client, list, false, failed).await?;
        }
        Ok(())
    }
}

/// The plan settings in `asked` that differ from those of the domain.
fn changed_subscription(asked: &Subscription, before: &Shown) -> Subscription {
    let plan = asked.plan.clone();
    let own = before.own.unwrap_or_default();
    let has_own = flags::texts(&own).any(|(name, _)| flags::of_plans().any(|known| known == name));
    Subscription {
        plan: plan.filter(|plan| *plan != or_none(&before.plan)),
        extra_steps: asked
            .extra_steps
            .filter(|steps| *steps != before.extra_steps),
        follow_plan: asked.follow_plan && has_own,
    }
}

/// The settings that differ from the file: name, old value and new value.
fn changed_settings(asked: &Policy, before: &Shown) -> Vec<(&'static str, Option<String>, String)> {
    // Compare with the domain's own value first. If that is out of bounds, the effective value never equals it.
    let own: BTreeMap<&str, String> = flags::texts(&before.own.unwrap_or_default()).collect();
    let all: BTreeMap<&str, String> = flags::texts(&before.policy.unwrap_or_default()).collect();
    flags::texts(asked)
        .map(|(name, new)| (name, own.get(name).or(all.get(name)).cloned(), new))
        .filter(|(_, old, new)| old.as_ref() != Some(new))
        .collect()
}

#[cfg(test)]
mod tests {
    use holdfast_operations::domains::settings::{SETTINGS, together};

    use super::*;

    fn policy(texts: &[(&str, &str)]) -> Policy {
        together(texts.iter().map(|(name, text)| {
            let setting = SETTINGS.iter().find(|setting| setting.name == *name);
            setting.unwrap().parse(text).unwrap()
        }))
    }

    #[test]
    fn only_what_differs_is_told() {
        let before = Shown {
            policy: Some(policy(&[
                ("hold", "5d"),
                ("quota", "none"),
                ("probe", "10s"),
            ])),
            // The value is below the minimum, which applies instead.
            own: Some(policy(&[("probe", "1s")])),
            ..Shown::default()
        };
        let reported = |texts: &[(&str, &str)]| -> Vec<String> {
            changed_settings(&policy(texts), &before)
                .into_iter()
                .map(|(name, old, new)| format!("{name}: {} -> {new}", old.unwrap_or_default()))
                .collect()
        };
        assert!(reported(&[("hold", "5d"), ("probe", "1s")]).is_empty());
        assert_eq!(
            reported(&[("hold", "5d"), ("quota", "500MB")]),
            ["quota: none -> 500 MB"]
        );
        assert_eq!(reported(&[("probe", "10s")]), ["probe: 1s -> 10s"]);
    }

    /// Otherwise a recipient who is only on the new list would be rejected between the two requests.
    #[test]
    fn a_list_is_complete_before_only_its_names_are_taken() {
        let mut difference = Difference {
            name: Domain::parse("a.example").unwrap(),
            is_new: false,
            changes: Vec::new(),
            shortened: None,
            consequences: Vec::new(),
            loss: RecipientsSetReply::default(),
            allowed: Allowed::default(),
            domain: Some(Box::new(DomainSetRequest {
                policy: Some(policy(&[("recipients", "listed")])),
                ..DomainSetRequest::default()
            })),
            route: None,
            pickup_acl: None,
            recipients: None,
        };
        assert!(difference.is_list_first());
        // Without a domain, there is no list.
        difference.is_new = true;
        assert!(!difference.is_list_first());
        difference.is_new = false;
        difference.domain = None;
        assert!(!difference.is_list_first());
    }

    #[test]
    fn a_route_is_told_key_by_key() {
        let old = ShownRoute {
            tls: "auto".to_owned(),
            ..ShownRoute::default()
        };
        let new = ShownRoute {
            tls: "verified".to_owned(),
            user: "backup".to_owned(),
            by_mx: true,
            certificate: true,
            changed: true,
            ..ShownRoute::default()
        };
        let reported: Vec<String> = route::changes(&old, &new)
            .into_iter()
            .map(|(key, old, new)| format!("{key}: {old} -> {new}"))
            .collect();
        assert_eq!(
            reported,
            [
                "client_certificate: no -> yes",
                "login: none -> backup",
                "tls: auto -> verified"
            ]
        );
    }
}
