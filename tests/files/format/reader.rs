//! A second reader for the files of a log. It is based only on the description in docs/FORMAT.md.
//! The reader uses no code of the library.

use std::collections::BTreeMap;
use std::ops::Range;

pub(crate) type Directory = BTreeMap<String, Vec<u8>>;

/// The result of the reader.
#[derive(Debug)]
pub(crate) struct Found {
    pub(crate) clean: bool,
    pub(crate) front: u64,
    /// The offset after the last record.
    pub(crate) end: u64,
    pub(crate) records: BTreeMap<u64, Vec<u8>>,
    /// The times of the records, by offset. Truncated records are included.
    pub(crate) times: BTreeMap<u64, u64>,
    /// The offsets in `front..end` that have no intact frame.
    pub(crate) missing: Vec<u64>,
    pub(crate) meta: BTreeMap<String, Vec<u8>>,
    /// The number of index files with correct entries.
    pub(crate) indexes: usize,
}

impl Found {
    fn add(&mut self, base: u64, frame: &Frame, store: &[u8]) {
        let offset = base + frame.ordinal;
        self.records.insert(offset, frame.payload(store).to_vec());
        self.times.extend(frame.time(store).map(|time| (offset, time)));
    }
}

/// Reads little-endian fields, one after the other.
struct Fields<'a>(&'a [u8]);

impl<'a> Fields<'a> {
    fn take(&mut self, count: usize) -> Result<&'a [u8], String> {
        let (field, rest) = self.0.split_at_checked(count).ok_or("the bytes end inside a field")?;
        self.0 = rest;
        Ok(field)
    }
    fn u32(&mut self) -> Result<u32, String> {
        Ok(u32::from_le_bytes(self.take(4)?.try_into().unwrap()))
    }
    fn u64(&mut self) -> Result<u64, String> {
        Ok(u64::from_le_bytes(self.take(8)?.try_into().unwrap()))
    }
}

fn crc(parts: &[&[u8]]) -> u32 {
    let mut hasher = crc32fast::Hasher::new();
    parts.iter().for_each(|part| hasher.update(part));
    hasher.finalize()
}

/// Checks the magic number and the checksum of a sector. If both are valid, returns the fields
/// between the magic number and the checksum.
fn sector<'a>(bytes: &'a [u8], magic: &[u8], length: usize, salt: &[u8]) -> Option<Fields<'a>> {
    let covered = bytes.get(..length)?;
    let stored = u32::from_le_bytes(bytes.get(length..length + 4)?.try_into().ok()?);
    let holds = covered.starts_with(magic) && crc(&[covered, salt]) == stored;
    holds.then(|| Fields(&covered[magic.len()..]))
}

/// Reads a base sector, in its long or its short form.
fn base_sector<'a>(store: &'a [u8], seed: &[u8]) -> Option<Fields<'a>> {
    [24, 16].into_iter().find_map(|length| sector(store.get(512..)?, b"STONBASE", length, seed))
}

#[derive(Debug, Clone, Copy)]
struct Frame {
    position: usize,
    kind: u32,
    length: usize,
    ordinal: u64,
    lag: Option<u64>,
}

impl Frame {
    fn at(bytes: &[u8], position: usize, seed: u32) -> Option<Frame> {
        let header = bytes.get(position..position.checked_add(16)?)?;
        let word = |at: usize| u32::from_le_bytes(header[at..at + 4].try_into().unwrap());
        let (kind, length) = (word(4) >> 28, (word(4) & 0x0fff_ffff) as usize);
        let payload = bytes.get(position + 16..position + 16 + length)?;
        let fits = position + 16 + length.next_multiple_of(8) <= bytes.len();
        let holds = crc(&[payload, &header[4..16], &seed.to_le_bytes()]) == word(0);
        let valid = match kind {
            1 | 2 => true,
            3 => length == 0,
            4 | 5 => length >= 8,
            _ => false,
        };
        if !valid || !fits || !holds {
            return None;
        }
        let lag = (word(12) != u32::MAX).then_some(u64::from(word(12)));
        Some(Frame { position, kind, length, ordinal: u64::from(word(8)), lag })
    }
    fn end(&self) -> usize {
        self.position + 16 + self.length.next_multiple_of(8)
    }
    fn payload<'a>(&self, bytes: &'a [u8]) -> &'a [u8] {
        let time = if self.kind > 3 { 8 } else { 0 };
        &bytes[self.position + 16..self.position + 16 + self.length - time]
    }
    fn time(&self, bytes: &[u8]) -> Option<u64> {
        let end = self.position + 16 + self.length;
        (self.kind > 3).then(|| u64::from_le_bytes(bytes[end - 8..end].try_into().unwrap()))
    }
    fn ends_batch(&self) -> bool {
        self.kind == 1 || self.kind == 4
    }
    fn is_record(&self) -> bool {
        self.kind != 3
    }
}

