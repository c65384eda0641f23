//! Measures etcd with three servers. For each record, a writer sends one `put` request to the
//! leader.
//!
//! This module encodes the gRPC messages itself, so the build needs no protobuf compiler. Each
//! writer has its own connection.

use std::path::Path;
use std::pin::Pin;

use anyhow::{Context, Result, ensure};
use bytes::{BufMut, Bytes, BytesMut};
use h2::client::SendRequest;
use tokio::net::TcpStream;
use tokio::process::Command;

use crate::servers::{Servers, Writer, eventually, ports, run};
use crate::{Cluster, Load};

/// A connection to one server.
struct Client(SendRequest<Bytes>);

impl Client {
    async fn connect(port: u16) -> Result<Client> {
        let socket = TcpStream::connect(("127.0.0.1", port)).await?;
        socket.set_nodelay(true)?;
        let (client, connection) = h2::client::handshake(socket).await?;
        tokio::spawn(connection);
        Ok(Client(client))
    }

    /// Calls a method. Returns the encoded answer.
    async fn call(&mut self, method: &str, message: &[u8]) -> Result<Bytes> {
        let request = http::Request::post(format!("http://127.0.0.1/etcdserverpb.{method}"))
            .header("content-type", "application/grpc")
            .header("te", "trailers")
            .body(())?;
        let mut body = BytesMut::with_capacity(5 + message.len());
        body.put_u8(0);
        body.put_u32(u32::try_from(message.len())?);
        body.put_slice(message);
        self.0 = self.0.clone().ready().await?;
        let (answer, mut sending) = self.0.send_request(request, false)?;
        sending.send_data(body.freeze(), true)?;
        let mut answer = answer.await?.into_body();
        let mut bytes = BytesMut::new();
        while let Some(piece) = answer.data().await.transpose()? {
            answer.flow_control().release_capacity(piece.len())?;
            bytes.put_slice(&piece);
        }
        let status = answer.trailers().await?.and_then(|trailers| trailers.get("grpc-status").cloned());
        ensure!(status.as_ref().is_some_and(|status| status == "0"), "{method}: status {status:?}");
        ensure!(bytes.len() >= 5, "{method}: an empty answer");
        Ok(bytes.freeze().slice(5..))
    }
}

/// Finds a protobuf field, and returns its value: an integer or bytes. Returns `None` if the
/// message does not contain the field.
fn field(mut message: &[u8], wanted: u64) -> Option<(u64, &[u8])> {
    fn number(message: &mut &[u8]) -> Option<u64> {
        let mut value = 0;
        for shift in (0..64).step_by(7) {
            let (byte, rest) = message.split_first()?;
            *message = rest;
            value |= u64::from(byte & 0x7f) << shift;
            if byte & 0x80 == 0 {
                return Some(value);
            }
        }
        None
    }
    while !message.is_empty() {
        let tag = number(&mut message)?;
        let value = number(&mut message)?;
        let (bytes, rest) = message.split_at_checked(if tag & 7 == 2 { value as usize } else { 0 })?;
        message = rest;
        if tag >> 3 == wanted {
            return Some((value, bytes));
        }
    }
    None
}

/// Appends a protobuf field with bytes.
fn put_field(message: &mut Vec<u8>, number: u8, bytes: &[u8]) {
    message.push(number << 3 | 2);
    let mut length = bytes.len();
    while length >= 0x80 {
        message.push(length as u8 | 0x80);
        length >>= 7;
    }
    message.push(length as u8);
    message.extend_from_slice(bytes);
}

pub struct Etcd {
    _servers: Servers,
    leader: u16,
}

impl Etcd {
    pub async fn start(program: &Path, directory: &Path) -> Result<Etcd> {
        let mut servers = Servers::new(directory)?;
        let ports = ports(6)?;
        let url = |port: usize| format!("http://127.0.0.1:{}", ports[port]);
        let members: Vec<String> = (0..3).map(|id| format!("n{id}={}", url(3 + id))).collect();
        for id in 0..3 {
            let data = servers.directory.path().join(format!("n{id}"));
            let mut command = Command::new(program);
            command.args(["--name", &format!("n{id}"), "--log-level", "error"]).arg("--data-dir").arg(data);
            command.args(["--listen-client-urls", &url(id), "--advertise-client-urls", &url(id)]);
            command.args(["--listen-peer-urls", &url(3 + id), "--initial-advertise-peer-urls", &url(3 + id)]);
            command.args(["--initial-cluster", &members.join(","), "--initial-cluster-state", "new"]);
            servers.spawn(&mut command)?;
        }
        let leader = eventually("asking etcd for its leader", async || {
            for port in &ports[..3] {
                let status = Client::connect(*port).await?.call("Maintenance/Status", &[]).await?;
                let (_, header) = field(&status, 1).context("no header")?;
                let leader = field(&status, 4).context("no leader yet")?.0;
                if field(header, 2).is_some_and(|member| member.0 == leader) {
                    return Ok(*port);
                }
            }
            anyhow::bail!("no leader yet")
        });
        let leader = leader.await?;
        Ok(Etcd { _servers: servers, leader })
    }
}

struct Keys {
    client: Client,
    writer: usize,
    next: u64,
}

impl Writer for Keys {
    async fn append(&mut self, record: &[u8]) -> Result<()> {
        let mut put = Vec::with_capacity(64 + record.len());
        put_field(&mut put, 1, format!("orders/{:02}/{:012}", self.writer, self.next).as_bytes());
        put_field(&mut put, 2, record);
        self.next += 1;
        self.client.call("KV/Put", &put).await.map(drop)
    }
}

impl Cluster for Etcd {
    fn append<'a>(&'a mut self, load: Load) -> Pin<Box<dyn Future<Output = Result<f64>> + 'a>> {
        Box::pin(async move {
            let mut writers = Vec::new();
            for writer in 0..load.writers {
                writers.push(Keys { client: Client::connect(self.leader).await?, writer, next: 0 });
            }
            run(load, writers).await
        })
    }
}
