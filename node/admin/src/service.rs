//! The calls of `proto/admin.proto`, one function each.

use holdfast_proto::admin as wire;
use tonic::{Request, Response, Status};

use super::{
    Admin, Answer, AnswerStream, NodeState, access, accounts, acme, audit, caller, domains, drain,
    events, hex, mail, mail_list, members, message, notices, pages, plans, recipients, rotation,
    route, setup, snapshot, status, stream, trace, transfer, upgrade, verify_cache, zone,
};

use super::domains::Listing;
use super::{brand, operator_tokens, orders, signing, source};

#[tonic::async_trait]
impl wire::admin_server::Admin for Admin {
    type SnapshotSaveStream = AnswerStream<wire::Piece>;
    type DrillRunStream = AnswerStream<wire::Drill>;
    type JoinStream = AnswerStream<wire::Progress>;
    type LeaveStream = AnswerStream<wire::Progress>;
    type RotateCaStream = AnswerStream<wire::Progress>;
    type TransferLeaderStream = AnswerStream<wire::Progress>;
    type NodeDrainStream = AnswerStream<wire::Progress>;
    type NodeUndrainStream = AnswerStream<wire::Progress>;
    type NodeReplaceStream = AnswerStream<wire::Progress>;
    type UsageOfStream = AnswerStream<wire::UsagePage>;
    type MailListStream = AnswerStream<wire::Mail>;
    type EventsStream = AnswerStream<wire::Event>;
    type DomainPagesStream = AnswerStream<wire::DomainList>;
    type DomainSearchStream = AnswerStream<wire::DomainList>;
    type AccountPagesStream = AnswerStream<wire::AccountList>;
    type PlanPagesStream = AnswerStream<wire::PlanList>;
    type DeliverPagesStream = AnswerStream<wire::DeliverReply>;
    type MailTracePagesStream = AnswerStream<wire::MailTraceReply>;
    type RecipientsListStream = AnswerStream<wire::Recipients>;
    type RecipientsLostStream = AnswerStream<wire::Recipients>;
    type AuditStream = AnswerStream<wire::AuditList>;
    type KnownListStream = AnswerStream<wire::Knowns>;

    async fn status(&self, _request: Request<wire::Empty>) -> Answer<wire::StatusReply> {
        let of_none = |health: String| {
            Response::new(wire::StatusReply {
                health,
                ..wire::StatusReply::default()
            })
        };
        if let NodeState::Missing(missing) = self.node_state.load().as_ref() {
            return Ok(of_none(format!("{missing}.")));
        }
        match self.member_of()? {
            Some(cluster) => status::status(&cluster).await.map(Response::new),
            None => Ok(of_none("This node belongs to no cluster yet.".to_owned())),
        }
    }

    async fn snapshot_save(
        &self,
        _request: Request<wire::Empty>,
    ) -> Answer<Self::SnapshotSaveStream> {
        let cluster = self.cluster()?;
        snapshot::is_complete_here(&cluster)?;
        caller()
            .notes(&cluster, "a copy of everything taken".to_owned())
            .await;
        Ok(Response::new(stream(snapshot::save(cluster))))
    }

    async fn drill_run(
        &self,
        request: Request<wire::DrillRunRequest>,
    ) -> Answer<Self::DrillRunStream> {
        snapshot::is_no_rehearsal(self)?;
        let progress = self.drill(request.into_inner()).await?;
        Ok(Response::new(stream(progress)))
    }

    async fn drill_list(&self, _request: Request<wire::Empty>) -> Answer<wire::DrillList> {
        self.drills().map(Response::new)
    }

    async fn drill_stop(&self, _request: Request<wire::Empty>) -> Answer<wire::Drill> {
        self.stop_drill().await.map(Response::new)
    }

    async fn drill_schedule_set(
        &self,
        request: Request<wire::DrillSchedule>,
    ) -> Answer<wire::Empty> {
        self.set_schedule(request.into_inner()).await?;
        Ok(Response::new(wire::Empty {}))
    }

