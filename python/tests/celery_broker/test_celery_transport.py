"""The transport through kombu's calls: its input, its files, and its rules for consumers."""

import json
import os
import socket
import tempfile
import time
import uuid
from pathlib import Path

import celery_shop
import kombu
import pytest
from celery_rig import kill, shop_fixture, until  # noqa: F401
from conftest import PATIENCE, run
from kombu.common import Broadcast
from kombu.exceptions import OperationalError

import stonelog.celery
from stonelog.celery import _deliveries, _files, _mailboxes, _messages, _sources, _waiting

DAY = 24 * 3600


@pytest.fixture
def connection(shop):
    with kombu.Connection(shop.url) as opened:
        yield opened


def publish(connection, queue, *bodies):
    for body in bodies:
        connection.Producer().publish(body, routing_key=queue)


def bodies_in(queue):
    return [message.payload for message in iter(lambda: queue.get(no_ack=True), None)]


def declared(connection, queue):
    bound = queue(connection.default_channel)
    bound.declare()
    return bound


def consume(connection, names, prefetch_count):
    """Returns the consumer, and a function that waits for its next message."""
    arrived = []
    queues = [kombu.Queue(name) for name in names]
    consumer = connection.Consumer(queues, on_message=arrived.append, prefetch_count=prefetch_count)
    consumer.consume()

    def receive(timeout=PATIENCE):
        while not arrived:
            connection.drain_events(timeout=timeout)
        return arrived.pop(0)

    return consumer, receive


def test_stonelog_itself_imports_no_celery():
    assert run("import sys; print({'celery', 'kombu'} & set(sys.modules))") == "set()\n"


@pytest.mark.parametrize("path", ["tasks", "./tasks", "localhost/tasks", "~/tasks", ""])
def test_a_relative_path_fails_at_the_call(shop, path):
    shop.configure(broker_url=f"stonelog://{path}")
    with pytest.raises(OperationalError, match="no absolute path"):
        shop.send("add", 1, 2)
    assert os.listdir() == []


def test_a_directory_without_rights_fails_at_the_call(shop):
    shop.send("add", 1, 2)  # The other user may be unable to import what this needs.
    user = os.geteuid()
    with tempfile.TemporaryDirectory() as directory:
        os.chmod(directory, 0o555)
        for path in (directory, f"{directory}/tasks"):
            shop.configure(broker_url=f"stonelog://{path}")
            os.seteuid(user or 65534)
            try:
                with pytest.raises(OperationalError, match="(?i)permission denied") as raised:
                    shop.send("add", 1, 2)
            finally:
                os.seteuid(user)
            assert path in str(raised.value)


def test_no_name_leads_outside_the_directory(shop, connection, tmp_path):
    names = ["..", "../out", f"{tmp_path}/out", ".celery-1", "a\0b", "Mails", "mails", "größe"]
    for name in names:
        shop.send("note", name, queue=name)
        declared(connection, kombu.Queue(f"{name}/..", kombu.Exchange(name), exclusive=True))
    with pytest.raises(OperationalError, match="too long"):
        shop.send("note", 1, queue="x" * 300)
    assert (os.listdir(), os.listdir("disk")) == (["disk"], ["tasks"])
    assert shop.queues.names() == sorted(names)
    assert all(shop.counts(name) == {"waiting": 1} for name in names)


def test_the_stored_forms_of_version_1_stay_readable(shop, connection):
    shop.queues.open("mails").push(
        b'{"task":null,"version":1,"body":"/wA=","base64":true,"content-encoding":"binary",'
        b'"content-type":"application/data","headers":{},"properties":{"delivery_info":{}},"new":1}'
    )
    folder = shop.directory / ".celery-1/bindings/8d9001d32c6a703d95921a77115050f3"
    folder.mkdir(parents=True)
    binding = folder / "83cabe8932a241d75a10e38671edf91f.json"
    binding.write_text(
        '{"exchange": "shop", "type": "topic", "routing_key": "mail.#", "queue": "mails", '
        '"process": null}'
    )
    connection.Producer().publish("routed", exchange="shop", routing_key="mail.new")
    assert bodies_in(declared(connection, kombu.Queue("mails"))) == [b"\xff\0", "routed"]


