"""Unusual and broken frames of each codec. Kafka's decoders decide which of them a batch may have."""

import struct
import zlib

import lz4.block
import lz4.frame
import zstandard
from kafka.codec import snappy_encode

from .compacted import read
from .logs import produce
from .records import CODECS, PACK, batch, record
from .session import codes

VALUE = b"paid " * 20 + bytes(40)
BODY = record(0, 0, b"key", VALUE)


def patched(frame, place, mask):
    changed = bytearray(frame)
    changed[place] ^= mask
    return bytes(changed)


def of_any_codec(codec):
    pack = PACK[codec]
    whole, empty = pack(BODY), pack(b"")
    yield "plain", whole
    yield "nothing", b""
    yield "two halves", pack(BODY[:50]) + pack(BODY[50:])
    yield "twice", whole * 2
    yield "an empty one first", empty + whole
    yield "an empty one last", whole + empty
    for count in 1, 3, 4, 5, 8, 9:
        yield f"{count} bytes are missing", whole[:-count]
    for count in 1, 3, 4, 5, 10, 16, 18, 19, 30:
        yield f"{count} zeros follow", whole + bytes(count)
        yield f"{count} letters follow", whole + b"x" * count
        yield f"{count} bytes of another follow", whole + whole[:count]
    # With zstd, the record itself begins at byte 10.
    for place in *range(10 if CODECS[codec] == "zstd" else 16), *range(-8, 0):
        for mask in 0x01, 0x80:
            yield f"byte {place} differs by {mask}", patched(whole, place, mask)


def of_gzip():
    whole = PACK[1](BODY)
    header = patched(whole[:10], 3, 0x1E) + b"\2\0ab" + b"name\0" + b"comment\0"
    full = header + struct.pack("<H", zlib.crc32(header) & 0xFFFF) + whole[10:]
    yield "all fields", full
    yield "a wrong checksum of the header", patched(full, len(header), 1)
    yield "zlib", zlib.compress(BODY)


def of_snappy():
    whole, raw = PACK[2](BODY), snappy_encode(BODY, xerial_compatible=False)
    yield "raw", raw
    yield "raw, and a byte follows", raw + b"\0"
    yield "an empty block", whole[:16] + b"\0\0\0\1\0" + whole[16:]
    yield "a second stream with a wrong magic", whole + patched(whole, 6, 1)
    yield "a second stream of version 0", whole + patched(whole[:16], 11, 1)


def of_lz4():
    def frame(data=BODY, **options):
        return lz4.frame.compress(data, **{"block_linked": False, "store_size": False, **options})

    def block(data, flag=0):
        return struct.pack("<I", len(data) | flag) + data

    header, end, packed = frame()[:7], bytes(4), block(lz4.block.compress(BODY, store_size=False))
    summed = frame(content_checksum=True, block_checksum=True)
    yield "checksums", summed
    yield "a wrong checksum of the content", patched(summed, -1, 1)
    yield "no checksum of the content", summed[:-4]
    yield "a wrong checksum of a block", patched(summed, -9, 1)
    yield "a wrong size", frame(b"x", store_size=True)[:15] + packed + end
    yield "linked blocks", frame(bytes(1 << 17), block_linked=True)[:7] + packed + end
    yield "blocks of 4 MiB", frame(bytes(1 << 21), block_size=7)[:7] + packed + end
    yield "stored blocks", header + block(BODY[:9], 1 << 31) + block(BODY[9:], 1 << 31) + end
    yield "an empty block first", header + block(b"\0") + packed + end
    yield "an empty block last", header + packed + block(b"\0") + end
    yield "the legacy frame", b"\x02\x21\x4c\x18" + packed
    yield "a skippable frame first", b"\x50\x2a\x4d\x18" + end + frame()
    for count in range(7):
        literals = BODY[: -count - 4]
        sequences = bytes([0xF0, len(literals) - 15, *literals, 1, 0, count << 4]) + bytes(count)
        yield f"a block ends with {count} literals", header + block(sequences) + end


def of_zstd():
    whole, skippable = PACK[4](BODY), b"\x50\x2a\x4d\x18\2\0\0\0ab"
    summed = zstandard.ZstdCompressor(write_checksum=True).compress(BODY)
    yield "a checksum", summed
    yield "a wrong checksum", patched(summed, -1, 1)
    yield "no checksum", summed[:-4]
    yield "a skippable frame first", skippable + whole
    yield "a skippable frame last", whole + skippable
    for log, is_last in (27, True), (28, True), (20, False):
        block = (len(BODY) * 8 + is_last).to_bytes(3, "little") + BODY
        yield f"window {log}, last block: {is_last}", whole[:4] + bytes([0, (log - 10) * 8]) + block


def frames(s):
    for codec, special in enumerate([of_gzip, of_snappy, of_lz4, of_zstd], 1):
        name, taken = s.create(CODECS[codec], 1), 0
        for note, packed in *of_any_codec(codec), *special():
            data = batch([(s.now, b"key", VALUE, [])], codec, packed=packed)
            answer = produce(s, [(name, 0, data)], s.version("Produce", 7), f"{CODECS[codec]}: {note}")
            taken += codes(answer) == {0}
        # Kafka serves an unusual frame as it came, and then only the Java client can read it.
        assert s.is_kafka or len(read(s, name, 0, taken)) == taken


SEQUENCES = [frames]
