//! An outage that is over when the tour begins. The nodes really go through it, while their clock moves in steps.

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use holdfast_admin_proto::Outage;
use tokio::io::AsyncWriteExt;
use tokio::net::TcpStream;
use tokio::time::sleep;

use super::{FAILED, Tour, has_outage, is_running, messages, wait_for_outage};
use crate::client::Client;
use crate::dev::clock;
use crate::dev::layout::Plan;
use crate::dev::ports::loopback;
use crate::failure::Failure;

const MINUTE_MS: i64 = 60_000;

/// The nodes of a new tour begin five hours ago.
pub(super) const START_OFFSET_MS: i64 = -300 * MINUTE_MS;

/// How many messages arrive in each step, and how many minutes pass afterwards.
const STEPS: [(usize, i64); 6] = [(2, 24), (9, 27), (21, 22), (26, 26), (12, 25), (14, 10)];

/// The time that a node gets to check a primary on loopback, or to record the result.
const PASS_TIME: Duration = Duration::from_millis(200);

impl Tour {
    /// Ends in the present, with the customer's server down again. A restarted tour does not repeat a finished outage.
    pub(super) async fn play_past_outage(
        &mut self,
        client: &mut Client,
        plan: &Plan,
        ports: &[SocketAddr],
    ) -> Result<(), Failure> {
        let failed = |error| Failure::new(FAILED, error);
        let mut offset_ms = clock::read_offset_ms(&self.dir)?;
        if !has_outage(client, is_over).await? {
            let mut sent = 0;
            for (arriving, minutes) in STEPS {
                let numbers = sent..sent + arriving;
                sent = numbers.end;
                let sending = messages::send_everyday(self.plan.proxy, ports, numbers, offset_ms);
                sending.await.map_err(failed)?;
                // The first pass checks the primary. The second records that, and so adds a point to the outage's curve.
                run_pass(plan).await.map_err(failed)?;
                run_pass(plan).await.map_err(failed)?;
                wait_for_outage(client, "is down", is_running).await?;
                offset_ms = offset_ms.max((offset_ms + minutes * MINUTE_MS).min(0));
                clock::move_to(&self.dir, offset_ms).await?;
            }
            let primary = self.listen(self.plan.primary, true).await.map_err(failed)?;
            wait_for_outage(client, "is back", is_over).await?;
            primary.abort();
            // The visitor sees only the mail that arrives from now on.
            self.arrivals.1.try_iter().for_each(drop);
        }
        clock::move_to(&self.dir, offset_ms.max(0)).await
    }
}

fn is_over(outage: &Outage) -> bool {
    !is_running(outage) && outage.waiting == 0 && outage.delivered > 0
}

/// Makes the nodes do their periodic work now (`src/barrier.rs`). Their answers would wait for work that the tour does
/// not need, so they are not read.
async fn run_pass(plan: &Plan) -> io::Result<()> {
    let mut requests = Vec::new();
    for node in &plan.nodes {
        let mut stream = TcpStream::connect(loopback(node.metrics_port)).await?;
        stream
            .write_all(b"GET /sandbox/round HTTP/1.1\r\nHost: localhost\r\n\r\n")
            .await?;
        requests.push(stream);
    }
    sleep(PASS_TIME).await;
    drop(requests);
    Ok(())
}