/// The frames of a file.
#[derive(Default)]
struct Frames {
    /// All frames before the first gap.
    chain: Vec<Frame>,
    /// All frames after the first gap.
    beyond: Vec<Frame>,
    /// The end of the last complete batch in `chain`, as a number of records and as a position.
    whole: (u64, usize),
    /// True if the last complete batch is followed only by zeros and `Mark` frames.
    looks_whole: bool,
}

impl Frames {
    fn all(&self) -> impl Iterator<Item = &Frame> {
        self.chain.iter().chain(&self.beyond)
    }
    /// The highest durable end in any frame, relative to ordinal 0.
    fn watermark(&self) -> Option<i64> {
        self.all().filter_map(|frame| Some(frame.ordinal as i64 - frame.lag? as i64)).max()
    }
}

fn frames(bytes: &[u8], start: usize, seed: u32, base: Option<u64>, ordinals: Option<u64>) -> Frames {
    let plausible = |frame: &Frame| match (base, frame.lag) {
        (Some(base), Some(lag)) => lag <= base + frame.ordinal,
        _ => true,
    };
    let mut found = Frames { whole: (0, start), ..Frames::default() };
    let (mut position, mut next, mut gap) = (start, 0, None);
    while ordinals.is_none_or(|end| next < end) && position + 16 <= bytes.len() {
        let frame = Frame::at(bytes, position, seed).filter(plausible).filter(|frame| match gap {
            None => frame.ordinal == next,
            Some(gap) => {
                let lost = frame.ordinal.checked_sub(next);
                lost.is_some_and(|lost| lost <= ((position - gap) / 16) as u64)
                    && ordinals.is_none_or(|end| frame.ordinal < end)
            }
        });
        let Some(frame) = frame else {
            gap = gap.or(Some(position));
            position += 8;
            continue;
        };
        next = frame.ordinal + u64::from(frame.is_record());
        position = frame.end();
        if found.beyond.is_empty() && gap.is_none() {
            found.chain.push(frame);
            if frame.ends_batch() {
                found.whole = (next, position);
            }
        } else {
            found.beyond.push(frame);
        }
        gap = None;
    }
    let behind = found.chain.iter().rfind(|frame| frame.is_record()).is_none_or(Frame::ends_batch);
    let rest = found.chain.last().map_or(start, Frame::end);
    let stopped = ordinals.is_some_and(|end| next >= end);
    found.looks_whole =
        behind && (stopped || bytes.get(rest..).is_none_or(|rest| rest.iter().all(|byte| *byte == 0)));
    found
}

#[derive(Debug, Default, Clone)]
pub(crate) struct Segment {
    base: Option<u64>,
    born: Option<u64>,
    /// The offset after the last record, and the length of the store. `None` if the segment is not
    /// sealed.
    pub(crate) seal: Option<(u64, u64)>,
}

#[derive(Debug, Default)]
pub(crate) struct Manifest {
    pub(crate) uuid: Vec<u8>,
    pub(crate) front: u64,
    pub(crate) last_id: u64,
    pub(crate) segments: BTreeMap<u64, Segment>,
    pub(crate) damaged: Vec<Range<u64>>,
    pub(crate) lost: Vec<Range<u64>>,
    pub(crate) meta: BTreeMap<String, Vec<u8>>,
    /// The length of the last store, and the offset after the last record. `None` if the log was
    /// not closed.
    pub(crate) closed: Option<(u64, u64)>,
    /// Whether other bytes than zeros follow the last edit.
    is_torn: bool,
    watermark: Watermark,
}

