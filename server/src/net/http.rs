//! Serves HTTP on the port for clients, with hyper. No Kafka request begins with four capital letters.
//!
//! Invariant: a connection stays open only for a caller who has logged in.

use std::convert::Infallible;
use std::net::SocketAddr;

use bytes::Bytes;
use futures_util::FutureExt;
use http_body_util::Full;
use hyper::body::Incoming;
use hyper::header::HeaderValue;
use hyper::server::conn::http1::Builder;
use hyper::service::service_fn;
use hyper::{Request, StatusCode};
use hyper_util::rt::{TokioIo, TokioTimer};
use tokio::io::AsyncReadExt;
use tokio::time::timeout;

use super::access::{self, Access};
use super::frames::{self, Socket};
use super::shared::Port;
use crate::api::Hangup;
use crate::page::Response;
use crate::support::limits::{HTTP_BYTES, SLOW_CLIENT, STRANGER_BYTES, STRANGER_TIME};
use crate::support::system::watch;

const MOST_HEADERS: usize = 64;

/// Each answer has these. The page loads only its own files, and no other site can embed anything.
const HEADERS: [(&str, &str); 5] = [
    (
        "content-security-policy",
        "default-src 'none'; script-src 'self'; style-src 'self'; connect-src 'self'; img-src 'self' data:; \
         base-uri 'none'; form-action 'none'; frame-ancestors 'none'",
    ),
    ("cross-origin-resource-policy", "same-origin"),
    ("referrer-policy", "no-referrer"),
    ("cache-control", "no-store"),
    ("x-content-type-options", "nosniff"),
];

pub fn begins_with(start: [u8; 4]) -> bool {
    start.iter().all(|byte| byte.is_ascii_uppercase() || *byte == b' ')
}

/// Answers the greeting of a node that has this port in its `--peers`. It recognises HTTP.
pub async fn turn_node_away(mut socket: Socket) -> Result<(), Hangup> {
    frames::write(&mut socket, &["HTTP/1.1 400 Bad Request\r\nConnection: close\r\n\r\n".into()]).await?;
    // Closing a socket with unread bytes resets it, and the node could lose the answer.
    let _ = timeout(STRANGER_TIME, socket.take(STRANGER_BYTES as u64).read_to_end(&mut Vec::new())).await;
    Err(Hangup("this is a node. --peers takes the addresses for peers".to_string()))
}

fn builder() -> Builder {
    let mut builder = Builder::new();
    // This time also ends an idle connection.
    builder.timer(TokioTimer::new()).header_read_timeout(STRANGER_TIME);
    builder.max_header_size(HTTP_BYTES).max_buf_size(2 * HTTP_BYTES).max_headers(MOST_HEADERS);
    // `printf ... | nc` ends its half before the answer. Without `writev`, hyper would copy a large body.
    builder.half_close(true).writev(true).title_case_headers(true).auto_date_header(false);
    builder
}

/// Answers requests until `end`. The first one begins with `start`.
pub async fn serve(
    port: &Port,
    socket: Socket,
    start: [u8; 4],
    from: SocketAddr,
    access: Access,
    end: impl Future<Output = ()>,
) -> Result<(), Hangup> {
    let (is_sending, access) = (&watch::Sender::new(false), &access);
    let service = service_fn(move |request: Request<Incoming>| {
        is_sending.send_replace(false);
        let answering = async move {
            let (head, _) = request.into_parts();
            let answer = access::answer(port, &head, from, access).await;
            let stays_open = answer.is_ok();
            let (Ok(answer) | Err(answer)) = answer;
            is_sending.send_replace(true);
            Ok::<_, Infallible>(with_headers(answer, stays_open))
        };
        answering.boxed()
    });
    let (reading, writing) = tokio::io::split(socket);
    let socket = tokio::io::join(std::io::Cursor::new(start).chain(reading), writing);
    let mut connection = Box::pin(builder().serve_connection(TokioIo::new(socket), service));
    let ended = tokio::select! {
        biased;
        ended = &mut connection => ended,
        () = too_slow(is_sending.subscribe()) => return Err(Hangup("writing an answer took too long".into())),
        () = end => {
            connection.as_mut().graceful_shutdown();
            timeout(SLOW_CLIENT, connection).await.unwrap_or(Ok(()))
        }
    };
    ended.map_err(|error| Hangup(format!("HTTP: {error}")))
}

/// Completes if the client takes too long for one answer. hyper has no limit for that.
async fn too_slow(mut is_sending: watch::Receiver<bool>) {
    while timeout(SLOW_CLIENT, is_sending.changed()).await.is_ok() || !*is_sending.borrow() {}
}

fn with_headers(answer: Response, stays_open: bool) -> hyper::Response<Full<Bytes>> {
    let mut response = hyper::Response::new(Full::new(answer.body));
    let mut headers = Vec::from_iter([("content-type", answer.content_type)].into_iter().chain(HEADERS));
    headers.extend((!stays_open).then_some(("connection", "close")));
    if answer.status == StatusCode::UNAUTHORIZED {
        headers.push(("www-authenticate", "Basic realm=\"stonelogd\""));
    }
    for (name, value) in headers {
        response.headers_mut().insert(name, HeaderValue::from_static(value));
    }
    *response.status_mut() = answer.status;
    response
}
