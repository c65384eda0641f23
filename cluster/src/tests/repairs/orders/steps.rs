//! What an operator does with a damaged node, and what each step must not hide.

use std::time::Duration;

use super::*;
use crate::Health;

#[derive(Debug, Clone, Copy)]
pub(super) enum Step {
    Start,
    StartAndPowerCut,
    Check,
    /// Also verifies the backup, and restores it elsewhere.
    Backup,
    Repair,
}

pub(super) const STEPS: [Step; 5] =
    [Step::Start, Step::StartAndPowerCut, Step::Check, Step::Backup, Step::Repair];

pub(super) struct Run {
    sim: SimDisk,
    directory: &'static str,
    /// The records that a repair has given up so far.
    named: Records,
    /// The steps that have found no damage, each with the losses that were named before it.
    all_clears: Vec<(Step, Records)>,
    /// The records that a restored node has lacked.
    not_restored: Records,
}

impl Run {
    pub(super) fn new(sim: SimDisk, directory: &'static str) -> Run {
        Run { sim, directory, named: Records::new(), all_clears: Vec::new(), not_restored: Records::new() }
    }

    /// Ends with a repair and a start. Returns the lost records.
    pub(super) async fn follow(mut self, order: &[Step]) -> Judged<Records> {
        for step in order {
            let is_all_clear = match step {
                Step::Start | Step::StartAndPowerCut => self.run_node(*step).await?,
                Step::Check => !repair(&self.sim, &plan()).is_damaged,
                Step::Backup => self.back_up().await?,
                Step::Repair => self.repair().map(|()| true)?,
            };
            if is_all_clear {
                self.all_clears.push((*step, self.named.clone()));
            }
        }
        let lost = self.finish().await?;
        for (step, named) in &self.all_clears {
            expect_none(&format!("{step:?} has hidden the loss of"), lost.difference(named))?;
        }
        expect_none("a restore lacks", self.not_restored.difference(&lost))?;
        Ok(lost)
    }

    /// Returns whether all logs are intact.
    async fn run_node(&mut self, step: Step) -> Judged<bool> {
        let node = start(&self.sim, self.directory).await;
        tokio::time::sleep(Duration::from_secs(3)).await;
        let mut intact = node.status().logs;
        intact.retain(|log| log.health == Health::Intact);
        if let Some(short) = intact.iter().find(|log| log.next_offset < END) {
            return Err(format!("{} passes for whole, but ends at {}", short.name, short.next_offset));
        }
        if let Step::StartAndPowerCut = step {
            self.sim = self.sim.fork();
            self.sim.power_loss(Loss::LoseAll);
        }
        node.shutdown().await.unwrap();
        Ok(intact.len() == LOGS.len())
    }

    fn repair(&mut self) -> Judged {
        let options = RepairOptions { directory: self.directory.into(), ..accept() };
        let report = offline::repair(&disk(&self.sim), &options).map_err(|error| error.to_string())?;
        if report.is_damaged {
            return Err(format!("the repair refuses: {report}"));
        }
        let is_named = |(name, offset): &(&str, u64)| {
            report.lost.get(*name).is_some_and(|all| all.iter().any(|lost| lost.contains(offset)))
        };
        self.named.extend(records().filter(is_named));
        Ok(())
    }

    /// Returns whether the backup is whole.
    async fn back_up(&mut self) -> Judged<bool> {
        let backup = format!("/backup-{}", self.sim.random());
        let saved = offline::backup(&disk(&self.sim), self.directory, &backup);
        let verified = verify(&self.sim, &backup);
        let restored = offline::restore(&disk(&self.sim.fork()), &backup, "/new", None);
        if [verified.is_ok(), restored.is_ok()] != [saved.is_ok(); 2] {
            return Err(format!(
                "backup, verify and restore disagree: {saved:?}, {verified:?}, {restored:?}"
            ));
        }

        let mut new = Run { named: self.named.clone(), ..Run::new(self.sim.fork(), "/new") };
        let given_up = if saved.is_ok() { &[][..] } else { &LOGS };
        offline::restore_shares(&disk(&new.sim), [(&backup, None)], "/new", given_up)
            .map_err(|error| error.to_string())?;
        self.not_restored.extend(new.finish().await.map_err(|why| format!("after a restore, {why}"))?);
        Ok(saved.is_ok())
    }

    /// Repairs, reads all, and appends to each log. Returns the lost records.
    async fn finish(&mut self) -> Judged<Records> {
        self.repair()?;
        let node = start(&self.sim, self.directory).await;
        let mut lost = Records::new();
        for name in LOGS {
            let failed = |error| format!("{name} does not work after the repair: {error}");
            let log = node.log(name).await.map_err(failed)?;
            let next = log.append("new").await.map_err(failed)?;
            if next < END {
                return Err(format!("{name} uses the offsets {:?} again", next..END));
            }
            for offset in 0..END {
                match log.read(offset).await {
                    Err(Error::Lost { .. }) => _ = lost.insert((name, offset)),
                    read => assert_eq!(read.map_err(failed)?.bytes, value(name, offset)),
                }
            }
        }
        node.shutdown().await.unwrap();
        expect_none("the repair is wrong about", lost.symmetric_difference(&self.named))?;
        Ok(lost)
    }
}
