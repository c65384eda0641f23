"""Encodes any request and decodes any answer, from the schemas in Kafka's own jar.

A message is a dict with Kafka's field names. A field that a request leaves out has its default.
The decoder is strict, because a client can be: it refuses a null that the schema forbids,
an unknown tag, and bytes that are left over.
"""

import functools
import io
import json
import re
import select
import socket
import struct
import uuid
import zipfile

import jvm
from harness import PATIENCE

NUMBERS = {"bool": "?", "int8": "b", "int16": "h", "uint16": "H", "int32": "i", "int64": "q", "float64": "d"}
NO_ID = uuid.UUID(int=0)
# What `Connection.ask` returns if the server hangs up.
CLOSED = {"Closed": True}


class Malformed(Exception):
    pass


@functools.cache
def schemas():
    with zipfile.ZipFile(next(jvm.jars().glob("kafka-clients-*.jar"))) as jar:
        texts = [
            jar.read(name).decode() for name in jar.namelist() if re.fullmatch(r"common/message/.*json", name)
        ]
    return {
        found["name"]: found for found in (json.loads(re.sub(r"(?m)^\s*//.*$", "", text)) for text in texts)
    }


def schema(name):
    return schemas()[name]


def api_names():
    requests = [found for found in schemas().values() if found["type"] == "request"]
    return {found["apiKey"]: found["name"].removesuffix("Request") for found in requests}


@functools.cache
def span(versions):
    """The range for "3", "3-5", "3+" or "none"."""
    if versions == "none":
        return range(0)
    first, _, last = versions.replace("+", "-32767").partition("-")
    return range(int(first), int(last or first) + 1)


def varint(number):
    out = bytearray()
    while number > 127:
        out.append(number & 127 | 128)
        number >>= 7
    return bytes(out + bytes([number]))


class Reader(io.BytesIO):
    def take(self, count):
        if len(taken := self.read(count)) != count:
            raise Malformed(f"{count} bytes are needed, and {len(taken)} are left")
        return taken

    def numbers(self, layout):
        return struct.unpack(">" + layout, self.take(struct.calcsize(">" + layout)))

    def varint(self):
        number = shift = 0
        while (byte := self.take(1)[0]) > 127:
            number, shift = number | (byte & 127) << shift, shift + 7
        return number | byte << shift

    def end(self):
        if rest := self.read():
            raise Malformed(f"{len(rest)} bytes are left over")


@functools.cache
class Codec:
    """One version of one message."""

    def __init__(self, name, version):
        self.schema, self.version, self.found = schema(name), version, {}
        self.flexible = version in span(self.schema["flexibleVersions"])
        self.common = {shared["name"]: shared for shared in self.schema.get("commonStructs", [])}

    def holds(self, field, key):
        return self.version in span(field.get(key, "none"))

    def declared(self, parent):
        return parent.get("fields") or self.common.get(parent["type"].lstrip("[]"), {}).get("fields", [])

    def fields(self, parent):
        if id(parent) not in self.found:
            self.found[id(parent)] = [
                field for field in self.declared(parent) if self.holds(field, "versions")
            ]
        return self.found[id(parent)]

    def check_names(self, value, parent):
        """A misspelt field would be left out in silence, and the test would prove less."""
        fields = {field["name"]: field for field in self.declared(parent)}
        for name, inner in value.items():
            assert name in fields or name == "UnknownTags", f"{parent['name']} has no field {name}"
            for item in inner if isinstance(inner, list) else [inner]:
                if isinstance(item, dict) and name in fields:
                    self.check_names(item, fields[name])

    def is_compact(self, field):
        return self.holds(field, "flexibleVersions") if "flexibleVersions" in field else self.flexible

    def default(self, field):
        kind, given = field["type"], str(field.get("default", ""))
        if given == "null":
            return None
        if kind in NUMBERS:
            return given.lower() == "true" if kind == "bool" else int(given or "0", 0)
        if kind.startswith("[]"):
            return []
        plain = {"string": given, "bytes": b"", "records": None, "uuid": NO_ID}
        return plain[kind] if kind in plain else {f["name"]: self.default(f) for f in self.fields(field)}

    def encode(self, value, parent=None):
        out, tagged = [], []
        for field in self.fields(parent or self.schema):
            data = self.write(field, field["type"], value.get(field["name"], self.default(field)))
            if not self.holds(field, "taggedVersions"):
                out.append(data)
            elif field["name"] in value:
                tagged.append((int(field["tag"]), data))
        if self.flexible:
            tagged += value.get("UnknownTags", {}).items()
            out.append(varint(len(tagged)))
            out += [varint(tag) + varint(len(data)) + data for tag, data in sorted(tagged)]
        return b"".join(out)

    def write(self, field, kind, value):
        if kind in NUMBERS:
            return struct.pack(">" + NUMBERS[kind], value)
        if kind == "uuid":
            return value.bytes
        if kind[0].isupper():
            if kind == field["type"] and self.holds(field, "nullableVersions"):
                return b"\xff" if value is None else b"\1" + self.encode(value, field)
            return self.encode(value, field)
        value = value.encode() if isinstance(value, str) else value
        size = -1 if value is None else len(value)
        head = (
            varint(size + 1)
            if self.is_compact(field)
            else struct.pack(">h" if kind == "string" else ">i", size)
        )
        if kind.startswith("[]"):
            return head + b"".join(self.write(field, kind[2:], item) for item in value or [])
        return head + (value or b"")

    def decode(self, reader, parent=None):
        value, tags = {}, {}
        for field in self.fields(parent or self.schema):
            if self.holds(field, "taggedVersions"):
                tags[int(field["tag"])], value[field["name"]] = field, self.default(field)
            else:
                value[field["name"]] = self.read(reader, field, field["type"])
        for _ in range(reader.varint() if self.flexible else 0):
            if not (field := tags.pop(tag := reader.varint(), None)):
                raise Malformed(f"tag {tag} is unknown or repeated")
            inner = Reader(reader.take(reader.varint()))
            value[field["name"]] = self.read(inner, field, field["type"])
            inner.end()
        return value

    def read(self, reader, field, kind):
        if kind in NUMBERS:
            return reader.numbers(NUMBERS[kind])[0]
        if kind == "uuid":
            return uuid.UUID(bytes=reader.take(16))
        nullable = kind == field["type"] and self.holds(field, "nullableVersions")
        if kind[0].isupper():
            return None if nullable and reader.numbers("b")[0] < 0 else self.decode(reader, field)
        size = (
            reader.varint() - 1
            if self.is_compact(field)
            else reader.numbers("h" if kind == "string" else "i")[0]
        )
        if size < 0:
            if size < -1 or not nullable:
                raise Malformed(f"{field['name']} must not have the length {size}")
            return None
        if kind.startswith("[]"):
            return [self.read(reader, field, kind[2:]) for _ in range(size)]
        return reader.take(size).decode() if kind == "string" else reader.take(size)


