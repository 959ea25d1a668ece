//! One line of a readiness check.

use std::fmt;

/// Findings are listed in this order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, strum::IntoStaticStr)]
#[strum(serialize_all = "snake_case")]
pub enum Subject {
    Links,
    Spare,
    /// Incoming port 25.
    Inbound,
    /// Outgoing port 25.
    #[strum(serialize = "port-25")]
    Port25,
    Relay,
    Address,
    Ptr,
    Spf,
    Certificate,
    Tlsa,
    Portal,
    Postmaster,
    Notices,
    Domains,
    Filters,
    Quota,
    Backup,
    Drill,
}

#[derive(Clone, Debug, PartialEq, Eq, strum::IntoStaticStr)]
#[strum(serialize_all = "snake_case")]
pub enum Verdict {
    Good,
    /// No mail is in danger. The cluster can be ready with it, and it makes no notice.
    Advice {
        fix: String,
    },
    /// Mail can be lost, delayed or refused, or nobody would learn of that.
    Fault {
        fix: String,
    },
    NotTried {
        fix: Option<String>,
    },
}

/// A fault is stored, and an erasure does not search it. So a fault names customers only in `examples`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Finding {
    pub subject: Subject,
    /// A node, a name in the DNS, or a kind of drill that has failed. Empty: the whole cluster.
    pub of: String,
    pub verdict: Verdict,
    /// What was found, or why nothing was tried. It can be read without `of`.
    pub found: String,
    /// Some of the domains that `found` ends with. They are shown, and not stored.
    pub examples: Vec<String>,
}

impl Subject {
    /// The name that programs read, and that the ledger stores.
    pub fn word(self) -> &'static str {
        self.into()
    }

    pub fn good(self, of: impl Into<String>, found: impl Into<String>) -> Finding {
        Finding {
            subject: self,
            of: of.into(),
            verdict: Verdict::Good,
            found: found.into(),
            examples: Vec::new(),
        }
    }

    pub fn fault(
        self,
        of: impl Into<String>,
        found: impl Into<String>,
        fix: impl Into<String>,
    ) -> Finding {
        Finding {
            verdict: Verdict::Fault { fix: fix.into() },
            ..self.good(of, found)
        }
    }

    pub fn advice(
        self,
        of: impl Into<String>,
        found: impl Into<String>,
        fix: impl Into<String>,
    ) -> Finding {
        Finding {
            verdict: Verdict::Advice { fix: fix.into() },
            ..self.good(of, found)
        }
    }

    pub fn not_tried(self, of: impl Into<String>, why: impl Into<String>) -> Finding {
        Finding {
            verdict: Verdict::NotTried { fix: None },
            ..self.good(of, why)
        }
    }
}

impl Verdict {
    pub fn word(&self) -> &'static str {
        self.into()
    }

    pub fn fix(&self) -> Option<&str> {
        match self {
            Self::Good => None,
            Self::Advice { fix } | Self::Fault { fix } => Some(fix),
            Self::NotTried { fix } => fix.as_deref(),
        }
    }
}

impl Finding {
    /// For a subject that was not tried: adds what to do so that it can be.
    #[must_use]
    pub fn to_try(mut self, advice: impl Into<String>) -> Self {
        if let Verdict::NotTried { fix } = &mut self.verdict {
            *fix = Some(advice.into());
        }
        self
    }
}

impl fmt::Display for Finding {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let head = [self.verdict.word(), self.subject.word(), &self.of].join(" ");
        write!(f, "{}: {}", head.trim_end(), self.found)?;
        match self.verdict.fix() {
            Some(fix) => write!(f, "; fix: {fix}"),
            None => Ok(()),
        }
    }
}