def test_what_is_no_message_is_set_aside(shop, connection):
    queue = shop.queues.open("mails")
    publish(connection, "other", "text")
    [job] = shop.queues.open("other").jobs()
    changes = [{"version": 2}, {"headers": 1}, {"properties": {}}, {"body": 1}]
    bad = [json.dumps({**json.loads(job.data), **change}).encode() for change in changes]
    queue.push_batch([*bad, b"", b"\xff", b"[]", b"[" * 100_000, job.data])
    _, receive = consume(connection, ["mails"], 1)
    assert receive().payload == "text"
    newer, *others = [job.reason for job in queue.failed()]
    assert "Upgrade Stonelog" in newer
    assert ["no message of Celery" in reason for reason in others] == [True] * 7


def test_a_damaged_binding_fails_the_send_until_it_is_declared_again(shop, connection):
    queue = declared(connection, kombu.Queue("mails", kombu.Exchange("shop", "fanout")))
    [binding] = shop.directory.glob(".celery-1/bindings/*/*.json")
    binding.write_text(binding.read_text().replace("mails", "nails"))
    with pytest.raises(OperationalError, match="is damaged"):
        connection.Producer().publish("refused", exchange="shop")
    queue.declare()
    connection.Producer().publish("routed", exchange="shop")
    assert bodies_in(queue) == ["routed"]


def test_topics_follow_the_rules_of_amqp(shop, connection):
    keys = ["a", "a.b", "a.b.c", "b.c"]
    wanted = {"#": keys, "a.#": keys[:3], "a.*": ["a.b"], "#.c": keys[2:], "*": ["a"], "c.#": []}
    exchange = kombu.Exchange("shop", "topic")
    queues = [declared(connection, kombu.Queue(it, exchange, it, exclusive=True)) for it in wanted]
    with kombu.Connection(shop.url) as other:
        for key in keys:
            other.Producer().publish(key, exchange="shop", routing_key=key)
    assert {queue.name: bodies_in(queue) for queue in queues} == wanted


def test_a_task_that_matches_no_queue_fails_at_the_call(shop):
    mails = kombu.Queue("mails", kombu.Exchange("shop", "topic"), "mail.#", auto_delete=True)
    shop.send("note", 1, queue=mails, routing_key="mail.new")
    with pytest.raises(OperationalError, match="no queue for the routing key 'nail.new'"):
        shop.send("note", 2, queue=mails, routing_key="nail.new")
    assert shop.counts("mails") == {"waiting": 1}


def test_a_task_for_an_exchange_without_queues_fails_at_the_call(shop):
    shop.configure(has_topic_queue=True)
    with pytest.raises(OperationalError, match="no queue for the routing key 'mail.welcome'"):
        shop.send("note", 1, exchange="shop", routing_key="mail.welcome")


def test_a_broadcast_fails_when_its_last_reader_has_died(shop):
    declaring = f"Broadcast('all')(Connection({shop.url!r}).channel()).declare(); os._exit(0)"
    run(f"import os; from kombu import Connection; from kombu.common import Broadcast; {declaring}")
    shop.app.conf.task_queues = [Broadcast("all")]
    with pytest.raises(OperationalError, match="the exchange 'all' has no queue"):
        shop.send("note", "reload", queue="all")


def test_an_unbound_or_deleted_queue_gets_nothing(connection):
    exchange = kombu.Exchange("shop", "fanout")
    queues = [declared(connection, kombu.Queue(name, exchange)) for name in "abc"]
    queues[0].queue_unbind()
    queues[1].delete()
    connection.Producer().publish("new", exchange="shop")
    assert list(map(bodies_in, queues)) == [[], [], ["new"]]


def test_a_declaration_counts_only_the_due_tasks(shop, connection):
    shop.send("note", "now")
    shop.send("note", "tomorrow", countdown=DAY)
    channel = connection.default_channel
    for passive in (True, False):
        assert channel.queue_declare("celery", passive=passive).message_count == 1


@pytest.mark.parametrize(
    "serializer, letter, most_bytes",
    [("pickle", b"x", 12 << 20), ("json", b"\xff", 12 << 20), ("json", "x", 16 << 20)],
)
def test_the_largest_arguments_are_those_of_the_manual(shop, serializer, letter, most_bytes):
    shop.send("note", letter * (most_bytes - 4096), serializer=serializer)
    with pytest.raises(OperationalError, match="12 MiB"):
        shop.send("note", letter * most_bytes, serializer=serializer)
    assert shop.counts() == {"waiting": 1}


