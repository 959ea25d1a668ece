//! Reads forms, within limits of time and size.

use std::time::Duration;

use axum::body::{Body, Bytes};
use axum::extract::{Form, FromRequest, Request};
use axum::http::request::Parts;
use axum::http::{HeaderMap, header};

use super::{Problem, upload};

/// Octets of the sign-in form: a name, a password and a code. No form of a client that is not signed in is longer.
pub(crate) const SIGN_IN_OCTETS_MAX: usize = 8 * 1024;

/// The time for a form of a client that is not signed in. A slower client keeps others out.
pub(crate) const ANONYMOUS_BODY_TIME_MAX: Duration = Duration::from_secs(15);

/// The time for a request of a known client. It is enough for the longest list over a slow line.
pub(crate) const BODY_TIME_MAX: Duration = Duration::from_secs(60);

/// Fields of a form: far more than a page of mail has. A field can be one octet long, and needs
/// forty times that in memory.
const FIELDS_MAX: usize = 512;

/// The fields of a form, in their order. Several fields can have the same name.
pub(crate) struct Fields(upload::Form);

impl Fields {
    /// The first field with this name, without blanks around it. Empty: there is none.
    pub(crate) fn get(&self, name: &str) -> &str {
        let found = self.0.fields.iter().find(|(key, _)| key == name);
        found.map_or("", |(_, value)| value.trim())
    }

    /// Like [`Self::get`], but with all blanks.
    pub(crate) fn exact(&self, name: &str) -> &str {
        let found = self.0.fields.iter().find(|(key, _)| key == name);
        found.map_or("", |(_, value)| value)
    }

    pub(crate) fn all<'a>(&'a self, name: &'a str) -> impl Iterator<Item = &'a str> {
        let of = self.0.fields.iter().filter(move |(key, _)| key == name);
        of.map(|(_, value)| value.as_str())
    }

    pub(crate) fn number(&self, name: &str) -> Result<u64, Problem> {
        let damaged = |_| Problem::Wrong("the form is incomplete or damaged".to_owned());
        self.get(name).parse().map_err(damaged)
    }

    /// What the page showed in this field. Each form that shows settings has that in a hidden field, `was_NAME`.
    pub(crate) fn shown(&self, name: &str) -> Result<&str, Problem> {
        let name = format!("was_{name}");
        let found = self.0.fields.iter().find(|(key, _)| *key == name);
        let old = || Problem::Wrong("the page is out of date. Go back and reload it".to_owned());
        found.map(|(_, value)| value.trim()).ok_or_else(old)
    }

    /// The field's value, if the user has changed it. The settings of now do not matter: the page may be old.
    pub(crate) fn changed(&self, name: &str) -> Result<Option<&str>, Problem> {
        if self.all(name).next().is_none() {
            return Ok(None);
        }
        let value = self.get(name);
        Ok((value != self.shown(name)?).then_some(value))
    }

    /// The fields for a page that asks before it posts them again, with these added or replaced.
    pub(crate) fn again(&self, added: &[(&str, String)]) -> Vec<(String, String)> {
        let stays = |name: &str| name != "key" && added.iter().all(|(new, _)| *new != name);
        let kept = self.0.fields.iter().filter(|(name, _)| stays(name));
        let added = (added.iter()).map(|(name, value)| ((*name).to_owned(), value.clone()));
        kept.cloned().chain(added).collect()
    }

    /// A form with these fields.
    #[cfg(test)]
    pub(crate) fn of(fields: &[(&str, &str)]) -> Self {
        let owned = |(name, value): &(&str, &str)| ((*name).to_owned(), (*value).to_owned());
        Self(upload::Form {
            fields: fields.iter().map(owned).collect(),
            files: Vec::new(),
        })
    }

    /// The content of the file in this field. Empty: no file was chosen.
    pub(crate) fn file(&self, name: &str) -> Bytes {
        let found = self.0.files.iter().find(|(key, _)| key == name);
        found.map_or_else(Bytes::new, |(_, file)| file.content.clone())
    }

    /// The files that were chosen in this field.
    pub(crate) fn files<'a>(&'a self, name: &'a str) -> impl Iterator<Item = &'a upload::File> {
        let of = self.0.files.iter().filter(move |(key, _)| key == name);
        of.map(|(_, file)| file)
            .filter(|file| !file.name.is_empty())
    }

