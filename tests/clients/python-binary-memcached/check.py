"""python-binary-memcached: the binary protocol alone; a multiget ends with GETK and no NOOP, a multiset is quiet."""

import pathlib
import sys

sys.path.insert(0, str(pathlib.Path(__file__).parent.parent))
import bmemcached  # type: ignore[import-not-found]
from checks import Checks, address  # type: ignore[import-not-found]

c = Checks("python-binary-memcached")
host, port = address()
user, password = (sys.argv[3:] + [None, None])[:2]
m = bmemcached.Client([f"{host}:{port}"], user, password, socket_timeout=10)

c.that("flush_all", m.flush_all(), True)
c.that("set", m.set("a", "1"), True)
c.that("get", m.get("a"), "1")
c.that("get of a miss", m.get("none"), None)
c.that("add", (m.add("a", "2"), m.add("b", "2")), (False, True))
c.that("replace", (m.replace("none", "2"), m.replace("b", "3")), (False, True))
c.that("an object by pickle and flags", (m.set("o", {"x": [1, 2]}), m.get("o")), (True, {"x": [1, 2]}))
many = {f"k{n}": f"v{n}" for n in range(100)}
c.that("set_multi", m.set_multi(many), [])
c.that("get_multi", m.get_multi([*many, "none"]), many)
c.that("get_multi, the last one missing", m.get_multi(["none", "k1", "nothing"]), {"k1": "v1"})
c.that("delete_multi", (m.delete_multi(list(many)), m.get_multi(list(many))), (True, {}))
value, unique = m.gets("a")
c.that("gets", value, "1")
c.that("cas", (m.cas("a", "2", unique), m.cas("a", "3", unique), m.get("a")), (True, False, "2"))
c.that("incr makes a missing number", (m.incr("n", 5), m.incr("n", 5), m.decr("n", 2)), (0, 5, 3))
c.that("delete", (m.delete("a"), m.get("a")), (True, None))
c.that("a compressed value", (m.set("z", "x" * 300_000), m.get("z")), (True, "x" * 300_000))
c.that("stats", b"cmd_get" in next(iter(m.stats().values())) or "cmd_get" in next(iter(m.stats().values())))
m.disconnect_all()
c.that("connects again", m.get("o"), {"x": [1, 2]})
c.finish()
