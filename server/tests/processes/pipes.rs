//! The commands within a pipeline: odd input, output that loses something, and a reader that has left.

use std::fs;
use std::io::BufRead;
use std::process::{Command, Output};

use base64::prelude::{BASE64_STANDARD, Engine};

use crate::server::{Server, stonelogd};

fn command(server: &Server, line: &str, input: &[u8]) -> Command {
    fs::write(server.path("input"), input).unwrap();
    let mut command = stonelogd();
    command.args(line.split(' ')).env("STONELOGD_SERVER", &server.address).current_dir(&server.home);
    command.stdin(fs::File::open(server.path("input")).unwrap());
    command
}

fn ok(server: &Server, line: &str, input: &[u8]) -> Output {
    let output = command(server, line, input).output().unwrap();
    assert!(output.status.success(), "{line}: {output:?}");
    output
}

fn messages(output: &Output) -> String {
    String::from_utf8_lossy(&output.stderr).replace('\n', " ")
}

/// Without words, there must be no warning.
fn assert_warning(output: &Output, words: &str) {
    let messages = messages(output);
    assert_eq!(messages.matches("stonelogd: ").count(), usize::from(!words.is_empty()), "{messages}");
    assert!(messages.contains(words), "{messages}");
}

/// The values in the topic `t`.
fn values(server: &Server) -> Vec<Vec<u8>> {
    let value = |line| {
        let record: serde_json::Value = serde_json::from_str(line).unwrap();
        let text = record["value"].as_str().unwrap();
        if record["encoding"] == "base64" { BASE64_STANDARD.decode(text).unwrap() } else { text.into() }
    };
    let lines = String::from_utf8(ok(server, "consume t --json", b"").stdout).unwrap();
    lines.lines().map(value).collect()
}

#[test]
fn produce_keeps_the_bytes_of_odd_lines_and_warns_once() {
    let server = Server::alone(&[]);
    ok(&server, "topic create t", b"");
    let cases: [(&[u8], &str); 6] = [
        (b"a\rb\rc\r", "line 1 has a lone carriage return"),
        (b"a\nb\rc\nd\re", "line 2 has a lone carriage return"),
        (b"a\0\r\0\n\0b\0\r\0\n\0", "UTF-16"),
        (b"\0a\0\n\0b", "UTF-16"),
        (b"a\n\xef\xbb\xbfb", "line 2 begins with a byte order mark"),
        (b"M\xfcller\t1\n\nb", ""),
    ];
    for (input, warning) in cases {
        assert_warning(&ok(&server, "produce t", input), warning);
        let lines = input.split(|byte| *byte == b'\n');
        assert!(values(&server).ends_with(&Vec::from_iter(lines.map(<[u8]>::to_vec))));
    }
    assert_warning(&ok(&server, "produce t", b"a\r\nb\r\n"), "");
    ok(&server, "topic create brief retention.ms=60000", b"");
    // Only Apache Kafka would delete this record early.
    assert_warning(&ok(&server, "produce brief --json-input", br#"{"value":"","timestamp":5}"#), "");
}

#[test]
fn a_line_of_json_goes_to_the_partition_that_it_names() {
    let server = Server::alone(&[]);
    ok(&server, "topic create t --partitions 2", b"");
    let deletion = |partition| format!("{{\"key\":\"k\",\"value\":null,\"partition\":{partition}}}\n");
    let counts = || {
        [0, 1]
            .map(|it| ok(&server, &format!("consume t --partition {it} --json"), b"").stdout.lines().count())
    };
    assert_warning(&ok(&server, "produce t --json-input", (deletion(0) + &deletion(1)).as_bytes()), "");
    assert_eq!(counts(), [1, 1]);

    let refused = command(&server, "produce t --json-input", deletion(2).as_bytes()).output().unwrap();
    assert!(!refused.status.success() && messages(&refused).contains("no partition 2"), "{refused:?}");
    ok(&server, "produce t --json-input --partition 1", deletion(2).as_bytes());
    assert_eq!(counts(), [1, 2]);
}

#[test]
fn an_error_of_produce_names_the_likely_cause() {
    let server = Server::alone(&[]);
    let cases = [
        (r"--key-separator \t", "a\tb", r"$'\t'"),
        ("--key-separator t", "a\tb", r"$'\t'"),
        ("--json-input", "{\"value\":\"a\"}\r{\"value\":\"b\"}\r", "carriage return"),
        ("--json-input", "{\0}\0", "UTF-16"),
    ];
    for (flags, input, cause) in cases {
        let output = command(&server, &format!("produce t {flags}"), input.as_bytes()).output().unwrap();
        assert!(output.status.code() == Some(1) && messages(&output).contains(cause), "{output:?}");
    }
}

#[test]
fn consume_fails_at_a_record_that_a_line_cannot_keep() {
    let server = Server::alone(&[]);
    let cases = [
        (r#"{"key": "k", "value": null}"#, "a null value"),
        (r#"{"value": "v"}"#, "a null key"),
        (r#"{"key": "k", "value": "a\nb"}"#, "a line break"),
        (r#"{"key": "k", "value": "a\r"}"#, "a line break"),
        (r#"{"key": "k:", "value": "v"}"#, "the separator in its key"),
    ];
    let exact = r#"{"key": "", "value": "a::b"}"#;
    for (line, cause) in cases {
        ok(&server, "produce t --json-input", format!("{exact}\n{line}\n{exact}").as_bytes());
        let output = command(&server, "consume t --last 3 --key-separator ::", b"").output().unwrap();
        assert_eq!((output.status.code(), &*output.stdout), (Some(1), &b"::a::b\n"[..]), "{output:?}");
        assert!(messages(&output).contains(cause) && messages(&output).contains("--json"), "{output:?}");
    }
    assert_warning(&ok(&server, "consume t --count 1", b""), "");
    assert_warning(&ok(&server, "consume t --details", b""), "");
    assert_warning(&ok(&server, "consume t --json", b""), "");
}

#[test]
fn a_closed_pipe_ends_each_listing_quietly_but_prevents_a_deletion() {
    let server = Server::alone(&[]);
    ok(&server, "produce t", b"a");
    ok(&server, "group reset g --topic t --offset start --yes", b"");
    ok(&server, "add-user anna --users users", b"a long password");
    let into_closed_pipe = |line| {
        // The child of another test could inherit the reading end of a pipe, and keep it open.
        let (output, _reader) = std::os::unix::net::UnixStream::pair().unwrap();
        output.shutdown(std::net::Shutdown::Write).unwrap();
        command(&server, line, b"").stdout(std::os::fd::OwnedFd::from(output)).output().unwrap()
    };
    assert_eq!(into_closed_pipe("topic delete t --yes").status.code(), Some(1));
    let listings = "topic list,topic list --json,topic describe t,group list,group describe g,transaction list,\
        consume t,status,status --json,health,completions bash,list-users --users users";
    for line in listings.split(',') {
        let output = into_closed_pipe(line);
        assert!(output.status.success() && output.stderr.is_empty(), "{line}: {output:?}");
    }
}