    async fn state_hash(&self, _request: Request<wire::Empty>) -> Answer<wire::StateHashReply> {
        let cluster = self.cluster()?;
        let state = cluster.state_hash().await.map_err(|error| {
            Status::internal(format!("this node cannot read its state: {error}"))
        })?;
        Ok(Response::new(wire::StateHashReply {
            node_id: cluster.me().id.0,
            applied: state.applied,
            rows: state.rows,
            hash: hex(&state.hash),
        }))
    }

    async fn check_bodies(&self, _request: Request<wire::Empty>) -> Answer<wire::CheckBodiesReply> {
        super::copies::check(&self.cluster()?)
            .await
            .map(Response::new)
    }

    async fn init(&self, _request: Request<wire::InitRequest>) -> Answer<wire::InitReply> {
        members::init(self).await.map(Response::new)
    }

    async fn invite(&self, request: Request<wire::InviteRequest>) -> Answer<wire::InviteReply> {
        members::invite(self, request.get_ref())
            .await
            .map(Response::new)
    }

    async fn join(&self, request: Request<wire::JoinRequest>) -> Answer<Self::JoinStream> {
        let steps = members::join(self, request.into_inner().token).await?;
        Ok(Response::new(stream(steps)))
    }

    async fn leave(&self, request: Request<wire::LeaveRequest>) -> Answer<Self::LeaveStream> {
        let steps = members::leave(self, request.into_inner())?;
        Ok(Response::new(stream(steps)))
    }

    async fn node_replace(
        &self,
        request: Request<wire::NodeReplaceRequest>,
    ) -> Answer<Self::NodeReplaceStream> {
        let steps = self.replace(request.into_inner())?;
        Ok(Response::new(stream(steps)))
    }

    async fn transfer_leader(
        &self,
        request: Request<wire::TransferRequest>,
    ) -> Answer<Self::TransferLeaderStream> {
        let steps = transfer::transfer(self, request.get_ref())?;
        Ok(Response::new(stream(steps)))
    }

    async fn node_drain(
        &self,
        request: Request<wire::NodeRequest>,
    ) -> Answer<Self::NodeDrainStream> {
        let steps = drain::set_drained(self, request.get_ref(), true)?;
        Ok(Response::new(stream(steps)))
    }

    async fn node_undrain(
        &self,
        request: Request<wire::NodeRequest>,
    ) -> Answer<Self::NodeUndrainStream> {
        let steps = drain::set_drained(self, request.get_ref(), false)?;
        Ok(Response::new(stream(steps)))
    }

    async fn nodes_back(&self, _request: Request<wire::Empty>) -> Answer<wire::NodesBackReply> {
        snapshot::nodes_back(self).await.map(Response::new)
    }

    async fn finalize_upgrade(
        &self,
        request: Request<wire::FinalizeRequest>,
    ) -> Answer<wire::FinalizeReply> {
        upgrade::finalize(self, request.get_ref())
            .await
            .map(Response::new)
    }

    async fn domain_set(&self, request: Request<wire::DomainSetRequest>) -> Answer<wire::Domain> {
        domains::set(self, request.into_inner())
            .await
            .map(Response::new)
    }

    async fn domain_get(&self, request: Request<wire::DomainName>) -> Answer<wire::Domain> {
        domains::get(self, &request.into_inner().name)
            .await
            .map(Response::new)
    }

    async fn domain_suspend(
        &self,
        request: Request<wire::DomainSuspendRequest>,
    ) -> Answer<wire::Domain> {
        domains::suspend(self, request.into_inner())
            .await
            .map(Response::new)
    }

    async fn domain_pause(
        &self,
        request: Request<wire::DomainPauseRequest>,
    ) -> Answer<wire::Domain> {
        super::self_service::pause(self, request.into_inner())
            .await
            .map(Response::new)
    }

