"""The header, the Rust source, the installed libraries and the releases have one interface."""

import re
from pathlib import Path

import declarations
from support import CRATE, PREFIX, SANITIZERS, TESTS, Case, build, build_tests, run

HEADER = declarations.of_header((PREFIX / "include/stonelog.h").read_text())
FUNCTIONS = {found[1]: line for line in HEADER if (found := re.search(r"(stonelog_\w+)\(", line))}
# Only calls that C does not have can give these.
ERRORS_WITHOUT_A_CODE = {
    "BackupRefused",
    "LostEvents",
    "NoSnapshot",
    "UnexpectedOffset",
    "UnexpectedValue",
    "UnexpectedVersion",
    "WouldBlock",
}


def text_of(folder, pattern):
    return "".join(path.read_text() for path in folder.rglob(pattern))


class Interface(Case):
    def test_the_header_has_the_types_and_numbers_of_the_source(self):
        # Rust's shared reference says that threads may share a handle, and not that it is constant.
        header = [line.replace("const stonelog_", "stonelog_") for line in HEADER]
        self.assertCountEqual(header, declarations.of_rust(text_of(CRATE / "src", "*.rs")))

    def test_both_libraries_export_the_headers_functions_and_no_more(self):
        for library, table in ("libstonelog.so", "--dynamic"), ("libstonelog.a", "--extern-only"):
            symbols = run("nm", "--defined-only", table, PREFIX / "lib" / library)
            self.assertCountEqual(re.findall(r"^\w+ \w (.+)", symbols, flags=re.M), list(FUNCTIONS))

    def test_nothing_that_was_released_has_changed(self):
        released = set(text_of(TESTS / "released", "*.txt").splitlines())
        self.assertIn("#define STONELOG_OK 0", released)
        self.assertEqual(released - set(HEADER), set())

    def test_no_two_codes_or_options_have_one_number(self):
        for kind in "ERR", "OPT":
            numbers = [line.split()[2] for line in HEADER if line.startswith(f"#define STONELOG_{kind}_")]
            self.assertCountEqual(numbers, set(numbers))

    def test_each_error_of_the_library_has_a_code(self):
        variants = (CRATE / "../src/error.rs").read_text().split("pub enum Error {")[1].split("\n}")[0]
        known = re.findall(r"Error::(\w+)", (CRATE / "src/failure.rs").read_text())
        without = set(re.findall(r"^    (\w+)", variants, flags=re.M)) - set(known)
        self.assertEqual(without, ERRORS_WITHOUT_A_CODE)

    def test_the_library_has_no_switch_for_deliberate_bugs(self):
        switch = b"STONELOG_MUTANT"
        self.assertTrue(switch in (CRATE / "../src/support/mutant.rs").read_bytes())
        self.assertFalse(switch in (PREFIX / "lib/libstonelog.a").read_bytes())

    def test_the_sanitized_tests_call_each_function(self):
        tests = text_of(TESTS / "calls", "*.c") + (TESTS / "check.c").read_text()
        self.assertEqual([name for name in FUNCTIONS if f"{name}(" not in tests], [])

    def test_each_function_survives_null_for_all_arguments(self):
        calls = []
        for name, line in FUNCTIONS.items():
            call = f"{name}({'0, ' * line.count(',')}"
            if line.endswith("**error)") and name != "stonelog_set_warning_callback":
                calls.append(f'FAILS(MISUSE, "is NULL", {call}&error));')
                calls.append(f"CHECK({call}0) == STONELOG_ERR_MISUSE);")
            elif not line.endswith("(void)"):
                calls.append(f"{call}0);")
        Path("null.c").write_text("\n".join(['#include "check.h"', "TEST(null) {", *calls, "}\n"]))
        run(build_tests("null.c", "-I", TESTS, *SANITIZERS), "null")

    def test_the_header_stands_alone_and_has_the_version_of_the_library_and_pkg_config(self):
        source = """#include <stonelog.h>
            #include <stdio.h>
            #if STONELOG_VERSION_NUMBER >= 1008
            int main(void) {
                printf("%s %s %ld ", stonelog_version(), STONELOG_VERSION, STONELOG_VERSION_NUMBER);
                printf("%d.%d.%d", STONELOG_VERSION_MAJOR, STONELOG_VERSION_MINOR, STONELOG_VERSION_PATCH);
            }
            #endif
            """
        Path("version.c").write_text(source)
        version = run("pkg-config", "--modversion", "stonelog").strip()
        number = int("".join(part.zfill(3) for part in version.split(".")))
        for compiler in ("cc", "-std=c99", "-Wstrict-prototypes"), ("c++", "-std=c++11"):
            program = build("version", "version.c", compiler=compiler)
            self.assertEqual(run(program), f"{version} {version} {number} {version}")

    def test_each_result_has_its_own_text(self):
        results = re.findall(r"^#define (STONELOG_(?:OK|NONE|STOPPED|ERR_\w+)) ", "\n".join(HEADER), flags=re.M)
        calls = "".join(f"puts(stonelog_strerror({result}));" for result in [*results, "-9999"])
        Path("texts.c").write_text(f"#include <stonelog.h>\n#include <stdio.h>\nint main(void) {{ {calls} }}\n")
        texts = run(build("texts", "texts.c")).splitlines()
        self.assertGreater(len(results), 30)
        self.assertEqual(len(set(texts) - {""}), len(results) + 1)
