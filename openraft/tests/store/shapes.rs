//! A search over the shapes that serde gives to values. Each value comes back unchanged, or is refused.
//!
//! The shapes nest at random, because serde buffers what is inside a tagged, untagged or flattened type.

use std::collections::{BTreeMap, HashMap};
use std::io::ErrorKind;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use fastrand::Rng;
use serde::{Deserialize, Serialize};
use serde_bytes::ByteBuf;
use stonelog_openraft::MessagePack;

use crate::encodings::{Raw, round_trip};
use crate::search;
use crate::support::assert_says;

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
enum Shape {
    Empty,
    Unit(()),
    Scalars(bool, u8, i16, u32, i64, u64, char),
    Floats(f32, f64),
    Text(String),
    Bytes(Vec<u8>, ByteBuf, [u8; 4]),
    Network(IpAddr, SocketAddr),
    Time(Duration),
    Optional(Option<Box<Shape>>),
    Outcome(Result<Box<Shape>, String>),
    List(Vec<Shape>),
    Numbered(BTreeMap<i64, Shape>),
    Hashed(HashMap<IpAddr, Shape>),
    Fields {
        #[serde(default, skip_serializing_if = "Option::is_none")]
        address: Option<IpAddr>,
        #[serde(rename = "other name")]
        inner: Box<Shape>,
    },
    Internal(Box<Internal>),
    Adjacent(Box<Adjacent>),
    Untagged(Box<Untagged>),
    Flattened(Box<Flattened>),
    // The store may refuse the rest.
    Twice(Option<Option<()>>),
    Wide(u128, i128),
    UnitStruct(UnitStruct),
    Raw(Raw),
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
struct UnitStruct;

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
struct Peer {
    address: IpAddr,
    inner: Shape,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(tag = "op")]
enum Internal {
    Leave,
    Join { address: SocketAddr, inner: Shape },
    Peer(Peer),
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(tag = "op", content = "with")]
enum Adjacent {
    Leave,
    Pair(IpAddr, Shape),
    Peer(Peer),
}

/// No variant could read the form of a later one.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(untagged)]
enum Untagged {
    Number(i64),
    Address(IpAddr),
    Socket(SocketAddr),
    Peer(Peer),
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
enum Flattened {
    Struct(Flat<Peer>),
    Optional(Flat<Option<Peer>>),
    Map(Flat<HashMap<String, Shape>>),
    Tagged(Flat<Internal>),
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
struct Flat<T> {
    own: SocketAddr,
    #[serde(flatten)]
    rest: T,
}

struct Generator {
    random: Rng,
    /// Whether the value may get parts that the store can refuse.
    takes_risks: bool,
}

impl Generator {
    /// Numbers of each width are equally likely.
    fn number(&mut self) -> u64 {
        let number = self.random.u64(..) >> self.random.u32(..64);
        if self.random.bool() { number } else { !number }
    }

    fn text(&mut self) -> String {
        (0..self.random.usize(..40)).map(|_| self.random.char(..)).collect()
    }

    fn bytes(&mut self) -> Vec<u8> {
        (0..self.random.usize(..300)).map(|_| self.random.u8(..)).collect()
    }

    fn address(&mut self) -> IpAddr {
        if self.random.bool() {
            IpAddr::from(self.random.u32(..).to_be_bytes())
        } else {
            IpAddr::from((u128::from(self.number()) << self.random.u32(..=64)).to_be_bytes())
        }
    }

    fn socket(&mut self) -> SocketAddr {
        SocketAddr::new(self.address(), self.random.u16(..))
    }

    fn peer(&mut self, depth: u32) -> Peer {
        Peer { address: self.address(), inner: self.shape(depth) }
    }

    fn several<T, C: FromIterator<T>>(&mut self, mut item: impl FnMut(&mut Generator) -> T) -> C {
        (0..self.random.usize(..4)).map(|_| item(self)).collect()
    }

