use std::io::Write;

use super::{Line, Op, Row, Trace, TraceError, read, read_observed};

fn parse(text: &str) -> Result<Trace, TraceError> {
    read("t.csv", text.as_bytes(), None)
}

fn row(at_ms: u32, key: u32, value_len: u32, op: Op, ttl_seconds: Option<u32>) -> Row {
    Row {
        at_ms,
        key,
        value_len,
        op,
        ttl_seconds,
    }
}

fn gzipped(text: &[u8]) -> Vec<u8> {
    let mut gzip = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
    gzip.write_all(text).unwrap();
    gzip.finish().unwrap()
}

/// Compresses into two zstd frames with a skippable frame between them.
fn zstd(text: &[u8]) -> Vec<u8> {
    let (first, second) = text.split_at(text.len() / 2);
    let frame = |text| ruzstd::encoding::compress_to_vec(text, ruzstd::encoding::CompressionLevel::Fastest);
    [
        frame(first),
        vec![0x50, 0x2a, 0x4d, 0x18, 3, 0, 0, 0, 1, 2, 3],
        frame(second),
    ]
    .concat()
}

#[test]
fn a_log_export_with_dates_has_the_times_between_them() {
    for heading in [
        "@timestamp,key,size,date",
        "created_at,key,size,id",
        "time_ms,key,size,ts",
    ] {
        let text = format!("{heading}\n2026-11-30T23:59:59.750Z,a,9,x\n2026-12-01 01:00:01+01,b,9,x\n");
        let times = Vec::from_iter(parse(&text).unwrap().rows.iter().map(|row| row.at_ms));
        assert_eq!(times, [0, 1_250], "{heading}");
    }
}

#[test]
fn rows_and_keys_are_read_plain_and_compressed() {
    let text = "time_s,key,size,op,ttl\n0,a,10,get,\n0.5,bb,2,set,60\r\n1,a,10,delete,0\n\n";
    for packed in [
        text.as_bytes().to_vec(),
        gzipped(text.as_bytes()),
        zstd(text.as_bytes()),
    ] {
        let trace = read("t.csv", &packed[..], None).unwrap();
        assert_eq!(
            trace.rows,
            [
                row(0, 0, 9, Op::Get, None),
                row(500, 1, 0, Op::Set, Some(60)),
                row(1000, 0, 9, Op::Delete, None)
            ]
        );
        let mut scratch = Vec::new();
        assert_eq!(trace.keys.len(), 2);
        assert_eq!(trace.keys.text(1, &mut scratch), b"bb");
        assert_eq!(trace.keys.footprint_bytes(), 12);
    }
}

