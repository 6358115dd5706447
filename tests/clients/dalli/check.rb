# Dalli 3 (Debian's) and 4 speak the binary protocol unless told otherwise, 5 meta commands; VERSION when they connect.
require "dalli"
require_relative "../checks"

host, port, username, password = ARGV

Dalli.logger.level = Logger::FATAL
m = Dalli::Client.new("#{host}:#{port}", username: username, password: password, socket_timeout: 10)
that "flush", m.flush, [true]
that "set", m.set("a", "one").is_a?(Integer), true
that "get", m.get("a"), "one"
that "get of a miss", m.get("none"), nil
that "add", [m.add("a", "x"), m.add("b", "y").is_a?(Integer)], [false, true]
that "replace", [m.replace("b", "z").is_a?(Integer), m.replace("none", "x").then { m.get("none") }], [true, nil]
that "an object by Marshal and flags", [m.set("o", { x: [1] }) && m.get("o")], [{ x: [1] }]
m.set("raw", "b", 60, raw: true)
that "append and prepend", [m.append("raw", "c"), m.prepend("raw", "a"), m.get("raw")], [true, true, "abc"]
keys = (0...100).map { |n| "k#{n}" }
m.multi { keys.each { |key| m.set(key, key) } }
that "get_multi after quiet sets", m.get_multi(keys + ["none"]), keys.to_h { |key| [key, key] }
m.multi { keys.each { |key| m.delete(key) } }
that "get_multi after quiet deletes", m.get_multi(keys), {}
that "cas", m.cas("a") { |value| "#{value}!" }.is_a?(Integer), true
that "get after cas", m.get("a"), "one!"
that "incr", [m.incr("n", 5), m.incr("n", 5, 60, 7), m.incr("n", 5), m.decr("n", 2)], [nil, 7, 12, 10]
that "touch", [m.touch("a", 100), m.touch("none", 100)], [true, nil]
that "gat", [m.gat("a", 100), m.gat("none", 100)], ["one!", nil]
that "fetch", [m.fetch("f", 60) { "made" }, m.fetch("f", 60) { "again" }], %w[made made]
that "delete", [m.delete("a"), m.get("a")], [true, nil]
that "a value that is too large", (m.set("big", Random.bytes(1 << 20)) rescue $!.class), Dalli::ValueOverMaxSize
that "stats", m.stats.values.first.key?("cmd_get"), true
that "stats reset", m.reset_stats, [true]
that "alive", m.alive!.nil?, false
m.close
that "connects again", m.get("o"), { x: [1] }

finish "dalli"
