"""What a plain tool, or SQLite's shell, needs for the work of each command of log-repair."""

from steps import FILLED, MANY, run, step, write_lines

write_lines("lines")
with step("import", "salvage", "backup", "restore", "repair from a backup"):
    run("dd if=lines of=copy bs=1M conv=fsync")
with step("check", "plan", "map", "verify", "check a damaged log", "undo", "backup again"):
    run("cksum lines")
with step("dump as text", "dump as hex", "dump as json"):
    run("xxd lines")
with step("dump as lines", "dump as raw"):
    run("dd if=lines bs=64K")

run("sqlite3 database 'create table jobs (data)' '.mode tabs' '.import lines jobs'")
with step("stat", "explain", "history", "prune", "queue show", "queue health"):
    run(f"sqlite3 database 'select * from jobs where rowid = {FILLED // 2}'")
with step("queue list"):
    run("sqlite3 database 'select rowid, substr(data, 1, 60) from jobs'")
with step("queue push", "queue cancel"):
    run("sqlite3 database 'insert into jobs values (1)'")
with step("queue retry all"):
    run(f"sqlite3 database 'update jobs set data = data where rowid <= {MANY}'")
with step("queue discard all"):
    run(f"sqlite3 database 'delete from jobs where rowid <= {MANY}'")
with step("queue clear"):
    run("sqlite3 database 'delete from jobs'")
