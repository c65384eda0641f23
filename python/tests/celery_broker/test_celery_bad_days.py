"""Real workers through kills, a frozen owner and a full queue."""

import os
import signal
from pathlib import Path

import pytest
from celery_rig import IS_FULL, freeze, kill, notes, shop_fixture, stop, until  # noqa: F401
from kombu.exceptions import OperationalError


def test_kills_lose_no_task_and_set_none_aside(shop):
    worker = shop.worker()  # the first owner
    for number in range(100):
        if number in (10, 40, 70):
            shop.send("hold", f"gate{number}")
            shop.send("hold", f"gate{number}")
        shop.send("note", number)
    for gate in ("gate10", "gate40", "gate70"):
        until(lambda gate=gate: notes().count(f"start {gate}") == 2)
        until(lambda: shop.counts()["running"] == 8)
        kill(worker)
        until(lambda: "running" not in shop.counts())
        assert list(shop.counts()) == ["waiting"]
        Path(gate).touch()
        worker = shop.worker()
    until(lambda: shop.counts() == {})
    assert set(notes()) >= {*map(str, range(100)), "end gate10", "end gate40", "end gate70"}


def test_the_task_of_a_killed_worker_comes_again_although_its_child_lives(shop):
    first = shop.worker()
    shop.send("hold", "gate")
    until(notes)
    os.kill(first.pid, signal.SIGKILL)
    until(lambda: shop.counts() == {"waiting": 1})


def test_an_early_acknowledgement_arrives_while_the_task_runs(shop):
    shop.send("hold", "gate")
    shop.worker(task_acks_late=False)
    until(lambda: (notes(), shop.counts()) == (["start gate"], {}))


def test_a_busy_worker_takes_nothing_from_its_other_queue(shop):
    shop.worker("-Psolo", "-c1", "--prefetch-multiplier=1", "-Qcelery,mails")
    shop.send("hold", "gate")
    until(notes)
    shop.send("note", "mail", queue="mails")
    assert shop.counts("mails") == {"waiting": 1}
    Path("gate").touch()
    until(lambda: "mail" in notes())


@pytest.mark.skipif(not IS_FULL, reason="Celery takes 5 s to notice each death")
def test_tasks_that_kill_their_process_starve_no_other(shop):
    shop.send("poison")
    shop.send("note", "healthy")
    shop.worker("-c1", "--prefetch-multiplier=1")
    until(notes)
    assert "failed" not in shop.counts()


@pytest.mark.parametrize("ending", [signal.SIGKILL, *([signal.SIGCONT] if IS_FULL else [])])
def test_a_worker_keeps_its_tasks_while_the_owner_is_frozen(shop, ending):
    owner = shop.owner("celery")
    for name in ("long", "short"):
        shop.send("hold", name)
    worker = shop.worker("--prefetch-multiplier=1", "-Qcelery,mails")
    until(lambda: len(notes()) == 2)

    freeze(owner)
    Path("short").touch()
    until(lambda: len(shop.inspect().active()["one@shop"]) == 1)
    with pytest.raises(OperationalError, match="answer"):
        shop.send("note", "unanswered")
    until(lambda: "gets no task from 'celery', and waits" in worker.output())
    shop.send("note", "another queue", queue="mails")
    until(lambda: "another queue" in notes())

    owner.send_signal(ending)
    shop.send("note", "afterwards")
    until(lambda: "afterwards" in notes())
    Path("long").touch()
    until(lambda: shop.counts() == {})
    assert (notes().count("start long"), notes().count("start short")) == (1, 1)
    assert notes().count("unanswered") <= 1
    assert worker.output().count("Connected to") == 1


