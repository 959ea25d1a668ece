//! A small customer whose people change shortly before an outage. Ben leaves, and another Ben gets his mailbox. Carla
//! gets a new private address. The cluster mails the links by itself, while the storm goes on.

use std::collections::BTreeSet;

use super::customer::{answered, codes_in, fill_in, get, insist, move_in};
use super::desk::Desk;
use super::{HOUR, Office};
use crate::books::Sender;
use crate::harness::{DNS, PRIVATE, free_port, wait_for};
use crate::history::Event;
use crate::story::{Mailbox, Reply, Web};

const PASSWORD: &str = "people come and go";

/// A mailbox, and the name in its private address.
type Person = (&'static str, &'static str);

const ANNA: Person = ("anna", "anna");
const BEN: Person = ("ben", "ben");
const NEW_BEN: Person = ("ben", "benjamin");
const CARLA: Person = ("carla", "carla");
const MOVED_CARLA: Person = ("carla", "carla.moved");
const IN_THE_END: [Person; 3] = [ANNA, NEW_BEN, MOVED_CARLA];

/// One request for confirmation goes to the work mailbox for each private address.
const REQUESTS_MAX: usize = 5;

pub(super) struct Staff {
    account: String,
    domain: String,
}

impl Staff {
    pub(super) fn change_before_an_outage(desk: &Desk, number: usize) -> Self {
        let account = format!("firm{number}");
        let domain = format!("{account}.test");
        let mut server = Mailbox::at((DNS.ip(), free_port()).into());
        server.come_up();
        let options = ["--primary", &server.address().to_string(), "--probe", "10s"];
        move_in(desk, &domain, &options, (&account, PASSWORD));
        let staff = Self { account, domain };
        staff.press(desk, &[("do", "on")]);
        staff.change_people(desk);
        for person in IN_THE_END {
            staff.confirm_address(desk, person);
        }
        staff.press(desk, &[("do", "automatic"), ("after", "15")]);
        desk.recorder.record(Event::OtherMail {
            recipients: IN_THE_END.len() + REQUESTS_MAX,
        });
        staff.wait_for_server(desk, "up");
        wait_for("the delivery of the requests", || {
            let shown = desk.ask(&["domain", "show", &staff.domain])?;
            (shown.first()?["held_messages"] == 0).then_some(())
        });
        server.go_away();
        staff
    }

    /// Ben has a session, and Carla an unused code. They try them at the node that has confirmed each upload.
    fn change_people(&self, desk: &Desk) {
        let (session, code) = insist(desk, "people with links", |web| {
            let admin = self.upload(desk, &web, &[ANNA, BEN, CARLA])?;
            let make = [("do", "make"), ("names", "ben\ncarla"), ("hours", "0")];
            let sheet = fill_in(&admin, &self.inboxes(), &make)?.body;
            let [of_ben, of_carla] = Vec::from_iter(codes_in(&sheet).into_values())[..] else {
                return Err("the page lacks a code".to_owned());
            };
            let entered = self.enter(&web, BEN, of_ben)?;
            let session = entered.cookie().ok_or("the code was refused")?;
            if get(&web.with_cookie(session), "/inbox")?.code != 200 {
                return Err("the session does not work".to_owned());
            }
            Ok((session.to_owned(), of_carla.to_owned()))
        });
        for people in [&[ANNA, MOVED_CARLA][..], &IN_THE_END] {
            let tries = insist(desk, "a change of people", |web| {
                self.upload(desk, &web, people)?;
                let entered = self.enter(&web, CARLA, &code)?;
                let list = get(&web.with_cookie(&session), "/inbox")?;
                Ok([(BEN, list.code == 200), (CARLA, entered.code == 303)])
            });
            for (person, is_open) in tries {
                let private = self.private(person);
                desk.recorder.record(Event::PersonRemoved {
                    private: private.clone(),
                });
                desk.recorder.record(Event::InboxTried { private, is_open });
            }
        }
    }

