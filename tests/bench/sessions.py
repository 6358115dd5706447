"""Programs that read and save sessions at 127.0.0.1:11211 with real clients, which have their default settings."""

import os
from pathlib import Path

PYTHON = os.environ.get("HEARTH_CLIENTS_DIR", str(Path(__file__).resolve().parents[2] / "target/clients")) + "/venv/bin/python"
COUNTS = ["requests", "logouts", "errors", "over 1 s"]

# Each program gets a prefix, the number of users, and whether they are logged in already. It prints a line when they
# are, works until its input ends, and then prints COUNTS.
PHP = """
ini_set("session.save_handler", "memcached"); ini_set("session.save_path", "127.0.0.1:11211");
stream_set_blocking(STDIN, false);
[$requests, $logouts, $errors, $slow] = [0, 0, 0, 0];
set_error_handler(function () use (&$has_failed) { $has_failed = true; });
function visit($user) {
    session_id(md5($GLOBALS["argv"][1] . $user));
    if (!session_start()) return true;
    $was_there = isset($_SESSION["seen"]);
    $_SESSION["seen"] = microtime(true);
    session_write_close();
    return $was_there;
}
for ($user = 0; $argv[3] == "new" && $user < $argv[2]; $user++) visit($user);
fwrite(STDOUT, "ready\\n");
for (; fread(STDIN, 1) === "" && !feof(STDIN); usleep(50000)) {
    [$has_failed, $began] = [false, microtime(true)];
    $logouts += !visit($requests++ % $argv[2]);
    $errors += $has_failed; $slow += microtime(true) - $began > 1;
}
fwrite(STDOUT, "$requests $logouts $errors $slow");
"""
DJANGO = """
import sys, threading, time
from django.conf import settings
from django.core.cache import close_caches
backend = {"BACKEND": "django.core.cache.backends.memcached.PyMemcacheCache", "LOCATION": "127.0.0.1:11211"}
settings.configure(SECRET_KEY="test", CACHES={"default": backend})
from django.contrib.sessions.backends.cache import SessionStore
keys = [f"{sys.argv[1]}-user-{user}" for user in range(int(sys.argv[2]))]
def log_in(key):
    session = SessionStore(key)
    session.save(must_create=True)
    session["seen"] = 1
    session.save()
for key in keys if sys.argv[3] == "new" else []: log_in(key)
over = threading.Event()
threading.Thread(target=lambda: (sys.stdin.read(), over.set())).start()
print("ready", flush=True)
requests = logouts = errors = slow = 0
while not over.wait(0.05):
    key, began, requests = keys[requests % len(keys)], time.monotonic(), requests + 1
    try:
        session = SessionStore(key)
        if "seen" in session:
            session["seen"] = began
            session.save()
        else:
            logouts += 1
            log_in(key)
    except Exception: errors += 1
    # Django does this at the end of each request.
    close_caches()
    slow += time.monotonic() - began > 1
print(requests, logouts, errors, slow)
"""
DALLI = """
require "dalli"
Dalli.logger.level = Logger::FATAL
STDOUT.sync = true
cache, keys, over = Dalli::Client.new, ARGV[1].to_i.times.map { |user| "#{ARGV[0]}:#{user}" }, false
keys.each { |key| cache.set(key, 0) or abort "not stored" } if ARGV[2] == "new"
Thread.new { STDIN.read; over = true }
puts "ready"
requests = logouts = errors = slow = 0
until over
  sleep 0.05
  key, began = keys[(requests += 1) % keys.size], Time.now
  begin
    logouts += 1 unless cache.get(key)
    cache.set(key, rand) or errors += 1
  rescue Dalli::DalliError
    errors += 1
  end
  slow += 1 if Time.now - began > 1
end
puts [requests, logouts, errors, slow].join(" ")
"""
CLIENTS = {"PHP": ["php", "-r", PHP], "Django": [PYTHON, "-c", DJANGO], "Dalli": ["ruby", "-e", DALLI]}