@pytest.mark.skipif(not IS_FULL, reason="each call waits 10 s for the owner")
def test_a_chain_outlasts_a_frozen_owner_and_the_worker_can_stop_during_a_freeze(shop):
    owner = shop.owner("celery")
    (shop.app.tasks["hold"].si("gate") | shop.app.tasks["note"].si("next")).delay()
    worker = shop.worker()
    until(notes)
    freeze(owner)
    Path("gate").touch()
    until(lambda: "succeeded" in worker.output())
    owner.send_signal(signal.SIGCONT)
    until(lambda: "next" in notes() and shop.counts() == {})
    assert notes().count("start gate") == 1 and notes().count("next") <= 2

    shop.send("hold", "last")
    until(lambda: "start last" in notes())
    freeze(owner)
    Path("last").touch()
    stop(worker)


def test_a_chain_goes_on_when_its_queue_has_room_for_it_again(shop):
    shop.configure(broker_transport_options={"max_tracked_jobs": 100})
    note = shop.app.tasks["note"]
    (note.si("first") | note.si("second").set(countdown=3600, queue="later")).delay()
    with pytest.raises(OperationalError, match="max_tracked_jobs"):
        while True:
            shop.send("note", "reminder", countdown=3600, queue="later")
    worker = shop.worker("-Psolo")
    until(lambda: "succeeded" in worker.output())
    shop.queues.open("later").clear()
    until(lambda: (shop.counts(), shop.counts("later")) == ({}, {"waiting": 1}))


NO_SECOND_RUN = [{"task_acks_late": False}, {"worker_deduplicate_successful_tasks": True}]


def test_what_a_finished_task_has_sent_to_a_frozen_queue_outlasts_a_kill(shop):
    shop.configure(task_acks_late=False, task_reject_on_worker_lost=None)
    owner = shop.owner("mails")
    freeze(owner)
    shop.send("forward")
    worker = shop.worker("-c1")
    until(lambda: "succeeded" in worker.output() and shop.counts() == {})
    kill(worker)
    kill(owner)
    shop.worker("-Psolo")
    until(lambda: shop.counts("mails") == {"waiting": 1} and not unsent(shop))
    assert notes() == ["sent"]


@pytest.mark.parametrize("settings", [{}, *NO_SECOND_RUN], ids=str)
def test_a_send_to_a_full_queue_gets_a_file_unless_its_task_would_run_again(shop, settings):
    shop.configure(broker_transport_options={"max_tracked_jobs": 100}, **settings)
    with pytest.raises(OperationalError, match="max_tracked_jobs"):
        while True:
            shop.send("note", "reminder", countdown=3600, queue="mails")
    shop.send("forward")
    worker = shop.worker("-Psolo")
    until(lambda: "succeeded" in worker.output())
    assert len(unsent(shop)) == len(settings)
    shop.queues.open("mails").clear()
    until(lambda: shop.counts() == {} and shop.counts("mails") and not unsent(shop))
    assert (notes(), shop.counts("mails")) == (["sent"], {"waiting": 1})


def unsent(shop):
    return list(shop.directory.glob(".celery-1/unsent/[0-9]*"))


@pytest.mark.parametrize("pool", ["solo", *(["prefork", "threads", "gevent"] if IS_FULL else [])])
def test_a_task_that_kills_its_whole_worker_pauses_and_the_others_run(shop, pool):
    shop.send("devour")
    others = {str(number) for number in range(5)}
    for text in others:
        shop.send("note", text)
    arguments = "-P", pool, "-c1", "--prefetch-multiplier=8", "--without-mingle"
    workers = [shop.celery("worker", *arguments)]

    def restart_if_dead():
        if workers[-1].poll() is not None:
            workers.append(shop.celery("worker", *arguments))

    until(lambda: restart_if_dead() or others <= set(notes()))
    assert notes()[:2] == ["redelivered: False", "redelivered: True"]
    assert ["pauses for" in worker.output() for worker in workers[:3]] == [False, False, True]
    until(lambda: restart_if_dead() or sum(shop.counts().values()) == 1)
    assert "failed" not in shop.counts()
