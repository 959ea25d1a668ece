//! Sets and shows the source from which a domain's recipient list is fetched. Replies leave out its secrets.

use holdfast_admin_proto as wire;
use holdfast_ledger::Source;
use holdfast_operations::Error;
use holdfast_operations::domains::recipient_source::change::{self, NewSource, SourceView};
use holdfast_reports::hex;

use crate::{Call, domains};

pub(crate) async fn set(
    call: &Call,
    request: wire::SourceSetRequest,
) -> Result<wire::Domain, Error> {
    let source = request.source.map(|asked| NewSource {
        key: asked.key,
        source: Source {
            url: asked.url,
            user: asked.user,
            secret: if asked.token_url.is_empty() {
                asked.secret
            } else {
                asked.client_secret
            },
            token_url: asked.token_url,
            scope: asked.scope,
            private: asked.private,
            every_ms: asked.every_ms,
            plain: asked.plain,
            authority: asked.authority,
            client_certificate: asked.client_certificate,
            next_servers: asked.next_servers,
            whole: asked.whole,
            ..Source::default()
        },
    });
    change::set(&call.cluster()?, &call.person, &request.domain, source).await?;
    domains::get(&call.cluster()?, &request.domain).await
}

pub(crate) fn to_wire(shown: SourceView) -> wire::Source {
    wire::Source {
        url: shown.source.url,
        user: shown.source.user,
        secret: String::new(),
        client_secret: String::new(),
        token_url: shown.source.token_url,
        scope: shown.source.scope,
        private: shown.source.private,
        every_ms: shown.source.every_ms,
        key: hex(&shown.source.key),
        plain: shown.source.plain,
        authority: shown.source.authority,
        client_certificate: String::new(),
        has_client_certificate: shown.has_client_certificate,
        has_secret: shown.has_secret,
        next_servers: shown.source.next_servers,
        whole: shown.source.whole,
        fetched_at_ms: shown.fetched_at.map_or(0, |at| at.0),
        is_partial: shown.is_partial,
        error: shown.error.unwrap_or_default(),
    }
}
