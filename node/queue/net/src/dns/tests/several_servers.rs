//! A node with several name servers, of which some fail.

use futures::future::join_all;

use super::*;

const HOST: &str = "host.example";
const SMTP: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::new(192, 0, 2, 1)), 25);

/// No question to a silent server times out within a test.
const FOR_EVER: Duration = Duration::from_secs(3600);
const SOON: Duration = Duration::from_secs(2);

fn always(said: Said) -> Server {
    Server::new(move |_, _| said)
}

/// A server that validates, and has only the root zone signed.
fn validating_without_signed_zones() -> Server {
    Server::new(|name, _| {
        if name.is_empty() {
            Said::Validated
        } else {
            Said::Record
        }
    })
}

#[tokio::test]
async fn one_server_that_works_is_enough_wherever_it_stands() {
    let failures = Said::ALL.into_iter().filter(|said| said.is_failure());
    join_all(failures.map(async |said| {
        let (broken, good) = (always(said), always(Said::Record));
        for servers in [
            &[&broken, &good][..],
            &[&good, &broken],
            &[&broken, &broken, &good],
        ] {
            let resolver = resolver(servers, Memory::None, FOR_EVER);
            assert!(resolver.answers(FOR_EVER).await, "{said:?}");
            let found = resolver.look_up(HOST).await;
            assert_eq!((found.known.len(), found.missing), (2, None), "{said:?}");
        }
    }))
    .await;
}

#[tokio::test]
async fn that_a_name_does_not_exist_is_an_answer_and_needs_no_fallback() {
    let (first, silent) = (always(Said::NoName), always(Said::Nothing));
    let resolver = resolver(&[&first, &silent], Memory::None, FOR_EVER);
    let found = resolver.exchangers("a.example").await;
    assert!(matches!(found, Ok(Exchangers::NoDomain)), "{found:?}");
}

#[tokio::test]
async fn a_late_server_is_still_heard_when_its_fallback_fails() {
    let (tell, told) = std::sync::mpsc::channel();
    let fallback = Server::new(move |_, _| {
        let _has_ended = tell.send(());
        Said::ServFail
    });
    let fallback_was_asked = std::sync::Once::new();
    let late = Server::new(move |_, _| {
        fallback_was_asked.call_once(|| told.recv().unwrap());
        Said::Record
    });
    let resolver = resolver(&[&late, &fallback], Memory::None, FOR_EVER);
    assert_eq!(resolver.ipv4(HOST).await.unwrap().len(), 1);
}

#[tokio::test]
async fn dane_waits_for_the_validating_server_whatever_a_plain_fallback_says() {
    let failures = [
        Said::ServFail,
        Said::Refused,
        Said::UnknownCode,
        Said::Nothing,
    ];
    join_all(failures.map(async |said| {
        let (broken, plain) = (always(said), always(Said::Record));
        let resolver = resolver(&[&broken, &plain], Memory::None, SOON);
        let (dane, confirmed, published) = tokio::join!(
            resolver.dane(HOST, SMTP),
            resolver.confirm_exchanger("a.example", HOST),
            resolver.published_dane(HOST, SMTP),
        );
        assert!(dane.is_err() && confirmed.is_err(), "{said:?}");
        // A check of a zone sends no mail, and goes on.
        assert!(published.unwrap().is_some(), "{said:?}");
    }))
    .await;
}

#[tokio::test]
async fn dane_goes_on_with_a_fallback_that_validates() {
    join_all([Said::ServFail, Said::Nothing].map(async |said| {
        let (broken, plain) = (always(said), always(Said::Record));
        for (fallback, has_dane) in [
            (always(Said::Validated), true),
            (validating_without_signed_zones(), false),
        ] {
            let resolver = resolver(&[&broken, &plain, &fallback], Memory::None, FOR_EVER);
            let dane = resolver.dane(HOST, SMTP).await.unwrap();
            assert_eq!(dane.is_some(), has_dane, "{said:?}");
        }
    }))
    .await;
}

#[tokio::test]
async fn no_mail_waits_for_a_server_that_is_known_not_to_validate() {
    let says = Arc::new(Mutex::new(Said::Record));
    let now = says.clone();
    let first = Server::new(move |_, _| *now.lock());
    let second = Server::new(|name, _| {
        if name.is_empty() {
            Said::ServFail
        } else {
            Said::Record
        }
    });
    let resolver = resolver(&[&first, &second], Memory::None, FOR_EVER);
    // Only the first one answers for the root zone.
    let root = Query::query(Name::root(), RecordType::NS);
    resolver.sources().servers.flagged(root).await.unwrap();
    *says.lock() = Said::ServFail;
    assert_eq!(resolver.dane(HOST, SMTP).await.unwrap(), None);
}

#[tokio::test]
async fn a_host_that_the_signed_mx_records_do_not_name_is_not_confirmed() {
    let (validating, plain) = (always(Said::Validated), always(Said::Record));
    let resolver = resolver(&[&validating, &plain], Memory::None, FOR_EVER);
    resolver.confirm_exchanger("a.example", HOST).await.unwrap();
    let forged = resolver
        .confirm_exchanger("a.example", "thief.example")
        .await;
    assert!(forged.is_err());
}
