//! A connection that speaks Kafka's protocol, for the commands. So the usual logins and ACLs apply to them.
//!
//! Invariant: each request has a version that every release of the server takes. Drop a connection after an error.

use std::time::Duration;

use bytes::Bytes;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::time::timeout;

use super::remote::{Failure, Login, Target};
use crate::net::frames::Socket;
use crate::protocol::codec::{Malformed, Reader, Writer};
use crate::protocol::codes;
use crate::protocol::messages::*;
use crate::protocol::requests::APIS;
use crate::protocol::wire::{Decode, Encode, Input, Output};
use crate::registry::Address;

const PATIENCE: Duration = Duration::from_secs(30);
const MOST_BYTES: u32 = 64 << 20;
const HUNG_UP: &str = "the node has closed the connection. It may need --ca or --user, or have too many \
    connections. Run `stonelogd status`";

pub struct Client {
    socket: Socket,
    address: String,
}

async fn with_timeout<T>(address: &str, work: impl Future<Output = Result<T, Failure>>) -> Result<T, String> {
    let late = format!("no answer within {} s", PATIENCE.as_secs());
    let outcome = timeout(PATIENCE, work).await.unwrap_or(Err(late.into()));
    outcome.map_err(|error| format!("{address}: {error}"))
}

impl Client {
    pub async fn connect(target: &Target, address: &str) -> Result<Client, String> {
        let (socket, login) = with_timeout(address, target.connect(address)).await?;
        let mut client = Client { socket, address: address.to_string() };
        if let Some(login) = login {
            client.log_in(login).await?;
        }
        Ok(client)
    }

    /// The address of the node that coordinates the groups, if this node knows one.
    async fn coordinator(&mut self) -> Result<Option<String>, String> {
        // FindCoordinator would need a right on some group. The coordinator is the controller too.
        let request = MetadataRequest { topics: Some(Vec::new()), ..Default::default() };
        let answer: MetadataResponse = self.call("Metadata", 9, &request).await?;
        let node = answer.brokers.into_iter().find(|node| node.node_id == answer.controller_id);
        let address = |node: MetadataResponseBroker| {
            Address { id: node.node_id, host: node.host, port: node.port.try_into().unwrap_or(0) }.to_string()
        };
        Ok(node.map(address))
    }

    /// `None` if the groups have no coordinator at the moment.
    pub async fn to_coordinator(target: &Target) -> Result<Option<Client>, String> {
        let address = Client::connect(target, &target.server).await?.coordinator().await?;
        match address {
            Some(address) => Client::connect(target, &address).await.map(Some),
            None => Ok(None),
        }
    }

    pub async fn is_coordinator(&mut self) -> Result<bool, String> {
        Ok(self.coordinator().await?.is_some_and(|address| address == self.address))
    }

    async fn log_in(&mut self, Login { user, password }: Login) -> Result<(), String> {
        let request = SaslHandshakeRequest { mechanism: "PLAIN".to_string() };
        let offer: SaslHandshakeResponse = self.call("SaslHandshake", 1, &request).await?;
        if offer.error_code != codes::NONE {
            // As over HTTP, a node without users ignores the login.
            return Ok(());
        }
        let request = SaslAuthenticateRequest { auth_bytes: format!("\0{user}\0{password}").into_bytes() };
        let answer: SaslAuthenticateResponse = self.call("SaslAuthenticate", 1, &request).await?;
        if answer.error_code != codes::NONE {
            return Err(format!("{}: wrong user or password", self.address));
        }
        Ok(())
    }

    pub async fn call<A: Decode>(
        &mut self,
        api: &str,
        version: i16,
        request: &(dyn Encode + Sync),
    ) -> Result<A, String> {
        let api = APIS.iter().find(|known| known.name == api).ok_or("there is no such request")?;
        let is_flexible = version >= api.flexible;
        let mut body = Output::new(version, is_flexible);
        // These are the tags of the header.
        body.no_tags();
        request.encode(&mut body);
        let mut message = Writer::default();
        message.i16(api.key).i16(version).i32(0).string("stonelogd");
        // The first chunk is the length of the body.
        for chunk in body.finish().iter().skip(1) {
            message.raw(chunk);
        }

        let frame = with_timeout(&self.address, exchange(&mut self.socket, &message.0)).await?;
        let mut input = Input { reader: Reader::of_stored(&frame), frame: &frame, version, is_flexible };
        let answer = input.reader.i32().and_then(|_| input.skip_tags()).and_then(|()| A::decode(&mut input));
        answer.map_err(|Malformed(why)| format!("{} does not answer like stonelogd: {why}", self.address))
    }
}

async fn exchange(socket: &mut Socket, request: &[u8]) -> Result<Bytes, Failure> {
    let mut frame = Writer::default();
    frame.bytes(request);
    socket.write_all(&frame.0).await?;
    socket.flush().await?;
    let length = socket.read_u32().await.map_err(|_| HUNG_UP)?;
    if length > MOST_BYTES {
        return Err("it does not answer like stonelogd. If it uses TLS, set --ca".into());
    }
    let mut answer = Vec::new();
    socket.take(length.into()).read_to_end(&mut answer).await?;
    if answer.len() < length as usize {
        return Err(HUNG_UP.into());
    }
    Ok(answer.into())
}
