//! What the default encoding keeps and refuses; other encodings; and the check of a request.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::error::Error;
use std::fmt::{self, Debug};
use std::io::{self, ErrorKind};
use std::marker::PhantomData;
use std::net::{IpAddr, SocketAddr};

use openraft::entry::RaftEntry;
use openraft::impls::{self, leader_id_adv::LeaderId};
use openraft::storage::{IOFlushed, RaftLogReader, RaftLogStorage, RaftLogStorageExt};
use openraft::type_config::TypeConfigExt;
use openraft::type_config::alias::EntryOf;
use openraft::{BasicNode, EntryPayload, RaftTypeConfig};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_bytes::ByteBuf;
use serde_json::value::RawValue;
use serde_json::{Value, json};
use stonelog::disk::sim::{Loss, SimDisk};
use stonelog::internals::SimInternals;
use stonelog_openraft::{Encoding, LogStore, MessagePack};

use crate::support::*;

#[derive(Clone)]
struct Json;

impl Encoding for Json {
    const NAME: &str = "json";

    fn encode<T: Serialize>(&self, value: &T) -> Result<Vec<u8>, Box<dyn Error + Send + Sync>> {
        Ok(serde_json::to_vec(value)?)
    }

    fn decode<T: DeserializeOwned>(&self, bytes: &[u8]) -> Result<T, Box<dyn Error + Send + Sync>> {
        Ok(serde_json::from_slice(bytes)?)
    }
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Raw(Box<RawValue>);

impl Raw {
    pub fn new(json: &str) -> Raw {
        Raw(RawValue::from_string(json.into()).unwrap())
    }
}

impl PartialEq for Raw {
    fn eq(&self, other: &Raw) -> bool {
        self.0.get() == other.0.get()
    }
}

pub trait Data: Debug + Clone + PartialEq + Serialize + DeserializeOwned + Send + Sync + 'static {}
impl<T: Debug + Clone + PartialEq + Serialize + DeserializeOwned + Send + Sync + 'static> Data for T {}

/// Gives any value the `Display` that openraft demands.
#[derive(Debug, Serialize, Deserialize)]
#[serde(transparent)]
struct Request<T>(T);

impl<T: Debug> fmt::Display for Request<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// A type configuration for each `T`. Through `PhantomData`, the derived traits demand nothing of `T`.
type Carrying<T> = Generic<PhantomData<T>>;

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
struct Generic<P>(P);

impl<T: Data> RaftTypeConfig for Carrying<T> {
    type D = Request<T>;
    type R = ();
    type NodeId = u64;
    type Node = BasicNode;
    type Term = u64;
    type LeaderId = LeaderId<u64, u64>;
    type Vote = Vote;
    type Membership = impls::Membership<u64, BasicNode>;
    type MembershipEdit = impls::ChangeMembers<u64, BasicNode>;
    type Payload = EntryPayload<Request<T>, Self::Membership>;
    type Entry = impls::Entry<Self::LeaderId, Self::Payload>;
    type AsyncRuntime = impls::TokioRuntime;
    type Responder<A: Send + 'static> = impls::ProgressResponder<Self, A>;
    type Batch<A: Send + 'static> = impls::InlineBatch<A>;
    type ErrorSource = impls::BoxedErrorSource;
}

/// Appends each value, cuts the power, and returns what the store reads, or why it refused the value.
/// `check_request` must predict each refusal, and a refusal must store nothing.
pub fn round_trip<T: Data, E: Encoding + Clone>(encoding: E, values: &[T]) -> Vec<io::Result<T>> {
    let disk = SimDisk::new(1);
    let open = || LogStore::<Carrying<T>, E>::open_with_encoding(DIRECTORY, disk.options(), encoding.clone());
    let mut store = open().unwrap();
    let mut outcomes = Vec::new();
    let mut end = 0;
    for value in values {
        let checked = store.check_request(value);
        let entry = EntryOf::<Carrying<T>>::new_normal(id(1, end), Request(value.clone()));
        let appended = wait(store.append([entry], IOFlushed::noop()));
        assert_eq!(checked.is_ok(), appended.is_ok(), "{checked:?}, but {appended:?}");
        end += u64::from(appended.is_ok());
        outcomes.push(appended);
    }
    wait(store.save_vote(&Vote::new(1, 1))).unwrap();
    disk.power_loss(Loss::LoseAll);
    drop(store);

    let entries = wait(open().unwrap().try_get_log_entries(..)).unwrap();
    assert_eq!(entries.len() as u64, end);
    let mut read = entries.into_iter().map(|entry| match entry.payload {
        EntryPayload::Normal(request) => request.0,
        other => panic!("{other:?}"),
    });
    outcomes.into_iter().map(|outcome| outcome.map(|()| read.next().unwrap())).collect()
}

fn read_back<T: Data>(value: T) -> io::Result<T> {
    round_trip(MessagePack, &[value]).remove(0)
}

#[track_caller]
fn assert_kept<T: Data>(value: T) {
    assert_eq!(read_back(value.clone()).unwrap(), value);
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(tag = "op")]
enum Tagged<T> {
    Join { address: T },
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(untagged)]
enum Either<A, B> {
    First(A),
    Second(B),
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
struct Peer<T> {
    address: T,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
struct Flat<T> {
    #[serde(flatten)]
    peer: T,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
struct UnitStruct;

#[test]
fn addresses_come_back_from_tagged_untagged_and_flattened_types() {
    let socket: SocketAddr = "10.0.0.7:9000".parse().unwrap();
    let address = socket.ip();
    assert_kept(Tagged::Join { address: socket });
    assert_kept(Either::<u64, IpAddr>::Second(address));
    assert_kept(Flat { peer: Peer { address } });
    assert_kept(Flat { peer: Some(Peer { address }) });
}

/// The README has this list.
#[test]
fn the_default_encoding_refuses_what_it_could_not_read() {
    let refusals = [
        read_back(Raw::new("[1, 2]")).map(drop),
        read_back(Tagged::Join { address: 7_u128 }).map(drop),
        read_back(Either::<bool, i128>::Second(7)).map(drop),
        read_back(Flat { peer: Peer { address: 7_u128 } }).map(drop),
        read_back(Either::<bool, UnitStruct>::Second(UnitStruct)).map(drop),
        read_back(Flat { peer: BTreeMap::from([("unit".to_string(), UnitStruct)]) }).map(drop),
    ];
    for (row, refusal) in refusals.into_iter().enumerate() {
        let phrases = [DIRECTORY, "entry 0", "could not read it back", "`Encoding`", "check_request"];
        assert_says(&refusal.expect_err(&format!("row {row}")), ErrorKind::InvalidInput, &phrases);
    }
}

/// The README has this list.
#[test]
fn a_value_that_would_come_back_as_another_is_refused() {
    let refusals = [
        read_back(Some(None::<u8>)).map(drop),
        read_back(Some(())).map(drop),
        read_back(Some(Value::Null)).map(drop),
        read_back(vec![None, Some(Some(7)), Some(None)]).map(drop),
        read_back(HashMap::from([(1, Some(())), (2, None)])).map(drop),
        read_back(Either::<String, ByteBuf>::Second(ByteBuf::from(*b"paid"))).map(drop),
        read_back(Either::<String, IpAddr>::Second([10, 0, 0, 7].into())).map(drop),
        read_back(Either::<f64, u64>::Second(u64::MAX)).map(drop),
        read_back(Either::<u64, u8>::Second(7)).map(drop),
        read_back(Flat { peer: Some(Peer { address: 7_u128 }) }).map(drop),
        round_trip(Json, &[Some(f64::NAN)]).remove(0).map(drop),
    ];
    for (row, refusal) in refusals.into_iter().enumerate() {
        let phrases = [DIRECTORY, "entry 0", "come back as another value", "check_request"];
        assert_says(&refusal.expect_err(&format!("row {row}")), ErrorKind::InvalidInput, &phrases);
    }
}

#[test]
fn the_neighbours_of_those_values_and_sets_in_any_order_are_kept() {
    assert_kept(vec![None, Some(Some(7))]);
    assert_kept(Either::<String, ByteBuf>::Second(ByteBuf::from([0xff])));
    assert_kept(Either::<String, IpAddr>::First("10.0.0.7".into()));
    assert_kept(HashSet::<u32>::from_iter(0..100));
    assert_kept(json!({ "paid": [42, -1, 0.5, null, "x"] }));
    assert!(read_back(f64::NAN).unwrap().is_nan());
}

#[test]
fn an_entry_that_an_earlier_release_has_changed_reads_as_before() {
    type Config = Carrying<Option<Option<u8>>>;
    let disk = SimDisk::new(1);
    let open = || LogStore::<Config>::open_with(DIRECTORY, options(&disk)).unwrap();
    let entry = |value| EntryOf::<Config>::new_normal(id(1, 0), Request(value));
    drop(open());
    let log = options(&disk).open(DIRECTORY).unwrap();
    log.append(MessagePack.encode(&entry(Some(None))).unwrap()).unwrap();
    drop(log);

    let read = wait(open().try_get_log_entries(..)).unwrap();
    assert_eq!(format!("{read:?}"), format!("{:?}", [entry(None)]));
}

#[test]
fn a_batch_with_one_unreadable_entry_is_refused_whole_and_its_callback_says_so() {
    type Config = Carrying<Option<Raw>>;
    let disk = SimDisk::new(1);
    let mut store = LogStore::<Config>::open_with(DIRECTORY, options(&disk)).unwrap();
    let before = disk.digest();
    let entry = |index, raw| EntryOf::<Config>::new_normal(id(1, index), Request(raw));
    let (sender, synced) = Config::oneshot();
    let batch = [entry(0, None), entry(1, Some(Raw::new("7")))];
    let error = wait(store.append(batch, IOFlushed::signal(sender))).unwrap_err();
    assert_says(&error, ErrorKind::InvalidInput, &["entry 1"]);
    assert_eq!(wait(synced).unwrap().unwrap_err().to_string(), error.to_string());
    assert_eq!(disk.digest(), before);
}

#[test]
fn another_encoding_keeps_what_the_default_refuses() {
    let values = [(Raw::new("[1,  2]"), Either::<String, ByteBuf>::Second(ByteBuf::from(*b"paid")))];
    assert_eq!(round_trip(Json, &values).remove(0).unwrap(), values[0]);
}

#[test]
fn the_check_knows_how_deep_a_request_lies_in_its_entry() {
    // serde_json reads at most 127 levels.
    let nested = |depth| (0..depth).fold(json!(7), |inner, _| json!([inner]));
    let values: Vec<Value> = (120..130).map(nested).collect();
    assert_eq!(round_trip(Json, &values).iter().filter(|read| read.is_ok()).count(), 6);
}

#[test]
fn a_store_opens_only_with_its_own_encoding() {
    let open_json =
        |disk: &SimDisk| LogStore::<Types, Json>::open_with_encoding(DIRECTORY, options(disk), Json);
    let disk = SimDisk::new(1);
    let mut store = open_json(&disk).unwrap();
    wait(store.blocking_append(entries(1, 0..3))).unwrap();
    wait(store.purge(id(1, 0))).unwrap();
    drop(store);
    let before = disk.digest();
    let phrases = [DIRECTORY, "has the encoding `json`", "uses `messagepack`"];
    assert_says(&open(&disk).unwrap_err(), ErrorKind::InvalidInput, &phrases);
    assert_eq!(disk.digest(), before);
    assert_eq!(wait(open_json(&disk).unwrap().try_get_log_entries(..)).unwrap(), entries(1, 1..3));

    let released = crate::golden::copy_of("0.10-cut");
    let before = files(released.path());
    let refused = LogStore::<Types, Json>::open_with_encoding(&released, Default::default(), Json);
    assert_says(&refused.unwrap_err(), ErrorKind::InvalidInput, &["has the encoding `messagepack`"]);
    assert!(files(released.path()) == before);
}

#[test]
fn a_store_of_version_1_keeps_its_compact_values_beside_new_ones() {
    type Config = Carrying<IpAddr>;
    let address = IpAddr::from([10, 0, 0, 7]);
    let entry = |index| EntryOf::<Config>::new_normal(id(1, index), Request(address));
    let disk = SimDisk::new(1);
    let log = options(&disk).open(DIRECTORY).unwrap();
    log.put_meta("openraft.store", [1, 0, 0, 0, 0, 0, 0, 0, 0]).unwrap();
    log.append(rmp_serde::to_vec_named(&entry(0)).unwrap()).unwrap();
    drop(log);

    let open = || LogStore::<Config>::open_with(DIRECTORY, options(&disk)).unwrap();
    wait(open().blocking_append([entry(1)])).unwrap();
    let read = wait(open().try_get_log_entries(..)).unwrap();
    assert_eq!(format!("{read:?}"), format!("{:?}", [entry(0), entry(1)]));
}

#[test]
fn the_check_refuses_a_large_vec_that_fits_with_serde_bytes() {
    let store = Store::open_with(DIRECTORY, SimDisk::new(1).options().max_record_bytes(16 << 10)).unwrap();
    let bytes: Vec<u8> = (0..=255).cycle().take(11 << 10).collect();
    let phrases = [DIRECTORY, "the request", "`max_record_bytes` is 16384", "`serde_bytes`"];
    assert_says(&store.check_request(&bytes).unwrap_err(), ErrorKind::InvalidInput, &phrases);
    store.check_request(&ByteBuf::from(bytes)).unwrap();
}

#[test]
fn the_default_limit_is_16_mib() {
    let store = open(&SimDisk::new(1)).unwrap();
    let refused = store.check_request(&ByteBuf::from(vec![0; 16 << 20]));
    assert_says(&refused.unwrap_err(), ErrorKind::InvalidInput, &["`max_record_bytes` is 16777216"]);
}

#[test]
fn a_request_that_passes_the_check_fits_with_any_log_id() {
    let disk = SimDisk::new(1);
    let mut store = Store::open_with(DIRECTORY, disk.options().max_record_bytes(2000)).unwrap();
    let put = |bytes| Put { key: String::new(), value: "v".repeat(bytes) };
    let largest = (0..2000).rfind(|bytes| store.check_request(&put(*bytes)).is_ok()).unwrap();
    assert!(largest > 1400, "{largest}");

    let mut id = id(u64::MAX, 1 << 60);
    id.leader_id.node_id = u64::MAX;
    let error = append(&mut store, vec![Entry::new_normal(id, put(2000))]).unwrap_err();
    assert_says(&error, ErrorKind::InvalidInput, &["`max_record_bytes` is 2000", "`serde_bytes`"]);
    append(&mut store, vec![Entry::new_normal(id, put(largest))]).unwrap();
}
