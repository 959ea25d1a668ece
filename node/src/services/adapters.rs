//! Implements the interfaces that `inbound` and `delivery` declare, so that the queue does not depend on `operations`.

use std::net::IpAddr;
use std::sync::Arc;

use futures::future::BoxFuture;
use holdfast_cluster::now;
use holdfast_cluster_proto::send_reply::Outcome;
use holdfast_context::Cluster;
use holdfast_delivery::{Notice, Notifier};
use holdfast_inbound::submission::{LoginCheck, Logins};
use holdfast_ledger::KvError;
use holdfast_ledger::customers::account::{Account, Scopes};
use holdfast_ledger::customers::notice::Event;
use holdfast_net::dns::{Resolver, ascii};
use holdfast_operations::accounts::Authenticator;
use holdfast_operations::maintenance::shared_settings::portal_url;
use holdfast_operations::notices::message::NoticeMail;
use holdfast_operations::notices::text::Text;
use holdfast_operations::notices::{event_type, webhook};
use holdfast_operations::provider::brand::Branding;
use holdfast_smtp::login::Login;
use holdfast_smtp::reply::Reply;

pub(super) struct SmtpLogins(pub(super) Arc<Authenticator>);

impl Logins for SmtpLogins {
    fn log_in<'a>(
        &'a self,
        cluster: &'a Cluster,
        login: &'a Login,
        client: IpAddr,
    ) -> BoxFuture<'a, Result<(Account, LoginCheck), Reply>> {
        Box::pin(async move {
            let send = Scopes {
                send: true,
                ..Scopes::default()
            };
            let signed_in = self.0.program(cluster, login, client, send).await;
            let (account, credentials) = signed_in.map_err(|why| why.to_reply())?;
            let check: LoginCheck = Box::new(move |view| credentials.account(view, now()));
            Ok((account, check))
        })
    }
}

pub(super) struct BrandedNotifier {
    pub(super) resolver: Arc<Resolver>,
}

impl Notifier for BrandedNotifier {
    fn event_type(&self, event: &Event) -> &'static str {
        event_type(event)
    }

    fn write_mail<'a>(
        &'a self,
        cluster: &'a Cluster,
        notice: Notice<'a>,
    ) -> BoxFuture<'a, Result<Vec<u8>, KvError>> {
        Box::pin(async move {
            let Notice {
                owner,
                target,
                events,
            } = notice;
            let portal = portal_url(cluster);
            let text = Text::for_target(cluster, owner, target, events, portal.as_deref()).await?;
            let me = cluster.me();
            let first = cluster.members().into_iter().min_by_key(|it| it.id);
            let mail = NoticeMail {
                events,
                text: &text,
                owner,
                target,
                node: &ascii(&me.smtp_name),
                cluster: &ascii(&first.as_ref().unwrap_or(me).smtp_name),
                portal: portal.as_deref(),
                head: &Branding::read(&cluster.view())?,
            };
            Ok(mail.write())
        })
    }

    fn post<'a>(
        &'a self,
        cluster: &'a Cluster,
        notice: Notice<'a>,
    ) -> BoxFuture<'a, Result<(Outcome, String), KvError>> {
        Box::pin(async move {
            let brand = Branding::read(&cluster.view())?.brand;
            let portal = portal_url(cluster);
            let sending = webhook::send(
                cluster,
                &self.resolver,
                notice.owner,
                notice.target,
                notice.events,
                portal.as_deref(),
                &brand,
            );
            Ok(sending.await)
        })
    }
}
