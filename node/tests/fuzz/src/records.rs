//! Records in the DNS. Their owners write what they like, and each check ends with a result after few questions.

use std::net::{IpAddr, Ipv4Addr};
use std::pin::pin;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::task::{Context, Poll, Waker};

use holdfast_mail::Domain;
use holdfast_mail::auth::dmarc::{Method, Policy};
use holdfast_mail::auth::dns::{Dns, DnsFailed};
use holdfast_mail::auth::spf::{self, Sender, Verdict};
use holdfast_mail::ip::blocklist::Blocklist;
use holdfast_mail::routing::sts;

pub(crate) const WORDS: &[&[u8]] = &[
    b"v=spf1 ",
    b"v=DMARC1;",
    b"v=STSv1;",
    b" include:",
    b" redirect=",
    b" exists:",
    b" a",
    b" mx",
    b" ptr",
    b" -all",
    b" ip4:192.0.2.0",
    b" ip6:::",
    b"/24",
    b"//64",
    b"%{",
    b"%{ir}",
    b"%{L2r+-}",
    b"%{p}",
    b"%%",
    b"}",
    b".example",
    b".",
    b"psd=y;",
    b"psd=n;",
    b"np=reject;",
    b"=127.0.0.[2..9]",
    b"{",
    b"\xc3\xbc",
];

const CLIENT: IpAddr = IpAddr::V4(Ipv4Addr::new(198, 51, 100, 1));

/// RFC 7208 section 4.6.4: the record, ten terms with ten names each, and the client's names.
const SPF_QUESTIONS_MAX: usize = 1 + 10 * 11 + 11;

/// Eight names, and whether the domain exists.
const DMARC_QUESTIONS_MAX: usize = 9;

/// Every name has this text, ten mail exchangers and one address, which is not the client's.
struct Everywhere<'a> {
    text: &'a str,
    questions: AtomicUsize,
}

impl Everywhere<'_> {
    fn answer<T>(&self, name: &str, answer: T) -> Result<T, DnsFailed> {
        assert!(name.len() <= 253, "{name}");
        self.questions.fetch_add(1, Ordering::Relaxed);
        Ok(answer)
    }
}

impl Dns for Everywhere<'_> {
    async fn texts(&self, name: &str) -> Result<Vec<String>, DnsFailed> {
        self.answer(name, vec![self.text.to_owned()])
    }

    async fn addresses(&self, name: &str, _: IpAddr) -> Result<Vec<IpAddr>, DnsFailed> {
        self.answer(name, vec![Ipv4Addr::new(192, 0, 2, 1).into()])
    }

    async fn exchangers(&self, name: &str) -> Result<Vec<String>, DnsFailed> {
        self.answer(name, vec!["mx.example".to_owned(); 10])
    }

    async fn pointers(&self, _: IpAddr) -> Result<Vec<String>, DnsFailed> {
        self.answer("", vec!["client.example".to_owned(); 20])
    }

    async fn exists(&self, name: &str) -> Result<bool, DnsFailed> {
        self.answer(name, false)
    }
}

/// The text of one record.
pub fn records(data: &[u8]) {
    let text = &*String::from_utf8_lossy(data);
    let questions = AtomicUsize::new(0);
    let dns = Everywhere { text, questions };
    let from = Domain::parse("1.2.3.4.5.6.7.8.a.example").expect("a name");
    let sender = Sender {
        client: CLIENT,
        local_part: "gr\u{fc}n+x=y",
        domain: from.as_str(),
        helo: "client.example",
    };
    let verdict = finish(spf::check(&dns, sender));
    assert_ne!(verdict, Verdict::TempError, "the DNS has answered");
    assert!(text.is_ascii() || matches!(verdict, Verdict::None | Verdict::PermError));
    assert!(dns.questions.swap(0, Ordering::Relaxed) <= SPF_QUESTIONS_MAX);

    if let Some(policy) = finish(Policy::discover(&dns, &from)).expect("the DNS has answered") {
        let stranger = Domain::parse("b.example").expect("a name");
        assert!(policy.aligns(Method::Spf, &from) && !policy.aligns(Method::Dkim, &stranger));
    }
    assert!(dns.questions.into_inner() <= DMARC_QUESTIONS_MAX);

    assert!(sts::policy_id(&[text.to_owned()]).is_none_or(|id| text.contains(id)));
    if let Ok(list) = Blocklist::parse(text) {
        assert!(list.name().ends_with(list.provider()), "{list:?}");
    }
}

fn finish<T>(check: impl Future<Output = T>) -> T {
    match pin!(check).poll(&mut Context::from_waker(Waker::noop())) {
        Poll::Ready(result) => result,
        Poll::Pending => panic!("the DNS answers at once"),
    }
}
