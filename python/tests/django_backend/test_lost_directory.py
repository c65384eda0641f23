"""Somebody deletes the directory of the queues, or a link to it."""

import os

from supervised import PATIENCE, delete, noted, notes, text_of
from trial import drain, project, status, tasks, worker


def test_the_worker_ends_with_the_cause_and_the_sender_goes_on():
    with project():
        with worker() as process:
            tasks.say.enqueue("before")
            noted(1)
            delete("queues")
            result = tasks.say.enqueue("after")
            assert process.wait(PATIENCE) == 1
        assert "deleted while it was open" in text_of("output")
        assert status(result) == "READY"
        drain()
        assert notes() == ["before", "after"]


def test_a_sender_finds_all_queues_when_its_link_is_deleted():
    os.mkdir("release")
    os.symlink("../queues", "release/queues")
    with project(DIRECTORY=os.path.abspath("release/queues")):
        tasks.say.enqueue("before")
        delete("release")
        tasks.say.enqueue("after")
        assert status(tasks.say.using(queue_name="mails").enqueue("mail")) == "READY"
    with project():
        drain()
    assert sorted(notes()) == ["after", "before", "mail"]