    async fn domain_cancel_server_change(
        &self,
        request: Request<wire::DomainName>,
    ) -> Answer<wire::Domain> {
        super::self_service::cancel_server_change(self, request.into_inner())
            .await
            .map(Response::new)
    }

    async fn domain_prove(
        &self,
        request: Request<wire::DomainProveRequest>,
    ) -> Answer<wire::Domain> {
        orders::prove(self, request.into_inner())
            .await
            .map(Response::new)
    }

    async fn signing_check(
        &self,
        request: Request<wire::SigningRequest>,
    ) -> Answer<wire::SigningCheckReply> {
        signing::check(self, &request.get_ref().domain)
            .await
            .map(Response::new)
    }

    async fn signing_make_key(
        &self,
        request: Request<wire::SigningRequest>,
    ) -> Answer<wire::SigningKeys> {
        signing::make_key(self, &request.get_ref().domain)
            .await
            .map(Response::new)
    }

    async fn signing_stop(
        &self,
        request: Request<wire::SigningRequest>,
    ) -> Answer<wire::SigningKeys> {
        signing::stop(self, &request.get_ref().domain)
            .await
            .map(Response::new)
    }

    async fn source_set(&self, request: Request<wire::SourceSetRequest>) -> Answer<wire::Domain> {
        source::set(self, request.into_inner())
            .await
            .map(Response::new)
    }

    async fn source_fetch(
        &self,
        request: Request<wire::SourceFetchRequest>,
    ) -> Answer<wire::RecipientsSetReply> {
        snapshot::is_no_rehearsal(self)?;
        source::fetch(self, request.into_inner())
            .await
            .map(Response::new)
    }

    async fn domain_remove(
        &self,
        request: Request<wire::DomainName>,
    ) -> Answer<wire::DomainRemoveReply> {
        super::removal::remove(self, request.into_inner())
            .await
            .map(Response::new)
    }

    async fn domain_erase(
        &self,
        request: Request<wire::DomainName>,
    ) -> Answer<wire::DomainEraseReply> {
        super::erasure::erase(self, request.into_inner())
            .await
            .map(Response::new)
    }

    async fn probation_restart(&self, request: Request<wire::DomainName>) -> Answer<wire::Domain> {
        domains::restart_probation(self, request.get_ref())
            .await
            .map(Response::new)
    }

    async fn domain_check(
        &self,
        request: Request<wire::DomainName>,
    ) -> Answer<wire::DomainCheckReply> {
        zone::check(self, &request.into_inner().name)
            .await
            .map(Response::new)
    }

    async fn domain_zone(
        &self,
        request: Request<wire::DomainZoneRequest>,
    ) -> Answer<wire::DomainZoneReply> {
        zone::lines(self, request.get_ref())
            .await
            .map(Response::new)
    }

    async fn node_name_use(&self, request: Request<wire::NodeRequest>) -> Answer<wire::NameUse> {
        zone::name_use(self, &request.get_ref().node)
            .await
            .map(Response::new)
    }

    async fn cluster_dns(
        &self,
        request: Request<wire::ClusterDnsRequest>,
    ) -> Answer<wire::ClusterDnsReply> {
        setup::cluster_dns(self, request.get_ref())
            .await
            .map(Response::new)
    }

    async fn domain_guide(
        &self,
        request: Request<wire::DomainGuideRequest>,
    ) -> Answer<wire::DomainGuideReply> {
        setup::guide(self, request.get_ref())
            .await
            .map(Response::new)
    }

    async fn domain_test(
        &self,
        request: Request<wire::DomainTestRequest>,
    ) -> Answer<wire::DomainTestReply> {
        setup::test(self, request.get_ref())
            .await
            .map(Response::new)
    }

    async fn domains(&self, _request: Request<wire::Empty>) -> Answer<wire::DomainList> {
        domains::list(self).map(Response::new)
    }

