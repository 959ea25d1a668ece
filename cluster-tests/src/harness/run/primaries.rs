//! Starts and stops the primaries of a run, and changes how they behave.

use super::{Run, name_of};
use crate::harness::primary::{Behaviour, Primary};
use crate::office::Desk;

impl Run {
    pub fn primaries_come_up(&mut self) {
        self.primaries.iter_mut().for_each(Primary::come_up);
    }

    pub fn primaries_behave(&self, behaviour: Behaviour) {
        for primary in &self.primaries {
            primary.behave(behaviour);
        }
    }

    /// Whether the primaries refuse ghosts and spam, and defer full mailboxes.
    pub fn primaries_are_picky(&self, are_picky: bool) {
        for primary in &self.primaries {
            primary.set_picky(are_picky);
        }
    }

    pub fn primary_comes_up(&mut self, domain: &str) {
        for primary in &mut self.primaries {
            if primary.domain() == domain {
                primary.come_up();
            }
        }
    }

    /// From now on, only these users exist at a domain's primary.
    pub fn primary_has_only(&self, domain: &str, users: &[&str]) {
        for primary in &self.primaries {
            if primary.domain() == domain {
                primary.has_only(users);
            }
        }
    }

    pub fn primary_behaves(&self, domain: &str, behaviour: Behaviour) {
        for primary in &self.primaries {
            if primary.domain() == domain {
                primary.behave(behaviour);
            }
        }
    }

    pub fn primary_goes_down(&mut self, domain: &str) {
        for primary in &mut self.primaries {
            if primary.domain() == domain {
                primary.go_down();
            }
        }
    }

    /// Whether the primaries keep their answers to accepted messages back.
    pub fn primaries_withhold_answers(&self, are_withholding: bool) {
        for primary in &self.primaries {
            primary.withhold_answers(are_withholding);
        }
    }

    /// Gives a domain of [`Self::with_names`] a new primary, which is down at first. Returns the former one.
    pub fn change_primary(&mut self, domain: &str, desk: &Desk) -> Primary {
        let primary = self.primaries.iter_mut().find(|it| it.domain() == domain);
        let primary = primary.expect("a domain of the run");
        let next = primary.successor();
        desk.change_primary(domain, primary.address().port(), &name_of(&next));
        std::mem::replace(primary, next)
    }

    pub fn primaries_go_down(&mut self) {
        self.primaries.iter_mut().for_each(Primary::go_down);
    }
}
