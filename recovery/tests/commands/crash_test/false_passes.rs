//! Programs that lose data in a way that is easy to miss must fail, and their correct twins must pass.

use std::fs;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::symlink;
use std::process::Command;

use super::{Desk, SAVED, assert_says};

/// The server answers before or after its sync. Its client is slow to print the answer.
const SERVER: &str = r#"
import os, socket, sys, time
server, client = socket.socketpair()
if os.fork() == 0:
    for _ in range(3):
        client.send(b"?")
        client.recv(1)
        time.sleep(0.01)
        print("saved")
    sys.exit()
file = os.open("data", os.O_WRONLY | os.O_APPEND)
steps = [lambda: server.send(b"!"), lambda: os.fdatasync(file)]
for _ in range(3):
    server.recv(1)
    os.write(file, b"order\n")
    for step in steps if sys.argv[1] == "early" else reversed(steps):
        step()
os.wait()
"#;

#[test]
fn a_server_that_answers_before_its_sync_fails() {
    let Some(desk) = Desk::new() else { return };
    desk.write("server.py", SERVER);
    desk.write("data", "");
    let check = "[ $(grep -ac order data) -ge $(wc -l) ]";
    assert_says(&desk.fails(&[], check, &["python3", "server.py", "early"]), "sync data (not finished)");
    assert_eq!(desk.passes(&[], check, &["python3", "server.py", "late"])["undelayed_syncs"], 0);
}

#[test]
fn delays_do_not_count_against_the_timeout_and_the_syncs_without_one_are_counted() {
    let Some(desk) = Desk::new() else { return };
    let script = "import os\nfile = os.open('data', os.O_CREAT | os.O_WRONLY | os.O_DSYNC)\nos.write(file, b'x')\n\
                  for _ in range(203): os.fsync(file)";
    let report = desk.passes(&["--timeout", "15"], "true", &["python3", "-S", "-c", script]);
    assert_eq!(report["undelayed_syncs"], 4);
}

#[test]
fn a_promise_before_the_sync_of_a_large_file_fails_at_once() {
    let Some(desk) = Desk::new() else { return };
    desk.write("data", "");
    let program = "yes | dd of=data bs=4k count=1024 iflag=fullblock status=none && echo saved && sync data";
    let report = desk.report(&[], "! read promise || [ $(wc -l < data) = 2097152 ]", &["sh", "-c", program]);
    assert_eq!((&report["passed"], &report["states"]), (&false.into(), &2.into()), "{report:#}");
}