/// What the file `WATERMARK` proves.
#[derive(Debug, Default)]
struct Watermark {
    edits: u32,
    store: u64,
    offsets: Range<u64>,
}

/// Returns `None` if the file does not count beside the manifest with this uuid, generation and identity.
fn read_watermark(files: &Directory, uuid: &[u8], generation: u64, identity: u32) -> Option<Watermark> {
    let mut fields = sector(files.get("WATERMARK")?, b"STONEWMK", 72, b"")?;
    let (version, edits) = (fields.u32().ok()?, fields.u32().ok()?);
    (version == 1 && fields.take(16).ok()? == uuid).then_some(())?;
    let named = (fields.u64().ok()?, fields.u32().ok()?);
    let announced = (named.0.wrapping_add(1), fields.u32().ok()?);
    let (store, offsets) = (fields.u64().ok()?, fields.u64().ok()?..fields.u64().ok()?);
    match (generation, identity) {
        manifest if manifest == named => Some(Watermark { edits, store, offsets }),
        manifest if manifest == announced && identity != 0 => Some(Watermark { edits: 0, store, offsets }),
        _ => None,
    }
}

pub(crate) fn read_manifest(files: &Directory) -> Result<Manifest, String> {
    let bytes = files.get("MANIFEST").ok_or("there is no log")?;
    let mut head = sector(bytes, b"STONEMAN", 48, b"").ok_or("the manifest's head")?;
    if ![1, 4, 5].contains(&head.u32()?) {
        return Err("the manifest's version".into());
    }
    head.u32()?;
    let uuid = head.take(16)?.to_vec();
    let generation = head.take(8)?;
    if (bytes.len() as u64) < head.u64()? {
        return Err("the manifest is shorter than it was when it got its name".into());
    }
    let frames = frames(bytes, 512, crc(&[&uuid, generation, b"manifest"]), Some(0), None);
    let first_batch = frames.chain.split_inclusive(Frame::ends_batch).next().unwrap_or_default();
    let identity = crc(&first_batch.iter().map(|frame| frame.payload(bytes)).collect::<Vec<_>>());
    let watermark = read_watermark(files, &uuid, Fields(generation).u64()?, identity).unwrap_or_default();
    let proven = frames.watermark().unwrap_or(1).max(1).max(watermark.edits.into());
    if (frames.whole.0 as i64) < proven {
        return Err("damage in the manifest".into());
    }
    let mut manifest = Manifest { is_torn: !frames.looks_whole, watermark, ..Manifest::default() };
    for (number, frame) in frames.chain.iter().filter(|frame| frame.end() <= frames.whole.1).enumerate() {
        fold(&mut manifest, number, frame.payload(bytes))?;
    }
    if manifest.uuid == uuid { Ok(manifest) } else { Err("the manifest's head and Init differ".into()) }
}

impl Manifest {
    /// The offsets that the file `WATERMARK` proves in a segment.
    fn proven_in(&self, id: u64) -> Option<Range<u64>> {
        let counts = self.watermark.store == id && self.segments[&id].seal.is_none();
        Some(self.watermark.offsets.clone()).filter(|offsets| counts && !offsets.is_empty())
    }

    /// Removes these offsets from the damaged and lost ranges.
    fn forget(&mut self, offsets: Range<u64>) {
        for ranges in [&mut self.damaged, &mut self.lost] {
            *ranges = std::mem::take(ranges)
                .into_iter()
                .flat_map(|range| {
                    [range.start..range.end.min(offsets.start), range.start.max(offsets.end)..range.end]
                })
                .filter(|range| !range.is_empty())
                .collect();
        }
    }
}

fn possible_id(id: u64) -> Result<u64, String> {
    if id <= 1 << 62 { Ok(id) } else { Err(format!("{id} is above every id")) }
}

