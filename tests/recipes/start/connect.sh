# shellcheck shell=bash
python=${HEARTH_CLIENTS_DIR:-$ROOT/target/clients}/venv/bin/python
needs php ruby "$python"
member

mkdir php
block session.save_handler >php/sessions.ini
cat >visit.php <<'END'
<?php session_id("abc"); session_start(); echo "visit ", $_SESSION["visits"] = ($_SESSION["visits"] ?? 0) + 1;
END
for visit in 1 2; do prints "^visit $visit\$" env PHP_INI_SCAN_DIR=:php php visit.php; done
prints VALUE ask 11211 'get memc.sess.key.abc'

# Rails gives the setting to `lookup_store`.
ruby -r active_support -r active_support/cache -e "config = Struct.new(:cache_store).new
$(block config.cache_store)
ActiveSupport::Cache.lookup_store(*config.cache_store).write('rails', 'value')"
prints VALUE ask 11211 'get rails'

block CACHES >settings.py
DJANGO_SETTINGS_MODULE=settings "$python" -c 'from django.core.cache import cache; cache.set("django", "value")'
prints VALUE ask 11211 'get :1:django'