#[test]
fn a_table_reads_the_same_as_spreadsheets_and_people_save_it() {
    let plain = "time_s,key,size,op,ttl\n0.000,user:1,120,get,300\n0.250,user:2,1200,set,300\n1.500,user:1,120,get,300\n";
    let expected = parse(plain).unwrap().rows;
    let lines: Vec<&str> = plain.lines().collect();
    let quoted = |line: &&str| {
        line.split(',')
            .map(|field| format!("\"{field}\""))
            .collect::<Vec<_>>()
            .join(",")
    };
    let utf16: Vec<u8> = plain.encode_utf16().flat_map(u16::to_le_bytes).collect();
    let german = plain.replace(',', ";").replace('.', ",");
    for (how, text) in [
        (
            "byte-order mark",
            [&b"\xef\xbb\xbf"[..], plain.as_bytes()].concat(),
        ),
        ("UTF-16", [&b"\xff\xfe"[..], &utf16].concat()),
        (
            "quotes",
            lines
                .iter()
                .map(quoted)
                .collect::<Vec<_>>()
                .join("\r\n")
                .into_bytes(),
        ),
        ("semicolons", plain.replace(',', ";").into_bytes()),
        ("semicolons and decimal commas", german.into_bytes()),
        ("tabs", plain.replace(',', "\t").into_bytes()),
        (
            "title rows",
            format!("Requests of cache1,,,,\n\n{plain}").into_bytes(),
        ),
        ("empty rows", plain.replace('\n', "\n,,,,\n\n").into_bytes()),
        ("empty columns", plain.replace('\n', ",,\n").into_bytes()),
        (
            "capitals",
            plain
                .replace("time_s,key,size,op,ttl", "Time_S, Key ,SIZE,Op,TTL")
                .replace("get", "GET")
                .into_bytes(),
        ),
        (
            "units in the heading",
            plain
                .replace("time_s,key,size", "time_s,key,size (bytes)")
                .into_bytes(),
        ),
        ("thousands", plain.replace("1200", "\"1,200\"").into_bytes()),
        (
            "a column more",
            plain
                .replace('\n', ",web1\n")
                .replacen("web1", "pod", 1)
                .into_bytes(),
        ),
        (
            "a comment",
            plain.replacen('\n', "\n# from cache1\n", 1).into_bytes(),
        ),
        (
            "the heading twice",
            plain
                .replacen("1.500", "time_s,key,size,op,ttl\n1.500", 1)
                .into_bytes(),
        ),
        ("old line ends", plain.replace('\n', "\r").into_bytes()),
        ("line ends of Windows", plain.replace('\n', "\r\n").into_bytes()),
        (
            "blanks between thousands",
            plain.replace("1200", "1\u{a0}200").into_bytes(),
        ),
    ] {
        let trace = read("t.csv", &text[..], None).unwrap_or_else(|error| panic!("{how}: {error}"));
        assert_eq!(trace.rows, expected, "{how}");
    }
    let seconds_of_today = parse("timestamp,key,size\n1700000000250,a,9\n1700000001250,b,9\n").unwrap();
    assert_eq!(seconds_of_today.rows[1].at_ms, 1_000, "milliseconds since 1970");
}

