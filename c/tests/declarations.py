"""Reads the interface from the header and from the Rust source, as one line of C for each item.

As a program, it prints the lines of the header. Those of the latest release are in released/.
"""

import re
from pathlib import Path

HANDLES = {"Error", "Options", "Log", "Record", "Reader", "Consumer", "Queue", "Job", "List"}
TYPES = {
    "": "void",
    "bool": "bool",
    "c_char": "char",
    "c_int": "int",
    "c_void": "void",
    "i64": "int64_t",
    "u32": "uint32_t",
    "u64": "uint64_t",
    "usize": "size_t",
    "Text": "const char *",
    "Option<WarningCallback>": "stonelog_warning_callback",
} | {handle: f"stonelog_{handle.lower()}" for handle in HANDLES}


def one_line(text):
    return " ".join(text.split()).replace("* ", "*").replace("( ", "(")


def of_header(text):
    code = re.sub(r"/\*.*?\*/", "", text, flags=re.S)
    # Only the version differs between releases.
    code = re.sub(r"^#define STONELOG_VERSION.*", "", code.replace("\\\n", ""), flags=re.M)
    numbers = re.findall(r"^#define \w+ .+", code, flags=re.M)
    code = re.sub(r'^(#.*|extern "C" \{|\})$', "", code, flags=re.M)
    return [one_line(item) for item in numbers + code.split(";")[:-1]]


def type_in_c(rust):
    """It refuses a bare reference or box as an argument, because NULL would be undefined there."""
    if found := re.fullmatch(r"Out<Box<(\w+)>>", rust):
        return f"{type_in_c(found[1])} **"
    if found := re.fullmatch(r"Option<&(?:mut )?(\w+)>|Option<Box<(\w+)>>|Out<(.+)>|\*mut (.+)", rust):
        return f"{type_in_c(found[found.lastindex])} *"
    if rust.startswith("*const "):
        inner = type_in_c(rust.removeprefix("*const "))
        return f"{inner}const *" if inner.endswith("*") else f"const {inner} *"
    return TYPES[rust]


def parameters_in_c(rust):
    pairs = re.findall(r"(\w+): ([^,]+)", rust)
    return ", ".join(f"{type_in_c(kind.strip())} {name}" for name, kind in pairs) or "void"


def number_in_c(kind, value):
    if value == "i64::MAX":
        return "INT64_MAX"
    return f"({value})" if int(value) < 0 else value + "U" * (kind == "u32")


def of_rust(text):
    lines = [f"typedef struct {TYPES[handle]} {TYPES[handle]}" for handle in HANDLES]
    for name, kind, value in re.findall(r"^pub const (\w+): (\w+) = (.+);", text, flags=re.M):
        lines.append(f"#define STONELOG_{name} {number_in_c(kind, value)}")
    for name, rust, result in re.findall(r'"C" fn (stonelog_\w+)\(([^)]*)\)(?: -> (.+))? \{', text):
        lines.append(f"{type_in_c(result)} {name}({parameters_in_c(rust)})")
    callback = re.search(r'type WarningCallback =\s+unsafe extern "C" fn\(([^)]*)\);', text)
    lines.append(f"typedef void (*stonelog_warning_callback)({parameters_in_c(callback[1])})")
    return [one_line(line) for line in lines]


if __name__ == "__main__":
    print(*of_header((Path(__file__).parent / "../include/stonelog.h").read_text()), sep="\n")