#[test]
fn a_check_that_follows_an_absolute_path_finds_the_crashed_files() {
    let Some(desk) = Desk::new() else { return };
    desk.write("data", "old");
    for (store, load) in [("pwd", "cat home"), ("pwd | gzip", "gzip -d < home")] {
        let check = format!(r#"! read promise || [ "$(cat "$({load})/data")" = new ]"#);
        let options = ["--copy", "data", "--setup", &format!("{store} > home")];
        let ran = desk.run(&options, &check, &["sh", "-c", "printf new 1<> data && echo saved"]);
        assert_eq!(ran.code, 4, "{ran:?}");
        let advice = ran.stdout.split_once("again:\n").unwrap().1.split_once("Afterwards").unwrap().0;
        let repeated = Command::new("sh").args(["-xc", advice]).output().unwrap();
        assert_says(&String::from_utf8_lossy(&repeated.stderr), "old = new");
        let report =
            desk.passes(&options, &check, &["sh", "-c", "printf new 1<> data && sync data && echo saved"]);
        assert_eq!(report["one_at_a_time"], "absolute-path");
    }
}

#[test]
fn a_promise_counts_from_its_first_byte_also_without_a_flush() {
    let Some(desk) = Desk::new() else { return };
    desk.write("data", "old");
    desk.write(
        "save.c",
        "#include <fcntl.h>\n#include <stdio.h>\n#include <unistd.h>\n\
         int main(void) { int file = open(\"data\", O_WRONLY);\n\
         return write(file, \"new\", 3) != 3 || printf(\"saved\\n\") < 0 || fsync(file); }",
    );
    desk.fails(&["--copy", "data", "--setup", "cc -o save save.c"], SAVED, &["./save"]);
    let script = "import os; file = os.open('data', os.O_WRONLY); os.write(file, b'new'); \
                  print('saved'); os.fsync(file)";
    desk.fails(&["--copy", "data"], SAVED, &["python3", "-c", script]);
    let story = desk.fails(&[], SAVED, &["sh", "-c", "printf new 1<> data; printf sav; sync data; echo ed"]);
    assert_says(&story, "It had promised: saved");
}

#[test]
fn a_truncation_can_leave_the_old_length_with_zeros() {
    let Some(desk) = Desk::new() else { return };
    desk.write("data", "new, and more");
    desk.write("old", "new, and more");
    desk.write("new", "new");
    let check = "cmp -s data old || cmp -s data new";
    for model in ["strict", "ext4"] {
        let story = desk.fails(&["--model", model], check, &["sh", "-c", "truncate -s 3 data && sync data"]);
        assert_says(&story, "data is too long: it has 13 bytes instead of 3 data has zeros from byte 3");
    }
    desk.passes(&["--model", "kill"], check, &["sh", "-c", "truncate -s 3 data && sync data"]);
}

#[test]
fn copies_of_links_stay_names_of_one_file() {
    let Some(desk) = Desk::new() else { return };
    fs::create_dir(desk.path("real")).unwrap();
    desk.write("real/file", "old");
    symlink("real/file", desk.path("relative")).unwrap();
    symlink(desk.path("real/file"), desk.path("absolute")).unwrap();
    symlink("real", desk.path("folder")).unwrap();
    fs::hard_link(desk.path("real/file"), desk.path("hard")).unwrap();
    for name in ["relative", "absolute", "folder/file", "hard"] {
        let story = desk.fails(&[], "[ -s real/file ]", &["sh", "-c", &format!("echo new > {name}")]);
        assert_says(&story, "set_length");
    }
    let check = "[ -L relative ] && [ -L absolute ] && [ -L folder ] && [ absolute -ef hard ]";
    desk.passes(&["--copy", "."], check, &["touch", "new"]);
    assert_eq!(fs::read(desk.path("real/file")).unwrap(), b"old");
}

#[test]
fn a_name_that_is_not_utf8_is_copied_tested_and_shown() {
    let Some(desk) = Desk::new() else { return };
    fs::write(desk.path("").join(std::ffi::OsStr::from_bytes(b"a\xff")), "old").unwrap();
    let program = ["sh", "-c", r#"mv a* "$(printf 'a\376')" && echo moved"#];
    let story = desk.fails(&["--copy", "."], r#"! read promise || [ -s "$(printf 'a\376')" ]"#, &program);
    assert_says(&story, r"rename a\xff to a\xfe (lost)");
}

#[test]
fn promises_that_were_not_tested_are_no_pass() {
    let Some(desk) = Desk::new() else { return };
    let careful = "! read promise || [ -e a ]";
    for (check, program, code) in [
        (careful, "touch a && sync . && echo 1 && echo 2", "late-promises"),
        (careful, r"touch a lock && sync . && printf '1\n2\n' && rm lock", "late-promises"),
        ("true", "touch a && echo 1", "weak-check"),
    ] {
        let program = ["sh", "-c", program];
        let refused = desk.report(&[], check, &program);
        assert_says(refused["error"]["what"].as_str().unwrap(), "no promise was tested");
        let waived = desk.passes(&["--allow-untested-promises"], check, &program);
        assert_eq!(waived["warnings"][0]["code"], code);
    }
    desk.passes(&[], "true", &["touch", "a"]);
    // This check ignores the promise too, and must not count as one that notices a loss.
    desk.fails(&["--states", "1"], "[ -e a ]", &["sh", "-c", "touch a && sync . && echo 1"]);
    // With both promises, the starting state is right. The check still looks at them.
    let check = r#"[ "$(tail -1)" != added ] || [ -e a ]"#;
    desk.passes(
        &[],
        check,
        &["sh", "-c", "touch a && sync . && echo added && echo removing && rm a && echo gone"],
    );
}