def test_a_worker_does_not_keep_a_task_that_is_too_large(shop, monkeypatch):
    def frozen(*_):
        raise stonelog.UnansweredError("the owner is frozen")

    monkeypatch.setattr("stonelog.celery._broker.Broker._store", frozen)
    monkeypatch.setattr("stonelog.celery._worker.is_calling", lambda: True)
    monkeypatch.setattr("stonelog.celery._worker.send_later", lambda *_: None)
    monkeypatch.setattr("stonelog.celery._running.would_send_again", lambda: True)
    with pytest.raises(OperationalError, match="the limit is 16 MiB"):
        shop.send("note", "x" * (16 << 20))


def test_a_full_pipe_of_a_mailbox_does_not_stop_a_sender_with_eventlet(shop, connection):
    declared(connection, kombu.Queue("unread", exclusive=True))
    [pipe] = shop.directory.rglob(".pipe")
    with _files.opened(str(pipe), os.O_RDWR) as descriptor:
        with pytest.raises(BlockingIOError):
            while True:
                os.write(descriptor, bytes(4096))
        sending = f"kombu.Connection({shop.url!r}).Producer().publish('sent', routing_key='unread')"
        patching = "import eventlet; eventlet.monkey_patch()"
        program = f"{patching}; import kombu, stonelog.celery; {sending}"
        assert shop.python("-c", program).wait(PATIENCE) == 0
    assert connection.default_channel.basic_get("unread").payload == "sent"


def test_each_worker_gets_a_broadcast_task(shop, connection):
    queues = [declared(connection, Broadcast("all")) for _ in range(2)]
    shop.app.conf.task_queues = [Broadcast("all")]
    shop.send("note", "reload", queue="all")
    assert [len(bodies_in(queue)) for queue in queues] == [1, 1]
    assert shop.queues.names() == []


def test_a_mailbox_has_priorities(connection):
    mailbox = declared(connection, Broadcast("all"))
    for number, priority in enumerate([0, -128, 127, 0, 30]):
        connection.Producer().publish(number, exchange="all", priority=priority)
    assert bodies_in(mailbox) == [2, 4, 0, 3, 1]


def test_queues_take_turns_within_one_prefetch_count_that_can_change(shop, connection):
    for name in "abc":
        publish(connection, name, *[name] * 10)
    consumer, receive = consume(connection, "abc", 1)
    order = ""
    for _ in range(9):
        message = receive()
        order += message.payload
        message.ack()
    assert order == "abc" * 3

    consumer.qos(prefetch_count=4)
    for _ in range(4):
        receive()
    with pytest.raises(socket.timeout):
        receive(timeout=0.05)
    assert sum(shop.counts(name).get("running", 0) for name in "abc") == 4

    connection.close()
    until(lambda: all(shop.counts(name) == {"waiting": 7} for name in "abc"))
    assert [job.id for job in shop.queues.open("a").jobs()] == list(range(3, 10)), "no copies"


def test_messages_that_always_come_back_pause(shop, connection, monkeypatch):
    # So no pause ends during the test, however slow the machine is.
    monkeypatch.setattr(_deliveries, "_PAUSES", [each * 1000 for each in _deliveries._PAUSES])
    publish(connection, "mails", *["bad"] * 5, "good")
    _, receive = consume(connection, ["mails"], 1)
    for is_repeated in [False, True] * 5:
        message = receive()
        assert (message.payload, message.delivery_info["redelivered"]) == ("bad", is_repeated)
        message.requeue()
    assert receive().payload == "good"
    assert shop.counts("mails") == {"waiting": 5, "running": 1}


def test_after_its_pause_a_message_waits_for_a_long_one_like_it(shop, connection, monkeypatch):
    monkeypatch.setattr(_deliveries, "_PAUSES", [0, 1000])
    monkeypatch.setattr(_deliveries, "_LONG_SECONDS", 0)
    _, receive = consume(connection, ["mails"], 2)
    for body in ("long", "deadly"):
        publish(connection, "mails", body)
        for _ in range(2):
            receive().requeue()
        if body == "long":
            assert receive().payload == "long"
    publish(connection, "mails", "new")
    assert receive().payload == "new"
    assert shop.counts("mails") == {"waiting": 1, "running": 2}


def test_a_restart_is_no_kill(shop):
    for number in range(4):
        with kombu.Connection(shop.url) as connection:
            publish(connection, "mails", number)
            _, receive = consume(connection, ["mails"], 1)
            message = receive()
            assert (message.payload, message.delivery_info["redelivered"]) == (0, False)


