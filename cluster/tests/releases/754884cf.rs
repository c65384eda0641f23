//! Guards the API that the commits after e2ee60d3 added, up to 754884cf. Never edit this file.

#![allow(deprecated, reason = "a deprecated name must keep working")]

use std::process::Command;
use std::time::Duration;

use stonelog_cluster::*;

fields!(offline::RepairOptions { drop_old_values: bool, .. });
functions!(Config {
    fn journal(this: Config, is_on: bool) -> Config;
});

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_program_of_754884cf_runs() -> Result<()> {
    let home = tempfile::tempdir().unwrap();
    let config = || Config::new(home.path().join("data")).timeout(Duration::from_secs(120));
    for (config, has_journal) in [(config(), false), (config().journal(true), true)] {
        let node = Node::start(config).await?;
        node.log("orders").await?.append("paid").await?;
        assert!(node.level() >= 10);
        assert_eq!(home.path().join("data/journal").exists(), has_journal);
        node.shutdown().await?;
    }
    for (line, part) in [
        ("repair data --drop-old-values --json", "\"schema_version\""),
        ("backup data saved", ""),
        ("restore saved new --json", "\"report\""),
        ("start-alone new --json", "\"missing_from\""),
    ] {
        let mut command = Command::new(env!("CARGO_BIN_EXE_stonelog-cluster"));
        let output = command.args(line.split(' ')).current_dir(&home).output().unwrap();
        let has_part = String::from_utf8_lossy(&output.stdout).contains(part);
        assert!(output.status.success() && has_part, "{line}: {output:?}");
    }
    Ok(())
}
