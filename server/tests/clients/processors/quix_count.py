"""Counts words with Quix Streams. The arguments are SERVERS DIRECTORY."""

import sys

from quixstreams import Application


def count(_, state):
    state.set("count", total := state.get("count", 0) + 1)
    return total


app = Application(
    broker_address=sys.argv[1],
    consumer_group="count",
    auto_offset_reset="earliest",
    state_dir=sys.argv[2],
    commit_interval=0.2,
)
words = app.dataframe(app.topic("words", value_deserializer="str"))
words.apply(count, stateful=True).to_topic(app.topic("counts"))
app.run()
