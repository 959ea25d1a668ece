//! What the name of a field, a header or a parameter says about paging.
//!
//! No table of names is complete. So a number in JSON whose name is unknown counts as a total (`signs.rs`).

use crate::columns::{is_among, word};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Meaning {
    /// Unless it is empty, the answer is an error.
    Error,
    /// If it is false, the answer is an error.
    Success,
    Status,
    Message,
    /// Unless it is empty, more follows.
    Next,
    Previous,
    /// If it is false, more follows.
    Done,
    /// Whether this page is the last, or which one is.
    Last,
    /// A position to continue from. Some servers send one with the last page too.
    Cursor,
    /// The records of all pages.
    Total,
    /// The records of all pages, or of this one.
    Count,
    /// A count, or the size of a page.
    Size,
    Pages,
    PageNumber,
    Offset,
    PageSize,
    Unrelated,
    Unknown,
}

/// Whole names, as letters and digits in lower case.
const NAMES: [(Meaning, &str); 14] = [
    (
        Meaning::Error,
        "error errors err errno errcode errorcode errormessage errormessages errorsummary fatalerror fault exception
         failed failure haserror haserrors iserror timedout",
    ),
    (Meaning::Success, "success successful succeeded issuccess ok"),
    (Meaning::Status, "status statuscode httpstatus stat state code result type"),
    (Meaning::Message, "message msg errmsg detail reason warning warnings note"),
    (
        Meaning::Done,
        "done isdone complete completed iscomplete listcomplete finished islast islastpage final isfinal nomore eof
         end isend endoflist endofstream exhausted",
    ),
    (Meaning::Last, "last lastpage lastpageurl"),
    (Meaning::Pages, "pagecount pagetotal totalpage totalpagecount maxpage"),
    (
        Meaning::PageNumber,
        "page currentpage curpage pagenumber pagenum pageno pagenr pageindex current number",
    ),
    (Meaning::Offset, "offset pageoffset start startindex startat startposition skip"),
    (
        Meaning::PageSize,
        "limit pagelimit pagelen pagelength max maxresults maxitems maxrecords top take batchsize",
    ),
    (Meaning::Size, "size"),
    (Meaning::Cursor, "lastid lastkey lastevaluatedkey maxid sinceid startkey"),
    (
        Meaning::Unrelated,
        "self selflink href url uri path from to first firstpageurl startcursor before nextupdate nextrefresh nextrun
         nextsync moreinfo retryafter sort sortby sortorder order orderby direction isfirst isfirstpage",
    ),
    (Meaning::Count, "results records items found numfound matches"),
];

/// Parts of names that only look like paging.
const OTHER_TOPICS: &str =
    "ratelimit quota nextcloud nextjs synctoken deltalink csrf xsrf accesstoken authtoken shards";

/// Words which show that a number counts no records.
const UNITS: &str = "time qtime timestamp ms millis milliseconds sec secs seconds minutes hours days duration elapsed took
                     latency ttl expires bytes kb mb gb storage disk memory requests retry credits cost price utc";

/// The last words of names whose number counts nothing.
const LABELS: &str = "id uid gid version revision rev serial build schema code port year month day date at etag age
                      interval timeout generated created updated modified customer tenant account zip phone";

/// Names that are about a list wherever they stand. A record may have `total_logins` or `next_review`.
const OF_LISTS_ONLY: &str = "total totalcount totalresults totalitems totalrecords totalpages pages pagination paging next
                             nextpage nextlink nexturl nextcursor nexttoken nextpagetoken odatanextlink hasmore hasnext
                             more truncated error fatalerror";

impl Meaning {
    pub(crate) fn classify(name: &str) -> Self {
        let whole = bare(name);
        if let Some((meaning, _)) = NAMES.iter().find(|(_, names)| is_among(&whole, names)) {
            return *meaning;
        }
        let words = words(name);
        let has_part = |parts: &str| parts.split_whitespace().any(|part| whole.contains(part));
        let has_word = |wanted: &str| words.iter().any(|word| is_among(word, wanted));
        if has_part(OTHER_TOPICS) {
            Self::Unrelated
        } else if has_part("next hasmore hasadditional truncat incomplete")
            || has_word("more further following partial limited capped")
        {
            Self::Next
        } else if has_word("prev previous") {
            Self::Previous
        } else if has_part("cursor continu marker bookmark scroll resum token") || has_word("after")
        {
            Self::Cursor
        } else if has_word(UNITS) || words.last().is_some_and(|last| is_among(last, LABELS)) {
            Self::Unrelated
        } else if has_word("remaining left omitted") {
            Self::Next
        } else if has_part("perpage pagesize") {
            Self::PageSize
        } else if whole.ends_with("pages") || has_word("pages") {
            Self::Pages
        } else if has_part("total") {
            Self::Total
        } else if has_word("count") {
            Self::Count
        } else if has_word("max limit") {
            Self::Unrelated
        } else {
            Self::Unknown
        }
    }

    /// The meaning of a parameter in the query of a URL.
    pub(crate) fn of_parameter(name: &str) -> Self {
        match word(name).as_str() {
            "count" | "size" | "rows" => Self::PageSize,
            "first" => Self::Offset,
            "number" | "current" => Self::Unknown,
            _ => Self::classify(name),
        }
    }
}

pub(crate) fn is_of_lists_only(name: &str) -> bool {
    is_among(&word(name), OF_LISTS_ONLY)
}

/// Whether the numbers in an object of this name count something else than records.
pub(crate) fn is_other_topic(name: &str) -> bool {
    let name = word(name);
    is_among(&name, UNITS)
        || OTHER_TOPICS
            .split_whitespace()
            .any(|topic| name.contains(topic))
}

/// The name without separators and common prefixes: `X-Pagination-Page` becomes `page`.
pub(crate) fn bare(name: &str) -> String {
    let words = words(name).into_iter();
    words
        .skip_while(|word| is_among(word, "x pagination paging"))
        .collect()
}

/// Splits `totalCount`, `total_count` or `Total-Count` into words in lower case.
fn words(name: &str) -> Vec<String> {
    let mut spaced = String::new();
    let mut is_after_lower = false;
    for letter in name.chars() {
        if !letter.is_alphanumeric() || letter.is_uppercase() && is_after_lower {
            spaced.push(' ');
        }
        if letter.is_alphanumeric() {
            spaced.extend(letter.to_lowercase());
        }
        is_after_lower = letter.is_lowercase();
    }
    spaced.split_whitespace().map(str::to_owned).collect()
}
