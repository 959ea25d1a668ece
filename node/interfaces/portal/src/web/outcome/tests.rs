use askama::Template;
use axum::body::{Body, to_bytes};
use axum::routing::{get, post};

use super::*;
use crate::costs::{PUBLIC, PUBLIC_FORM};
use crate::web::cost::Meter;
use crate::web::{Client, Routes, Spool, render};

#[derive(Template)]
#[template(
    ext = "html",
    source = r#"{% include "outcome.html" %}
    <details><form method="post"><input type="hidden" name="row" value="1"><input name="note" value="first">
      <button name="do" value="save">Save</button></form></details>
    <details><form method="post"><input type="hidden" name="row" value="2"><input name="note" value="second">
      <input type="hidden" name="was_size" value="new"><input type="hidden" name="key" value="fresh">
      <input type="password" name="current"><input name="code"><input name="secret">
      <input type="checkbox" name="on" value="yes" checked><input type="checkbox" name="off" value="yes">
      <select name="size"><option value="s" selected>S</option><option>l</option></select>
      <textarea name="text"></textarea><button name="do" value="save">Save</button></form></details>
    <form method="post" action="/page/other"><input name="more"></form>"#
)]
struct FormsPage;

async fn change(fields: Fields) -> Result<Response, Problem> {
    match fields.get("do") {
        "done" => Ok(Done::at("/page?a=b")
            .saying(fields.get("text"))
            .into_response()),
        "page" => render(&FormsPage),
        "question" => Ok(Shown::Question.page(render(&FormsPage)?)),
        "sign-in" => Ok(Refused::new(StatusCode::UNAUTHORIZED, "Wrong.").into_response()),
        "key" => Err(Problem::ForeignForm),
        _ => Err(Problem::Wrong("it is <wrong>".to_owned())),
    }
}

async fn ask(path: &str, headers: &[(&str, &str)], form: Option<&str>) -> Response<String> {
    let routes = Routes::new()
        .route("/page", get(async || render(&FormsPage)), PUBLIC)
        .route("/second", get(async || render(&FormsPage)), PUBLIC)
        .route("/page", post(change), PUBLIC_FORM)
        .route("/page/other", post(change), PUBLIC_FORM);
    let spool = Spool::new(std::env::temp_dir(), || Some(u64::MAX));
    let router = routes.into_router().layer(Meter::layer(spool, |_, _| None));
    let mut request = Request::builder()
        .method(form.map_or(Method::GET, |_| Method::POST))
        .uri(path)
        .header(header::HOST, "portal.test")
        .header(header::CONTENT_TYPE, "application/x-www-form-urlencoded")
        .extension(Client([192, 0, 2, 1].into()));
    for (name, value) in headers {
        request = request.header(*name, *value);
    }
    let request = request.body(Body::from(form.unwrap_or_default().to_owned()));
    let (head, body) = answer(router, request.unwrap()).await.into_parts();
    let body = to_bytes(body, usize::MAX).await.unwrap();
    Response::from_parts(head, String::from_utf8(body.into()).unwrap())
}

fn cookie_of(response: &Response<String>) -> Option<&str> {
    let cookie = response.headers().get(header::SET_COOKIE)?;
    cookie.to_str().unwrap().split(';').next()
}

#[tokio::test]
async fn a_confirmation_is_shown_once_as_text_and_only_on_its_page() {
    let done = ask("/page", &[], Some("do=done&text=<b>Saved")).await;
    assert_eq!(done.status(), 303);
    assert_eq!(done.headers()[header::LOCATION], "/page?a=b");
    let cookie = ("cookie", cookie_of(&done).unwrap());
    for (path, purpose) in [("/second", "document"), ("/page", "empty")] {
        let other = ask(path, &[cookie, ("sec-fetch-dest", purpose)], None).await;
        assert!(!other.body().contains("Saved") && cookie_of(&other).is_none());
    }
    let page = ask("/page?a=b", &[cookie], None).await;
    assert!(page.body().contains("&#60;b&#62;Saved"), "{page:?}");
    assert_eq!(cookie_of(&page), Some("__Host-holdfast-done="));
}

