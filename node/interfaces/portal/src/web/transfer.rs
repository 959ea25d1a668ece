//! Moves bodies between a client and the [`Spool`], one piece at a time.

use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;
use std::{io, mem};

use axum::body::{Body, BodyDataStream, Bytes, HttpBody, to_bytes};
use axum::http::header;
use axum::response::Response;
use futures::{StreamExt, stream};
use holdfast_mail::readable::bytes as rounded;
use hyper::body::{Frame, SizeHint};
use tokio::time::timeout;

use super::cost::{Party, Size};
use super::spool::{Spool, Spooled};
use super::{Problem, WAIT_MAX};

/// A shorter body stays in memory. The limit on connections bounds their total.
pub(super) const PIECE_BYTES: usize = 64 << 10;

/// How much of a rejected body is read: 128 MiB.
const DISCARDED_PIECES_MAX: usize = 2_048;

pub(super) enum Received {
    Small(Bytes),
    Large(Spooled),
}

/// Receives a whole body. A `Content-Length` alone takes no room.
pub(super) async fn receive(
    body: Body,
    size: Size,
    spool: &Spool,
    party: &Party,
) -> Result<Received, Problem> {
    let announced = body.size_hint().exact();
    let announced = announced.map(|bytes| usize::try_from(bytes).unwrap_or(usize::MAX));
    let mut upload = Upload(Some(body.into_data_stream()));
    let most = announced.unwrap_or(size.bytes);
    let received = upload.store(most, size, spool, party).await;
    if received.is_err() {
        upload.discard().await;
    }
    received
}

/// The rest of a request's body. `None`: it has ended or failed.
struct Upload(Option<BodyDataStream>);

impl Upload {
    async fn store(
        &mut self,
        most: usize,
        size: Size,
        spool: &Spool,
        party: &Party,
    ) -> Result<Received, Problem> {
        let mut piece = self.piece(size.time).await?;
        if most > size.bytes || piece.len() > most {
            return Err(too_large(size));
        }
        if piece.len() < PIECE_BYTES {
            return Ok(Received::Small(piece));
        }
        let mut spooled = spool.for_upload(party, most).await?;
        while !piece.is_empty() {
            if spooled.bytes() + piece.len() > most {
                return Err(too_large(size));
            }
            spooled.append(piece).await?;
            piece = self.piece(size.time).await?;
        }
        Ok(Received::Large(spooled))
    }

    /// The next [`PIECE_BYTES`] or a little more. A shorter piece is the last one.
    async fn piece(&mut self, time_max: Duration) -> Result<Bytes, Problem> {
        let Some(mut rest) = self.0.take() else {
            return Ok(Bytes::new());
        };
        let reading = async move {
            let mut piece = Vec::new();
            while let Some(data) = rest.next().await {
                piece.extend_from_slice(&data.map_err(|error| Problem::Wrong(error.to_string()))?);
                if piece.len() >= PIECE_BYTES {
                    self.0 = Some(rest);
                    break;
                }
            }
            Ok::<_, Problem>(Bytes::from(piece))
        };
        let late = |_| Problem::Wrong("the request took too long to arrive".to_owned());
        timeout(time_max, reading).await.map_err(late)?
    }

    /// A browser shows the response only after it has sent the whole form.
    async fn discard(mut self) {
        for _ in 0..DISCARDED_PIECES_MAX {
            if self.0.is_none() || self.piece(WAIT_MAX).await.is_err() {
                return;
            }
        }
    }
}

fn too_large(size: Size) -> Problem {
    Problem::Wrong(match size.too_large {
        "" => format!("the request is larger than {}", rounded(size.bytes as u64)),
        text => text.to_owned(),
    })
}

/// Moves a large response out of memory. A streamed response stays as it is.
pub(super) async fn spool_response(
    response: &mut Response,
    spool: &Spool,
    party: &Party,
) -> Result<(), Problem> {
    let bytes = response.body().size_hint().exact();
    let Some(bytes) = bytes.filter(|bytes| *bytes > PIECE_BYTES as u64) else {
        return Ok(());
    };
    let content = to_bytes(mem::take(response.body_mut()), usize::MAX).await;
    let spooled = spool
        .store(party, content.map_err(Problem::unable)?)
        .await?;
    let pieces = stream::try_unfold((spooled, 0), |(spooled, from)| async move {
        let piece = spooled.read(from, PIECE_BYTES).await;
        let piece = piece.map_err(|problem| io::Error::other(problem.text()))?;
        let next = from + piece.len();
        Ok::<_, io::Error>((next > from).then_some((piece, (spooled, next))))
    });
    *response.body_mut() = Body::from_stream(pieces);
    let headers = response.headers_mut();
    headers.insert(header::CONTENT_LENGTH, bytes.into());
    Ok(())
}

/// Drops `guard` when the response is sent, or the client is gone.
pub(super) fn keep_until_sent(response: Response, guard: impl Send + Unpin + 'static) -> Response {
    response.map(|body| {
        Body::new(Guarded {
            body,
            _guard: guard,
        })
    })
}

struct Guarded<G> {
    body: Body,
    _guard: G,
}

impl<G: Unpin> HttpBody for Guarded<G> {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, axum::Error>>> {
        Pin::new(&mut self.body).poll_frame(context)
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SIZE: Size = Size {
        bytes: 1_000_000,
        time: Duration::from_secs(60),
        copies: 0,
        too_large: "too large",
    };

    /// Uploads `content` in parts of `part` bytes, one in ten seconds.
    async fn upload(content: &[u8], part: usize) -> Result<Bytes, Problem> {
        let parts = Vec::from_iter(content.chunks(part).map(Bytes::copy_from_slice));
        let body = Body::from_stream(stream::iter(parts).then(|part| async move {
            tokio::time::sleep(Duration::from_secs(10)).await;
            Ok::<_, io::Error>(part)
        }));
        let spool = Spool::new(std::env::temp_dir(), || Some(u64::MAX));
        match receive(body, SIZE, &spool, &Party::named("ann")).await? {
            Received::Small(all) => Ok(all),
            Received::Large(spooled) => spooled.read(0, usize::MAX).await,
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_slow_upload_arrives_whole_and_one_without_progress_ends() {
        let content = Vec::from_iter((0..=SIZE.bytes).map(|at| (at % 251) as u8));
        for bytes in [0, PIECE_BYTES - 1, PIECE_BYTES, SIZE.bytes] {
            let sent = &content[..bytes];
            assert!(upload(sent, 20_000).await.unwrap() == sent, "{bytes}");
        }
        for (part, why) in [(20_000, "too large"), (1_000, "took too long")] {
            let text = upload(&content, part).await.unwrap_err().text();
            assert!(text.contains(why), "{text}");
        }
    }
}
