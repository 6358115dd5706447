# Rails' mem_cache_store, over the Dalli that is installed beside it.
require "active_support"
require "active_support/cache"
require "active_support/cache/mem_cache_store"
require_relative "../checks"

host, port, username, password = ARGV

# The store answers an error with a miss: its log is where it can be seen.
log = StringIO.new
Dalli.logger = ActiveSupport::Cache::Store.logger = Logger.new(log, level: Logger::ERROR)
login = username ? { username: username, password: password } : {}
cache = ActiveSupport::Cache::MemCacheStore.new("#{host}:#{port}", namespace: "app", expires_in: 60, socket_timeout: 10, **login)
that "clear", cache.clear, [true]
that "write", cache.write("a", { x: [1] }) && true, true
that "read", [cache.read("a"), cache.read("none"), cache.exist?("a"), cache.exist?("none")], [{ x: [1] }, nil, true, false]
that "fetch", [cache.fetch("f") { "made" }, cache.fetch("f") { "again" }], %w[made made]
that "unless_exist", cache.write("f", "other", unless_exist: true) && true, false
many = (0...100).to_h { |n| ["k#{n}", "v#{n}"] }
cache.write_multi(many)
that "read_multi", cache.read_multi(*many.keys, "none"), many
that "fetch_multi", cache.fetch_multi("k1", "new") { |key| "made #{key}" }, { "k1" => "v1", "new" => "made new" }
cache.write("n", 5, raw: true)
that "increment and decrement", [cache.increment("n", 2), cache.decrement("n")], [7, 6]
that "race_condition_ttl", cache.fetch("r", expires_in: 60, race_condition_ttl: 5) { 1 }, 1
that "an empty value", cache.write("e", "", raw: true) && cache.read("e", raw: true), ""
that "delete", [cache.delete("a"), cache.read("a")], [true, nil]
that "stats", cache.stats.values.first.key?("cmd_get"), true
that "clear, again", [cache.clear, cache.read("f")], [[true], nil]
that "errors", log.string, ""

finish "rails"