    async fn domain_pages(
        &self,
        _request: Request<wire::Empty>,
    ) -> Answer<Self::DomainPagesStream> {
        let pages = domains::in_pages(self, Listing::default())?;
        Ok(Response::new(stream(pages)))
    }

    async fn domain_search(
        &self,
        request: Request<wire::DomainFilter>,
    ) -> Answer<Self::DomainSearchStream> {
        let pages = domains::in_pages(
            self,
            Listing {
                filter: request.into_inner(),
                has_orders: true,
                after: None,
            },
        )?;
        Ok(Response::new(stream(pages)))
    }

    async fn domain_outages(&self, request: Request<wire::DomainName>) -> Answer<wire::OutageList> {
        domains::outages(self, &request.get_ref().name).map(Response::new)
    }

    async fn notices(&self, request: Request<wire::DomainName>) -> Answer<wire::NoticeList> {
        let call = notices::Call::about(self, &request.get_ref().name)?;
        call.list().map(Response::new)
    }

    async fn target_add(
        &self,
        request: Request<wire::TargetAddRequest>,
    ) -> Answer<wire::TargetAddReply> {
        let call = notices::Call::about(self, &request.get_ref().domain)?;
        call.add(request.get_ref()).await.map(Response::new)
    }

    async fn target_confirm(&self, request: Request<wire::TargetRequest>) -> Answer<wire::Target> {
        let call = notices::Call::about(self, &request.get_ref().domain)?;
        call.confirm(request.get_ref()).await.map(Response::new)
    }

    async fn target_remove(&self, request: Request<wire::TargetRequest>) -> Answer<wire::Target> {
        let call = notices::Call::about(self, &request.get_ref().domain)?;
        call.remove(&request.get_ref().target)
            .await
            .map(Response::new)
    }

    async fn target_test(&self, request: Request<wire::TargetRequest>) -> Answer<wire::Notice> {
        snapshot::is_no_rehearsal(self)?;
        let call = notices::Call::about(self, &request.get_ref().domain)?;
        call.test(&request.get_ref().target)
            .await
            .map(Response::new)
    }

    async fn plan_set(&self, request: Request<wire::PlanSetRequest>) -> Answer<wire::PlanSetReply> {
        plans::set(self, request.into_inner(), false)
            .await
            .map(Response::new)
    }

    async fn plan_preview(
        &self,
        request: Request<wire::PlanSetRequest>,
    ) -> Answer<wire::PlanSetReply> {
        plans::set(self, request.into_inner(), true)
            .await
            .map(Response::new)
    }

    async fn plan_remove(&self, request: Request<wire::PlanName>) -> Answer<wire::Empty> {
        plans::remove(self, request.into_inner().name)
            .await
            .map(Response::new)
    }

    async fn plans(&self, request: Request<wire::PlanName>) -> Answer<wire::PlanList> {
        plans::list(self, &request.into_inner().name).map(Response::new)
    }

    async fn plan_pages(&self, request: Request<wire::PlanName>) -> Answer<Self::PlanPagesStream> {
        let pages = plans::in_pages(self, &request.get_ref().name)?;
        Ok(Response::new(stream(pages)))
    }

    async fn usage_of(&self, request: Request<wire::UsageRequest>) -> Answer<Self::UsageOfStream> {
        let pages = plans::usage(self, request.get_ref(), None)?;
        Ok(Response::new(stream(pages)))
    }

    async fn deliver(&self, request: Request<wire::DeliverRequest>) -> Answer<wire::DeliverReply> {
        snapshot::is_no_rehearsal(self)?;
        mail::deliver(self, request.into_inner())
            .await
            .map(Response::new)
    }

    async fn route_set(&self, request: Request<wire::RouteSetRequest>) -> Answer<wire::Route> {
        route::set(self, request.into_inner())
            .await
            .map(Response::new)
    }

