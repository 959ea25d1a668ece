//! The twin test: the same senders write to the same customer for a month, once with the nodes in the zone and once
//! without. With default settings, the nodes must make nothing worse.
//!
//! - **What arrives without us also arrives with us.** Meanwhile it waits under an alarm that names the cause.
//! - **No second way in.** While the primary is up, a sender that tries once gets nothing in that the primary would refuse.
//! - **No backscatter.** Mail of a day without an outage causes no bounce for an unknown recipient.
//!
//! `script.rs` has what happens, `site.rs` the customer's servers, and `backup.rs` the nodes.

mod backup;
mod script;
mod site;

use std::collections::{BTreeMap, BTreeSet};

use holdfast_ledger::{PolicyChange, level};

use super::STEPS_PER_DAY;
use backup::Backup;
use script::{Author, Post, STEPS, Script};
use site::Site;

const ARRIVES: &str = "what arrives without us also arrives with us";
const NO_WAY_IN: &str = "no second way in";
const NO_BACKSCATTER: &str = "no backscatter";

/// Mail that has arrived without the nodes may wait so long in their queue without an alarm.
const SILENT_STEPS_MAX: u32 = 24;

/// The states that name why mail waits.
const CAUSES: [&str; 4] = ["down", "moved", "refuses_nodes", "missed"];

/// The first breach of each rule.
type Breaches = BTreeMap<&'static str, String>;

struct Run<'a> {
    script: &'a Script,
    site: Site,
    backup: Option<Backup>,
    /// The messages that their senders try at each step.
    due: BTreeMap<u32, Vec<usize>>,
}

impl<'a> Run<'a> {
    fn new(script: &'a Script, backup: Option<Backup>) -> Self {
        let mut due = BTreeMap::<u32, Vec<usize>>::new();
        for (number, post) in script.posts.iter().enumerate() {
            due.entry(post.step).or_default().push(number);
        }
        Self {
            script,
            site: Site::new(script.trusts_nodes),
            backup,
            due,
        }
    }

    fn step(&mut self, step: u32) {
        self.site.follow(self.script, step);
        if let Some(backup) = &mut self.backup {
            backup.begin_step(&self.site, step);
        }
        for number in self.due.remove(&step).unwrap_or_default() {
            let post = &self.script.posts[number];
            if self.try_once(number, post) == '4'
                && let Some(next) = post.retry_after(step)
            {
                self.due.entry(next).or_default().push(number);
            }
        }
        if let Some(backup) = &mut self.backup {
            backup.end_step(&mut self.site, self.script, step);
        }
    }

    /// The first digit of the last reply. After a `4xx`, a sender goes on to the next MX host, as Postfix does.
    fn try_once(&mut self, number: usize, post: &Post) -> char {
        let avoids_primary = post.author == Author::CutOff
            || self.backup.is_some()
                && matches!(post.author, Author::Spammer | Author::Forger { .. });
        let first = if avoids_primary {
            '4'
        } else {
            self.site.take_from_sender(number, post)
        };
        match &mut self.backup {
            Some(backup) if first == '4' => backup.take(number, post, &mut self.site),
            _ => first,
        }
    }
}

fn play(seed: u64, level: u32, settings: PolicyChange) -> Breaches {
    let script = Script::draw(seed);
    let mut without = Run::new(&script, None);
    let mut with = Run::new(&script, Some(Backup::new(level, settings, script.has_list)));
    let mut breaches = Breaches::new();
    let mut breach = |rule, number: usize, how: &str| {
        let post = &script.posts[number];
        breaches
            .entry(rule)
            .or_insert_with(|| format!("{post:?} {how}"));
    };
    let mut last_alarm = 0;
    let mut outage_days =
        BTreeSet::from_iter(script.steps_of_outages().map(|step| step / STEPS_PER_DAY));
    for step in 0..STEPS {
        without.step(step);
        with.step(step);
        let backup = with.backup.as_ref().unwrap();
        if backup.alarms.iter().any(|word| CAUSES.contains(word)) {
            last_alarm = step;
        }
        // Until an operator follows a move, the nodes have no primary that they could ask.
        if backup.alarms.contains(&"moved") {
            outage_days.insert(step / STEPS_PER_DAY);
        }
        for number in backup.waiting(&with.site) {
            let arrived = without.site.arrived.get(&number);
            if arrived.is_some_and(|at| step - last_alarm.max(*at) > SILENT_STEPS_MAX) {
                breach(ARRIVES, number, "waits without an alarm");
            }
        }
    }
    let backup = with.backup.as_ref().unwrap();
    for (number, post) in script.posts.iter().enumerate() {
        let has_arrived = with.site.arrived.contains_key(&number);
        let accepted_at = backup.accepted_at(number);
        // Nobody else knows of a notification that a node has accepted.
        let is_owed = without.site.arrived.contains_key(&number)
            || post.author == Author::Daemon && accepted_at.is_some();
        if is_owed && !has_arrived {
            breach(ARRIVES, number, "is not in its mailbox");
        }
        let Some(step) = accepted_at else { continue };
        if has_arrived && matches!(post.author, Author::Forger { .. }) && !script.is_down(step) {
            breach(NO_WAY_IN, number, "is in the mailbox");
        }
        if !outage_days.contains(&(step / STEPS_PER_DAY)) && backup.has_bounced_as_unknown(number) {
            breach(NO_BACKSCATTER, number, "has bounced");
        }
    }
    assert!(
        without.site.arrived.len() > 100 && backup.accepted() > 20,
        "seed {seed} has tried too little"
    );
    breaches
}

#[test]
fn with_its_defaults_a_backup_mx_is_never_worse_than_none() {
    let seeds = std::env::var("HOLDFAST_MONTH_SEEDS").map_or(4, |it| it.parse().unwrap());
    let broken = (0..seeds).flat_map(|seed| {
        let breaches = play(seed, level::NEWEST, PolicyChange::default()).into_iter();
        breaches.map(move |(rule, how)| format!("seed {seed}: {rule}: {how}\n"))
    });
    let broken: String = broken.collect();
    assert!(broken.is_empty(), "{broken}");
}

/// Each rule can fail.
#[test]
fn a_backup_mx_that_relays_all_mail_breaks_each_rule() {
    let settings = PolicyChange {
        defer: Some(false),
        listed_only: Some(false),
        ..PolicyChange::default()
    };
    let breaches = play(0, level::ZONE_FACTS - 1, settings);
    assert_eq!(
        BTreeSet::from_iter(breaches.keys().copied()),
        BTreeSet::from([ARRIVES, NO_WAY_IN, NO_BACKSCATTER])
    );
}
