//! The provider's name, logo, colour and contact, as pages and messages for customers show them.

pub use holdfast_ledger::Brand;
use holdfast_ledger::{BRAND_BYTES_MAX, KvError, KvRead, LOGO_BYTES_MAX, query};

use crate::Error;

/// The background colours of the portal with the least contrast to a link, light and dark
/// (`portal/src/page/style.css`).
const LIGHT_BACKGROUND: Rgb = Rgb([0xfb, 0xe7, 0xe5]);
const DARK_BACKGROUND: Rgb = Rgb([0x35, 0x27, 0x0f]);

/// Level AA of WCAG 2 for text.
const CONTRAST_MIN: f64 = 4.5;

#[derive(Clone, Debug, Default)]
pub struct Branding {
    pub brand: Brand,
    /// Empty: there is none.
    pub logo: Vec<u8>,
}

impl Branding {
    pub fn read(view: &dyn KvRead) -> Result<Self, KvError> {
        Ok(Self {
            brand: query::brand(view)?,
            logo: query::logo(view)?,
        })
    }

    /// An empty file removes the logo.
    pub fn set_logo(&mut self, file: Vec<u8>) -> Result<(), Error> {
        let kind = match file[..] {
            [] => "",
            _ if file.len() > LOGO_BYTES_MAX => {
                return Err(Error::wrong(format!(
                    "a logo has at most {} kB",
                    LOGO_BYTES_MAX / 1000
                )));
            }
            [0x89, b'P', b'N', b'G', ..] => "image/png",
            [0xff, 0xd8, 0xff, ..] => "image/jpeg",
            [b'G', b'I', b'F', b'8', ..] => "image/gif",
            _ => {
                return Err(Error::wrong(
                    "a logo is a PNG, JPEG or GIF file, because mail programs show no other",
                ));
            }
        };
        self.brand.logo_type = kind.to_owned();
        self.brand.logo_hash = blake3::hash(&file).to_hex()[..12].to_owned();
        self.logo = file;
        Ok(())
    }
}

/// Checks the lengths of name and contact, and the syntax of the colour.
pub fn check(brand: &Brand) -> Result<(), Error> {
    let is_line = |text: &String| text.len() <= BRAND_BYTES_MAX && !text.contains(char::is_control);
    if !is_line(&brand.name) || !is_line(&brand.contact) {
        return Err(Error::wrong(format!(
            "the name and the contact are one line of at most {BRAND_BYTES_MAX} bytes each"
        )));
    }
    if !brand.colour.is_empty() && Rgb::parse(&brand.colour).is_none() {
        return Err(Error::wrong(format!(
            "{:?} is not a colour such as #0b5d6b",
            brand.colour
        )));
    }
    Ok(())
}

/// The provider's name as pages show it.
pub fn name(brand: &Brand) -> &str {
    if brand.name.is_empty() {
        "Holdfast"
    } else {
        &brand.name
    }
}

/// The signature line of a notice: name and contact.
pub fn signature(brand: &Brand) -> Option<String> {
    let parts = [brand.name.as_str(), &brand.contact];
    let parts: Vec<&str> = parts.into_iter().filter(|part| !part.is_empty()).collect();
    (!parts.is_empty()).then(|| parts.join(", "))
}

/// The contact as a link, if it is one address or URL.
pub fn contact_link(brand: &Brand) -> Option<String> {
    match brand.contact.as_str() {
        text if text.contains(' ') => None,
        text if text.starts_with("https://") => Some(text.to_owned()),
        text => text.contains('@').then(|| format!("mailto:{text}")),
    }
}

/// The colour for light and for dark pages. It is made darker or lighter until text in it can be read.
pub fn colours(brand: &Brand) -> Option<[String; 2]> {
    let colour = Rgb::parse(&brand.colour)?;
    Some(
        [(LIGHT_BACKGROUND, 0), (DARK_BACKGROUND, 255)].map(|(background, towards)| {
            let mut steps = (0..=50).map(|step| colour.mixed(towards, f64::from(step) / 50.0));
            let readable = steps.find(|it| it.contrast(background) >= CONTRAST_MIN);
            let Rgb([red, green, blue]) = readable.unwrap_or(Rgb([towards; 3]));
            format!("#{red:02x}{green:02x}{blue:02x}")
        }),
    )
}

#[derive(Clone, Copy)]
struct Rgb([u8; 3]);

impl Rgb {
    fn parse(text: &str) -> Option<Self> {
        let digits = text
            .strip_prefix('#')
            .filter(|it| it.len() == 6 && it.bytes().all(|c| c.is_ascii_hexdigit()))?;
        let [_, red, green, blue] = u32::from_str_radix(digits, 16).ok()?.to_be_bytes();
        Some(Self([red, green, blue]))
    }

    fn mixed(self, grey: u8, share: f64) -> Self {
        Self(
            self.0.map(|part| {
                (f64::from(part) * (1.0 - share) + f64::from(grey) * share).round() as u8
            }),
        )
    }

    /// The contrast ratio of WCAG 2.
    fn contrast(self, other: Self) -> f64 {
        let [a, b] = [self, other].map(|colour| {
            let [red, green, blue] = colour.0.map(|part| match f64::from(part) / 255.0 {
                part @ ..=0.04045 => part / 12.92,
                part => ((part + 0.055) / 1.055).powf(2.4),
            });
            0.2126 * red + 0.7152 * green + 0.0722 * blue + 0.05
        });
        a.max(b) / a.min(b)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn coloured(colour: &str) -> Brand {
        Brand {
            colour: colour.to_owned(),
            ..Brand::default()
        }
    }

    #[test]
    fn any_colour_can_be_read_and_a_readable_one_stays() {
        assert_eq!(colours(&coloured("#0B5D6B")).unwrap()[0], "#0b5d6b");
        for colour in ["#ffff00", "#ffffff", "#000000", "#e20074"] {
            let [light, dark] = colours(&coloured(colour))
                .unwrap()
                .map(|it| Rgb::parse(&it).unwrap());
            assert!(
                light.contrast(LIGHT_BACKGROUND) >= CONTRAST_MIN
                    && dark.contrast(DARK_BACKGROUND) >= CONTRAST_MIN
            );
        }
        for text in ["red", "#12345", "#+12345", "#123456;x"] {
            assert!(check(&coloured(text)).is_err(), "{text}");
        }
    }
}
