//! Tests of the middleware, on a site with three routes.

use std::convert::Infallible;

use axum::Router;
use axum::http::{StatusCode, header};
use axum::routing::{get, post};
use futures::stream;
use tokio::time::Instant;
use tower::ServiceExt;

use super::*;
use crate::web::Routes;

const TIME: Duration = Duration::from_secs(300);
const ANSWER: usize = 200_000;

const COST: Cost = Cost {
    payer: Payer::Account,
    rate: Rate {
        name: "test",
        person: 20,
        customer: 30,
    },
    revocations: Revocations::Forms(&["remove"]),
    input: Input::Form(
        Size {
            bytes: 20 << 20,
            time: TIME,
            copies: 3,
            too_large: "",
        },
        FieldSizes {
            each: 10,
            except: &[("text", 1_000)],
        },
    ),
    memory: 24 << 20,
    answer: ANSWER as u64,
};

fn site() -> Router {
    let often = Cost {
        rate: Rate::per_person("often", 1_000),
        ..COST
    };
    let routes = Routes::new()
        .route("/", post(async |_: Fields| ()), COST)
        .route("/large", post(async || vec![7u8; ANSWER]), often)
        .route("/too-large", get(async || vec![0u8; ANSWER + 1]), COST);
    let spool = Spool::new(std::env::temp_dir(), || Some(u64::MAX));
    routes.into_router().layer(Meter::layer(spool, |_, parts| {
        Some(Party::named(
            parts.headers.get(header::FROM)?.to_str().ok()?,
        ))
    }))
}

async fn ask(site: &Router, person: &str, path: &str, body: impl Into<Body>) -> Response {
    let request = if path == "/too-large" {
        Request::get(path)
    } else {
        Request::post(path)
    };
    let request = request
        .header(header::FROM, person)
        .extension(Client([192, 0, 2, 1].into()));
    let request = request.header(header::CONTENT_TYPE, "application/x-www-form-urlencoded");
    site.clone()
        .oneshot(request.body(body.into()).unwrap())
        .await
        .unwrap()
}

#[tokio::test(start_paused = true)]
async fn colleagues_share_a_rate_and_a_thief_does_not_stop_a_revocation() {
    let site = site();
    let times_allowed = async |person| {
        let mut times = 0;
        while ask(&site, person, "/", "do=add")
            .await
            .status()
            .is_success()
        {
            times += 1;
        }
        times
    };
    assert_eq!(
        [
            times_allowed("ann").await,
            times_allowed("al").await,
            times_allowed("bob").await
        ],
        [20, 10, 20]
    );
    assert_eq!(
        ask(&site, "ann", "/", "do=remove").await.status(),
        StatusCode::OK
    );
}

#[tokio::test(start_paused = true)]
async fn forms_that_are_announced_and_never_come_take_no_memory() {
    let site = site();
    let begun = Instant::now();
    let idle = |_| {
        ask(
            &site,
            "ann",
            "/",
            Body::from_stream(stream::pending::<Result<Bytes, Infallible>>()),
        )
    };
    let colleague = async {
        (
            ask(&site, "al", "/", "do=add").await.status(),
            begun.elapsed(),
        )
    };
    let (idle, colleague) = tokio::join!(futures::future::join_all((0..16).map(idle)), colleague);
    assert_eq!(colleague, (StatusCode::OK, Duration::ZERO));
    assert!(
        idle.iter()
            .all(|it| it.status() == StatusCode::UNPROCESSABLE_ENTITY)
    );
    assert_eq!(begun.elapsed(), TIME);
}

#[tokio::test(start_paused = true)]
async fn unread_answers_keep_no_memory_and_stop_only_their_person() {
    let site = site();
    let mut unread = Vec::new();
    for _ in 0..OPEN_REQUESTS.person {
        unread.push(ask(&site, "ann", "/large", "").await);
    }
    for (person, form, status) in [("ann", "", 429), ("ann", "do=remove", 200), ("al", "", 200)] {
        assert_eq!(ask(&site, person, "/large", form).await.status(), status);
    }
    for answer in unread {
        assert_eq!(answer.headers()[header::CONTENT_LENGTH], "200000");
        let content = axum::body::to_bytes(answer.into_body(), ANSWER).await;
        assert!(content.unwrap() == vec![7u8; ANSWER]);
    }
    assert_eq!(ask(&site, "ann", "/large", "").await.status(), 200);
}

#[tokio::test(start_paused = true)]
async fn a_field_a_body_and_an_answer_end_at_what_the_route_declares() {
    let site = site();
    for (path, body, status) in [
        (
            "/",
            format!("name={}&text={}", "a".repeat(10), "a".repeat(1_000)),
            200,
        ),
        ("/", format!("name={}", "a".repeat(11)), 422),
        ("/", format!("text={}", "a".repeat(1_001)), 422),
        ("/large", "a".repeat(21 << 20), 422),
        ("/too-large", String::new(), 503),
    ] {
        assert_eq!(
            ask(&site, "ann", path, body).await.status().as_u16(),
            status,
            "{path}"
        );
    }
}