#[test]
fn what_is_wrong_is_said_with_its_line() {
    for (text, expected) in [
        ("", "t.csv: no rows"),
        ("time_s,key,size\n", "t.csv: no rows"),
        (
            "tiem,key,size\n0,a,1\n",
            "t.csv:1: unknown column \"tiem\"; did you mean `time",
        ),
        (
            "time_s,key,size (pages)\n0,a,1\n",
            "t.csv:2: column \"size (pages)\" has an unknown unit",
        ),
        (
            "time_s,key,size (1000 B)\n0,a,1\n",
            "t.csv:2: column \"size (1000 B)\" has an unknown unit",
        ),
        (
            "time [ticks],key,size\n0,a,1\n",
            "t.csv:2: column \"time [ticks]\" has an unknown unit",
        ),
        (
            "time_s,key,size,TTL (KiB)\n0,a,1,5\n",
            "t.csv:2: column \"TTL (KiB)\" has an unknown unit",
        ),
        (
            "time_s;key;size (KiB)\n0;a;1,500\n",
            "t.csv:2: size \"1,500\" can be read in two ways",
        ),
        (
            "time_s,key,size,exptime\n0,a,1,1796029320\n",
            "t.csv:2: exptime 1796029320 is a Unix time",
        ),
        ("time_s,key\n0,a\n", "t.csv:1: column size is missing"),
        ("time_s,key,size,key\n", "t.csv:1: two columns say the key"),
        ("0,a,1\n1,a,1\n", "t.csv:1: the columns have no heading"),
        (
            "time_s,key,size\n0,a,1\n1,a\n",
            "t.csv:3: 2 fields, expected 3 as in the heading",
        ),
        ("time_s,key,size\n0,a,1,7\n", "t.csv:2: 4 fields, expected 3"),
        (
            "time_s,key,size\nx,a,1\n",
            "t.csv:2: time_s \"x\" is no time; expected seconds such as 12.5",
        ),
        ("time_s,key,size\n-1,a,1\n", "t.csv:2: time_s \"-1\" is no time"),
        ("time_s,key,size\nNaN,a,1\n", "t.csv:2: time_s \"NaN\" is no time"),
        (
            "time_s\tkey\tsize\n1,234\ta\t1\n",
            "t.csv:2: time_s \"1,234\" can be read in two ways",
        ),
        (
            "time_s,key,size\n0,a b,1\n",
            "t.csv:2: key \"a b\" must have 1 to 250 bytes and no spaces",
        ),
        (
            "time_s,key,size\n0,,1\n",
            "t.csv:2: key \"\" must have 1 to 250 bytes and no spaces",
        ),
        (
            "time_s,key,size\n0,a,-5\n",
            "t.csv:2: size \"-5\" is no number; expected bytes",
        ),
        ("time_s,key,size\n0,a,1.5\n", "t.csv:2: size \"1.5\" is no number"),
        ("time_s,key,size\r\n0,a,1\r\n1,a,x\r\n", "t.csv:3: size"),
        ("time_s,key,size\r0,a,1\r1,a,x\r", "t.csv:3: size"),
        (
            "time_s,key,size,op\n0,a,1,got\n",
            "t.csv:2: op \"got\" is unknown; expected get, set or delete",
        ),
        (
            "time_s,key,size,ttl\n0,a,1,1h\n",
            "t.csv:2: ttl \"1h\" is no number; expected seconds",
        ),
        (
            "time,key,size\n09:00:00,a,1\n",
            "t.csv:2: time \"09:00:00\" has no date",
        ),
        (
            "date,key,size\n30.11.2026,a,1\n",
            "t.csv:2: date \"30.11.2026\" is no time",
        ),
        (
            "time,key,size\n01/02/2026 23:59,a,1\n02/02/2026 00:01,a,1\n",
            "t.csv:3: time \"02/02/2026 00:01\" may begin with the day or with the month",
        ),
        (
            "time,key,size\n46356.25,a,1\n46356.5,a,1\n",
            "t.csv: time may be seconds, or a spreadsheet's dates",
        ),
        ("time_s,key,size\n0,a,NULL\n", "t.csv: no row has a size"),
        (
            "time_s,key,size\n5000000,a,1\n0,a,1\n",
            "t.csv:3: this time is 5000000 seconds from another",
        ),
        (
            "{\"time\": 0, \"key\": \"a\", \"size\": 9}\n\n{\"time\n",
            "t.csv:3: expected one JSON object",
        ),
        ("[{\"time\": 0}]", "t.csv:1: expected one JSON object"),
        ("{\"time\": 0, \"size\": 9}", "t.csv: column key is missing"),
    ] {
        let told = parse(text).expect_err(text).to_string();
        assert!(told.starts_with(expected), "{text:?}: {told}");
    }
    let open_quote = format!("time_s,key,size\n0,\"a,1\n{}", "1,b,1\n".repeat(400_000));
    assert!(
        parse(&open_quote)
            .unwrap_err()
            .to_string()
            .contains("a quote is opened")
    );
}

#[test]
fn a_missing_file_and_a_damaged_archive_are_told_plainly() {
    let missing = Trace::open("/nonexistent/t.csv".as_ref(), None)
        .unwrap_err()
        .to_string();
    assert_eq!(missing, "/nonexistent/t.csv: no such file");
    let rows: String = (0..50_000)
        .map(|n| format!("{n},k{},{}\n", n * 7_919 % 50_000, n % 991 + 9))
        .collect();
    let text = format!("time_s,key,size\n{rows}");
    for mut packed in [gzipped(text.as_bytes()), zstd(text.as_bytes())] {
        let half = &packed[..packed.len() / 2];
        let told = read("t.csv.gz", half, None).unwrap_err().to_string();
        assert!(told.contains("damaged or incomplete after "), "{told}");
        // Reading succeeds if the row limit is reached before the damage.
        assert_eq!(read("t.csv.gz", half, Some(100)).unwrap().rows.len(), 100);
        let middle = packed.len() / 3;
        packed[middle..middle + 40].fill(0xa5);
        assert!(read("t.csv.gz", &packed[..], None).is_err());
    }
    let zip = read("t.zip", &b"PK\x03\x04rest"[..], None)
        .unwrap_err()
        .to_string();
    assert!(zip.contains("zip archive") && zip.contains("unzip"), "{zip}");
}