#[test]
fn a_long_confirmation_fits_into_a_cookie() {
    let long = "ü".repeat(9_000);
    let done = Done::at("/").warning(long.as_str()).with_reply(&long);
    let response = done.carrying("x".repeat(1_500)).into_response();
    assert!(response.headers()[header::SET_COOKIE].len() < 4_096);
}

#[tokio::test]
async fn an_error_shows_the_form_with_what_was_typed_except_secrets() {
    let form = "do=save&row=2&note=\"<i>&was_size=old&key=stale&current=hush&code=hush&secret=hush&off=yes&size=l&\
                text=</textarea>";
    let page = ask("/page", &[], Some(form)).await;
    assert_eq!(page.status(), 422);
    for part in [
        r#"role="alert" data-page="/page">Nothing was changed: it is &#60;wrong&#62;. <a href"#,
        r#"<details><form method="post" action="/page"><input type="hidden" name="row" value="1">"#,
        r#"<details open=""><form method="post" action="/page" id="refused-form">"#,
        r#"name="note" value="first""#,
        r#"name="note" value="&#34;&#60;i&#62;""#,
        r#"name="was_size" value="old""#,
        r#"name="key" value="fresh""#,
        r#"name="on" value="yes">"#,
        r#"name="off" value="yes" checked"#,
        r#"<option value="s">S</option><option value="l" selected"#,
        "\n&#60;/textarea&#62;</textarea>",
    ] {
        assert!(page.body().contains(part), "{part}: {}", page.body());
    }
    assert!(!page.body().contains("hush"));
}

#[tokio::test]
async fn the_form_of_a_row_that_is_gone_fills_no_other_row() {
    let page = ask("/page", &[], Some("do=save&row=3&note=third")).await;
    assert!(page.body().contains("id=\"outcome\"") && !page.body().contains("third"));
}

#[tokio::test]
async fn an_error_is_shown_on_the_page_that_had_the_form() {
    for (referrer, form, wanted) in [
        (
            "https://portal.test/second?a=b",
            "more=typed",
            "/second?a=b",
        ),
        (
            "https://portal.test/page/other",
            "more=typed&form_page=/second",
            "/second",
        ),
        ("https://other.test/second", "more=typed", "/page"),
        (
            "https://portal.test/page",
            "more=typed&form_page=https://other.test/second",
            "/page",
        ),
    ] {
        let page = ask("/page/other", &[("referer", referrer)], Some(form)).await;
        let page = page.body();
        assert!(page.contains(&format!("data-page=\"{wanted}\"")), "{page}");
        assert!(page.contains("name=\"more\" value=\"typed\""), "{page}");
    }
}

#[tokio::test]
async fn a_form_with_a_wrong_token_is_kept_only_if_it_is_our_own() {
    let form = Some("do=key");
    for (headers, is_kept) in [
        (&[("sec-fetch-site", "same-origin")][..], true),
        (&[("sec-fetch-site", "cross-site")][..], false),
        (&[][..], false),
    ] {
        let page = ask("/page", headers, form).await;
        assert_eq!(page.status(), 403);
        assert_eq!(page.body().contains("<form"), is_kept);
    }
}

#[tokio::test]
async fn a_handler_can_choose_the_status_and_the_whole_text() {
    let page = ask("/page", &[], Some("do=sign-in")).await;
    assert_eq!(page.status(), 401);
    assert!(page.body().contains(">Wrong.</p>"), "{page:?}");
}

#[tokio::test]
async fn only_a_declared_page_may_answer_a_form() {
    assert_eq!(ask("/page", &[], Some("do=page")).await.status(), 503);
    assert_eq!(ask("/page", &[], Some("do=question")).await.status(), 200);
}

#[tokio::test]
async fn a_url_that_only_accepts_forms_leads_to_its_parent() {
    let response = ask("/page/other", &[], None).await;
    assert_eq!(response.headers()[header::LOCATION], "/page");
}
