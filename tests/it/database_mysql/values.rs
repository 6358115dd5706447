//! Seeded random values of every type and encoding. `SEED` chooses other values.

use base64::{Engine as _, prelude::BASE64_STANDARD};
use rand::{RngExt as _, SeedableRng as _, rngs::StdRng, seq::IndexedRandom as _};
use tests::database::Database;

use super::{Flavor, Reader, session};

const ROWS: usize = 24;
/// MariaDB allows 8126 bytes in a row of InnoDB.
const COLUMNS_PER_TABLE: usize = 30;

/// Returns a random SQL literal.
type Make = fn(&mut StdRng) -> String;

fn integer(random: &mut StdRng) -> String {
    (random.random::<i64>() >> random.random_range(0..64)).to_string()
}

fn unsigned(random: &mut StdRng) -> String {
    (random.random::<u64>() >> random.random_range(0..64)).to_string()
}

fn decimal(random: &mut StdRng) -> String {
    format!("{}.{}", integer(random), unsigned(random))
}

fn float(random: &mut StdRng) -> String {
    format!("{}e{}", integer(random), random.random_range(-30..12))
}

fn clock(random: &mut StdRng, hours: u32) -> String {
    let [hours, minutes, seconds, micros] = [hours, 60, 60, 1_000_000].map(|end| random.random_range(0..end));
    format!("{hours}:{minutes}:{seconds}.{micros:06}")
}

fn time(random: &mut StdRng) -> String {
    let hours = *[1, 838].choose(random).expect("two");
    format!(
        "'{}{}'",
        ["", "-"].choose(random).expect("two"),
        clock(random, hours)
    )
}

fn date(random: &mut StdRng) -> String {
    let [year, month, day] = [1960..2040, 0..13, 1..29].map(|range| random.random_range(range));
    format!("'{year}-{month}-{day} {}'", clock(random, 24))
}

/// Hexadecimal digits with many zero bytes and spaces, which the log leaves out at the end.
fn hex(random: &mut StdRng, bytes: usize) -> String {
    let byte = |_| [0, 0, 0x20, random.random(), random.random::<u8>()][random.random_range(0..5)];
    (0..bytes).map(byte).map(|byte| format!("{byte:02x}")).collect()
}

fn bytes(random: &mut StdRng) -> String {
    let length = random.random_range(0..9);
    format!("X'{}'", hex(random, length))
}

fn text(random: &mut StdRng) -> String {
    let scripts = [
        ' '..='&',
        '('..='[',
        '¡'..='ž',
        'Α'..='я',
        'א'..='ي',
        'ก'..='ฮ',
        '–'..='€',
        'ぁ'..='ん',
        '一'..='丿',
        '가'..='갛',
        '😀'..='😏',
    ];
    let letter = |_| {
        let script = scripts.choose(random).expect("some").clone();
        random.random_range(script)
    };
    format!("'{}'", (0..8).map(letter).collect::<String>())
}

fn json(random: &mut StdRng) -> String {
    let number = integer(random);
    let float = float(random);
    let text = text(random);
    match random.random_range(0..3) {
        0 => format!("'{number}'"),
        1 => format!("json_quote({text})"),
        _ => format!("json_object('b', json_array({number}, {float}, NULL, true), 'a', {text})"),
    }
}

/// The types that both servers have, with `|` between those that take the same values.
const TYPES: &[(&str, Make)] = &[
    ("tinyint|smallint|mediumint|int|bigint|boolean", integer),
    (
        "tinyint unsigned|mediumint unsigned|int unsigned|bigint unsigned|int(5) zerofill|bigint zerofill",
        unsigned,
    ),
    ("bit(1)|bit(13)|bit(64)", unsigned),
    (
        "decimal|decimal(65,30)|decimal(9,9)|decimal(19,1)|decimal(12,3) zerofill|decimal(4,4) zerofill",
        decimal,
    ),
    (
        "float|double|float zerofill|double zerofill|float(20,3)|double(40,20)|double(15,0)|float(9,2) zerofill",
        float,
    ),
    ("time|time(1)|time(2)|time(3)|time(5)|time(6)", time),
    (
        "date|datetime|datetime(1)|datetime(4)|datetime(6)|timestamp NULL|timestamp(3) NULL|timestamp(6) NULL",
        date,
    ),
    ("year", |random| random.random_range(1890..2156).to_string()),
    ("binary(8)|varbinary(300)|tinyblob|mediumblob", bytes),
    (
        "char(8)|char(70)|varchar(8)|varchar(100)|tinytext|text|longtext",
        text,
    ),
    (
        r"enum('a','it''s','x'',''y','b\\c','š)')|enum('é','š') CHARSET latin1|set('a','it''s','é')",
        |random| random.random_range(0..8).to_string(),
    ),
    ("json", json),
    ("geometry", |random| {
        format!("point({}, {})", float(random), float(random))
    }),
];
const MARIADB_TYPES: &[(&str, Make)] = &[
    ("uuid", |random| {
        format!(
            "'{}{}{}'",
            hex(random, 6),
            ["1000a0", "4000b0", "700080"].choose(random).expect("three"),
            hex(random, 7)
        )
    }),
    ("inet6", |random| format!("X'{}'", hex(random, 16))),
    ("inet4", |random| format!("X'{}'", hex(random, 4))),
    ("varchar(200) COMPRESSED|text COMPRESSED", |random| {
        format!("repeat({}, {})", text(random), random.random_range(0..7))
    }),
    ("year(2)", |random| random.random_range(0..100).to_string()),
];
const MYSQL_TYPES: &[(&str, Make)] = &[("vector(2)", |random| {
    format!("to_vector('[{}, 1]')", float(random))
})];

