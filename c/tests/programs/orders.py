"""The program of orders.c in Python: orders.py write KIND DURABILITY SEED."""

import os
import random
import sys
from concurrent.futures import ThreadPoolExecutor

import stonelog

_, _, kind, durability, seed = sys.argv


def open_orders():
    if kind == "log":
        level = "always" if durability == "always" else "manual"
        writes_through = level == "manual" and int(seed) % 2 == 1
        return stonelog.Log("data", durability=level, write_through=writes_through, segment_bytes=8192)
    level = "always" if durability == "always" else 600
    return stonelog.Queue("data", durability=level, shared=kind == "shared", max_bytes=1 << 20)


def promise(verb, number, text="-"):
    os.write(1, f"{verb} {number:d} {text}\n".encode())


def sync_if_asked():
    if durability == "synced":
        orders.sync()


def place_orders(thread):
    dice = random.Random(f"{seed} {thread} {child == 0}")
    for order in range(4):
        text = dice.choice("abcdef") * dice.randint(1, 3000 if order % 2 else 40)
        number = orders.append(text.encode()) if kind == "log" else orders.push(text.encode())
        sync_if_asked()
        promise("stored", number, text)
        if kind != "log" and order % 2 and (job := orders.take(timeout=0)):
            promise("acking", job.id)
            job.ack()
            sync_if_asked()
            promise("acked", job.id)


child = os.fork() if kind == "shared" else None
with open_orders() as orders, ThreadPoolExecutor(3) as pool:
    list(pool.map(place_orders, range(3)))
if child:
    sys.exit(os.waitpid(child, 0)[1] != 0)