#[allow(clippy::too_many_lines, reason = "one arm for each kind of edit")]
fn fold(manifest: &mut Manifest, number: usize, payload: &[u8]) -> Result<(), String> {
    let mut fields = Fields(payload);
    let (tag, flags) = (fields.take(1)?[0], fields.take(1)?[0]);
    if manifest.closed.is_some() || (number == 0) != (tag == 1) {
        return Err(format!("edit {number} has no business there"));
    }
    match tag {
        1 => {
            manifest.uuid = fields.take(16)?.to_vec();
            fields.u64()?;
            manifest.front = fields.u64()?;
            manifest.last_id = possible_id(fields.u64()?)?;
        }
        2 => {
            let id = possible_id(fields.u64()?)?;
            let base = if flags & 1 != 0 { Some(fields.u64()?) } else { None };
            let born = if flags & 2 != 0 { Some((fields.u64()?, fields.u64()?).0) } else { None };
            let last = manifest.segments.last_key_value();
            if last.is_some_and(|(last, _)| *last >= id) {
                return Err("ids do not ascend".into());
            }
            let base = base.or_else(|| Some(last?.1.seal?.0));
            if let (Some(base), None) = (base, born) {
                manifest.forget(base..u64::MAX);
            }
            manifest.segments.insert(id, Segment { base, born, seal: None });
            manifest.last_id = manifest.last_id.max(id);
        }
        3 => {
            let (id, end, length) = (fields.u64()?, fields.u64()?, fields.u64()?);
            fields.take(16)?;
            let segment = manifest.segments.get_mut(&id).ok_or("a Seal of nothing")?;
            if let Some((before, _)) = segment.seal.replace((end, length)) {
                manifest.forget(end..before);
            }
            let later = manifest.segments.range_mut(id + 1..).next();
            if let Some((_, successor)) = later {
                successor.base = successor.base.or(Some(end));
            }
        }
        4 => {
            let id = fields.u64()?;
            match manifest.segments.remove(&id) {
                Some(Segment { base: Some(base), seal, .. }) => {
                    manifest.forget(base..seal.map_or(u64::MAX, |(end, _)| end));
                }
                Some(_) => {}
                None if flags & 1 != 0 && id <= manifest.last_id => {}
                None => return Err("a Drop of nothing".into()),
            }
        }
        5 => {
            let holds_records = |segment: &Segment| segment.seal.is_some() || segment.born.is_some();
            let front = fields.u64()?;
            if front < manifest.front && manifest.segments.values().any(holds_records) {
                return Err("the front goes back".into());
            }
            manifest.front = front;
            manifest.forget(0..manifest.front);
        }
        6 => manifest.closed = Some((fields.u64()?, fields.u64()?)),
        7 => manifest.damaged.push(fields.u64()?..fields.u64()?),
        8 => manifest.lost.push(fields.u64()?..fields.u64()?),
        9 => {
            let length = usize::from(fields.take(1)?[0]);
            let key = String::from_utf8(fields.take(length)?.to_vec()).map_err(|error| error.to_string())?;
            let value = fields.take(fields.0.len())?.to_vec();
            manifest.meta.remove(&key);
            if flags & 1 != 0 {
                manifest.meta.insert(key, value);
            }
        }
        10 => {
            let (_, start) = (fields.u64()?, fields.u64()?);
            manifest.forget(start..u64::MAX);
            let mut next_base = Some(start);
            for segment in manifest.segments.values_mut().filter(|segment| segment.seal.is_none()) {
                if segment.born.is_none() {
                    segment.base = next_base;
                }
                next_base = None;
            }
        }
        11 => {}
        other => return Err(format!("edit {number} has tag {other}")),
    }
    if fields.0.is_empty() { Ok(()) } else { Err(format!("bytes follow edit {number}")) }
}

fn nothing_found(manifest: &Manifest) -> Found {
    Found {
        clean: manifest.closed.is_some(),
        front: manifest.front,
        end: 0,
        records: BTreeMap::new(),
        times: BTreeMap::new(),
        missing: Vec::new(),
        meta: manifest.meta.clone(),
        indexes: 0,
    }
}

