"""Counts words with Faust. The arguments are SERVERS DIRECTORY, and then those of `faust`."""

import sys

import faust

servers, directory = sys.argv.pop(1), sys.argv.pop(1)
brokers = [f"kafka://{server}" for server in servers.split(",")]
app = faust.App("count", broker=brokers, datadir=directory, topic_partitions=2, web_bind="127.0.0.1")
words, counts = (app.topic(name, key_serializer="raw", value_serializer="raw") for name in ("words", "counts"))
total = app.Table("total", default=int)


@app.agent(words)
async def count(stream):
    async for word in stream:
        total[word.decode()] += 1
        await counts.send(key=word, value=b"%d" % total[word.decode()])


app.main()
