//! `holdfast dev --tour`: a sandbox with customers, one of them in an outage.
//!
//! This process simulates the cluster's environment: the DNS (`name_server.rs`), the senders (`messages.rs`), the
//! customers' servers, and a relay for all other mail. All of it is on loopback. The nodes begin some hours ago, and
//! go through an earlier outage on their way to the present (`past_outage.rs`).

mod messages;
mod name_server;
mod past_outage;

use std::fs;
use std::io::{self, IsTerminal};
use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::sync::{Arc, mpsc};
use std::time::Duration;

use clap::{Args, ValueEnum};
use holdfast_admin_proto::{AccountName, AccountSetRequest, OperatorAddRequest, Outage};
use holdfast_message::Header;
use holdfast_proto::ledger::Policy;
use serde::Serialize;
use serde_json::json;
use tokio::net::{TcpListener, UdpSocket};
use tokio::task::{AbortHandle, JoinSet};
use tokio::time::{Instant, sleep};

use super::layout::{self, Plan, TourPlan};
use super::ports::{self, loopback};
use super::{Sandbox, clock};
use crate::client::{self, Client, by_name};
use crate::demo::primary;
use crate::domain::flags::Settings;
use crate::domain::route::{Permission, Route};
use crate::domain::{self, DomainChange, Existence};
use crate::failure::{Exit, Failure};
use crate::output::{self, Output};

/// The customer in the outage.
const DOMAIN: &str = "riverside.example";
/// That customer's account, and the mailbox that gets most of the mail.
const ANN: &str = "ann@riverside.example";
/// Customers whose servers are up.
const OTHERS: [&str; 2] = ["bakery.example", "harbour-law.example"];
const OPERATOR: &str = "olga";

/// These differ from 127.0.0.1, because a node does not deliver to what looks like a node of its own cluster.
const PROXY: Ipv4Addr = Ipv4Addr::new(127, 0, 0, 2);
const SERVERS: Ipv4Addr = Ipv4Addr::new(127, 0, 0, 3);

/// The file that exists while the customer's server is up.
const PRIMARY_IS_UP: &str = "primary-is-up";

/// The nodes notice an outage after ten seconds.
const OUTAGE_WAIT_MAX: Duration = Duration::from_secs(90);

const FAILED: &str = "the tour was not started";

#[derive(Args, Debug)]
pub(crate) struct Switch {
    /// The tour's folder
    #[arg(long)]
    dir: PathBuf,
    /// The server's new state
    state: ServerState,
}

#[derive(Clone, Copy, Debug, PartialEq, ValueEnum)]
enum ServerState {
    Up,
    Down,
}

#[derive(Serialize)]
pub(super) struct Links {
    inbox: String,
    portal: String,
    console: String,
}

/// A message that has reached the customer's server, or the relay that stands for all other servers.
struct Arrival {
    is_at_primary: bool,
    to: String,
    text: Vec<u8>,
}

pub(super) struct Tour {
    pub(super) links: Links,
    dir: PathBuf,
    plan: TourPlan,
    /// The tasks of the DNS server and the SMTP servers. Dropping the tour ends them.
    servers: JoinSet<()>,
    /// The task of the customer's server, while that server is up.
    primary: Option<AbortHandle>,
    arrivals: (mpsc::Sender<Arrival>, mpsc::Receiver<Arrival>),
}

/// Adds the tour's domain, servers and key to the plan of a new sandbox.
pub(super) fn plan(plan: Plan) -> Result<Plan, Failure> {
    let mut key = [0; 8];
    getrandom::fill(&mut key).map_err(|error| Failure::new(FAILED, error))?;
    let free = ports::free_beside(&plan, 4)?;
    let primary = SocketAddr::from((SERVERS, free[0]));
    Ok(Plan {
        domain: DOMAIN.to_owned(),
        primary: format!("mail.{DOMAIN}:{}", primary.port()),
        dns: Some(loopback(free[1])),
        relay: Some(SocketAddr::from((SERVERS, free[2]))),
        tour: Some(TourPlan {
            key: format!("{:016x}", u64::from_be_bytes(key)),
            console_port: free[3],
            primary,
            proxy: PROXY.into(),
        }),
        ..plan
    })
}

impl Tour {
    /// Starts the DNS server and the relay. Returns `None` if the sandbox is not a tour.
    pub(super) async fn start(dir: &Path, plan: &Plan) -> Result<Option<Self>, Failure> {
        let (Some(tour), Some(dns), Some(relay)) = (&plan.tour, plan.dns, plan.relay) else {
            return Ok(None);
        };
        let failed =
            |address: SocketAddr| move |error| Failure::new(FAILED, format!("{address}: {error}"));
        let link =
            |port, path: &str| format!("https://{}/sandbox/{}/{path}", loopback(port), tour.key);
        let mut tour = Self {
            links: Links {
                inbox: link(plan.nodes[0].portal_port, &format!("{ANN}/inbox")),
                portal: link(plan.nodes[0].portal_port, ANN),
                console: link(tour.console_port, OPERATOR),
            },
            dir: dir.to_owned(),
            plan: tour.clone(),
            servers: JoinSet::new(),
            primary: None,
            arrivals: mpsc::channel(),
        };
        let socket = UdpSocket::bind(dns).await.map_err(failed(dns))?;
        let nodes = plan.nodes.iter().map(|node| node.mx_name()).collect();
        tour.servers.spawn(name_server::serve(socket, nodes));
        tour.listen(relay, false).await.map_err(failed(relay))?;
        if Plan::load(dir)?.is_none() {
            clock::write_offset_ms(dir, past_outage::START_OFFSET_MS)?;
        }
        Ok(Some(tour))
    }