/// Reads a log directory. The section "Reading a log" in docs/FORMAT.md describes the steps.
pub(crate) fn read_log(files: &Directory) -> Result<Found, String> {
    let manifest = read_manifest(files)?;
    let mut found = nothing_found(&manifest);
    let mut closed = manifest.closed;
    // `valid` and `proven` describe the segments that were read so far. `valid` is the offset after
    // their last valid record. `proven` is the offset after the last record that is proven to be
    // durable.
    let first = manifest.segments.values().next().and_then(|segment| segment.base);
    let (mut valid, mut proven) = (first.unwrap_or(manifest.front), 0);
    let ids: Vec<u64> = manifest.segments.keys().copied().collect();
    let mut bases: Vec<Option<u64>> = ids.iter().map(|id| base_of(files, &manifest, *id)).collect();
    for first in 0..ids.len() {
        fit_bases(files, &manifest, &ids[first..], &mut bases[first..]);
    }
    let mut whole_so_far = true;
    let mut unsealed_records = BTreeMap::new();
    for (index, id) in ids.iter().enumerate() {
        let segment = &manifest.segments[id];
        let name = format!("{id:016x}.store");
        let store = checked_store(files, &manifest, *id)?;
        check_base(&name, store, &manifest, *id)?;
        let end = segment.seal.or_else(|| closed.take().map(|(length, next)| (next, length)));
        let seed = segment_seed(&manifest, *id);
        let limit = end.map(|(next, _)| next).or(bases.get(index + 1).copied().flatten());
        let length = end.map_or(store.len(), |(_, length)| length as usize);
        let store = store.get(..length).ok_or(format!("{name} is shorter than the manifest says"))?;
        let ordinals = limit.zip(bases[index]).map(|(limit, base)| limit.saturating_sub(base));
        let held = frames(store, 1024, seed, bases[index], ordinals);
        let Some(base) = bases[index] else {
            check_unplaced(&name, &held)?;
            continue;
        };
        if segment.seal.is_none() {
            proven = proven.max(manifest.proven_in(*id).map_or(0, |offsets| offsets.end));
            proven = proven.max(segment.born.unwrap_or(0));
        }
        proven = proven.max(held.watermark().map_or(0, |watermark| base.saturating_add_signed(watermark)));
        match end {
            Some((next, _)) => {
                // The segment is sealed, or the log was closed. So the manifest contains the end of
                // the segment. Every offset before this end must have a record. If an offset has no
                // intact frame, its record is missing.
                (valid, proven) = (next, proven.max(next));
                for frame in held.all().filter(|frame| frame.is_record()) {
                    found.add(base, frame, store);
                }
                check_index(files, *id, seed, base, (next, length), &held, &mut found)?;
            }
            None => {
                let records = held.all().filter(|frame| frame.is_record());
                unsealed_records.extend(records.map(|frame| (base + frame.ordinal, (base, *frame, store))));
                if base > valid && base <= manifest.front {
                    // A truncation has removed the records before this base. So these records do
                    // not count as missing.
                    (valid, whole_so_far) = (base, true);
                }
                if base < valid {
                    return Err(format!("{name} begins at {base}, before the previous store ends"));
                }
                whole_so_far &= base == valid;
                if whole_so_far {
                    let records = held.chain.iter().filter(|frame| frame.is_record());
                    let whole = records.filter(|frame| frame.end() <= held.whole.1);
                    whole.for_each(|frame| found.add(base, frame, store));
                    valid = base + held.whole.0;
                }
            }
        }
    }
    proven = proven.max(proven_by_unnamed_stores(files, &manifest)?);
    if valid < proven && proven <= manifest.front {
        valid = add_batches_from(proven, &unsealed_records, &mut found);
    }
    found.end = valid.max(manifest.front);
    if found.end < proven {
        return Err(format!("damage: {proven} is proven, {} is there", found.end));
    }
    remove_unreadable(&mut found, &manifest);
    Ok(found)
}

/// Adds the complete batches that follow `start` without a gap, and returns their end. `records` has the
/// base, the frame and the store for each offset.
fn add_batches_from(start: u64, records: &BTreeMap<u64, (u64, Frame, &[u8])>, found: &mut Found) -> u64 {
    let mut gapless = (start..).take_while(|offset| records.contains_key(offset)).collect::<Vec<_>>();
    while gapless.pop_if(|last| !records[last].1.ends_batch()).is_some() {}
    for offset in &gapless {
        let (base, frame, store) = &records[offset];
        found.add(*base, frame, store);
    }
    start + gapless.len() as u64
}