#[test]
fn the_packaged_trace_is_the_one_its_note_describes() {
    let trace = Trace::twitter_c52(None).unwrap();
    assert_eq!((trace.rows.len(), trace.keys.len()), (1_000_000, 143_542));
    assert_eq!(trace.rows.last().unwrap().at_ms / 1000, 509);
    let mut seen = vec![false; 143_542];
    let hits = trace
        .rows
        .iter()
        .filter(|row| std::mem::replace(&mut seen[row.key as usize], true))
        .count();
    assert_eq!(1_000_000 - hits, 143_542);
    assert_eq!(Trace::twitter_c52(Some(1000)).unwrap().rows.len(), 1000);
}

#[test]
fn everybodys_columns_are_understood() {
    for (whose, text, expected) in [
        (
            "libCacheSim",
            "time,object,size,next_vtime\n5,17,104,5\n7,18,60,-2\n",
            vec![row(0, 0, 102, Op::Get, None), row(2000, 1, 58, Op::Get, None)],
        ),
        (
            "libCacheSim's blocks",
            "version,time,op,size,lbn\n1,33898,2a,512,42932745\n1,33899,28,6656,40409911\n",
            vec![row(0, 0, 504, Op::Get, None), row(1000, 1, 6648, Op::Get, None)],
        ),
        (
            "Twitter: a read has no TTL, and says 0",
            "0,aaaa,4,100,12,get,0\n1,bbbb,4,50,3,set,86400\n2,bbbb,4,50,3,get,0\n3,aaaa,4,100,12,delete,0\n",
            vec![
                row(0, 0, 100, Op::Get, None),
                row(1000, 1, 50, Op::Set, Some(86_400)),
                row(2000, 1, 50, Op::Get, Some(86_400)),
                row(3000, 0, 100, Op::Delete, None),
            ],
        ),
        (
            "Meta, June 2022",
            "key,op,size,op_count,key_size\n9001,GET,159,2,28\n9002,SET,10,1,30\n",
            vec![
                row(0, 0, 183, Op::Get, None),
                row(0, 0, 183, Op::Get, None),
                row(0, 1, 36, Op::Set, None),
            ],
        ),
        (
            "Meta, January 2024",
            "op_time,key,key_size,op,op_count,size,cache_hits,ttl,usecase,sub_usecase\n604038471,9001,28,GET,1,159,1,0,7,8\n604038472,9001,28,SET,1,160,0,7200,7,8\n",
            vec![
                row(0, 0, 183, Op::Get, Some(7200)),
                row(1000, 0, 184, Op::Set, Some(7200)),
            ],
        ),
    ] {
        let trace = parse(text).unwrap_or_else(|error| panic!("{whose}: {error}"));
        assert_eq!(trace.rows, expected, "{whose}");
    }
    let many = read(
        "t.csv",
        &b"key,op,size,op_count,key_size\na,GET,1,1000000,1\n"[..],
        Some(10),
    )
    .unwrap();
    assert_eq!(
        many.rows.len(),
        10,
        "a row that stands for many ends at the limit"
    );
}

#[test]
fn a_get_that_missed_has_the_size_of_its_key() {
    let text = "key,op,size,op_count,key_size\na,GET,0,1,1\na,SET,70,1,1\nb,GET,0,1,1\na,SET,90,1,1\na,GET,0,1,1\nc,SET,0,1,1\n";
    let sizes: Vec<u32> = parse(text)
        .unwrap()
        .rows
        .iter()
        .map(|row| row.value_len)
        .collect();
    assert_eq!([&sizes[..2], &sizes[3..]].concat(), [70, 70, 90, 90, 0]);
    assert!(
        [70, 0].contains(&sizes[2]),
        "a key without any size takes after another"
    );
}

