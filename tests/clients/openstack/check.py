"""OpenStack: oslo.cache with each of its memcached backends, as Keystone sets it up, and Swift's own client."""

import pathlib
import sys
from functools import partial

sys.path.insert(0, str(pathlib.Path(__file__).parent.parent))
from checks import Checks, address  # type: ignore[import-not-found]
from oslo_cache import core  # type: ignore[import-not-found]
from oslo_config import cfg  # type: ignore[import-not-found]
from swift.common.memcached import MemcacheRing  # type: ignore[import-not-found]
from swift.common.utils import get_logger  # type: ignore[import-not-found]

server = "{}:{}".format(*address())
c = Checks("openstack")


def create(made: list[int]) -> str:
    made.append(1)
    return "value"


backends = ["oslo_cache.memcache_pool", "dogpile.cache.memcached", "dogpile.cache.pymemcache", "dogpile.cache.pylibmc"]
for backend in backends:
    conf = cfg.ConfigOpts()
    core.configure(conf)
    # As in keystone.conf, section [cache].
    for name, value in {"enabled": True, "backend": backend, "memcache_servers": [server], "expiration_time": 600}.items():
        conf.set_override(name, value, group="cache")
    region = core.configure_cache_region(conf, core.create_region())
    token = {"id": "gAAAAAB" + "x" * 200, "roles": ["admin", "member"]}
    region.set("token", token)
    c.that(f"{backend}: get", region.get("token"), token)
    c.that(f"{backend}: get of a miss", region.get("none") is core.NO_VALUE, True)
    made: list[int] = []
    get_or_create = partial(region.get_or_create, f"made-{backend}", partial(create, made))
    c.that(f"{backend}: get_or_create", (get_or_create(), get_or_create(), len(made)), ("value", "value", 1))
    region.set_multi({"a": 1, "b": 2})
    c.that(f"{backend}: get_multi", region.get_multi(["a", "b"]), [1, 2])
    region.delete("token")
    c.that(f"{backend}: delete", region.get("token") is core.NO_VALUE, True)

# Swift keeps tokens, container listings and rate limits.
ring = MemcacheRing([server], connect_timeout=10, io_timeout=10, pool_timeout=10, logger=get_logger({}))
ring.set("AUTH_tk/1", {"expires": 1}, time=300)
c.that("swift: get", ring.get("AUTH_tk/1"), {"expires": 1})
c.that("swift: get of a miss", ring.get("none"), None)
c.that("swift: incr makes the counter", (ring.incr("ratelimit", 2, time=60), ring.incr("ratelimit", 3), ring.decr("ratelimit")), (2, 5, 4))
ring.set_multi({"x": 1, "y": 2}, "shard", time=60)
c.that("swift: get_multi", ring.get_multi(["x", "y", "z"], "shard"), [1, 2, None])
ring.delete("AUTH_tk/1")
c.that("swift: delete", ring.get("AUTH_tk/1"), None)
c.finish()