/// Undoes the escapes in the output of the SQL client.
fn unescaped(field: &[u8]) -> Vec<u8> {
    let mut bytes = field.iter().copied();
    let next = || match bytes.next()? {
        b'\\' => bytes.next().map(|escaped| match escaped {
            b'0' => 0,
            b't' => b'\t',
            b'n' => b'\n',
            other => other,
        }),
        byte => Some(byte),
    };
    std::iter::from_fn(next).collect()
}

pub(super) fn key_text_equals_what_select_prints(database: &Database, flavor: Flavor) {
    let seed = std::env::var("SEED").map_or(1, |seed| seed.parse().expect("a number"));
    let mut random = StdRng::seed_from_u64(seed);
    let mut sql = session(database);
    sql.query("SET sql_mode = '', GLOBAL time_zone = '+05:30', SESSION time_zone = '+05:30'");
    let types = TYPES.iter().chain(if flavor == Flavor::MySql {
        MYSQL_TYPES
    } else {
        MARIADB_TYPES
    });
    let types = types.flat_map(|(names, make)| names.split('|').map(|name| (name.to_owned(), *make)));
    let charsets = sql.query("SELECT character_set_name FROM information_schema.character_sets");
    let texts = charsets.iter().flat_map(|charset| {
        ["char", "varchar"].map(|name| (format!("{name}(8) CHARSET {charset}"), text as Make))
    });
    let types: Vec<(String, Make)> = types.chain(texts).collect();

    let mut rules = String::new();
    let mut keys = Vec::new();
    for (number, columns) in types.chunks(COLUMNS_PER_TABLE).enumerate() {
        let table = format!("v{number}");
        let each =
            |text: &dyn Fn(usize) -> String| (0..columns.len()).map(text).collect::<Vec<_>>().join(", ");
        let definition = each(&|place| format!("c{place} {}", columns[place].0));
        sql.query(&format!(
            "CREATE TABLE {table} (id int, {definition}) CHARSET utf8mb4"
        ));
        let templates = each(&|place| format!("'{table}:{place}:{{id}}:{{c{place}}}'"));
        rules += &format!("[[rule]]\ntable = 'shop.{table}'\nkeys = [{templates}]\n");
        for id in 0..ROWS {
            let values: Vec<String> = columns.iter().map(|(_, make)| make(&mut random)).collect();
            sql.query(&format!(
                "INSERT IGNORE INTO {table} VALUES ({id}, {})",
                values.join(", ")
            ));
        }
        let rows = sql
            .try_query_bytes(&format!("SELECT * FROM {table} ORDER BY id"))
            .expect("rows");
        assert_eq!(rows.len(), ROWS);
        for (id, row) in rows.iter().enumerate() {
            let fields = row.split(|byte| *byte == b'\t').skip(1).enumerate();
            for (place, field) in fields.filter(|(_, field)| field != b"NULL") {
                let key = [format!("{table}:{place}:{id}:").into_bytes(), unescaped(field)].concat();
                keys.push((&columns[place].0, key));
            }
        }
    }
    // Longer keys cannot be written in base64.
    keys.retain(|(_, key)| key.len() <= 186);

    let mut reader = Reader::start(database, &rules);
    let ask_all = |reader: &mut Reader<'_>, request: &dyn Fn(String) -> String| {
        let mut replies = Vec::new();
        for keys in keys.chunks(500) {
            reader.client.send(
                keys.iter()
                    .map(|(_, key)| request(BASE64_STANDARD.encode(key)))
                    .collect::<String>(),
            );
            replies.extend(keys.iter().map(|_| reader.client.read_line()));
        }
        replies
    };
    let stored = ask_all(&mut reader, &|key| format!("ms {key} 1 b\r\nx\r\n"));
    assert!(stored.iter().all(|reply| reply.starts_with("HD")), "{stored:?}");
    for number in 0..types.len().div_ceil(COLUMNS_PER_TABLE) {
        sql.query(&format!("DELETE FROM v{number}"));
    }
    reader.catch_up();
    tests::eventually(
        crate::database_log::TIMEOUT,
        &format!("all keys of seed {seed} are deleted"),
        || {
            let replies = ask_all(&mut reader, &|key| format!("mg {key} b\r\n"));
            let left = keys
                .iter()
                .zip(replies)
                .filter(|(_, reply)| !reply.starts_with("EN"));
            let left: String = left
                .map(|((name, key), _)| format!("{name}: {}\n", String::from_utf8_lossy(key).escape_debug()))
                .collect();
            left.is_empty().then_some(()).ok_or(left)
        },
    );
    assert_eq!(
        reader.status()["log"]["gaps"],
        0,
        "seed {seed}: {}",
        reader.router.stderr()
    );
}