#[test]
fn binary_traces_of_libcachesim_are_read() {
    let number = |number: u64, len: usize| number.to_le_bytes()[..len].to_vec();
    let oracle = |time, object, size| {
        [
            number(time, 4),
            number(object, 8),
            number(size, 4),
            number(u64::MAX, 8),
        ]
        .concat()
    };
    let rows = [row(0, 0, 98, Op::Get, None), row(2000, 1, 298, Op::Get, None)];
    let general = [oracle(100, 17, 100), oracle(102, 18, 300)].concat();
    let lcs = [
        number(0x1234_5678_9abc_def0, 8),
        number(1, 8),
        vec![0; 8_176],
        general.clone(),
    ]
    .concat();
    let vscsi1 = |time: u64, block, len| {
        [
            number(0, 4),
            number(len, 4),
            number(0, 4),
            number(0x2a, 2),
            number(0x100, 2),
            number(block, 8),
            number(time, 8),
        ]
        .concat()
    };
    let vscsi2 = |time: u64, block, len| {
        [
            number(0x2a, 2),
            number(0x200, 2),
            number(0, 4),
            number(len, 4),
            number(0, 4),
            number(block, 8),
            number(time, 8),
            number(0, 8),
        ]
        .concat()
    };
    for (name, bytes) in [
        ("a.oracleGeneral.bin", general.clone()),
        ("a.oracleGeneral.zst", zstd(&general)),
        ("unnamed", general),
        ("a.lcs", lcs),
        (
            "a.vscsi",
            [vscsi1(5_000_000, 17, 100), vscsi1(7_000_000, 18, 300)].concat(),
        ),
        (
            "a.vscsi",
            [vscsi2(5_000_000, 17, 100), vscsi2(7_000_000, 18, 300)].concat(),
        ),
    ] {
        let trace = read(name, &bytes[..], None).unwrap_or_else(|error| panic!("{name}: {error}"));
        assert_eq!(trace.rows, rows, "{name}");
    }
    let twr = |time, object, key: u64, value: u64, op: u64, ttl: u64| {
        [
            number(time, 4),
            number(object, 8),
            number(key << 22 | value, 4),
            number(op << 24 | ttl, 4),
        ]
        .concat()
    };
    let bytes = [twr(1, 17, 10, 0, 1, 0), twr(2, 17, 10, 90, 3, 60)].concat();
    let read_back = read("a.twr.sbin", &bytes[..], None).unwrap().rows;
    assert_eq!(
        read_back,
        [
            row(0, 0, 98, Op::Get, Some(60)),
            row(1000, 0, 98, Op::Set, Some(60))
        ]
    );
    let text = read("a.txt", &b"17\n18\n17\n"[..], None).unwrap();
    assert_eq!((text.rows.len(), text.keys.len()), (3, 2));
    let unknown = read("a.bin", &[0, 9, 0, 0, 7, 7, 7, 0][..], None)
        .unwrap_err()
        .to_string();
    assert!(
        unknown.contains("neither text nor a known binary trace"),
        "{unknown}"
    );
}

#[test]
fn a_trace_is_made_larger_by_keys_of_their_own() {
    let trace = parse("time_s,key,size\n0,a,10\n1,b,10\n")
        .unwrap()
        .amplified(3)
        .unwrap();
    assert_eq!((trace.rows.len(), trace.keys.len()), (6, 6));
    assert_eq!(trace.keys.text(trace.rows[5].key, &mut Vec::new()), b"b:2");
}

fn keys_of(trace: &Trace) -> Vec<String> {
    let text = |key| String::from_utf8_lossy(trace.keys.text(key, &mut Vec::new())).into_owned();
    (0..trace.keys.len()).map(text).collect()
}

