"""franz-go and sarama."""

import programs
from harness import Case, run
from journey import Journey


class FranzGo(Journey, Case):
    def program(self, *words):
        return run(programs.go(), "franz-go", *words)


class Sarama(Journey, Case):
    is_idempotent = False

    def program(self, *words):
        return run(programs.go(), "sarama", *words)
