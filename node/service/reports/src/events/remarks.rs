//! The faults that the last readiness check has found. They are no problems of this moment, so their events are `good`:
//! no client changes its exit code or pages for them.

use holdfast_ledger::members::readiness::Remark;

use super::{Events, kinds};

impl Events {
    pub(super) fn of_remarks(&mut self, was: &[Remark], is: &[Remark]) {
        // What was found may change from day to day, as the age of a backup does.
        let lacks = |all: &[Remark], one: &Remark| {
            !all.iter()
                .any(|it| (&it.subject, &it.of, &it.fix) == (&one.subject, &one.of, &one.fix))
        };
        for Remark { subject, found, .. } in was.iter().filter(|it| lacks(is, it)) {
            self.end(
                kinds::NOT_READY,
                format!("{subject}: no longer found: {found}"),
            );
        }
        for new in is.iter().filter(|it| lacks(was, it)) {
            let text = format!("{}: {}. To do: {}", new.subject, new.found, new.fix);
            let event = self.add(kinds::NOT_READY, true, text);
            event.at_ms = new.at_ms;
            event.remark = true;
        }
    }
}

#[cfg(test)]
mod tests {
    use holdfast_mail::Timestamp;

    use super::*;

    #[test]
    fn a_remark_is_told_once_and_is_no_problem() {
        let backup = |found: &str| {
            [Remark {
                found: found.into(),
                ..Remark::default()
            }]
        };
        let (at, list) = (Timestamp(0), Vec::new());
        let mut events = Events { at, list };
        events.of_remarks(&[], &backup("3d old"));
        events.of_remarks(&backup("3d old"), &backup("4d old"));
        events.of_remarks(&backup("4d old"), &[]);
        let told = Vec::from_iter(events.list.iter().map(|it| (&*it.kind, it.remark)));
        assert_eq!(told, [("not_ready", true), ("not_ready_no_more", false)]);
        assert!(events.list.iter().all(|it| it.good && it.alert.is_empty()));
    }
}
