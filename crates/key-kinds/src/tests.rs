use std::collections::BTreeSet;

use super::Kinds;

/// Makes a key from a form. `{n}` is a number, `{x}` a hash, `{w}` a random word and `{u}` a ULID.
fn key(form: &str, number: u64) -> String {
    let mut state = number;
    let mut random = || {
        state = (state ^ state >> 29)
            .wrapping_add(1)
            .wrapping_mul(0x9E37_79B9_7F4A_7C15);
        state ^ state >> 32
    };
    let mut key = form.replace("{n}", &number.to_string());
    while key.contains("{x}") {
        key = key.replacen("{x}", &format!("{:x}", random() >> 16), 1);
    }
    let word: String = (0..7).map(|_| char::from(b'a' + (random() % 26) as u8)).collect();
    key.replace("{w}", &word)
        .replace("{u}", &format!("01HV{:022X}", random()))
}

/// The names of keys with these forms, after the forms were sampled in turn.
fn names(forms: &[&str]) -> String {
    let mut kinds = Kinds::new(b':');
    let keys = || (100..400).flat_map(|number| forms.iter().map(move |form| key(form, number)));
    keys().for_each(|key| _ = kinds.note(key.as_bytes()));
    kinds.learn();
    let names = keys().map(|key| key[..kinds.name(key.as_bytes()).len()].to_owned());
    Vec::from_iter(BTreeSet::from_iter(names)).join(" ")
}

#[test]
fn the_keys_of_popular_applications_get_a_name_for_each_kind() {
    let table: [(&str, &[&str], &str); 15] = [
        ("Django", &[":1:user:{n}", ":1:page:{n}"], ":1:page: :1:user:"),
        (
            "Django with KEY_PREFIX",
            &[
                "shop:1:views.decorators.cache.cache_page..GET.{x}.{x}.en-us.UTC",
                "shop:1:user_{n}",
            ],
            "shop:1:user_ shop:1:views.",
        ),
        (
            "Django beside another application",
            &["shop:1:user:{n}", "shop:1:page:{n}", "session:{x}"],
            "session: shop:1:page: shop:1:user:",
        ),
        (
            "Django during a new VERSION",
            &[
                "shop:11:user:{n}",
                "shop:11:page:{n}",
                "shop:12:user:{n}",
                "shop:12:page:{n}",
            ],
            "shop:11:page: shop:11:user: shop:12:page: shop:12:user:",
        ),
        (
            "Rails",
            &[
                "views/products/show:{x}/products/{n}-20240101",
                "users/{n}-20240101",
            ],
            "users/ views/products/show:",
        ),
        (
            "Rails with a namespace",
            &["app:production:users/{n}", "app:production:orders/{n}/total"],
            "app:production:orders/ app:production:users/",
        ),
        (
            "Laravel",
            &["laravel_cache_:user:{n}", "laravel_cache_:posts.{n}"],
            "laravel_cache_:posts. laravel_cache_:user:",
        ),
        (
            "Laravel without a colon",
            &["my-shop-cache-user.{n}", "my-shop-cache-cart.{n}"],
            "my-shop-cache-cart. my-shop-cache-user.",
        ),
        (
            "MediaWiki",
            &[
                "WANCache:enwiki:page:{n}:{x}|#|v",
                "WANCache:enwiki:user:id:{n}|#|v",
                "WANCache:global:revision:enwiki:{n}|#|v",
                "enwiki:messages:{x}",
            ],
            "WANCache:enwiki:page: WANCache:enwiki:user: WANCache:global:revision: enwiki:messages:",
        ),
        (
            "WordPress",
            &[
                "1712345678901234:wp_:posts:{n}",
                "1712345678901234:wp_:post_meta:{n}",
            ],
            "1712345678901234:wp_:post_meta: 1712345678901234:wp_:posts:",
        ),
        (
            "Mimir",
            &[
                "1@P2:team:{u}:{x}",
                "1@S:team:{u}:{n}",
                "1@subrange:team/{u}/chunks/000001:0:16000",
            ],
            "1@P2: 1@S: 1@subrange:",
        ),
        (
            "Mimir's chunks",
            &[
                "subrange:red/{u}/chunks/000001:{n}:16000",
                "subrange:blue/{u}/chunks/000001:{n}:16000",
            ],
            "subrange:blue/ subrange:red/",
        ),
        (
            "Loki",
            &["fake/{x}/{x}:{x}:{x}", "team-a/{x}:{x}:{x}:{x}"],
            "fake/ team-a/",
        ),
        (
            "numbered tenants",
            &["1001/{x}:{x}", "1002/{x}:{x}"],
            "1001/ 1002/",
        ),
        ("no separator", &["user{n}", "page{n}"], "page user"),
    ];
    for (application, forms, expected) in table {
        assert_eq!(names(forms), expected, "{application}");
    }
}

