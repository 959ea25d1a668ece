//! `holdfast brand`: the provider, as customers see it in the portal and in messages.

use std::path::PathBuf;

use clap::Args;
use holdfast_admin_proto::{BrandSetRequest, Empty};
use serde_json::Value;

use crate::cli::Global;
use crate::client;
use crate::failure::{Exit, Failure};
use crate::output::Output;

const EXAMPLE: &str = r##"Example:
  holdfast brand --name "Example Hosting" --logo logo.png --colour "#7a1f5c" --contact help@example.net"##;

#[derive(Args, Debug)]
#[command(after_help = EXAMPLE)]
pub(crate) struct Brand {
    /// The provider's name
    #[arg(long, value_name = "TEXT")]
    name: Option<String>,
    /// A PNG, JPEG or GIF file of at most 100 kB; it is shown 32 pixels high
    #[arg(long, value_name = "FILE")]
    logo: Option<PathBuf>,
    /// Remove the logo
    #[arg(long, conflicts_with = "logo")]
    no_logo: bool,
    /// For links and buttons; it is made darker or lighter if text in it is hard to read
    #[arg(long, alias = "color", value_name = "#RRGGBB")]
    colour: Option<String>,
    /// Where customers get help: an address, a URL, or a line of text
    #[arg(long, value_name = "TEXT")]
    contact: Option<String>,
}

pub(crate) async fn run(global: &Global, asked: Brand, output: Output) -> Result<Exit, Failure> {
    let failed = "the brand was not changed";
    let read = |file: &PathBuf| {
        std::fs::read(file)
            .map_err(|error| Failure::new(failed, format!("{}: {error}", file.display())))
    };
    let logo = asked.logo.as_ref().map(read).transpose()?;
    let request = BrandSetRequest {
        name: asked.name,
        colour: asked.colour,
        contact: asked.contact,
        logo: logo.or(asked.no_logo.then(Vec::new)).map(Into::into),
    };
    let mut client = client::connect(global).await?;
    let brand = if request == BrandSetRequest::default() {
        let failed = "the brand is not known";
        client::answer(failed, client.brand_show(Empty {})).await?
    } else {
        client::answer(failed, client.brand_set(request)).await?
    };
    let fields = [
        ("name", brand.name),
        ("logo", brand.logo_type),
        ("colour", brand.colour),
        ("contact", brand.contact),
    ];
    let fields = fields.map(|(name, value)| (name, Some(value).filter(|it| !it.is_empty())));
    if output.is_json() {
        let value = Value::from_iter(fields);
        output.json("brand/v1", &value)?;
    } else {
        for (name, value) in fields {
            output.line(format!("{name}: {}", value.as_deref().unwrap_or("none")))?;
        }
    }
    Ok(Exit::Done)
}