#[test]
fn a_key_may_contain_separators_and_quotes_in_any_row() {
    let formats = [
        ("", "0,KEY,6,200,1,get,0"),
        ("key,op,size,op_count,key_size\n", "KEY,GET,200,1,6"),
        (
            "op_time,key,key_size,op,op_count,size,cache_hits,ttl\n",
            "5,KEY,6,GET,1,200,1,0",
        ),
        ("time_s,key,size,op,ttl\n", "0,KEY,200,get,"),
        ("time_s,key,size\n", "0,KEY,200"),
    ];
    for (number, (heading, row)) in formats.into_iter().enumerate() {
        let keys = ["a:b,c", "a,,b,c", "a|b;c", "a\"b", "1,2", "a,", "\"a"];
        // Beside a size, a number is unclear. Only Twitter's files have no quotes.
        for key in &keys[..[7, 6, 6, 4, 4][number]] {
            for keys in [[*key, "plain"], ["plain", *key]] {
                let rows = keys.map(|key| row.replace("KEY", key)).join("\n");
                let trace =
                    parse(&format!("{heading}{rows}\n")).unwrap_or_else(|why| panic!("{rows}: {why}"));
                assert_eq!(keys_of(&trace), keys);
            }
        }
    }
    let plain = read("a.txt", &b"a,b\nc\nd\n"[..], None).unwrap();
    assert_eq!(keys_of(&plain), ["a,b", "c", "d"]);
    for unclear in ["0,a,1,200", "0,5,a,200"] {
        let told = parse(&format!("time_s,key,size\n{unclear}\n")).unwrap_err();
        assert!(told.to_string().contains("in quotes"), "{told}");
    }
}

#[test]
fn a_binary_trace_is_recognised_whatever_its_directory_and_its_name_are() {
    let file = |record: &dyn Fn(u32) -> Vec<u8>| Vec::from_iter((0..30).flat_map(record));
    let start = |at: u32| [&(at / 7).to_le_bytes()[..], &u64::from(at % 9).to_le_bytes()].concat();
    let oracle = file(&|at| [start(at), (at % 3 * 200).to_le_bytes().into(), vec![0xff; 8]].concat());
    let twr = |at: u32| {
        [
            start(at),
            (10_u32 << 22 | 90).to_le_bytes().into(),
            vec![0, 0, 0, 1],
        ]
        .concat()
    };
    for (format, bytes) in [
        ("oracleGeneral", oracle),
        ("twr", file(&twr)),
        ("twrNS", file(&|at| [twr(at), vec![3, 0]].concat())),
    ] {
        for name in [
            "twr/a.FORMAT",
            "twrns/oracleGeneral/a.FORMAT",
            "twr_52.FORMAT.bin",
            "twr_52",
            "/dev/fd/63",
        ] {
            let name = name.replace("FORMAT", format);
            let trace = read(&name, &bytes[..], None).unwrap_or_else(|why| panic!("{format}: {why}"));
            assert_eq!((trace.rows.len(), trace.keys.len()), (30, 9), "{format}: {name}");
        }
    }
}

#[test]
fn a_pipe_can_be_read_again_and_further() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("pipe");
    rustix::fs::mkfifoat(rustix::fs::CWD, &path, rustix::fs::Mode::RWXU).unwrap();
    let rows: String = (0..30_000)
        .map(|at| format!("{at},key{at},6,200,1,get,0\n"))
        .collect();
    std::thread::scope(|scope| {
        scope.spawn(|| std::fs::write(&path, &rows).unwrap());
        for (limit, len) in [(Some(10), 10), (None, 30_000), (None, 30_000), (Some(20), 20)] {
            let trace = Trace::open(&path, limit).unwrap();
            assert_eq!((trace.rows.len(), trace.keys.len() as usize), (len, len));
        }
    });
}

/// Returns the trace, and what the user is told about its columns.
fn described(text: &str) -> (Trace, String) {
    let mut description = String::new();
    let mut observe = |line: Line<'_>| {
        if let Line::Columns(columns) = line {
            description = columns.to_owned();
        }
    };
    let read = read_observed("t.csv", text.as_bytes(), None, &mut observe);
    (read.unwrap_or_else(|why| panic!("{text}: {why}")).0, description)
}