    /// The person confirms from the inbox, with a link that the administrator hands out.
    fn confirm_address(&self, desk: &Desk, person: Person) {
        insist(desk, "a confirmed address", |web| {
            let admin = web.clone().try_sign_in(&self.account, PASSWORD)?;
            let make = [("do", "make"), ("names", person.0), ("hours", "0")];
            let sheet = fill_in(&admin, &self.inboxes(), &make)?.body;
            let code = codes_in(&sheet)
                .into_values()
                .next()
                .ok_or("the page lacks a code")?;
            let entered = self.enter(&web, person, code)?;
            let inbox = web.with_cookie(entered.cookie().ok_or("the code was refused")?);
            let list = get(&inbox, "/inbox")?;
            // An earlier attempt has confirmed, and its answer was lost. Otherwise no link comes, which fails the test.
            if list.code == 200 && !list.body.contains("/inbox/private-address") {
                return Ok(());
            }
            let key = list.field("key")?;
            let fields = [("key", &key[..]), ("private", &self.private(person))];
            answered(inbox.try_send_form("/inbox/private-address", &fields)?).map(drop)
        });
        // A link in use would stop the automatic one, and an attempt in the storm may have left several.
        self.press(desk, &[("do", "end")]);
    }

    /// Returns the administrator's browser. The names differ each time, so that a repeated upload has a change to save.
    fn upload(&self, desk: &Desk, web: &Web, people: &[Person]) -> Result<Web, String> {
        let admin = web.clone().try_sign_in(&self.account, PASSWORD)?;
        let number = desk.recorder.next_delivery();
        let mut table = "DisplayName,PrimarySmtpAddress,Private email\n".to_owned();
        for &person in people {
            table += &format!(
                "Person {number},{},{}\n",
                self.address(person),
                self.private(person)
            );
        }
        admin.import_people_with(&self.domain, &table, &[("all_same", "yes")])?;
        Ok(admin)
    }

    fn press(&self, desk: &Desk, fields: &[(&str, &str)]) {
        insist(desk, "a choice about inboxes", |web| {
            let admin = web.try_sign_in(&self.account, PASSWORD)?;
            let reply = fill_in(&admin, &self.inboxes(), fields)?;
            let next = reply.header("location");
            let is_done =
                reply.code == 303 && next.is_some_and(|it| it.starts_with(&self.inboxes()));
            is_done.then_some(()).ok_or(reply.head)
        });
    }

    fn enter(&self, web: &Web, person: Person, code: &str) -> Result<Reply, String> {
        let fields = [
            ("code", code),
            ("address", &self.address(person)),
            ("browser", &"1".repeat(32)),
        ];
        answered(web.try_send_form("/inbox/enter", &fields)?)
    }

    fn wait_for_server(&self, desk: &Desk, state: &str) {
        wait_for(&format!("a server that is {state}"), || {
            let shown = desk.ask(&["domain", "show", &self.domain])?;
            let says = shown.first()?["says"].to_string();
            says.contains(&format!("has been {state} for"))
                .then_some(())
        });
    }

    fn inboxes(&self) -> String {
        format!("/d/{}/inboxes", self.domain)
    }

    fn address(&self, (mailbox, _): Person) -> String {
        format!("{mailbox}@{}", self.domain)
    }

    fn private(&self, (_, name): Person) -> String {
        format!(
            "{PRIVATE}{name}.{}@{}",
            self.account,
            Sender::Authenticated.domain()
        )
    }
}

impl Office {
    /// Waits until the people who have stayed have their links.
    ///
    /// # Panics
    /// The cluster has written no link for one of them, or several.
    pub fn wait_for_links(&mut self) {
        for staff in &self.staffs {
            staff.wait_for_server(&self.desk, "down");
        }
        self.pass(HOUR);
        for staff in &self.staffs {
            for private in IN_THE_END.map(|person| staff.private(person)) {
                let links = wait_for(&format!("a link for {private}"), || {
                    Some(self.messages_for(&private)).filter(|ids| !ids.is_empty())
                });
                assert_eq!(links.len(), 1, "{private}: {links:?}");
            }
        }
    }

    /// Listed messages count too, because a link can expire on its way while days pass.
    fn messages_for(&self, address: &String) -> BTreeSet<String> {
        let mut ids = BTreeSet::new();
        for event in self.desk.recorder.history().events {
            match event {
                Event::PersonMailed { private, id } if private == *address => ids.extend(id),
                Event::Read(books) => {
                    let rows = books
                        .rows
                        .into_iter()
                        .filter(|row| row.to.contains(address));
                    ids.extend(rows.map(|row| row.id));
                }
                _ => {}
            }
        }
        ids
    }
}
