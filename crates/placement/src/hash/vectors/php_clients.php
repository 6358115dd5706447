#!/usr/bin/env php
<?php
/* Prints php-clients.jsonl: the server that MediaWiki's own client and the extension `memcache` pick for each key.
 *
 *     apt-get install php-cli php-memcache mediawiki-classes php-psr-log
 *     php php_clients.php > php-clients.jsonl
 *
 * The first argument names another folder than /usr/share/mediawiki. Format as twemproxy.jsonl. Nothing is sent.
 */
require "Psr/Log/autoload.php";
$folder = ($argv[1] ?? "/usr/share/mediawiki") . "/includes/libs/objectcache/utils";
require "$folder/StorageAwareness.php";
require "$folder/MemcachedClient.php";

/* Returns the chosen server where the client would return a connection to it. */
class Unconnected extends MemcachedClient {
    function sock_to_host($host) {
        return $host;
    }
}

function mediawiki(array $servers): callable {
    $client = new Unconnected(["servers" => array_map(fn($server) => $server[1] > 1 ? $server : $server[0], $servers)]);
    return fn($key) => $client->get_sock($key);
}

function memcache(string $strategy, string $function): callable {
    return function (array $servers) use ($strategy, $function): callable {
        ini_set("memcache.hash_strategy", $strategy);
        ini_set("memcache.hash_function", $function);
        $client = new Memcache();
        foreach ($servers as [$name, $weight]) {
            [$host, $port] = explode(":", $name);
            $client->addServer($host, (int) $port, false, $weight);
        }
        return fn($key) => $client->findServer($key);
    };
}

$clients = [
    "mediawiki" => "mediawiki",
    "php-memcache" => memcache("consistent", "crc32"),
    "php-memcache-fnv" => memcache("consistent", "fnv"),
    "php-memcache-standard" => memcache("standard", "crc32"),
    "php-memcache-standard-fnv" => memcache("standard", "fnv"),
];
$pools = [
    [["10.0.1.1:11211", 1], ["10.0.1.2:11311", 1], ["10.0.1.3:11411", 1]],
    [["cache-c.example:11211", 1], ["cache-a.example:11211", 2], ["cache-b.example:11212", 5]],
    array_map(fn($number) => ["10.0.2.$number:11211", 1], range(1, 11)),
];
$lists = ["user" => "key:%d:user", "utf8" => "ключ:%d:é", "stopped" => "WANCache:wiki:%d|#|v"];
foreach ($clients as $hash => $connect) {
    foreach ($pools as $servers) {
        $pick = $connect($servers);
        foreach ($lists as $keys => $form) {
            $place = fn($k) => array_search($pick(sprintf($form, $k * 7919)), array_column($servers, 0), true);
            $picks = array_map($place, range(0, 149));
            echo json_encode(["hash" => $hash, "servers" => $servers, "keys" => $keys, "picks" => $picks]), "\n";
        }
    }
}
