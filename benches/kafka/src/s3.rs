//! Starts SeaweedFS as an S3 server on loopback. Needs `weed` and `curl`.
//!
//! Each client gets the endpoint and the keys, so none looks for them elsewhere.

use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::path::Path;
use std::process::{Command, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

use anyhow::{Result, ensure};
use tempfile::TempDir;

use crate::system::{Process, eventually, output};

pub const URL: &str = "s3://bucket/archive";
const KEYS: [(&str, &str); 2] = [("AWS_ACCESS_KEY_ID", "key"), ("AWS_SECRET_ACCESS_KEY", "secret")];

pub struct S3 {
    _process: Process,
    pub home: TempDir,
    address: String,
}

impl S3 {
    pub fn start(directory: &Path) -> Result<S3> {
        let (home, mut free) = (tempfile::tempdir_in(directory.canonicalize()?)?, Vec::new());
        let mut command = Command::new("weed");
        command.args("-logdir=. server -s3 -dir=. -volume.max=100 -ip=127.0.0.1".split(' '));
        command.args(["-master.telemetry=false", "-master.peers=none", "-s3.port.iceberg=0"]);
        command.args(["-filer.localSocket=filer.sock", "-s3.localSocket=s3.sock"]);
        for flag in ["s3", "master", "volume", "filer"]
            .iter()
            .flat_map(|it| [format!("{it}.port"), format!("{it}.port.grpc")])
        {
            let listener = TcpListener::bind("127.0.0.1:0")?;
            command.arg(format!("-{flag}={}", listener.local_addr()?.port()));
            free.push(listener);
        }
        let address = free[0].local_addr()?.to_string();
        drop(free);
        command.envs(KEYS).current_dir(home.path()).stdout(Stdio::null()).stderr(Stdio::null());
        let s3 = S3 { _process: Process::start(&mut command)?, home, address };
        for (path, body) in [("", ""), ("/first", "object")] {
            eventually("starting SeaweedFS", || {
                output(curl().args(["-X", "PUT", "-H", "If-None-Match: *", "-d", body]).arg(s3.url(path)))
            })?;
        }
        Ok(s3)
    }

    fn url(&self, rest: &str) -> String {
        format!("http://{}/bucket{rest}", self.address)
    }

    /// A command whose program finds this server.
    pub fn client(&self, program: &Path) -> Command {
        let mut command = Command::new(program);
        command.env_clear().envs(KEYS).env("AWS_ALLOW_HTTP", "true").env("STONELOGD_ARCHIVE", URL);
        command.env("AWS_ENDPOINT", format!("http://{}", self.address));
        command
    }

    /// The name and the size of each object.
    pub fn list(&self) -> Result<Vec<(String, f64)>> {
        let page = output(curl().arg(self.url("")))?;
        ensure!(page.contains("<IsTruncated>false"), "the archive has too many objects. Lower --seconds");
        let field = |object: &str, tag| Some(object.split_once(tag)?.1.split('<').next()?.to_string());
        let object = |text| Some((field(text, "<Key>")?, field(text, "<Size>")?.parse().ok()?));
        Ok(page.split("<Contents>").filter_map(object).collect())
    }

    pub fn download_all(&self, to: &Path) -> Result<()> {
        let mut command = curl();
        command
            .args(["--parallel", "--parallel-max", "4", "--remote-name-all", "--create-dirs", "--output-dir"])
            .arg(to);
        output(command.args(self.list()?.iter().map(|(name, _)| self.url(&format!("/{name}"))))).map(drop)
    }

    /// Puts a relay before the server, and returns its count of requests. It can discard the bundles, because
    /// SeaweedFS needs more processor time for them than the node, and a real bucket is elsewhere.
    pub fn relay(&mut self, drops_bundles: bool) -> Result<Arc<AtomicUsize>> {
        let (listener, count) = (TcpListener::bind("127.0.0.1:0")?, Arc::<AtomicUsize>::default());
        let (real, counted) =
            (std::mem::replace(&mut self.address, listener.local_addr()?.to_string()), count.clone());
        std::thread::spawn(move || {
            for client in listener.incoming().flatten() {
                let (real, counted) = (real.clone(), counted.clone());
                std::thread::spawn(move || relay(client, TcpStream::connect(real)?, &counted, drops_bundles));
            }
        });
        Ok(count)
    }
}

fn curl() -> Command {
    let mut command = Command::new("curl");
    command.args("--silent --fail --noproxy * --aws-sigv4 aws:amz:us-east-1:s3 --user key:secret".split(' '));
    command.args(["-H", "x-amz-content-sha256: UNSIGNED-PAYLOAD", "-H", "content-type: text/plain"]);
    command
}

/// A client sends a request only after the last answer, so the two writers never meet.
fn relay(
    client: TcpStream,
    mut server: TcpStream,
    count: &AtomicUsize,
    drops_bundles: bool,
) -> io::Result<()> {
    let (mut answers, mut back) = (server.try_clone()?, client.try_clone()?);
    std::thread::spawn(move || {
        io::copy(&mut answers, &mut back).and(back.shutdown(std::net::Shutdown::Both))
    });
    let (mut requests, mut head) = (BufReader::with_capacity(256 << 10, &client), String::new());
    while requests.read_line(&mut head)? > 0 {
        if !head.ends_with("\r\n\r\n") {
            continue;
        }
        count.fetch_add(1, Relaxed);
        let length = head.lines().find_map(|line| line.strip_prefix("content-length: ")?.parse().ok());
        let mut body = requests.by_ref().take(length.unwrap_or(0));
        if drops_bundles && head.starts_with("PUT") && head.contains("/bundles/") {
            io::copy(&mut body, &mut io::sink())?;
            (&client).write_all(b"HTTP/1.1 200 OK\r\netag: \"0\"\r\ncontent-length: 0\r\n\r\n")?;
        } else {
            io::copy(&mut head.as_bytes().chain(body), &mut server)?;
        }
        head.clear();
    }
    Ok(())
}
