//! Parses the forms that `cost/` has received.

use std::sync::Arc;

use axum::body::Bytes;
use axum::extract::FromRequestParts;
use axum::http::request::Parts;
use axum::http::{HeaderMap, header};
use holdfast_message::form;

use super::Problem;
use super::cost::FieldSizes;

/// Far more fields than any page has. The limit is needed because a field of one byte takes forty in memory.
const FIELDS_MAX: usize = 512;

/// The most text that is kept to show a form again.
const KEPT_BYTES_MAX: usize = 1 << 20;

/// The fields of a form, in their order. Several fields can have the same name.
#[derive(Clone)]
pub(crate) struct Fields(Arc<form::Form<Bytes>>, Truncated);

/// The names of the fields that were truncated at their limits.
type Truncated = Vec<String>;

/// Like [`Fields`], but a field that is too long is truncated without an error, so the page can show the form again.
pub(crate) struct TruncatedFields {
    pub fields: Fields,
    pub truncated: Truncated,
}

impl Fields {
    /// The trimmed value of the first field with this name. Empty: there is none.
    pub(crate) fn get(&self, name: &str) -> &str {
        self.exact(name).trim()
    }

    /// Like [`Self::get`], but not trimmed.
    pub(crate) fn exact(&self, name: &str) -> &str {
        let found = self.0.fields.iter().find(|(key, _)| key == name);
        found.map_or("", |(_, value)| value)
    }

    pub(crate) fn all<'a>(&'a self, name: &'a str) -> impl Iterator<Item = &'a str> {
        let of = self.0.fields.iter().filter(move |(key, _)| key == name);
        of.map(|(_, value)| value.as_str())
    }

    pub(crate) fn number(&self, name: &str) -> Result<u64, Problem> {
        self.get(name).parse().map_err(|_| Problem::damaged_form())
    }

    /// What the page showed in this field. Each form that shows settings has that in a hidden field, `was_NAME`.
    pub(crate) fn shown(&self, name: &str) -> Result<&str, Problem> {
        let name = format!("was_{name}");
        let found = self.0.fields.iter().find(|(key, _)| *key == name);
        let shown = found.map(|(_, value)| value.trim());
        shown.ok_or_else(Problem::stale_page)
    }

    /// The field's value, if it differs from what the page showed. The current setting is irrelevant: the page may be
    /// stale.
    pub(crate) fn changed(&self, name: &str) -> Result<Option<&str>, Problem> {
        if self.all(name).next().is_none() {
            return Ok(None);
        }
        let value = self.get(name);
        Ok((value != self.shown(name)?).then_some(value))
    }

    /// The hidden fields of a confirmation page: this form's, with those in `added` added or replaced.
    pub(crate) fn again(&self, added: &[(&str, String)]) -> Vec<(String, String)> {
        let stays = |name: &str| name != "key" && added.iter().all(|(new, _)| *new != name);
        let kept = self.0.fields.iter().filter(|(name, _)| stays(name));
        let added = (added.iter()).map(|(name, value)| ((*name).to_owned(), value.clone()));
        kept.cloned().chain(added).collect()
    }

    /// A copy without the files. `None`: there is too much text to keep.
    pub(super) fn texts(&self) -> Option<Self> {
        let bytes = |(name, value): &(String, String)| name.len() + value.len();
        (self.0.fields.iter().map(bytes).sum::<usize>() <= KEPT_BYTES_MAX).then(|| {
            let (fields, files) = (self.0.fields.clone(), Vec::new());
            Self(Arc::new(form::Form { fields, files }), Truncated::new())
        })
    }

    #[cfg(test)]
    pub(crate) fn from_pairs(fields: &[(&str, &str)]) -> Self {
        let owned = |(name, value): &(&str, &str)| ((*name).to_owned(), (*value).to_owned());
        let fields = fields.iter().map(owned).collect();
        let files = Vec::new();
        Self(Arc::new(form::Form { fields, files }), Truncated::new())
    }

    /// The content of the file in this field. Empty: no file was chosen.
    pub(crate) fn file(&self, name: &str) -> Bytes {
        let found = self.0.files.iter().find(|(key, _)| key == name);
        found.map_or_else(Bytes::new, |(_, file)| file.content.clone())
    }