#[test]
fn exports_of_the_same_requests_read_the_same() {
    let expected =
        parse("time_s,key,size,op,ttl\n0,a,9,get,\n1,b,20,set,60\n1,b,20,get,\n2,a,9,delete,\n").unwrap();
    let with_times = |heading: &str, [first, second, third]: [&str; 3]| {
        format!(
            "{heading},key,size,op,ttl\n{first},a,9,get,\n{second},b,20,set,60\n{second},b,20,get,\n{third},a,9,delete,\n"
        )
    };
    let mut exports = vec![
        with_times(
            "date,time",
            [
                "2026-11-30,23:59:59",
                "2026-12-01,00:00:00",
                "2026-12-01,00:00:01",
            ],
        ),
        with_times(
            "Time",
            [
                "11/30/2026 11:59:59 PM",
                "12/1/2026 12:00:00 AM",
                "12/1/2026 12:00:01 AM",
            ],
        ),
        with_times("timestamp", ["46356.375", "46356.37501157", "46356.37502315"]),
        with_times("time_days", ["0.5", "0.50001157", "0.50002315"]),
        with_times("time_ms", ["1796029200000", "1796029201000", "1796029202000"]),
        with_times("timestampNs", ["0", "1000000000", "2000000000"]),
    ];
    exports.extend([
        // The newest row comes first.
        "time_s,key,size,op,ttl\n2,a,9,delete,\n1,b,20,get,\n1,b,20,set,60\n0,a,9,get,\n",
        // Two logs of the same time, with a byte-order mark and another order of columns.
        "time_s,key,size,cmd,ttl\n1,b,20,set,60\n1,b,20,get,\n\u{feff}key,cmd,time_s,size\na,get,0,9\na,delete,2,9\n",
        "ts,cacheKey,bytes,type,action,ttl_seconds\n0,a,9,user,GET,NULL\n1,b,20,user,SET,60\n1,b,-,user,GET,\\N\n2,a,NULL,user,DEL,null\n",
        r#"{"time": 0, "key": "a", "size": 9, "method": "get", "trace": {"id": 7}}
           {"time": 1, "key": "b", "size": "20", "method": "set", "ttl": 60}

           {"key": "b", "time": 1.0, "size": null, "method": "get"}
           {"time": 2, "key": "a", "method": "delete"}"#,
    ].map(str::to_owned));
    for text in exports {
        let (trace, _) = described(&text);
        assert_eq!(
            (&trace.rows, keys_of(&trace)),
            (&expected.rows, keys_of(&expected)),
            "{text}"
        );
    }
}

#[test]
fn a_column_has_the_commands_only_if_all_its_values_are_commands() {
    // The last row comes long after those that are examined first.
    for rows in [1, 20_000] {
        for (last, is_taken) in [("set", true), ("POST", false)] {
            let text = format!(
                "time,key,size,method,pod\n{}1,a,9,{last},x\n",
                "0,a,9,DELETE,x\n".repeat(rows)
            );
            let (trace, description) = described(&text);
            assert_eq!(
                trace.rows.iter().any(|row| row.op != Op::Get),
                is_taken,
                "{description}"
            );
            assert_eq!(
                description.contains("command from \"method\""),
                is_taken,
                "{description}"
            );
            assert_eq!(description.contains("POST"), !is_taken, "{description}");
            assert!(description.contains("\"pod\""), "{description}");
        }
    }
}

#[test]
fn a_json_field_counts_also_if_only_a_late_line_has_it() {
    let get = "{\"time\": 0, \"key\": \"a\", \"size\": 9, \"cmd\": \"get\"}\n";
    let set = get.replace("\"get\"", "\"set\", \"ttl\": 60");
    let trace = parse(&(get.repeat(2_000) + &set)).unwrap();
    assert_eq!(trace.rows.last(), Some(&row(0, 0, 8, Op::Set, Some(60))));
}