    async fn listen(
        &mut self,
        address: SocketAddr,
        is_at_primary: bool,
    ) -> io::Result<AbortHandle> {
        let arrivals = self.arrivals.0.clone();
        let arrived = move |to: &str, text: &[u8]| {
            let to = to.to_owned();
            let text = text.to_vec();
            // Sending fails only when the tour is over.
            drop(arrivals.send(Arrival {
                is_at_primary,
                to,
                text,
            }));
        };
        let listener = TcpListener::bind(address).await?;
        Ok(self
            .servers
            .spawn(primary::serve(listener, Arc::new(arrived))))
    }

    /// Adds the customers, plays the past outage, and waits until the nodes have noticed the present one. A restarted
    /// tour skips these steps if an account exists, because the accounts are added last.
    pub(super) async fn prepare(
        &mut self,
        sandbox: &Sandbox,
        output: Output,
    ) -> Result<(), Failure> {
        let plan = sandbox.plan();
        let client = &mut sandbox.client(&sandbox.plan().nodes[0].name).await?;
        let asked = client.account_pages(AccountName::default());
        let mut accounts = client::pages(FAILED, asked).await?;
        if accounts.next(FAILED).await?.is_none() {
            if !output.is_json() {
                eprintln!(
                    "The cluster runs. Senders send mail, and the nodes find the customer's server down …"
                );
            }
            add_customers(client, plan).await?;
            let ports = Vec::from_iter(plan.nodes.iter().map(|node| loopback(node.smtp_port)));
            self.play_past_outage(client, plan, &ports).await?;
            // An interrupted start may have sent some of the messages.
            let known = client::answer(FAILED, client.domain_get(by_name(DOMAIN))).await?;
            messages::send_present(self.plan.proxy, &ports, known.stored_messages as usize)
                .await
                .map_err(|error| Failure::new(FAILED, error))?;
            wait_for_outage(client, "is down", is_running).await?;
            add_accounts(client).await?;
        }
        switch_by_keyboard(self.dir.join(PRIMARY_IS_UP));
        Ok(())
    }

    pub(super) fn guide(&self, sandbox: &Sandbox) -> String {
        let Links {
            inbox,
            portal,
            console,
        } = &self.links;
        let dir = sandbox.dir().display();
        let unknown = primary::UNKNOWN_MAILBOX;
        let config = sandbox.config(&sandbox.plan().nodes[0].name);
        format!(
            "
The cluster keeps the mail of {DOMAIN} while its server is down. Here are sign-in links.
The browser will warn about the certificate, because it is self-signed.

  Ann's inbox            {inbox}
  the customer's portal  {portal}
  the operators' console {console}

To see a message fail, write to {unknown}citycouriers.example.
Press Enter to bring the server back, and to stop it again. From another terminal:
  holdfast dev primary --dir {dir} up
  holdfast status --config {}
Mail that arrives is listed here, and saved in {dir}/arrived. Ctrl-C ends the tour.",
            config.display()
        )
    }

    /// Starts or stops the customer's server as its file says, and reports the mail that has arrived.
    pub(super) async fn tick(&mut self, output: Output) -> Result<(), Failure> {
        let is_up = self.dir.join(PRIMARY_IS_UP).exists();
        if is_up != self.primary.is_some() {
            match self.primary.take() {
                Some(primary) => primary.abort(),
                None => {
                    let started = self.listen(self.plan.primary, true).await;
                    self.primary = Some(started.map_err(|error| {
                        Failure::new("the customer's server did not start", error)
                    })?);
                }
            }
            report_state(is_up, output)?;
        }
        while let Ok(Arrival {
            is_at_primary,
            to,
            text,
        }) = self.arrivals.1.try_recv()
        {
            let file = self
                .save(&text)
                .map_err(|error| Failure::new("a message was not saved", error))?;
            let (at, what) = if is_at_primary {
                ("primary", "delivered to")
            } else {
                ("world", "sent out to")
            };
            let subject = Header::read(&text).subject;
            let value = json!({"at": at, "to": to, "subject": subject, "file": file});
            let line = output::plain(&format!("  {what} {to}: {subject}"));
            output.result("dev.arrival/v1", &value, &line)?;
        }
        Ok(())
    }

    fn save(&self, text: &[u8]) -> io::Result<PathBuf> {
        let folder = self.dir.join("arrived");
        fs::create_dir_all(&folder)?;
        let file = folder.join(format!("{:03}.eml", fs::read_dir(&folder)?.count() + 1));
        fs::write(&file, text).map(|()| file)
    }
}