    fn leaf(&mut self) -> Shape {
        match self.random.u8(..if self.takes_risks { 12 } else { 8 }) {
            0 => Shape::Empty,
            1 => Shape::Unit(()),
            2 => {
                let [a, b, c, d, e] = [(); 5].map(|()| self.number());
                Shape::Scalars(
                    self.random.bool(),
                    a as u8,
                    b as i16,
                    c as u32,
                    d as i64,
                    e,
                    self.random.char(..),
                )
            }
            // `max` replaces NaN, which equals nothing.
            3 => Shape::Floats(
                f32::from_bits(self.random.u32(..)).max(f32::NEG_INFINITY),
                f64::from_bits(self.number()).max(f64::NEG_INFINITY),
            ),
            4 => Shape::Text(self.text()),
            5 => Shape::Bytes(self.bytes(), self.bytes().into(), self.random.u32(..).to_le_bytes()),
            6 => Shape::Network(self.address(), self.socket()),
            7 => Shape::Time(Duration::from_nanos(self.number())),
            8 => Shape::Wide(self.random.u128(..), self.random.i128(..)),
            9 => Shape::UnitStruct(UnitStruct),
            10 => Shape::Twice([None, Some(None), Some(Some(()))][self.random.usize(..3)]),
            _ => Shape::Raw(Raw::new("[1, 2]")),
        }
    }

    fn shape(&mut self, depth: u32) -> Shape {
        let Some(depth) = depth.checked_sub(1) else { return self.leaf() };
        match self.random.u8(..12) {
            0 => Shape::Optional(self.random.bool().then(|| self.shape(depth).into())),
            1 => Shape::Outcome(if self.random.bool() {
                Ok(self.shape(depth).into())
            } else {
                Err(self.text())
            }),
            2 => Shape::List(self.several(|it| it.shape(depth))),
            3 => Shape::Numbered(self.several(|it| (it.number() as i64, it.shape(depth)))),
            4 => Shape::Hashed(self.several(|it| (it.address(), it.shape(depth)))),
            5 => Shape::Fields {
                address: self.random.bool().then(|| self.address()),
                inner: self.shape(depth).into(),
            },
            6 => Shape::Internal(self.internal(depth).into()),
            7 => Shape::Adjacent(Box::new(match self.random.u8(..3) {
                0 => Adjacent::Leave,
                1 => Adjacent::Pair(self.address(), self.shape(depth)),
                _ => Adjacent::Peer(self.peer(depth)),
            })),
            8 => Shape::Untagged(Box::new(match self.random.u8(..5) {
                0 => Untagged::Number(self.number() as i64),
                1 => Untagged::Address(self.address()),
                2 => Untagged::Socket(self.socket()),
                _ => Untagged::Peer(self.peer(depth)),
            })),
            9 | 10 => Shape::Flattened(self.flattened(depth).into()),
            _ => self.leaf(),
        }
    }

    fn internal(&mut self, depth: u32) -> Internal {
        match self.random.u8(..3) {
            0 => Internal::Leave,
            1 => Internal::Join { address: self.socket(), inner: self.shape(depth) },
            _ => Internal::Peer(self.peer(depth)),
        }
    }

    fn flattened(&mut self, depth: u32) -> Flattened {
        let own = self.socket();
        match self.random.u8(..4) {
            0 => Flattened::Struct(Flat { own, rest: self.peer(depth) }),
            1 => Flattened::Optional(Flat { own, rest: self.random.bool().then(|| self.peer(depth)) }),
            2 => Flattened::Map(Flat {
                own,
                rest: self.several(|it| (it.number().to_string(), it.shape(depth))),
            }),
            _ => Flattened::Tagged(Flat { own, rest: self.internal(depth) }),
        }
    }
}

#[test]
fn each_shape_comes_back_unchanged_or_is_refused() {
    search::seeds(0..2, |seed| {
        let mut random = Rng::with_seed(seed);
        let mut generate = |takes_risks| {
            let depth = random.u32(..search::depth(seed, 5, 9));
            Generator { random: random.fork(), takes_risks }.shape(depth)
        };
        let safe: Vec<Shape> = (0..400).map(|_| generate(false)).collect();
        for (written, read) in safe.iter().zip(round_trip(MessagePack, &safe)) {
            assert_eq!(&read.unwrap_or_else(|error| panic!("{written:?}: {error}")), written);
        }

        let risky: Vec<Shape> = (0..200).map(|_| generate(true)).collect();
        let mut refused = 0;
        for (written, read) in risky.iter().zip(round_trip(MessagePack, &risky)) {
            refused += usize::from(read.is_err());
            match read {
                Ok(read) => assert_eq!(&read, written),
                Err(error) => assert_says(&error, ErrorKind::InvalidInput, &["could not read it back"]),
            }
        }
        if search::has_fixed_seeds() {
            assert!((10..100).contains(&refused), "{refused} values were refused");
        }
    });
}
