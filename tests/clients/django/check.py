"""Django's cache and sessions over pymemcache and pylibmc, and the settings that self-hosted Sentry comes with."""

import pathlib
import sys

sys.path.insert(0, str(pathlib.Path(__file__).parent.parent))
import django  # type: ignore[import-not-found]
from checks import Checks, address  # type: ignore[import-not-found]
from django.conf import settings  # type: ignore[import-not-found]

server = "{}:{}".format(*address())
backends = "django.core.cache.backends.memcached."
settings.configure(
    CACHES={
        "pymemcache": {"BACKEND": backends + "PyMemcacheCache", "LOCATION": server},
        "pylibmc": {"BACKEND": backends + "PyLibMCCache", "LOCATION": server, "KEY_PREFIX": "lib"},
        "sentry": {
            "BACKEND": backends + "PyMemcacheCache",
            "LOCATION": [server],
            "TIMEOUT": 3600,
            "KEY_PREFIX": "sentry",
            "OPTIONS": {"ignore_exc": True},
        },
    },
    SESSION_ENGINE="django.contrib.sessions.backends.cache",
    SESSION_CACHE_ALIAS="pymemcache",
    SECRET_KEY="of a test",
)
django.setup()
# These imports come after the settings are made.
from django.contrib.sessions.backends.cache import SessionStore  # type: ignore[import-not-found]  # noqa: E402
from django.core.cache import caches  # type: ignore[import-not-found]  # noqa: E402

c = Checks("django")
for name in ["pymemcache", "pylibmc", "sentry"]:
    cache = caches[name]
    cache.clear()
    value = {"a": [1, 2.5, None, "ü"], "b": b"\0\r\n"}
    cache.set("k", value, 300)
    c.that(f"{name}: get", cache.get("k"), value)
    c.that(f"{name}: get of a miss", cache.get("none", "default"), "default")
    c.that(f"{name}: add", (cache.add("k", 1), cache.add("new", 1)), (False, True))
    c.that(f"{name}: get_or_set", cache.get_or_set("made", lambda: "x" * 100_000), "x" * 100_000)
    c.that(f"{name}: incr and decr", (cache.set("n", 5), cache.incr("n", 3), cache.decr("n")), (None, 8, 7))
    c.raises(f"{name}: incr of a missing key", ValueError, cache.incr, "none")
    c.that(f"{name}: touch", (cache.touch("k", 100), cache.touch("none", 100)), (True, False))
    # Longer than 30 days: Django sends a date.
    c.that(f"{name}: a long timeout", (cache.set("year", 1, 365 * 86400), cache.get("year")), (None, 1))
    if name != "pylibmc":  # It refuses the negative time that Django sends.
        c.that(f"{name}: an expired value", (cache.set("old", 1, 0), cache.get("old")), (None, None))
    many = {f"k{n}": n for n in range(100)}
    c.that(f"{name}: set_many", cache.set_many(many), [])
    c.that(f"{name}: get_many", cache.get_many([*many, "none"]), many)
    cache.delete_many(many)
    c.that(f"{name}: delete_many", cache.get_many(many), {})
    c.that(f"{name}: delete", (cache.delete("k"), cache.get("k")), (True, None))

session = SessionStore()
session["user"] = 42
session.save()
c.that("a session", SessionStore(session.session_key)["user"], 42)
session.flush()
c.that("a session that ended", SessionStore(session.session_key).get("user"), None)
c.finish()