def test_an_idle_consumer_does_not_poll(connection, monkeypatch):
    sleeps = []
    sleep = _waiting.Waiter.sleep
    monkeypatch.setattr(_waiting.Waiter, "sleep", lambda *given: sleeps.append(sleep(*given)))
    connection.Consumer([kombu.Queue("mails"), Broadcast("all")]).consume()
    for seconds in (0.2, 1):
        sleeps.clear()
        with pytest.raises(socket.timeout):
            connection.drain_events(timeout=seconds)
    assert len(sleeps) <= 5


def test_a_forked_child_that_closes_the_connection_changes_nothing(shop):
    program = f"""if True:
        import os, kombu, stonelog.celery
        connection = kombu.Connection({shop.url!r})
        held = connection.SimpleQueue("held")
        held.put("job")
        message = held.get()
        mailbox = connection.SimpleQueue(kombu.Queue("box", None, "box", exclusive=True))
        mailbox.put("letter")
        if os.fork() == 0:
            connection.close()
            raise SystemExit
        assert os.wait()[1] == 0
        assert (held.qsize(), mailbox.get_nowait().payload) == (0, "letter")
        message.ack()
    """
    assert shop.python("-c", program).wait(PATIENCE) == 0
    assert shop.counts("held") == {}


def test_a_subscriber_that_never_reads_stops_nobody_and_goes_with_its_process(shop, monkeypatch):
    monkeypatch.setattr(_mailboxes, "MOST_MESSAGES", 20)
    monkeypatch.setattr(_mailboxes, "_SECONDS_BETWEEN_TRIMS", 0)
    program = """if True:
        import signal
        from celery_shop import app
        receiver = app.events.Receiver(app.connection())
        receiver.queue(receiver.channel).declare()
        print("subscribed")
        signal.pause()
    """
    subscriber = shop.python("-c", program)
    until(lambda: "subscribed" in subscriber.output())
    with shop.app.events.default_dispatcher() as events:
        for number in range(100):
            events.send("task-test", number=number)
        files = sorted(shop.directory.glob(".celery-1/mailboxes/*/*/[0-9]*"))
        bodies = [json.loads(json.loads(path.read_text())["body"]) for path in files]
        assert [body["number"] for body in bodies] == list(range(79, 100))
        kill(subscriber)
        events.send("task-test")
    assert list(shop.directory.glob(".celery-1/**/*process-*")) == []


def test_unread_results_and_unused_mailboxes_expire(shop, connection, monkeypatch):
    def results(expires):
        queue = kombu.Queue(str(uuid.uuid4()), auto_delete=True, expires=expires)
        publish(connection, declared(connection, queue).name, "result")
        return queue

    monkeypatch.setattr(_mailboxes, "_SECONDS_BETWEEN_EXPIRIES", DAY)
    kept, unread, unused = results(DAY), results(0.01), results(0.01)
    connection.Consumer([unread]).consume()
    time.sleep(0.02)
    monkeypatch.setattr(_mailboxes, "_SECONDS_BETWEEN_EXPIRIES", 0)
    assert [bodies_in(declared(connection, it)) for it in (kept, unread)] == [["result"], []]
    publish(connection, unused.name, "too late")
    assert len(list(shop.directory.glob(".celery-1/mailboxes/*"))) == 2
    assert shop.queues.names() == []


@pytest.mark.skipif(os.geteuid() != 0, reason="only root can give files away")
def test_the_mailboxes_of_root_belong_to_the_owner_of_the_directory(shop, connection):
    shop.directory.mkdir(parents=True)
    os.chown(shop.directory, 65534, 65534)
    publish(connection, declared(connection, Broadcast("all")).name, "letter")
    statuses = [path.stat() for path in shop.directory.rglob("*")]
    assert {(each.st_uid, each.st_mode & 0o077) for each in statuses} == {(65534, 0)}


def delayed_ids(shop):
    jobs = shop.queues.open("celery").jobs("delayed")
    return [json.loads(job.data)["headers"]["id"] for job in jobs]


