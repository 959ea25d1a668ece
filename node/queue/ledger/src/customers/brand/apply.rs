//! SetBrand: the provider's name, colour, contact and logo.

use crate::{
    BRAND_BYTES_MAX, Brand, Kv, KvError, LOGO_BYTES_MAX, Refusal, Reply, refuse, row, tables,
};

pub(crate) fn set(kv: &mut dyn Kv, brand: &Brand, logo: &[u8]) -> Result<Reply, KvError> {
    let texts = [
        &brand.name,
        &brand.colour,
        &brand.contact,
        &brand.logo_type,
        &brand.logo_hash,
    ];
    let fits = |text: &String| text.len() <= BRAND_BYTES_MAX && !text.contains(char::is_control);
    if !texts.into_iter().all(fits) || logo.len() > LOGO_BYTES_MAX {
        return refuse(Refusal::Malformed);
    }
    row::put(kv, tables::BRAND, brand);
    kv.put(tables::LOGO, logo);
    Ok(Reply::Done)
}
