"""The test cases that the package `eventsourcing` has for persistence modules, and some more."""

import os
import threading
from unittest import mock
from uuid import uuid4

import pytest
from conftest import PATIENCE, start
from eventsourcing.application import Application
from eventsourcing.domain import Aggregate, event
from eventsourcing.persistence import (
    DataError,
    IntegrityError,
    OperationalError,
    StoredEvent,
    Tracking,
)
from eventsourcing.system import ProcessApplication, SingleThreadedRunner, System
from eventsourcing.tests import application as of_applications
from eventsourcing.tests import persistence as of_recorders
from eventsourcing.utils import Environment

import stonelog
from stonelog import eventsourcing as module

SETTINGS = {"PERSISTENCE_MODULE": "stonelog.eventsourcing", "STONELOG_DIRECTORY": "store"}


@pytest.fixture(autouse=True)
def selected():
    with mock.patch.dict(os.environ, SETTINGS):
        yield


class Recording:
    def create_recorder(self):
        streams = stonelog.Streams(uuid4().hex)
        self.addCleanup(streams.close)
        return self.recorder(streams)


class TextIds:
    def new_originator_id(self):
        return f"$tracking/{uuid4()}"


class TestAggregates(Recording, of_recorders.AggregateRecorderTestCase):
    recorder = module.AggregateRecorder


class TestAggregatesFromZero(TestAggregates):
    INITIAL_VERSION = 0


class TestAggregatesFromSeven(TextIds, TestAggregates):
    INITIAL_VERSION = 7


class TestSnapshots(TestAggregates):
    recorder = module.SnapshotRecorder


class TestApplicationRecorder(Recording, of_recorders.ApplicationRecorderTestCase):
    recorder = module.ApplicationRecorder

    def test_insert_subscribe(self):
        self.optional_test_insert_subscribe()


class TestApplicationRecorderWithText(TextIds, TestApplicationRecorder):
    pass


class TestNonInterleaving(Recording, of_recorders.NonInterleavingNotificationIDsBaseCase):
    recorder = module.ApplicationRecorder


class TestTracking(Recording, of_recorders.TrackingRecorderTestCase):
    recorder = module.TrackingRecorder


class TestProcessRecorder(Recording, of_recorders.ProcessRecorderTestCase):
    recorder = module.ProcessRecorder


class OwnTrackingRecorder(module.TrackingRecorder):
    pass


class TestFactory(of_recorders.InfrastructureFactoryTestCase):
    def setUp(self):
        self.env = Environment("TestCase", SETTINGS)
        super().setUp()

    def expected_factory_class(self):
        return module.Factory

    def expected_aggregate_recorder_class(self):
        return module.AggregateRecorder

    def expected_application_recorder_class(self):
        return module.ApplicationRecorder

    def expected_tracking_recorder_class(self):
        return module.TrackingRecorder

    def tracking_recorder_subclass(self):
        return OwnTrackingRecorder

    def expected_process_recorder_class(self):
        return module.ProcessRecorder


class TestExampleApplication(of_applications.ExampleApplicationTestCase):
    expected_factory_topic = "stonelog.eventsourcing:Factory"


class Dog(Aggregate):
    def __init__(self):
        self.tricks = 0

    @event("Learned")
    def learn(self):
        self.tricks += 1


def test_snapshots_come_in_any_order_and_survive_a_restart():
    settings = {"IS_SNAPSHOTTING_ENABLED": "y"}
    school = Application(settings)
    dog = Dog()
    for _ in range(12):
        dog.learn()
    school.save(dog)
    for version in [10, 2, 9]:
        school.take_snapshot(dog.id, version)
    school.close()

    school = Application(settings)
    assert [it.originator_version for it in school.snapshots.get(dog.id)] == [2, 9, 10]
    assert [school.repository.get(dog.id, version=it).tricks for it in (1, 5, None)] == [0, 4, 12]
    school.close()


class School(Application):
    pass


class Register(ProcessApplication):
    def policy(self, domain_event, processing_event):
        if isinstance(domain_event, Dog.Learned):
            processing_event.collect_events(Dog())


def test_a_system_processes_each_event_once_across_restarts():
    for rounds in (1, 2):
        with SingleThreadedRunner(System([[School, Register]])) as runner:
            dog = Dog()
            dog.learn()
            runner.get(School).save(dog)
            recorder = runner.get(Register).recorder
            assert recorder.max_tracking_id("School") == 2 * rounds
            assert len(recorder.select_notifications(None, 9)) == rounds
    assert sorted(os.listdir("store")) == ["Register", "School"]


def test_notifications_skip_the_tracking():
    with stonelog.Streams("events") as streams:
        recorder = module.ProcessRecorder(streams)
        events = [StoredEvent("dog", version, "topic", b"") for version in (1, 2)]
        assert recorder.insert_events(events[:1], tracking=Tracking("up", 5)) == [1]
        assert recorder.insert_events(events[1:], tracking=Tracking("up", 6)) == [3]
        assert [it.id for it in recorder.select_notifications(None, 9)] == [1, 3]
        assert recorder.max_notification_id() == 3
        subscription = recorder.subscribe(gt=1)
        assert next(subscription).id == 3
        threading.Timer(0.05, streams.close).start()
        with pytest.raises(OperationalError):
            next(subscription)


def test_the_stored_bytes_stay():
    with stonelog.Streams("events") as streams:
        events = [StoredEvent("$dog", 0, "é", b"state")]
        module.ProcessRecorder(streams).insert_events(events, tracking=Tracking("up", 5))
        assert [(it.stream, it.data.hex()) for it in streams.read_all()] == [
            ("$$dog", "00" "0000000000000000" "0200" "c3a9" + b"state".hex()),
            ("$tracking/up", "0500000000000000"),
        ]


def test_bad_input_gets_the_errors_of_the_package():
    with pytest.raises(OSError, match="STONELOG_DIRECTORY"):
        module.Factory({})
    with stonelog.Streams("events") as streams:
        recorder = module.AggregateRecorder(streams)
        with pytest.raises(DataError, match="limit is 255"):
            recorder.insert_events([StoredEvent("d" * 256, 1, "topic", b"")])
        recorder.insert_events([StoredEvent("dog", 1, "topic", b"")])
        with pytest.raises(IntegrityError, match="must have version 2"):
            recorder.insert_events([StoredEvent("dog", 3, "topic", b"")])


@pytest.mark.skipif(os.name == "nt", reason="Windows has only one process")
def test_processes_with_unrelated_aggregates_have_no_conflict():
    code = """
        from eventsourcing.application import Application
        from eventsourcing.domain import Aggregate
        application = Application()
        aggregate = Aggregate()
        for _ in range(100):
            application.save(aggregate)
            aggregate.trigger_event(Aggregate.Event)
    """
    writers = [start(code) for _ in range(4)]
    for writer in writers:
        writer.communicate(timeout=PATIENCE)
    assert [writer.returncode for writer in writers] == [0] * 4
    application = Application()
    assert application.recorder.max_notification_id() == 400
    application.close()
