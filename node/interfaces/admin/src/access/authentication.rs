//! Authenticates the caller: a user of this machine by the socket's credentials, a remote operator by a certificate.
//!
//! The ledger says which certificates are valid. Every call is checked, so that an operator whose access was revoked is
//! refused on an open connection too.

use std::convert::Infallible;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use arc_swap::ArcSwap;
use bytes::Bytes;
use holdfast_ledger::{KvError, KvRead, Role, query};
use holdfast_net::authority;
use holdfast_net::grpc::ConnectInfo;
use holdfast_operations::{Error, Person};
use hyper::body::Frame;
use tokio::time::Instant;
use tonic::body::Body;
use tonic::codegen::http::{Extensions, Request, Response};
use tonic::transport::server::UdsConnectInfo;
use tonic::{Code, Status};
use tower::{Layer, Service};

use super::roles;
use crate::{NodeState, error};

/// The listener that a call came to.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Endpoint {
    Socket,
    Remote,
}

/// Lets only permitted calls through, and adds their [`Person`] and [`Role`] to the request.
#[derive(Clone)]
pub(crate) struct Authentication {
    pub(crate) endpoint: Endpoint,
    pub(crate) node_state: Arc<ArcSwap<NodeState>>,
}

impl<S> Layer<S> for Authentication {
    type Service = Authenticated<S>;

    fn layer(&self, inner: S) -> Authenticated<S> {
        Authenticated {
            auth: self.clone(),
            inner,
        }
    }
}

#[derive(Clone)]
pub(crate) struct Authenticated<S> {
    auth: Authentication,
    inner: S,
}

impl<S> Service<Request<Body>> for Authenticated<S>
where
    S: Service<Request<Body>, Response = Response<Body>, Error = Infallible>,
    S::Future: Send + 'static,
{
    type Response = Response<Body>;
    type Error = Infallible;
    type Future = Pin<Box<dyn Future<Output = Result<Response<Body>, Infallible>> + Send>>;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        self.inner.poll_ready(context)
    }

    fn call(&mut self, mut request: Request<Body>) -> Self::Future {
        let rpc = request.uri().path().rsplit('/').next().unwrap_or_default();
        let auth = self.auth.clone();
        let person = match auth.endpoint {
            Endpoint::Socket => Ok((auth.local_user(request.extensions()), Role::Admin)),
            Endpoint::Remote => auth.remote_operator(request.extensions(), rpc),
        };
        match person {
            Ok((person, role)) => {
                let extensions = request.extensions().clone();
                let rpc = rpc.to_owned();
                request.extensions_mut().insert((person.clone(), role));
                let answer = self.inner.call(request);
                Box::pin(async move {
                    let answer = answer.await?;
                    Ok(match auth.endpoint {
                        Endpoint::Socket => answer,
                        Endpoint::Remote => {
                            let status = Status::from_header_map(answer.headers());
                            log(&person, &rpc, status.as_ref());
                            answer.map(|body| {
                                let check_access =
                                    move || auth.remote_operator(&extensions, &rpc).map(drop);
                                Body::new(RecheckedBody::new(body, check_access))
                            })
                        }
                    })
                })
            }
            Err(status) => {
                log(&claimed_caller(request.extensions()), rpc, Some(&status));
                Box::pin(std::future::ready(Ok(status.into_http())))
            }
        }
    }
}

/// Logs a remote call, refused or not. The audit has only what was changed. A streamed answer is logged when it begins.
fn log(person: &Person, rpc: &str, status: Option<&Status>) {
    let Person { who, from } = person;
    match status.filter(|status| status.code() != Code::Ok) {
        None => tracing::info!(who, from, rpc, code = ?Code::Ok, "remote call"),
        Some(status) => {
            let why = status.message().lines().next().unwrap_or_default();
            tracing::warn!(who, from, rpc, code = ?status.code(), why, "remote call refused");
        }
    }
}

/// Who the caller claims to be. The certificate may be invalid.
fn claimed_caller(extensions: &Extensions) -> Person {
    let info = extensions.get::<ConnectInfo>();
    let named = info.and_then(|info| authority::named_person(info.certificate.as_deref()?));
    Person {
        who: named.map_or_else(|| "unknown".to_owned(), |(name, _)| name),
        from: info.map_or_else(
            || "an unknown address".to_owned(),
            |info| info.address.to_string(),
        ),
    }
}

