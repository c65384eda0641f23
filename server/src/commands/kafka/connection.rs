//! One connection that speaks Kafka's protocol, and its login.
//!
//! Invariant: drop a connection after an error. It may be within an answer.

use std::io;
use std::time::Duration;

use bytes::Bytes;
use futures_util::FutureExt;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::time::timeout;

use super::answers::with_advice;
use crate::commands::remote::{Failure, Login, Target};
use crate::net::frames::Socket;
use crate::protocol::codec::{Malformed, Reader, Writer};
use crate::protocol::codes;
use crate::protocol::messages::*;
use crate::protocol::requests::APIS;
use crate::protocol::wire::{Decode, Encode, Input, Output};

const MOST_BYTES: u32 = 64 << 20;
const HUNG_UP: &str = "the node has closed the connection. It may need --ca or --user, or have too many \
    connections. Run `stonelogd status`";

/// The name of an API, its version, and the body.
pub type Request<'a> = (&'static str, i16, &'a (dyn Encode + Sync));

pub struct Connection {
    socket: Socket,
    pub address: String,
    /// A call fails if no byte moves for this long. So a large one gets through a slow link.
    pub silence: Duration,
}

async fn within<T>(silence: Duration, work: impl Future<Output = T>) -> Result<T, String> {
    timeout(silence, work)
        .await
        .map_err(|_| with_advice(&format!("no answer within {} s", silence.as_secs())))
}

fn explain(address: &str, error: &Failure) -> String {
    match error.downcast_ref::<io::Error>().map(io::Error::kind) {
        Some(io::ErrorKind::ConnectionRefused) => {
            format!("no node runs at {address}. Start it, or set --server")
        }
        _ => format!("{address}: {error}"),
    }
}

impl Connection {
    pub async fn open(target: &Target, address: &str, silence: Duration) -> Result<Connection, String> {
        let connected =
            within(silence, target.connect(address)).await.unwrap_or_else(|late| Err(late.into()));
        let (socket, login) = connected.map_err(|error| explain(address, &error))?;
        let mut connection = Connection { socket, address: address.to_string(), silence };
        if let Some(login) = login {
            connection.log_in(login).await?;
        }
        Ok(connection)
    }

    async fn log_in(&mut self, Login { user, password }: Login) -> Result<(), String> {
        let request = SaslHandshakeRequest { mechanism: "PLAIN".to_string() };
        let offer: SaslHandshakeResponse = self.call(("SaslHandshake", 1, &request)).await?;
        if offer.error_code != codes::NONE {
            // As over HTTP, a node without users ignores the login.
            return Ok(());
        }
        let request = SaslAuthenticateRequest { auth_bytes: format!("\0{user}\0{password}").into_bytes() };
        let answer: SaslAuthenticateResponse = self.call(("SaslAuthenticate", 1, &request)).await?;
        if answer.error_code != codes::NONE {
            return Err(format!("{}: wrong user or password", self.address));
        }
        Ok(())
    }

    /// Whether the node has hung up since the last call. It never sends anything unasked.
    pub fn is_closed(&mut self) -> bool {
        self.socket.read_u8().now_or_never().is_some()
    }

    pub async fn call<A: Decode>(&mut self, (api, version, request): Request<'_>) -> Result<A, String> {
        let api = APIS.iter().find(|known| known.name == api).ok_or("there is no such request")?;
        let is_flexible = version >= api.flexible;
        let mut body = Output::new(version, is_flexible);
        // These are the tags of the header.
        body.no_tags();
        request.encode(&mut body);
        let mut message = Writer::default();
        // The length comes first, and is filled in later.
        message.i32(0).i16(api.key).i16(version).i32(0).string("stonelogd");
        // The first chunk is the length of the body.
        for chunk in body.finish().iter().skip(1) {
            message.raw(chunk);
        }

        let frame = exchange(&mut self.socket, message, self.silence).await;
        let frame = frame.map_err(|error| explain(&self.address, &error))?;
        let mut input = Input { reader: Reader::of_stored(&frame), frame: &frame, version, is_flexible };
        let answer = input.reader.i32().and_then(|_| input.skip_tags()).and_then(|()| A::decode(&mut input));
        answer.map_err(|Malformed(why)| format!("{} does not answer like stonelogd: {why}", self.address))
    }
}

async fn exchange(socket: &mut Socket, mut request: Writer, silence: Duration) -> Result<Bytes, Failure> {
    let (length, rest) = request.0.split_first_chunk_mut().ok_or("the request has no length")?;
    *length = u32::try_from(rest.len())?.to_be_bytes();
    for part in request.0.chunks(64 << 10) {
        within(silence, socket.write_all(part)).await??;
    }
    drop(request);
    within(silence, socket.flush()).await??;
    let length = within(silence, socket.read_u32()).await?.map_err(|_| HUNG_UP)?;
    if length > MOST_BYTES {
        return Err("it does not answer like stonelogd. If it uses TLS, set --ca".into());
    }
    let mut answer = Vec::new();
    let mut rest = socket.take(length.into());
    while rest.limit() > 0 {
        if within(silence, rest.read_buf(&mut answer)).await?? == 0 {
            return Err(HUNG_UP.into());
        }
    }
    Ok(answer.into())
}
