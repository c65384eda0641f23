//! Deletes many objects at once.
//!
//! The clouds delete in batches, whose parts can fail alone, for example with 503. The client repeats only
//! a batch that has failed as a whole. Invariant: a repetition names only the objects that may still exist.

use std::collections::BTreeSet;
use std::error::Error as _;
use std::time::Duration;

use futures_util::{StreamExt, stream};
use object_store::path::Path;
use object_store::{Error, ObjectStore, RetryError};
use tokio::time::sleep;

/// The pauses before the repetitions, in milliseconds.
const PAUSES: [u64; 5] = [50, 200, 500, 1000, 3000];

pub(super) async fn delete(client: &dyn ObjectStore, mut paths: BTreeSet<Path>) -> Result<(), Error> {
    for pause in PAUSES {
        match attempt(client, &mut paths).await {
            Err(error) if may_pass(&error) => sleep(Duration::from_millis(pause)).await,
            outcome => return outcome,
        }
    }
    attempt(client, &mut paths).await
}

/// Removes the objects that are gone from `paths`.
async fn attempt(client: &dyn ObjectStore, paths: &mut BTreeSet<Path>) -> Result<(), Error> {
    let mut answers = client.delete_stream(stream::iter(paths.clone()).map(Ok).boxed());
    let mut outcome = Ok(());
    while let Some(answer) = answers.next().await {
        match answer {
            Ok(path) => drop(paths.remove(&path)),
            Err(Error::NotFound { path, .. }) => drop(paths.remove(&Path::from(path))),
            Err(error) if may_pass(&error) => outcome = Err(error),
            Err(error) => return Err(error),
        }
    }
    outcome
}

/// The client has already repeated a request that failed as a whole.
fn may_pass(error: &Error) -> bool {
    let mut causes = std::iter::successors(error.source(), |cause| (*cause).source());
    matches!(error, Error::Generic { .. }) && !causes.any(|cause| cause.is::<RetryError>())
}

#[cfg(test)]
#[allow(clippy::disallowed_methods, reason = "the real client needs a real socket")]
mod tests {
    use std::io::{BufRead, BufReader, Read, Write};
    use std::net::{TcpListener, TcpStream};
    use std::thread::JoinHandle;

    use super::*;
    use crate::support::bucket::errors::failed;

    /// Answers one batch as Google Cloud does, and returns the number of its parts.
    fn answer(mut socket: TcpStream, statuses: &[&str]) -> usize {
        let mut reader = BufReader::new(&socket);
        let head =
            Vec::from_iter(reader.by_ref().lines().map(Result::unwrap).take_while(|it| !it.is_empty()));
        let length = head.iter().find_map(|line| line.strip_prefix("content-length: ")).unwrap();
        let mut request = String::new();
        reader.take(length.parse().unwrap()).read_to_string(&mut request).unwrap();
        let part = |(index, status)| {
            format!("--b\r\nContent-ID: <response-x+{index}>\r\n\r\nHTTP/1.1 {status}\r\n\r\nwhy\r\n")
        };
        let body = String::from_iter(statuses.iter().enumerate().map(part)) + "--b--\r\n";
        let head = "HTTP/1.1 200 OK\r\nConnection: close\r\nContent-Type: multipart/mixed; boundary=b";
        write!(socket, "{head}\r\nContent-Length: {}\r\n\r\n{body}", body.len()).unwrap();
        request.matches("DELETE ").count()
    }

    fn google(batches: &'static [&[&str]]) -> (Box<dyn ObjectStore>, JoinHandle<Vec<usize>>) {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let url = format!("http://{}", listener.local_addr().unwrap());
        let serve = move || batches.iter().map(|it| answer(listener.accept().unwrap().0, it)).collect();
        let settings = [("google_base_url", &*url), ("google_bearer_token", "token"), ("allow_http", "true")];
        // This chooses the provider for TLS. The environment must not choose another endpoint.
        let bucket = stonelog_arguments::storage::configure("gs://bucket", &[]).unwrap().url;
        (object_store::parse_url_opts(&bucket, settings).unwrap().0, std::thread::spawn(serve))
    }

    #[tokio::test]
    async fn only_the_parts_that_find_the_storage_busy_are_repeated() {
        const BUSY: &str = "503 Service Unavailable";
        let (client, server) =
            google(&[&[BUSY, "204 No Content", "404 Not Found"], &[BUSY], &["204 No Content"]]);
        delete(&*client, ["a", "b", "c"].map(Path::from).into()).await.unwrap();
        assert_eq!(server.join().unwrap(), [3, 1, 1]);
    }

    #[tokio::test]
    async fn a_forbidden_part_is_not_repeated_and_blames_the_keys() {
        let (client, server) = google(&[&["403 Forbidden"]]);
        let error = delete(&*client, ["a".into()].into()).await.unwrap_err();
        let said = "the storage answers 403. Check the keys, and their permissions";
        assert_eq!(failed(error).to_string(), said);
        assert_eq!(server.join().unwrap(), [1]);
    }
}