@pytest.mark.parametrize("serializer", ["json", "pickle"])
def test_a_revoke_finds_all_messages_of_an_id_or_a_stamp(shop, serializer):
    shop.configure(task_serializer=serializer)
    ids = ["same"] * 3 + ["long" * 100] + ["many"] * 10
    for task_id in ids:
        shop.send("add", 1, 2, task_id=task_id, countdown=20 * 365 * DAY)
    for customer in ("ada", "bob"):
        task = shop.app.tasks["add"].s(1, 2)
        task.stamp(customer=customer)
        task.apply_async(task_id=customer, countdown=DAY)
    assert delayed_ids(shop) == [*ids, "ada", "bob"]
    shop.app.control.revoke(["same", "long" * 100, "unknown"])
    shop.app.control.revoke_by_stamped_headers({"customer": "ada"})
    assert delayed_ids(shop) == ["many"] * 10 + ["bob"]


def test_a_revoke_keeps_no_further_queue_open(shop):
    sent = shop.send("add", 1, 2, countdown=DAY)
    shop.queues.close("celery")
    shop.app.control.revoke(sent.id)
    # An opening that is not shared fails beside any other.
    with stonelog.Queue(shop.directory / "celery") as queue:
        assert queue.stats().delayed == 0


def test_waiting_and_delayed_tasks_move_to_another_broker(shop):
    first = shop.send("note", "ü", queue="moved", priority=7, compression="gzip")
    second = shop.send("note", "later", queue="moved", countdown=90 * DAY)
    shop.queues.open("moved").push(b"no message")
    with pytest.raises(stonelog.UsageError, match="still has the broker"):
        stonelog.celery.move_tasks(shop.url, shop.app)
    Path("file").touch()
    broken = celery_shop.make_app({"broker_url": f"stonelog://{Path('file').absolute()}"})
    with pytest.raises(OperationalError):
        stonelog.celery.move_tasks(shop.url, broken)

    new = celery_shop.make_app({"broker_url": "memory://"})
    assert stonelog.celery.move_tasks(shop.url, new) == 2
    assert shop.counts("moved") == {"waiting": 1}
    with new.connection() as connection:
        one, two = iter(lambda: connection.default_channel.basic_get("moved", no_ack=True), None)
    assert (one.headers["id"], one.payload[0], one.properties["priority"]) == (first.id, ["ü"], 7)
    assert (two.headers["id"], two.payload[0]) == (second.id, ["later"])
    assert two.headers["eta"] is not None


def test_a_task_that_a_killed_worker_has_kept_moves_too(shop, connection):
    shop.send("note", "kept", queue="Mails ü")
    with shop.queues.open("Mails ü").take() as job:
        connection.default_channel.broker.spool.add("Mails ü", _messages.decode(job.data))
    new = celery_shop.make_app({"broker_url": "memory://"})
    assert [stonelog.celery.move_tasks(shop.url, new) for _ in range(2)] == [1, 0]
    with new.connection() as other:
        assert other.default_channel.basic_get("Mails ü", no_ack=True).payload[0] == ["kept"]


def consume_commands(connection, on_message):
    commands = kombu.Queue("commands", kombu.Exchange("control", "fanout"), exclusive=True)
    kombu.Consumer(connection.channel(), [commands], no_ack=True, on_message=on_message).consume()
    return lambda body: connection.Producer().publish(body, exchange="control")


def test_a_command_does_not_overtake_a_task_for_an_idle_worker(connection, monkeypatch):
    monkeypatch.setattr(_sources, "_LONGEST_HOLD_SECONDS", PATIENCE)
    arrived = []
    send_command = consume_commands(connection, arrived.append)
    tasks = declared(connection, kombu.Queue("tasks"))
    connection.Consumer([tasks], no_ack=True, on_message=arrived.append).consume()
    for _ in range(2):
        with pytest.raises(socket.timeout):
            connection.drain_events(timeout=0)
        # Its answer comes after those to the consumer's calls.
        tasks.queue_declare(passive=True)
    publish(connection, "tasks", "task")
    tasks.queue_declare(passive=True)
    send_command("command")
    while len(arrived) < 2:
        connection.drain_events(timeout=PATIENCE)
    assert [message.payload for message in arrived] == ["task", "command"]


def test_a_task_that_never_arrives_does_not_stop_commands(connection, monkeypatch):
    monkeypatch.setattr(connection.transport, "is_job_coming", lambda: True)
    arrived = []
    consume_commands(connection, arrived.append)("command")
    connection.drain_events(timeout=PATIENCE)
    assert [message.payload for message in arrived] == ["command"]