class Connection:
    """Connects again after the server has hung up.

    `login` is a user and a password, and `tls` an SSLContext.
    """

    def __init__(self, address, client="oracle", login=None, tls=None):
        host, port = address.split(":")
        self.place, self.client, self.socket, self.sent, self.open = (host, int(port)), client, None, 0, []
        self.login, self.tls = login, tls

    def connect(self):
        # The first call can wait for Maven, and a server hangs up if the login comes late.
        schemas()
        self.socket = socket.create_connection(self.place, PATIENCE)
        self.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        if self.tls:
            self.socket = self.tls.wrap_socket(self.socket, server_hostname=self.place[0])
        if self.login:
            self.ask("SaslHandshake", 1, Mechanism="PLAIN")
            answer = self.ask("SaslAuthenticate", 1, AuthBytes="\0".join(["", *self.login]).encode())
            assert answer.get("ErrorCode") == 0, answer

    def send(self, api, version, request, answered=True):
        if not self.socket:
            self.connect()
        codec = Codec(api + "Request", version)
        codec.check_names(request, codec.schema)
        self.sent += 1
        header = {"RequestApiKey": codec.schema["apiKey"], "RequestApiVersion": version}
        header |= {"CorrelationId": self.sent, "ClientId": self.client}
        frame = Codec("RequestHeader", 1 + codec.flexible).encode(header) + codec.encode(request)
        if answered:
            self.open.append((api, version, self.sent))
        try:
            self.socket.sendall(struct.pack(">i", len(frame)) + frame)
        except ConnectionError:
            pass  # `receive` reports it.

    def take(self, count):
        data = b""
        while len(data) < count:
            if not self.socket or not (more := self.socket.recv(count - len(data))):
                raise ConnectionError
            data += more
        return data

    def has_answer(self):
        return bool(select.select([self.socket], [], [], 0)[0])

    def receive(self):
        api, version, number = self.open.pop(0)
        try:
            reader = Reader(self.take(struct.unpack(">i", self.take(4))[0]))
        except ConnectionError:
            self.close()
            return dict(CLOSED)
        codec = Codec(api + "Response", version)
        # A client must be able to read ApiVersions before it knows the server's versions.
        header = Codec("ResponseHeader", int(codec.flexible and api != "ApiVersions")).decode(reader)
        if header["CorrelationId"] != number:
            raise Malformed(f"the answer has the number {header['CorrelationId']}, not {number}")
        if api == "ApiVersions" and reader.getvalue()[4:6] == b"\0\x23":
            codec = Codec("ApiVersionsResponse", 0)
        answer = codec.decode(reader)
        reader.end()
        return answer

    def ask(self, api, version, /, **request):
        self.send(api, version, request)
        return self.receive()

    def close(self):
        if self.socket:
            self.socket.close()
        self.socket = None
