"""Clients that find servers by ElastiCache's `config get cluster`. The third argument is the list that they are to find: HOST:PORT,…"""

import pathlib
import sys

sys.path.insert(0, str(pathlib.Path(__file__).parent.parent))
from checks import Checks, address  # type: ignore[import-not-found]
from django_elastipymemcache.client import AWSElastiCacheClient  # type: ignore[import-not-found]

c = Checks("elasticache")
m = AWSElastiCacheClient("{}:{}".format(*address()), timeout=10, connect_timeout=10)
c.that("the servers", sorted(m.clients), sorted(sys.argv[3].split(",")))
values = {f"k{n}": str(n).encode() for n in range(50)}
c.that("set_many", m.set_many(values), [])
c.that("get_many", m.get_many(values), values)
c.that("delete_many", (m.delete_many(values), m.get_many(values)), (True, {}))
c.finish()
