//! Wrong settings, strangers, and requests beyond the limits.

use std::io::{Read, Write};
use std::path::Path;
use std::process::Stdio;

use crate::raw::{Raw, sized, string};
use crate::server::{Server, stonelogd, until};

const API_VERSIONS: i16 = 18;

/// Runs a command that must fail. Returns its message.
fn refusal(home: &Path, arguments: &str) -> String {
    let output =
        stonelogd().args(arguments.split(' ')).current_dir(home).stdin(Stdio::null()).output().unwrap();
    assert!(!output.status.success(), "{arguments}");
    String::from_utf8(output.stderr).unwrap()
}

#[test]
fn wrong_settings_get_an_error_that_names_the_cause() {
    let home = tempfile::tempdir().unwrap();
    std::fs::write(home.path().join("typo.toml"), "\u{feff}lissen = \"a:1\"\r\n").unwrap();
    std::fs::write(home.path().join("good.toml"), "\u{feff}partitions = 0\r\nid = 2\r\n").unwrap();
    let cases = [
        ("--listen 0.0.0.0:0", "--insecure"),
        ("--listen 0.0.0.0:0 --insecure", "--advertise"),
        ("--listen 127.0.0.1:0 --peer-listen 0.0.0.0:0", "--peer-ca"),
        ("--listen 9092", "HOST:PORT"),
        ("--advertise 0.0.0.0:9092", "clients cannot connect to 0.0.0.0:9092"),
        ("--advertise [::]:9092", "clients cannot connect to [::]:9092"),
        ("--advertise a:9092,b:9092", "write one HOST:PORT"),
        ("--advertise PLAINTEXT://a:9092", "HOST:PORT"),
        ("--peer-advertise a:1,b:1", "write one HOST:PORT"),
        ("--data good.toml", "good.toml is a file"),
        ("--data good.toml/data", "good.toml is a file"),
        ("--peers a,b", "--peers \"a\""),
        ("--data .", "is not the data directory"),
        ("--tls-cert good.toml", "both"),
        ("--tls-cert good.toml --tls-key typo.toml", "good.toml has no certificate"),
        ("--client-ca good.toml --peer-ca good.toml", "must differ"),
        ("--users good.toml", "line 1 of good.toml"),
        ("--config typo.toml", "unknown field `lissen`"),
        ("--config good.toml", "--partitions is 0"),
        ("--config good.toml --partitions 5000", "--partitions is 5000"),
        ("--retention-ms -2", "--retention-ms is -2"),
        ("--disk-warning-percent 101", "--disk-warning-percent is 101"),
        ("replace --id 2", "--peers"),
        ("add-user anna --users users", "the password is empty"),
    ];
    for (arguments, words) in cases {
        let message = refusal(home.path(), arguments);
        assert!(message.contains(words), "{arguments}: {message}");
    }
    assert_eq!(std::fs::read_dir(home.path()).unwrap().count(), 2);
}

#[test]
fn a_request_beyond_the_limits_ends_only_its_own_connection() {
    let server = Server::alone(&["--max-connections", "3"]);
    let connect = || {
        until("there is room", || {
            Some(Raw::to(&server)).and_then(|mut raw| raw.call(API_VERSIONS, 0, &[]).map(|_| raw))
        })
    };
    let mut good = connect();
    assert_eq!(good.call(API_VERSIONS, 99, &[0]).unwrap()[..2], [0, 35]);
    let huge_count = sized(b"\0\x03\0\x01\0\0\0\0\0\0\x7f\xff\xff\xff");
    let above_produce = ((100_u32 << 20) + 1).to_be_bytes();
    let large_metadata = sized(&[&b"\0\x03\0\x01"[..], &vec![0; 16 << 20]].concat());
    for bytes in [
        &above_produce[..],
        &large_metadata,
        &[0xff; 4],
        &[0; 4],
        &huge_count,
        &sized(b"\0\x1e\0\x01\0\0\0\0\0\0"),
    ] {
        let mut bad = connect();
        bad.0.write_all(bytes).unwrap();
        assert_eq!(bad.receive(), None);
    }
    let _others = [connect(), connect()];
    assert_eq!(Raw::to(&server).call(API_VERSIONS, 0, &[]), None);
    assert!(good.call(API_VERSIONS, 0, &[]).is_some());
    server.wait();
}

#[test]
fn a_stranger_gets_few_bytes_little_time_and_no_data() {
    let home = tempfile::tempdir().unwrap();
    let users = home.path().join("users");
    let mut adding =
        stonelogd().args(["add-user", "anna", "--users"]).arg(&users).stdin(Stdio::piped()).spawn().unwrap();
    adding.stdin.take().unwrap().write_all(b"open sesame\r\n").unwrap();
    assert!(adding.wait().unwrap().success());
    assert!(!std::fs::read_to_string(&users).unwrap().contains("sesame"));

    let server = Server::alone(&["--users", users.to_str().unwrap()]);
    let mut silent = Raw::to(&server);
    let metadata = |raw: &mut Raw| raw.call(3, 0, &[0; 4]).is_some();
    let logs_in = |password: &str| {
        let mut raw = Raw::to(&server);
        raw.call(17, 1, &string("PLAIN")).unwrap();
        (raw.call(36, 0, &sized(format!("\0anna\0{password}").as_bytes())).unwrap()[1], metadata(&mut raw))
    };
    assert_eq!([logs_in("open sesame"), logs_in("open")], [(0, true), (58, false)]);
    let mut old = Raw::to(&server);
    old.call(17, 0, &string("PLAIN")).unwrap();
    old.0.write_all(&sized(b"\0anna\0open sesame")).and_then(|()| old.0.read_exact(&mut [0; 4])).unwrap();
    assert!(metadata(&mut old) && !metadata(&mut Raw::to(&server)));
    assert_eq!(Raw::to(&server).call(API_VERSIONS, 0, &[0; 9000]), None);
    assert_eq!(silent.receive(), None);

    let login = "Authorization: Basic YW5uYTpvcGVuIHNlc2FtZQ==\r\n";
    let status = |request, headers: &str| server.http(request, headers).unwrap()[9..12].to_string();
    assert_eq!([status("GET /metrics", ""), status("DELETE /members/1", "")], ["401", "401"]);
    assert_eq!(status("DELETE /members/1", &format!("{login}Origin: http://localhost\r\n")), "403");
    assert_eq!(status("DELETE /members/2", login), "404");
    let metrics = server.http("GET /metrics", login).unwrap();
    assert!(metrics.contains("stonelogd_requests_total{api=\"Metadata\"} 2\n"), "{metrics}");
    assert!(refusal(home.path(), &format!("status --server {}", server.address)).contains("--user"));
}
