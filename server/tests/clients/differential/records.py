"""Builds record batches, also wrong ones, and unpacks the batches of a fetch."""

import gzip
import struct

import lz4.frame
import zstandard
from kafka.codec import snappy_decode, snappy_encode
from kafka.record.util import calc_crc32c

from .wire import Malformed, Reader, varint

CODECS = ["none", "gzip", "snappy", "lz4", "zstd"]
PACK = [
    bytes,
    lambda data: gzip.compress(data, mtime=0),
    snappy_encode,
    lz4.frame.compress,
    zstandard.compress,
]
UNPACK = [
    bytes,
    gzip.decompress,
    snappy_decode,
    lz4.frame.decompress,
    lambda data: zstandard.ZstdDecompressor().decompressobj().decompress(data),
]
PACK[3] = lambda data: lz4.frame.compress(data, block_linked=False)  # Kafka reads no linked blocks.
LOG_APPEND_TIME, TRANSACTIONAL, CONTROL = 8, 16, 32
# Kafka's cleaner notes in a batch when its tombstones go. No consumer sees that.
DELETE_HORIZON = 64
HEAD = "hiqqqhii"


def signed(number):
    return varint(number << 1 ^ number >> 63)


def sized(data):
    return signed(-1) if data is None else signed(len(data)) + data


def record(delta, time_delta, key, value, headers=()):
    body = b"\0" + signed(time_delta) + signed(delta) + sized(key) + sized(value) + signed(len(headers))
    return sized(body + b"".join(sized(name) + sized(data) for name, data in headers))


def batch(records, codec=0, producer=(-1, -1, -1), **wrong):
    """A record is (time, key, value, headers). A producer is (id, epoch, first sequence).

    `wrong` replaces: base, magic, crc, flags, last_delta, max_time, count, deltas, body, packed.
    """
    first = records[0][0] if records else -1
    deltas = wrong.get("deltas", range(len(records)))
    body = b"".join(record(delta, time - first, *rest) for delta, (time, *rest) in zip(deltas, records))
    packed = wrong["packed"] if "packed" in wrong else PACK[codec](wrong.get("body", body))
    last_delta, count = wrong.get("last_delta", len(records) - 1), wrong.get("count", len(records))
    max_time = wrong.get("max_time", max((time for time, *_ in records), default=-1))
    checked = struct.pack(
        ">" + HEAD, codec | wrong.get("flags", 0), last_delta, first, max_time, *producer, count
    )
    checked += packed
    crc = wrong.get("crc", calc_crc32c(checked))
    return (
        struct.pack(">qiibI", wrong.get("base", 0), len(checked) + 9, -1, wrong.get("magic", 2), crc)
        + checked
    )


def read_signed(reader):
    number = reader.varint()
    return number >> 1 ^ -(number & 1)


def read_sized(reader):
    return None if (size := read_signed(reader)) < 0 else reader.take(size)


def unpack(data, is_compacted=False):
    """The records as a consumer sees them. Like a consumer, it ignores a last batch that is cut."""
    found = []
    while len(data) >= 12 and len(data) >= (end := 12 + struct.unpack(">i", data[8:12])[0]):
        reader, data = Reader(data[:end]), data[end:]
        base, _, epoch, magic, crc = reader.numbers("qiibI")
        if magic != 2 or crc != calc_crc32c(reader.getvalue()[21:]):
            raise Malformed(f"the batch at {base} has a wrong magic byte or checksum")
        flags, last_delta, first, max_time, producer, producer_epoch, sequence, count = reader.numbers(HEAD)
        body = Reader(UNPACK[flags & 7](reader.read()))
        for _ in range(count):
            inner = Reader(read_sized(body))
            _, time_delta, delta = inner.take(1), read_signed(inner), read_signed(inner)
            one = {
                "Offset": base + delta,
                "LeaderEpoch": epoch,
                "Codec": CODECS[flags & 7],
                "Flags": flags & ~7 & ~DELETE_HORIZON,
            }
            one["Timestamp"] = max_time if flags & LOG_APPEND_TIME else first + time_delta
            one["Key"], one["Value"] = read_sized(inner), read_sized(inner)
            one["Headers"] = [(read_sized(inner), read_sized(inner)) for _ in range(read_signed(inner))]
            one |= {"ProducerId": producer, "ProducerEpoch": producer_epoch}
            one["Sequence"] = sequence + delta if sequence >= 0 else sequence
            inner.end()
            found.append(one)
        body.end()
        # After a compaction, a batch of Kafka keeps its last offset, but may lack that record.
        missing = base + last_delta - found[-1]["Offset"] if count else 0
        if missing < 0 or (missing and not is_compacted):
            raise Malformed(f"the batch at {base} does not end at its last offset")
    return found