    /// The files that were chosen in this field.
    pub(crate) fn files<'a>(
        &'a self,
        name: &'a str,
    ) -> impl Iterator<Item = &'a form::File<Bytes>> {
        let of = self.0.files.iter().filter(move |(key, _)| key == name);
        of.map(|(_, file)| file)
            .filter(|file| !file.name.is_empty())
    }

    pub(super) fn read(
        headers: &HeaderMap,
        body: &Bytes,
        sizes: FieldSizes,
    ) -> Result<Self, Problem> {
        if is_from_another_site(headers) {
            return Err(Problem::ForeignForm);
        }
        let kind = headers
            .get(header::CONTENT_TYPE)
            .and_then(|kind| kind.to_str().ok());
        let form = match kind.unwrap_or_default() {
            kind if kind.starts_with("multipart/") => {
                form::read(kind, body, FIELDS_MAX, |file| body.slice_ref(file))
            }
            _ if memchr::memchr_iter(b'&', body).count() >= FIELDS_MAX => {
                return Err(Problem::Wrong("the form has too many fields".to_owned()));
            }
            kind if kind.starts_with("application/x-www-form-urlencoded") => Some(form::Form {
                fields: url::form_urlencoded::parse(body).into_owned().collect(),
                files: Vec::new(),
            }),
            _ => None,
        };
        let mut form = form.ok_or_else(Problem::damaged_form)?;
        let mut truncated = Truncated::new();
        for (name, value) in &mut form.fields {
            let own = sizes.except.iter().find(|(long, _)| long == name);
            let most = own.map_or(sizes.each, |(_, most)| *most);
            if value.len() > most {
                value.truncate(value.floor_char_boundary(most));
                truncated.push(format!("{name:.40}"));
            }
        }
        Ok(Self(Arc::new(form), truncated))
    }
}

impl<S: Sync> FromRequestParts<S> for TruncatedFields {
    type Rejection = Problem;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self, Problem> {
        let mut fields: Fields = parts
            .extensions
            .remove()
            .ok_or_else(Problem::damaged_form)?;
        Ok(Self {
            truncated: std::mem::take(&mut fields.1),
            fields,
        })
    }
}

impl<S: Sync> FromRequestParts<S> for Fields {
    type Rejection = Problem;

    async fn from_request_parts(parts: &mut Parts, state: &S) -> Result<Self, Problem> {
        let TruncatedFields { fields, truncated } =
            TruncatedFields::from_request_parts(parts, state).await?;
        match truncated.first() {
            Some(name) => Err(Problem::Wrong(format!("the field {name:?} is too long"))),
            None => Ok(fields),
        }
    }
}

/// Newer browsers say whether another site's page sent the form. The form's CSRF token protects older browsers.
fn is_from_another_site(headers: &HeaderMap) -> bool {
    headers
        .get("sec-fetch-site")
        .is_some_and(|site| site != "same-origin" && site != "none")
}

#[cfg(test)]
mod tests {
    use axum::http::HeaderValue;

    use super::*;

    fn read(body: String) -> Result<Fields, Problem> {
        let form = HeaderValue::from_static("application/x-www-form-urlencoded");
        let headers = HeaderMap::from_iter([(header::CONTENT_TYPE, form)]);
        Fields::read(
            &headers,
            &body.into(),
            FieldSizes {
                each: 4,
                except: &[],
            },
        )
    }

    #[test]
    fn the_number_of_fields_is_limited() {
        let of =
            |fields: usize| read(vec!["a"; fields].join("&")).map(|fields| fields.0.fields.len());
        assert_eq!(of(FIELDS_MAX).unwrap(), FIELDS_MAX);
        assert!(matches!(of(FIELDS_MAX + 1), Err(Problem::Wrong(_))));
    }

    #[test]
    fn a_long_field_is_cut_between_characters() {
        let fields = read("fits=ää&long=aää".to_owned()).unwrap();
        assert_eq!((fields.get("fits"), fields.get("long")), ("ää", "aä"));
        assert_eq!(fields.1, ["long"]);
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