    async fn askers_set(&self, request: Request<wire::AskersSetRequest>) -> Answer<wire::Empty> {
        domains::set_pickup_acl(self, request.into_inner())
            .await
            .map(Response::new)
    }

    async fn recipients_set(
        &self,
        request: Request<wire::RecipientsSetRequest>,
    ) -> Answer<wire::RecipientsSetReply> {
        recipients::set(self, request.into_inner())
            .await
            .map(Response::new)
    }

    async fn recipients_preview(
        &self,
        request: Request<wire::RecipientsSetRequest>,
    ) -> Answer<wire::RecipientsSetReply> {
        recipients::preview(self, request.into_inner())
            .await
            .map(Response::new)
    }

    async fn recipients_lost(
        &self,
        request: Request<wire::DomainName>,
    ) -> Answer<Self::RecipientsLostStream> {
        let pages = recipients::lost(self, &request.into_inner().name)?;
        Ok(Response::new(stream(pages)))
    }

    async fn known_list(
        &self,
        request: Request<wire::DomainName>,
    ) -> Answer<Self::KnownListStream> {
        let pages = verify_cache::list(self, &request.into_inner().name)?;
        Ok(Response::new(stream(pages)))
    }

    async fn unlearn(&self, request: Request<wire::UnlearnRequest>) -> Answer<wire::Empty> {
        verify_cache::forget(self, request.into_inner())
            .await
            .map(Response::new)
    }

    async fn recipients_list(
        &self,
        request: Request<wire::DomainName>,
    ) -> Answer<Self::RecipientsListStream> {
        let pages = recipients::list(self, &request.into_inner().name)?;
        Ok(Response::new(stream(pages)))
    }

    async fn mail_dispose_by_state(
        &self,
        request: Request<wire::MailDisposeRequest>,
    ) -> Answer<wire::MailDisposeReply> {
        self.mail_dispose(request).await
    }

    async fn mail_dispose(
        &self,
        request: Request<wire::MailDisposeRequest>,
    ) -> Answer<wire::MailDisposeReply> {
        mail::dispose(self, request.into_inner())
            .await
            .map(Response::new)
    }

    async fn account_set(
        &self,
        request: Request<wire::AccountSetRequest>,
    ) -> Answer<wire::AccountSetReply> {
        accounts::set(self, request.into_inner())
            .await
            .map(Response::new)
    }

    async fn accounts(&self, _request: Request<wire::Empty>) -> Answer<wire::AccountList> {
        accounts::list(self).map(Response::new)
    }

    async fn account_pages(
        &self,
        request: Request<wire::AccountName>,
    ) -> Answer<Self::AccountPagesStream> {
        let pages = accounts::in_pages(self, &request.get_ref().name)?;
        Ok(Response::new(stream(pages)))
    }

    async fn operator_add(
        &self,
        request: Request<wire::OperatorAddRequest>,
    ) -> Answer<wire::AccountSetReply> {
        accounts::add_operator(self, request.into_inner())
            .await
            .map(Response::new)
    }

    async fn operator_token_add(
        &self,
        request: Request<wire::OperatorTokenAddRequest>,
    ) -> Answer<wire::TokenAddReply> {
        operator_tokens::add(self, request.into_inner())
            .await
            .map(Response::new)
    }

    async fn operator_token_remove(
        &self,
        request: Request<wire::RevokeRequest>,
    ) -> Answer<wire::Empty> {
        operator_tokens::remove(self, request.into_inner().name)
            .await
            .map(Response::new)
    }

    async fn operator_tokens(
        &self,
        _request: Request<wire::Empty>,
    ) -> Answer<wire::OperatorTokenList> {
        operator_tokens::list(self).map(Response::new)
    }

    async fn brand_set(
        &self,
        request: Request<wire::BrandSetRequest>,
    ) -> Answer<holdfast_ledger::Brand> {
        brand::set(self, request.into_inner())
            .await
            .map(Response::new)
    }