#[test]
fn a_first_part_that_tells_kinds_apart_stays_the_name() {
    for (forms, expected) in [
        (
            &["user:profile:{n}", "user:prefs:{n}", "page:{n}"][..],
            "page: user:",
        ),
        (&["user:{n}:name", "user:{n}:mail"], "user:"),
        (&["user:profile:{n}"], "user:"),
        (&["user:{w}:name", "user:{w}:mail"], "user:"),
        (
            &["user_profile:{n}", "oauth2:{x}", "session/{x}"],
            "oauth2: session/ user_profile:",
        ),
        (&["memtier-{n}"], "memtier-"),
        (&["user_{n}:name"], "user_"),
        (&["{x}:name", "plain"], ""),
    ] {
        assert_eq!(names(forms), expected, "{forms:?}");
    }
}

#[test]
fn a_popular_key_is_no_kind() {
    let mut forms = vec!["user:7:name"; 50];
    forms.push("user:{n}:mail");
    assert_eq!(names(&forms), "user:");
}

#[test]
fn no_name_shows_one_person() {
    for (forms, expected) in [
        (&["{w}:cart", "page:{n}"][..], " page:"),
        (&["{w}.{w}@example.com:cart", "page:{n}"], " page:"),
        (&["ann.lee@example.com:order:{n}", "page:{n}"], " page:"),
        (
            &["ann.lee@example.com:order:{n}", "ann.lee@example.com:cart:{n}"],
            "",
        ),
        (
            &[
                "user:ann%40example.com:order:{n}",
                "user:ann%40example.com:cart:{n}",
            ],
            "user:",
        ),
        (&["ann:cart", "ann:name", "page:{n}"], " page:"),
        (&["kqhvbtmrpsoeadgnlucijfbqtm:item:{n}", "page:{n}"], " page:"),
        (&["aoeiRkTqbZwUuyeN7aoiLpEo:item:{n}", "page:{n}"], " page:"),
        (
            &["ProductRecommendationList:{n}", "XMLHttpRequest:{n}"],
            "ProductRecommendationList: XMLHttpRequest:",
        ),
    ] {
        assert_eq!(names(forms), expected, "{forms:?}");
    }
}

#[test]
fn random_session_ids_do_not_hide_the_kinds_behind_a_shared_prefix() {
    for prefix in [
        "laravel_cache:",
        "shop_cache_:",
        "shop:",
        "shop_cache_",
        "shop-cache-",
    ] {
        let sessions = (0..30).map(|number| format!("{prefix}Q{{x}}z{number}"));
        let kinds = ["user:{n}", "posts.{n}"].map(|kind| format!("{prefix}{kind}"));
        let forms = Vec::from_iter(sessions.chain(kinds));
        let forms = Vec::from_iter(forms.iter().map(String::as_str));
        assert_eq!(names(&forms), format!("{prefix} {prefix}posts. {prefix}user:"));
    }
}

#[test]
fn a_name_is_outdated_once_its_keys_have_another() {
    let mut kinds = Kinds::new(b':');
    let mut learn = |forms: &[&str]| {
        for number in 0..300 {
            forms
                .iter()
                .for_each(|form| _ = kinds.note(key(form, number).as_bytes()));
        }
        kinds.learn();
        ["app:", "app:user:", "page:"].map(|name| kinds.is_outdated(name.as_bytes()))
    };
    assert_eq!(learn(&["app:user:{n}", "app:cart:{n}"]), [true, false, false]);
    assert_eq!(learn(&["app:user:{n}"]), [true, false, false]);
    assert_eq!(learn(&["app:user:{n}", "page:{n}"]), [false, true, false]);
}

#[test]
fn any_bytes_get_a_name_that_begins_their_key() {
    let bytes = [b':', b'1', b'a', b'/', 0xFF];
    let keys = (0..5_usize.pow(5)).map(|number| {
        let digits = (0..number % 6).map(|place| number / 5_usize.pow(u32::try_from(place).unwrap()) % 5);
        Vec::from_iter(digits.map(|digit| bytes[digit]))
    });
    let mut kinds = Kinds::new(b':');
    for key in keys {
        kinds.note(&key);
        assert!(key.starts_with(kinds.name(&key)));
    }
}
