"""Checks what the header promises of the stack, in each test of calls/ and in many repairs."""

import os
from pathlib import Path

from support import TESTS, Case, build_tests, run

# The promise is for the optimised library. A test's own frames count too.
MOST_BYTES = (160 if os.environ.get("STONELOG_UNOPTIMISED") else 48) << 10


def bytes_by_test(*sources: Path) -> dict[str, int]:
    # Otherwise, the first call of each function would also run the dynamic linker.
    program = build_tests(TESTS / "stack.c", *sources, "-I", TESTS, "-Wl,--wrap=main,-z,now")
    used = {}
    for name in run(program).split():
        os.mkdir(name)
        used[name] = int(run(program, name, cwd=name))
    return used


class Stack(Case):
    def test_each_call_fits(self) -> None:
        Path("deep.c").write_text(
            '#include "check.h"\n'
            f"TEST(too_deep) {{ volatile char bytes[{MOST_BYTES}]; bytes[0] = 0; (void)bytes[0]; }}\n"
        )
        used = bytes_by_test(*TESTS.glob("calls/*.c"), Path("deep.c"))
        too_deep = {name: count for name, count in used.items() if count > MOST_BYTES}
        self.assertEqual(list(too_deep), ["too_deep"], too_deep)