    async fn brand_show(&self, _request: Request<wire::Empty>) -> Answer<holdfast_ledger::Brand> {
        brand::show(self).map(Response::new)
    }

    async fn token_add(
        &self,
        request: Request<wire::TokenAddRequest>,
    ) -> Answer<wire::TokenAddReply> {
        accounts::add_token(self, request.into_inner())
            .await
            .map(Response::new)
    }

    async fn token_remove(
        &self,
        request: Request<wire::TokenRemoveRequest>,
    ) -> Answer<wire::Empty> {
        accounts::remove_token(self, request.into_inner())
            .await
            .map(Response::new)
    }

    async fn rotate_ca(
        &self,
        request: Request<wire::RotateCaRequest>,
    ) -> Answer<Self::RotateCaStream> {
        let progress = rotation::rotate(self, request.into_inner()).await?;
        Ok(Response::new(stream(progress)))
    }

    async fn access_grant(&self, request: Request<wire::GrantRequest>) -> Answer<wire::GrantReply> {
        access::grant(self, request.into_inner())
            .await
            .map(Response::new)
    }

    async fn acme_set(&self, request: Request<wire::AcmeSetRequest>) -> Answer<wire::Empty> {
        snapshot::is_no_rehearsal(self)?;
        acme::set(self, request.into_inner())
            .await
            .map(Response::new)
    }

    async fn acme_show(&self, _request: Request<wire::Empty>) -> Answer<wire::AcmeReply> {
        acme::show(self).map(Response::new)
    }

    async fn acme_new_key(
        &self,
        request: Request<wire::AcmeNewKeyRequest>,
    ) -> Answer<wire::AcmeNextKey> {
        acme::new_key(self, request.get_ref())
            .await
            .map(Response::new)
    }

    async fn access_revoke(&self, request: Request<wire::RevokeRequest>) -> Answer<wire::Empty> {
        access::revoke(self, request.into_inner())
            .await
            .map(Response::new)
    }

    async fn accesses(&self, _request: Request<wire::Empty>) -> Answer<wire::AccessList> {
        access::list(self).map(Response::new)
    }

    async fn audit(&self, _request: Request<wire::Empty>) -> Answer<Self::AuditStream> {
        let pages = audit::list(self)?;
        Ok(Response::new(stream(pages)))
    }

    async fn mail_show(&self, request: Request<wire::MailName>) -> Answer<wire::MailShown> {
        message::show(self, &request.into_inner().id)
            .await
            .map(Response::new)
    }

    async fn events(&self, request: Request<wire::EventsRequest>) -> Answer<Self::EventsStream> {
        let events = events::events(self, request.get_ref().follow)?;
        Ok(Response::new(stream(events)))
    }

    async fn mail_trace(
        &self,
        request: Request<wire::MailTraceRequest>,
    ) -> Answer<wire::MailTraceReply> {
        trace::trace(self, request.get_ref())
            .await
            .map(Response::new)
    }

    async fn deliver_pages(
        &self,
        request: Request<wire::DeliverRequest>,
    ) -> Answer<Self::DeliverPagesStream> {
        let reply = mail::deliver(self, request.into_inner()).await?;
        Ok(Response::new(pages::stream(mail::in_pages(reply))))
    }

    async fn mail_trace_pages(
        &self,
        request: Request<wire::MailTraceRequest>,
    ) -> Answer<Self::MailTracePagesStream> {
        let reply = trace::trace(self, request.get_ref()).await?;
        Ok(Response::new(pages::stream(trace::in_pages(reply))))
    }

    async fn mail_list(
        &self,
        request: Request<wire::MailListRequest>,
    ) -> Answer<Self::MailListStream> {
        let list = mail_list::list(self, request.get_ref()).await?;
        Ok(Response::new(stream(list)))
    }
}