/// A crash can leave a store without a known first offset, but only if none of its records is durable.
fn check_unplaced(name: &str, held: &Frames) -> Result<(), String> {
    match held.watermark() {
        Some(1..) => Err(format!("{name} has durable records, but their offsets are unknown")),
        _ => Ok(()),
    }
}

/// Returns the number of records in an index, if its header is valid.
fn record_count(index: &[u8]) -> Option<u64> {
    sector(index, b"STONEIDX", 60, b"")?;
    Fields(&index[28..]).u32().ok().map(u64::from)
}

/// Whether the manifest's last edit is unreadable, or the segment before `id` has fewer records in its
/// index than in its Seal.
fn is_end_in_doubt(files: &Directory, manifest: &Manifest, id: u64) -> bool {
    if manifest.is_torn {
        return true;
    }
    let Some((previous, segment)) = manifest.segments.range(..id).next_back() else { return false };
    let Some((base, (next, _))) = segment.base.zip(segment.seal) else { return false };
    let count = files.get(&format!("{previous:016x}.index")).and_then(|index| record_count(index));
    count.is_some_and(|count| base + count < next)
}

/// Returns the first offset of a segment, from the manifest or from the base sector.
fn base_of(files: &Directory, manifest: &Manifest, id: u64) -> Option<u64> {
    let segment = &manifest.segments[&id];
    let seed = segment_seed(manifest, id).to_le_bytes();
    let store = files.get(&format!("{id:016x}.store"));
    let sector = store.and_then(|store| base_sector(store, &seed));
    // A lost edit may have been a truncation, which gives an unused segment another base.
    let is_unused = manifest.closed.is_none() && segment.seal.is_none() && segment.born.is_none();
    let of_watermark = manifest.proven_in(id).map(|offsets| offsets.start);
    if is_unused && sector.is_none() && of_watermark.is_none() && is_end_in_doubt(files, manifest, id) {
        return None;
    }
    segment.base.or_else(|| sector?.u64().ok()).or(of_watermark)
}

/// Counts records from the first of `ids` to the next known base. Sets the bases on the way if they fit exactly.
fn fit_bases(files: &Directory, manifest: &Manifest, ids: &[u64], bases: &mut [Option<u64>]) -> Option<()> {
    let end = 1 + bases[1..].iter().position(Option::is_some)?;
    let mut fitted = vec![bases[0].or(manifest.segments[&ids[0]].base)?];
    for id in &ids[..end] {
        let store = files.get(&format!("{id:016x}.store"))?;
        let held = frames(store, 1024, segment_seed(manifest, *id), None, None);
        let ordinals: Vec<u64> = held.all().filter(|frame| frame.is_record()).map(|it| it.ordinal).collect();
        let count = ordinals.len() as u64;
        (count > 0 && ordinals.into_iter().eq(0..count)).then_some(())?;
        fitted.push(fitted.last()? + count);
    }
    (fitted.last().copied() == bases[end]).then_some(())?;
    bases.iter_mut().zip(fitted).for_each(|(base, fit)| *base = Some(fit));
    Some(())
}

/// The base sector and the manifest must agree, if both give a base.
fn check_base(name: &str, store: &[u8], manifest: &Manifest, id: u64) -> Result<(), String> {
    let seed = segment_seed(manifest, id).to_le_bytes();
    let written = base_sector(store, &seed).and_then(|mut sector| sector.u64().ok());
    match written.zip(manifest.segments[&id].base.or(manifest.proven_in(id).map(|offsets| offsets.start))) {
        Some((written, listed)) if written != listed => {
            Err(format!("{name} begins at {written}, not at {listed}"))
        }
        _ => Ok(()),
    }
}

