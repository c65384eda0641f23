//! The files are damaged, repaired, restored, and mixed with older copies. Each answer is still right, or an error
//! that the damage explains.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;

use stonelog::disk::sim::SimDisk;
use stonelog::internals::repair::{Basis, Session, plan};
use stonelog::{Backups, Error, RestorePoint, Streams};
use testkit::common::{self, path};
use testkit::dice::Dice;
use testkit::{DIRECTORY, cuts, search};

use super::model::Model;
use super::{damage_event, disk_of, machine_with, open, open_with, runs};
use crate::sharing::machine::Machine;

type Files = BTreeMap<String, Vec<u8>>;

struct World {
    machine: Machine,
    disk: SimDisk,
    dice: Dice,
    model: Model,
    segment_bytes: u64,
    /// Long names give a run several blocks.
    padding: usize,
    tags: u64,
    /// Earlier states, also of other histories.
    copies: Vec<(Files, Model)>,
}

impl World {
    fn new(seed: u64) -> World {
        let machine = Machine::new(seed);
        let mut dice = Dice::new(seed);
        World {
            disk: disk_of(&machine),
            machine,
            model: Model::default(),
            segment_bytes: 4096 << dice.roll(4),
            padding: [0, 0, 250][dice.roll(3) as usize],
            dice,
            tags: 0,
            copies: Vec::new(),
        }
    }

    fn append(&mut self, streams: &Streams) {
        let range = 1 + self.dice.roll(30);
        let stream = format!("s{}{}", self.dice.roll(range), "-".repeat(self.padding));
        let events =
            Vec::from_iter((0..1 + self.dice.roll(4)).map(|place| format!("<{}.{place}>", self.tags)));
        self.tags += 1;
        match streams.append(&stream, self.model.version(&stream), &events) {
            Err(Error::Damaged(_)) if self.model.may_be_in_doubt(&stream) => {}
            offsets => {
                assert_eq!(offsets.unwrap(), self.model.end..self.model.end + events.len() as u64);
                events.iter().for_each(|event| self.model.push(&stream, event.as_bytes()));
            }
        }
    }

    fn run_program(&mut self) {
        let streams = open_with(&self.machine, self.segment_bytes).unwrap();
        for _ in 0..self.dice.roll(25) {
            self.append(&streams);
            if self.dice.one_in(25) {
                self.damage_run();
            }
        }
        self.model.check(&streams, &mut self.dice);
        streams.close().unwrap();
        self.copies.push((common::files(&self.disk), self.model.clone()));
    }

    fn damage_run(&mut self) {
        let runs = self.dice.shuffled(&Vec::from_iter(0..runs(&self.disk).len()));
        let all = super::runs(&self.disk);
        let Some(run) = runs.first().map(|place| &all[*place]) else { return };
        let length = self.disk.read_file(run).unwrap().len() as u64;
        let position = self.dice.roll(length.max(1));
        let damaged = match self.dice.roll(5) {
            0 if length > 0 => self.disk.flip_bit(run, position, 1),
            1 => self.disk.truncate(run, position),
            2 => self.disk.set_unreadable(run, position..position + 1),
            3 if runs.len() > 1 => self.disk.swap_files(run, &all[runs[1]]),
            _ => self.disk.remove_file(run),
        };
        damaged.unwrap();
    }

    fn damage_record(&mut self) {
        let offset = self.dice.roll(self.model.end.max(1));
        // The opening itself refuses damage in the newest segments.
        let log = common::options(&self.disk).open_read_only(DIRECTORY).unwrap();
        let is_sealed = log.segments().iter().any(|it| it.sealed && (it.base..it.end).contains(&offset));
        if let Some(event) = self.model.events.get(&offset).filter(|_| is_sealed) {
            damage_event(&self.disk, &event.data);
            self.model.damaged.insert(offset);
        }
    }

    fn repair(&mut self) {
        let session = Session::lock(Arc::new(self.disk.clone()), Path::new(DIRECTORY)).unwrap();
        let survey = session.survey(Basis::Manifest).unwrap();
        let plan = plan(&survey, survey.lacks_its_end().then_some(self.model.end)).unwrap();
        if !plan.is_nothing() {
            session.apply(&plan, &plan.to_accept()).unwrap();
        }
        drop(session);
        for offset in std::mem::take(&mut self.model.damaged) {
            self.model.events.remove(&offset);
        }
        let refused = common::options(&self.disk).open(DIRECTORY);
        assert!(refused.is_err_and(|error| error.to_string().contains("has streams")));
    }

    /// Replaces the files whose names begin with `prefix`.
    fn put_back(&self, files: &Files, prefix: &str) {
        let is_chosen = |name: &&String| name.starts_with(prefix);
        common::files(&self.disk)
            .keys()
            .filter(is_chosen)
            .for_each(|it| self.disk.remove_file(path(it)).unwrap());
        for name in files.keys().filter(is_chosen).filter(|name| !name.starts_with("repair/")) {
            self.disk.write_file(path(name), &files[name]).unwrap();
        }
    }

    /// The old index stays, beside the restored log.
    fn back_up_and_restore(&mut self) {
        let options = common::options(&self.disk);
        let backups = Backups::new(format!("/backup-{}", self.copies.len())).options(options.clone());
        backups.save(&options.open_read_only(DIRECTORY).unwrap()).unwrap();
        let restored = format!("/restored-{}", self.copies.len());
        backups.restore(&restored, RestorePoint::newest()).unwrap();
        let mut files = common::files(&self.disk);
        files.retain(|name, _| name.starts_with("streams/"));
        for name in self.disk.file_names(&restored) {
            files.insert(name.clone(), self.disk.read_file(format!("{restored}/{name}")).expect(&name));
        }
        self.put_back(&files, "");
    }

    fn disturb(&mut self) {
        let (files, model) = self.copies[self.dice.roll(self.copies.len() as u64) as usize].clone();
        match self.dice.roll(9) {
            0 => self.damage_run(),
            1 => self.put_back(&Files::new(), "streams/"),
            2 => self.put_back(&files, "streams/"),
            3 => {
                self.put_back(&files, "");
                self.model = model;
            }
            4 | 5 => self.damage_record(),
            6 if self.model.damaged.is_empty() => self.back_up_and_restore(),
            7 if self.model.damaged.is_empty() && self.model.events.len() as u64 == self.model.end => {
                if self.model.end > 0 {
                    self.disk.remove_file(path("MANIFEST")).unwrap();
                }
                self.repair();
            }
            _ => self.repair(),
        }
    }
}

#[test]
fn damage_repairs_and_old_copies_never_give_a_wrong_answer() {
    search::seeds(0..25, |seed| {
        let mut world = World::new(seed);
        for _ in 0..search::depth(seed, 12, 40) {
            world.run_program();
            world.disturb();
        }
        world.run_program();
    });
}

#[test]
fn each_power_cut_keeps_the_appends_that_have_returned() {
    search::seeds(0..2, |seed| {
        let mut world = World::new(seed);
        world.segment_bytes = 4096;
        let streams = open(&world.machine).unwrap();
        (0..world.dice.roll(20)).for_each(|_| world.append(&streams));
        let before = world.model.clone();
        let cuts = cuts::power_cuts(&world.disk.clone(), || {
            world.append(&streams);
            world.machine.pass(100);
        });
        for cut in cuts {
            let machine = machine_with(cut.disk);
            let streams = open(&machine).unwrap();
            let is_stored = cut.is_done || streams.read_all(before.end..).next().is_some();
            println!("{}", cut.story);
            if is_stored { &world.model } else { &before }.check(&streams, &mut world.dice);
        }
    });
}