impl Authentication {
    fn local_user(&self, extensions: &Extensions) -> Person {
        let info = extensions.get::<UdsConnectInfo>();
        let uid = info.and_then(|info| info.peer_cred).map(|peer| peer.uid());
        let from = match self.node_state.load().as_ref() {
            NodeState::Member(cluster) => format!("the admin socket of {}", cluster.me().name),
            NodeState::Opening
            | NodeState::Waiting(_)
            | NodeState::Converting(_)
            | NodeState::NoCluster
            | NodeState::Missing(_) => "the admin socket".to_owned(),
        };
        Person {
            who: uid.map_or_else(|| "unknown".to_owned(), user),
            from,
        }
    }

    /// The remote operator, if the operator may call `rpc`.
    fn remote_operator(
        &self,
        extensions: &Extensions,
        rpc: &str,
    ) -> Result<(Person, Role), Status> {
        let no_certificate = || Status::unauthenticated("an operator's certificate is required");
        let info = extensions.get::<ConnectInfo>().ok_or_else(no_certificate)?;
        let certificate = info.certificate.as_deref().ok_or_else(no_certificate)?;
        let (name, of) = authority::named_person(certificate).ok_or_else(no_certificate)?;
        let NodeState::Member(cluster) = &**self.node_state.load() else {
            return Err(Status::unavailable("this node belongs to no cluster yet"));
        };
        if of != cluster.cluster_id() {
            return Err(Status::unauthenticated(
                "the identity belongs to another cluster",
            ));
        }
        // `status` is how an operator learns what is wrong with this node.
        if rpc != "Status" && cluster.may_answer_people().is_err() {
            let why =
                "this node is behind the log, and cannot know whether your access has changed";
            let fix = "ask another node; `holdfast status` says which ones are ready";
            return Err(error::status(Error::unavailable(why).operator_fix(fix)));
        }
        let unreadable = |error: KvError| error::status(error.into());
        let refused = |why: String| {
            let fix = format!("ask an admin for `holdfast access grant {name}`");
            let error = Error::conflict(format!("{why}; nothing was changed")).operator_fix(fix);
            error::status_with(Code::PermissionDenied, &error)
        };
        let granted = query::granted(&cluster.view(), &name).map_err(unreadable)?;
        let granted = granted.ok_or_else(|| refused(format!("{name} has no access any more")))?;
        if granted.certificate != authority::digest(certificate) {
            return Err(refused(format!(
                "{name} has a newer identity, and this one is no longer valid"
            )));
        }
        if !is_trusted(&cluster.view(), granted.authority).map_err(unreadable)? {
            return Err(refused(format!(
                "the identity of {name} was issued by an authority that is not trusted any more"
            )));
        }
        if granted.expires_at <= holdfast_cluster::now() {
            return Err(refused(format!("the access of {name} has expired")));
        }
        let role = granted.role;
        let needed = roles::needed(rpc).ok_or_else(|| {
            Status::unimplemented(format!("this version has no remote call {rpc}"))
        })?;
        if role < needed {
            return Err(refused(format!(
                "{name} has the role {role}, and this command needs the role {needed}"
            )));
        }
        let person = Person {
            who: format!("{name} ({role})"),
            from: format!("{} via {}", info.address, cluster.me().name),
        };
        Ok((person, role))
    }
}

/// How often the caller of a streamed answer is checked again.
const CHECK_EVERY: Duration = Duration::from_secs(1);

/// A streamed answer. It ends when the caller's access is revoked.
struct RecheckedBody<F> {
    body: Body,
    check_access: F,
    next_check: Instant,
}

impl<F> RecheckedBody<F> {
    fn new(body: Body, check_access: F) -> Self {
        Self {
            body,
            check_access,
            next_check: Instant::now() + CHECK_EVERY,
        }
    }
}

impl<F: Fn() -> Result<(), Status> + Unpin> hyper::body::Body for RecheckedBody<F> {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        let frame = std::task::ready!(Pin::new(&mut self.body).poll_frame(context));
        if Instant::now() >= self.next_check {
            self.next_check = Instant::now() + CHECK_EVERY;
            if let Err(status) = (self.check_access)() {
                return Poll::Ready(Some(Err(status)));
            }
        }
        Poll::Ready(frame)
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }
}