async fn add_customers(client: &mut Client, plan: &Plan) -> Result<(), Failure> {
    let relay = plan.relay.map_or(0, |relay| relay.port());
    let others = OTHERS.map(|name| (name, format!("mail.{name}:{relay}")));
    for (name, primary) in [(DOMAIN, plan.primary.clone())].into_iter().chain(others) {
        let mut asked = DomainChange {
            name: name.to_owned(),
            primary: Some(primary),
            // Short intervals, so that a visitor sees the outage begin and end within seconds.
            settings: Settings(Policy {
                probe_ms: Some(10_000),
                notify_after_ms: Some(10_000),
                ..Policy::default()
            }),
            ..DomainChange::default()
        };
        domain::set(client, &asked, Existence::Either).await?;
        asked.route = Route {
            private_addresses: Some(Permission::Allow),
            ..Route::default()
        };
        domain::set(client, &asked, Existence::Must).await?;
        // Check the zone now. The periodic check could take two minutes.
        client::answer(FAILED, client.domain_check(by_name(name))).await?;
    }
    Ok(())
}

fn is_running(outage: &Outage) -> bool {
    outage.until_ms == 0
}

async fn has_outage(client: &mut Client, is_wanted: fn(&Outage) -> bool) -> Result<bool, Failure> {
    let known = client::answer(FAILED, client.domain_outages(by_name(DOMAIN))).await?;
    Ok(known.outages.iter().any(is_wanted))
}

/// `state` follows "the customer's server" in the error.
async fn wait_for_outage(
    client: &mut Client,
    state: &str,
    is_wanted: fn(&Outage) -> bool,
) -> Result<(), Failure> {
    let deadline = Instant::now() + OUTAGE_WAIT_MAX;
    while Instant::now() < deadline {
        if has_outage(client, is_wanted).await? {
            return Ok(());
        }
        sleep(Duration::from_millis(200)).await;
    }
    let why = format!("the nodes have not noticed that the customer's server {state}");
    Err(Failure::new(FAILED, why).exit(Exit::Unreachable))
}

/// The generated passwords are thrown away, because visitors sign in by link.
async fn add_accounts(client: &mut Client) -> Result<(), Failure> {
    let customer = AccountSetRequest {
        name: ANN.to_owned(),
        add: true,
        password: Some(String::new()),
        set_domains: true,
        domains: vec![DOMAIN.to_owned()],
        ..AccountSetRequest::default()
    };
    client::answer(FAILED, client.account_set(customer)).await?;
    let operator = OperatorAddRequest {
        name: OPERATOR.to_owned(),
        role: "operator".to_owned(),
        password: String::new(),
    };
    client::answer(FAILED, client.operator_add(operator)).await?;
    Ok(())
}

/// Toggles the customer's server at each Enter. Does nothing in a background job, which would get SIGTTIN.
fn switch_by_keyboard(file: PathBuf) {
    if !io::stdin().is_terminal() || !is_in_foreground() {
        return;
    }
    std::thread::spawn(move || {
        for _ in io::stdin().lines().map_while(Result::ok) {
            if let Err(error) = set_state(&file, !file.exists()) {
                eprintln!("{}: {error}", file.display());
            }
        }
    });
}

/// Whether this is the terminal's foreground process group (proc_pid_stat(5), fields 5 and 8).
fn is_in_foreground() -> bool {
    let stat = fs::read_to_string("/proc/self/stat").unwrap_or_default();
    let fields = Vec::from_iter(stat.rsplit(") ").take(1).flat_map(|it| it.split(' ')));
    matches!(fields[..], [_, _, own, _, _, of_terminal, ..] if own == of_terminal)
}

fn set_state(file: &Path, is_up: bool) -> io::Result<()> {
    match (is_up, file.exists()) {
        (true, false) => fs::write(file, ""),
        (false, true) => fs::remove_file(file),
        _ => Ok(()),
    }
}

fn report_state(is_up: bool, output: Output) -> Result<(), Failure> {
    let text = format!(
        "The server of {DOMAIN} is {}.",
        if is_up { "up" } else { "down" }
    );
    output.result("dev.primary/v1", &json!({ "up": is_up }), &text)
}

/// Runs `holdfast dev primary`. It only changes the marker file, which the tour's process watches.
pub(super) fn switch(asked: &Switch, output: Output) -> Result<Exit, Failure> {
    let failed = "the server was not switched";
    if Plan::load(&asked.dir)?.is_none_or(|plan| plan.tour.is_none())
        || !layout::is_running(&asked.dir)
    {
        return Err(
            Failure::new(failed, format!("no tour runs in {}", asked.dir.display()))
                .exit(Exit::Refused)
                .fix("name the folder that `holdfast dev --tour` has printed"),
        );
    }
    let is_up = asked.state == ServerState::Up;
    set_state(&asked.dir.join(PRIMARY_IS_UP), is_up)
        .map_err(|error| Failure::new(failed, error))?;
    report_state(is_up, output)?;
    Ok(Exit::Done)
}
