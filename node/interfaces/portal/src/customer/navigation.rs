//! The tabs of a domain: a few main tabs, and a second level below "Settings".

/// A link to a page of the domain.
pub(crate) struct Tab {
    /// The page's path below `/d/DOMAIN/`, which is also its `Frame::tab`.
    name: &'static str,
    pub(crate) title: &'static str,
}

const OVERVIEW: &str = "overview";
const SETTINGS: &str = "settings";

const fn tab(name: &'static str, title: &'static str) -> Tab {
    Tab { name, title }
}

pub(crate) const MAIN_TABS: &[Tab] = &[
    tab(OVERVIEW, "Overview"),
    tab("mail", "Mail"),
    tab("inboxes", "Inboxes"),
    tab("outages", "Outages"),
    tab(SETTINGS, "Settings"),
];

/// The second level, in groups.
pub(crate) const SETTINGS_TABS: &[(&str, &[Tab])] = &[
    (
        "Your mail",
        &[
            tab(SETTINGS, "General"),
            tab("recipients", "Recipients"),
            tab("delivery", "Pause or move"),
        ],
    ),
    (
        "Set-up",
        &[
            tab("dns", "DNS"),
            tab("setup", "Your server"),
            tab("signing", "DKIM"),
        ],
    ),
    (
        "People",
        &[
            tab("notices", "Notices"),
            tab("people", "Colleagues"),
            tab("single-sign-on", "Single sign-on"),
            tab("log", "Log"),
        ],
    ),
];

/// The tab of the second level with this name.
pub(crate) fn settings_tab(name: &str) -> Option<&'static Tab> {
    let mut tabs = SETTINGS_TABS.iter().flat_map(|(_, tabs)| *tabs);
    tabs.find(|tab| tab.name == name)
}

impl Tab {
    pub(crate) fn path(&self, domain: &str) -> String {
        match self.name {
            OVERVIEW => format!("/d/{domain}"),
            name => format!("/d/{domain}/{name}"),
        }
    }

    pub(crate) fn is(&self, open: &str) -> bool {
        self.name == open
    }

    /// Whether the open page is this main tab or lies below it.
    pub(crate) fn contains(&self, open: &str) -> bool {
        self.is(open) || self.name == SETTINGS && settings_tab(open).is_some()
    }
}