#[test]
fn the_units_of_a_heading_are_converted() {
    for (heading, first_time, cells) in [
        ("time,Value size (KiB),ttl", "0", "60,1.5,120"),
        ("time,value_size [kB],TTL (ms)", "0", "60,1.5,119001"),
        ("Time (min),value_size (in bytes),TTL (minutes)", "0", "1,1536,2"),
        (
            "time (ms since epoch),Size (KiB),ttl (s)",
            "0",
            "60000,1.5009,120",
        ),
        ("time_min,value_size_kib,ttl_ms", "0", "1,1.5,120000"),
        ("Time (UTC),value_size,ttl", "0", "60,1536,120"),
        (
            "Time (Europe/Berlin),value_size,ttl",
            "2026-11-30 09:00",
            "2026-11-30 09:01,1536,120",
        ),
        (
            "time,value_size,exptime",
            "1796029200",
            "1796029260,1536,1796029380",
        ),
        ("time,value_size,exptime", "1796029200", "1796029260,1536,120"),
        (
            "time,value_size,exptime (ms)",
            "2026-11-30 09:00",
            "2026-11-30 09:01,1536,1796029380000",
        ),
    ] {
        let (trace, _) = described(&format!(
            "key,op,{heading}\na,set,{first_time},1,0\na,set,{cells}\n"
        ));
        assert_eq!(trace.rows[0].ttl_seconds, Some(0), "{heading}");
        assert_eq!(
            trace.rows[1],
            row(60_000, 0, 1_536, Op::Set, Some(120)),
            "{heading}"
        );
    }
}

#[test]
fn only_an_exptime_is_a_unix_time_and_a_past_one_is_not_never() {
    for (name, number, ttl) in [("ttl", 8_000_000, 8_000_000), ("exptime", 1_796_029_100, 1)] {
        let (trace, _) = described(&format!("time,key,size,op,{name}\n1796029200,a,9,set,{number}\n"));
        assert_eq!(trace.rows[0].ttl_seconds, Some(ttl), "{name}");
    }
}

#[test]
fn an_item_has_the_stated_size_of_its_key() {
    for text in [
        "0,17,60,40,1,get,0\n",
        "key,op,size,op_count,key_size\n17,GET,40,1,60\n",
        "time,key,key_size,value_size\n0,17,60,40\n",
        "time,key,key_size,bytes\n0,17,60,100\n",
    ] {
        assert_eq!(parse(text).unwrap().keys.footprint_bytes(), 100, "{text}");
    }
}

#[test]
fn empty_last_cells_change_nothing() {
    for (heading, rows) in [
        ("time,key,size,cmd\n", "0,a,9,set\n1,a,9,delete\n"),
        ("", "0,a,1,8,1,set,0\n1,a,1,8,1,delete,0\n"),
    ] {
        let expected = parse(&format!("{heading}{rows}")).unwrap().rows;
        for (of_heading, of_rows) in [(",\n", ",\n"), ("\n", ",\n"), (",\n", "\n"), (",\n", ", ,\n")] {
            let text = heading.replace('\n', of_heading) + &rows.replace('\n', of_rows);
            assert_eq!(described(&text).0.rows, expected, "{text}");
        }
    }
}

#[test]
fn a_column_that_resembles_an_optional_one_gets_a_hint() {
    for name in ["duration", "shop_id", "topic", "title", "expiration", "tl"] {
        let (trace, description) = described(&format!("time,key,size,cmd,{name}\n0,a,9,set,12\n"));
        assert_eq!(trace.rows, [row(0, 0, 8, Op::Set, None)], "{name}");
        assert!(!description.contains("`operation`"), "{description}");
        assert!(name != "tl" || description.contains("`ttl`"), "{description}");
    }
}

#[test]
fn a_json_field_with_a_very_long_name_is_not_kept() {
    let name = "x".repeat(100_000);
    let (trace, description) = described(&format!(r#"{{"{name}": 1, "time": 0, "key": "a", "size": 9}}"#));
    assert_eq!(trace.rows.len(), 1);
    assert!(!description.contains("xxx"), "{description}");
}