/// Returns the bytes of a store, after checking its head.
fn checked_store<'a>(files: &'a Directory, manifest: &Manifest, id: u64) -> Result<&'a [u8], String> {
    let name = format!("{id:016x}.store");
    let Some(store) = files.get(&name) else { return Err(format!("{name} is missing")) };
    if store.len() < 1024 {
        return Err(format!("{name} is cut short"));
    }
    let mut head = sector(store, b"STONELOG", 48, b"").ok_or(format!("the head of {name}"))?;
    let (version, _origin) = (head.u32()?, head.u32()?);
    if version != 1 || head.take(16)? != manifest.uuid || head.u64()? != id {
        return Err(format!("{name} is another's"));
    }
    Ok(store)
}

/// Checks the stores that the manifest does not list. These stores can prove that all records
/// before an offset were durable. Returns this offset.
fn proven_by_unnamed_stores(files: &Directory, manifest: &Manifest) -> Result<u64, String> {
    let mut proven = 0;
    for (name, store) in files {
        let id = name.strip_suffix(".store").and_then(|digits| u64::from_str_radix(digits, 16).ok());
        let Some(id) = id.filter(|id| *id > manifest.last_id && *id <= 1 << 62) else { continue };
        let seed = segment_seed(manifest, id);
        let origin = sector(store, b"STONELOG", 48, b"").and_then(|mut head| {
            let (_version, origin) = (head.u32().ok()?, head.u32().ok()?);
            (head.take(16).ok()? == manifest.uuid).then_some(origin)
        });
        let base = base_sector(store, &seed.to_le_bytes());
        let held = frames(store, 1024, seed, None, None);
        let was_named = held.watermark().is_some_and(|watermark| watermark > 0)
            || (!matches!(origin, Some(2) | None) && held.all().next().is_some());
        if was_named {
            return Err(format!("{name} holds records and is not named: the manifest lost an edit"));
        }
        if let (Some(2), Some(mut base)) = (origin, base) {
            proven = proven.max(base.u64()?);
        }
    }
    Ok(proven)
}

/// Removes the records that are truncated, lost or damaged.
fn remove_unreadable(found: &mut Found, manifest: &Manifest) {
    found.records.retain(|offset, _| *offset >= manifest.front);
    let given_up =
        |offset: &u64| manifest.lost.iter().chain(&manifest.damaged).any(|range| range.contains(offset));
    found.records.retain(|offset, _| !given_up(offset));
    found.missing = (found.front..found.end).filter(|offset| !found.records.contains_key(offset)).collect();
}

fn segment_seed(manifest: &Manifest, id: u64) -> u32 {
    crc(&[&manifest.uuid, &id.to_le_bytes()])
}

/// If the segment has a usable index, checks this index. Every entry must point to the right frame.
fn check_index(
    files: &Directory,
    id: u64,
    seed: u32,
    base: u64,
    (next, length): (u64, usize),
    held: &Frames,
    found: &mut Found,
) -> Result<(), String> {
    let Some(bytes) = files.get(&format!("{id:016x}.index")) else { return Ok(()) };
    let Some(mut header) = sector(bytes, b"STONEIDX", 60, b"") else { return Ok(()) };
    let (version, form, of, of_seed) = (header.u32()?, header.u32()?, header.u64()?, header.u32()?);
    let (count, store_length) = (header.u32()?, header.u64()?);
    let (first, stride, body_crc) = (header.u32()?, header.u32()?, header.u32()?);
    let body = &bytes[64..];
    let usable = (version, of, of_seed) == (1, id, seed)
        && u64::from(count) == next - base
        && store_length == length as u64
        && crc(&[body]) == body_crc;
    if !usable {
        return Ok(());
    }
    let u32_at = |at: usize| u32::from_le_bytes(body[at..at + 4].try_into().unwrap());
    let bases = 4 * (count as usize).div_ceil(64);
    for frame in held.all().filter(|frame| frame.is_record()) {
        let n = frame.ordinal as usize;
        let unit = match form {
            1 => first + stride * n as u32,
            2 => {
                u32_at(4 * (n / 64))
                    + u32::from(u16::from_le_bytes(body[bases + 2 * n..][..2].try_into().unwrap()))
            }
            3 => u32_at(4 * n),
            other => return Err(format!("index form {other}")),
        };
        if unit as usize * 8 != frame.position && unit != 0 {
            return Err(format!("the index of {id} leads record {n} to {unit}, not {}", frame.position));
        }
    }
    found.indexes += 1;
    Ok(())
}