/// Whether the ledger trusts the authority with this fingerprint. TLS may still accept one that was just retired.
fn is_trusted(view: &dyn KvRead, of: [u8; 32]) -> Result<bool, KvError> {
    let current = query::cluster(view)?;
    let current = current.and_then(|known| authority::fingerprint(&known.ca_certificate).ok());
    let next = query::rotation(view)?.map(|rotation| rotation.authority);
    Ok(current == Some(of) || next == Some(of))
}

/// The user's name in /etc/passwd. A user of a directory service has only a number.
fn user(uid: u32) -> String {
    let list = std::fs::read_to_string("/etc/passwd").unwrap_or_default();
    match name_of(&list, uid) {
        Some(name) => format!("{name} (uid {uid})"),
        None => format!("uid {uid}"),
    }
}

/// passwd(5): name, password, uid and more, between colons.
fn name_of(list: &str, uid: u32) -> Option<&str> {
    list.lines().find_map(|line| {
        let mut fields = line.split(':');
        let name = fields.next()?;
        (fields.nth(1)?.parse() == Ok(uid)).then_some(name)
    })
}

#[cfg(test)]
mod tests {
    use std::io;

    use parking_lot::Mutex;

    use super::*;

    #[derive(Clone, Default)]
    struct Lines(Arc<Mutex<Vec<u8>>>);

    impl io::Write for Lines {
        fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
            self.0.lock().write(bytes)
        }

        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }

    #[tokio::test]
    async fn every_remote_call_is_logged_once() {
        let lines = Lines::default();
        let writer = lines.clone();
        let subscriber = tracing_subscriber::fmt()
            .with_writer(move || writer.clone())
            .with_ansi(false)
            .finish();
        let logging = tracing::subscriber::set_default(subscriber);
        let auth = Authentication {
            endpoint: Endpoint::Remote,
            node_state: Arc::new(ArcSwap::from_pointee(NodeState::NoCluster)),
        };
        let mut request = Request::new(Body::empty());
        *request.uri_mut() = "/holdfast.admin.v1.Admin/Status".parse().expect("a path");
        let unreached = tower::service_fn(|_: Request<Body>| std::future::pending());
        let answer = auth.layer(unreached).call(request).await;
        let answer = answer.expect("an answer");
        assert!(Status::from_header_map(answer.headers()).is_some());
        let ann = Person {
            who: "ann (viewer)".to_owned(),
            from: "192.0.2.1:7 via n1".to_owned(),
        };
        log(&ann, "MailList", None);
        drop(logging);
        let text = lines.0.lock();
        let text = String::from_utf8_lossy(&text).into_owned();
        let entries: Vec<&str> = text.lines().collect();
        assert_eq!(entries.len(), 2, "{text}");
        for words in ["WARN", "unknown", "rpc=\"Status\"", "code=Unauthenticated"] {
            assert!(entries[0].contains(words), "{words}: {text}");
        }
        for words in [
            "INFO",
            "who=\"ann (viewer)\"",
            "rpc=\"MailList\"",
            "code=Ok",
        ] {
            assert!(entries[1].contains(words), "{words}: {text}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_long_answer_ends_soon_after_its_reader_was_revoked() {
        let next = async |check_access: Result<(), Status>, after: Duration| {
            let body = Body::new("more".to_owned());
            let mut checked = RecheckedBody::new(body, move || check_access.clone());
            tokio::time::advance(after).await;
            let frame = std::future::poll_fn(|context| {
                hyper::body::Body::poll_frame(Pin::new(&mut checked), context)
            });
            frame
                .await
                .expect("a piece")
                .map(|frame| frame.into_data().ok())
        };
        let revoked = || Err(Status::permission_denied("revoked"));
        let piece = next(Ok(()), CHECK_EVERY).await;
        assert_eq!(piece.expect("it may"), Some(Bytes::from("more")));
        assert!(next(revoked(), CHECK_EVERY).await.is_err());
        // The first frame needs no second check: access was checked at the start of the call.
        assert!(next(revoked(), Duration::ZERO).await.is_ok());
    }

    #[test]
    fn a_user_is_called_as_in_the_machines_list() {
        let list = "root:x:0:0:root:/root:/bin/sh\nann:x:1000:1000::/home/ann:/bin/sh\nbroken\n";
        assert_eq!(name_of(list, 1000), Some("ann"));
        assert_eq!(name_of(list, 0), Some("root"));
        assert_eq!(name_of(list, 7), None);
    }
}