    pub(crate) async fn read(request: Request, wait_max: Duration) -> Result<Self, Problem> {
        if is_from_another_site(request.headers()) {
            return Err(Problem::ForeignForm);
        }
        let kind = request.headers().get(header::CONTENT_TYPE);
        let kind = kind.and_then(|kind| kind.to_str().ok()).map(str::to_owned);
        let (parts, body) = whole(request, wait_max).await?;
        if let Some(kind) = kind.filter(|kind| kind.starts_with("multipart/")) {
            let form = upload::read(&kind, &body, FIELDS_MAX);
            let damaged = || Problem::Wrong("the form is incomplete or damaged".to_owned());
            return form.map(Self).ok_or_else(damaged);
        }
        if body.iter().filter(|octet| **octet == b'&').count() >= FIELDS_MAX {
            return Err(Problem::Wrong("the form has too many fields".to_owned()));
        }
        let request = Request::from_parts(parts, Body::from(body));
        let form = Form::<Vec<(String, String)>>::from_request(request, &()).await;
        let Form(fields) = form.map_err(|error| Problem::Wrong(error.to_string()))?;
        Ok(Self(upload::Form {
            fields,
            files: Vec::new(),
        }))
    }
}

/// The form of a client that is not signed in.
impl<S: Sync> FromRequest<S> for Fields {
    type Rejection = Problem;

    async fn from_request(request: Request, _: &S) -> Result<Self, Problem> {
        Self::read(request, ANONYMOUS_BODY_TIME_MAX).await
    }
}

/// Reads the whole body of a request.
pub(crate) async fn whole(request: Request, wait_max: Duration) -> Result<(Parts, Bytes), Problem> {
    let (parts, body) = request.into_parts();
    let reading = Bytes::from_request(Request::from_parts(parts.clone(), body), &());
    let read = tokio::time::timeout(wait_max, reading).await;
    let read =
        read.map_err(|_| Problem::Wrong("the request took too long to arrive".to_owned()))?;
    let body = read.map_err(|error| Problem::Wrong(error.to_string()))?;
    Ok((parts, body))
}

/// Newer browsers send a header if another site's page sent the form. For older browsers, the form's key protects.
fn is_from_another_site(headers: &HeaderMap) -> bool {
    headers
        .get("sec-fetch-site")
        .is_some_and(|site| site != "same-origin" && site != "none")
}

#[cfg(test)]
mod tests {
    use std::convert::Infallible;

    use axum::http::HeaderValue;
    use tokio::time::Instant;

    use super::*;

    fn posted(body: Body) -> Request {
        let form = HeaderValue::from_static("application/x-www-form-urlencoded");
        let mut request = Request::new(body);
        *request.method_mut() = axum::http::Method::POST;
        request.headers_mut().insert(header::CONTENT_TYPE, form);
        request
    }

    #[tokio::test(start_paused = true)]
    async fn a_form_that_stalls_fails_after_a_while() {
        let begun = Instant::now();
        let stalls = futures::stream::pending::<Result<Bytes, Infallible>>();
        let read = Fields::read(posted(Body::from_stream(stalls)), ANONYMOUS_BODY_TIME_MAX);
        assert!(matches!(read.await, Err(Problem::Wrong(_))));
        assert_eq!(begun.elapsed(), ANONYMOUS_BODY_TIME_MAX);
    }

    #[tokio::test]
    async fn the_number_of_fields_is_limited() {
        let of = async |fields: usize| {
            let body = vec!["a"; fields].join("&");
            let read = Fields::read(posted(Body::from(body)), ANONYMOUS_BODY_TIME_MAX).await;
            read.map(|fields| fields.0.fields.len())
        };
        assert_eq!(of(FIELDS_MAX).await.unwrap(), FIELDS_MAX);
        assert!(matches!(of(FIELDS_MAX + 1).await, Err(Problem::Wrong(_))));
    }

    #[test]
    fn a_form_of_another_site_is_recognised() {
        let mut headers = HeaderMap::new();
        assert!(!is_from_another_site(&headers));
        for (site, is_another) in [
            ("same-origin", false),
            ("none", false),
            ("same-site", true),
            ("cross-site", true),
        ] {
            headers.insert("sec-fetch-site", HeaderValue::from_static(site));
            assert_eq!(is_from_another_site(&headers), is_another, "{site}");
        }
    }
}
