//! Parses and prints the names of the hash schemes, and suggests a valid name for an unknown one.

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

use super::clients::Client;
use super::ketama::{KETAMA_POINTS, PointName, Points};
use super::key_hash::KeyHash;
use super::php::PhpClient;

/// The error for an unknown hash name.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("unknown hash {name:?}: {}valid: {valid}", self.hint())]
pub struct UnknownHash {
    /// The name that was given.
    pub name: String,
    /// The most similar valid name.
    pub nearest: String,
    /// Every valid form, comma-separated.
    pub valid: String,
}

impl UnknownHash {
    fn hint(&self) -> String {
        let name = self.name.to_ascii_lowercase();
        let nearest = self.nearest.to_ascii_lowercase();
        if name.contains("consistent") {
            return "several hashes are consistent. Use \"rendezvous\" for a new pool, or the name of your client to \
                    find the keys that it has stored; "
                .to_owned();
        }
        let is_similar = 2 * strsim::damerau_levenshtein(&name, &nearest) <= name.len().max(nearest.len());
        match is_similar || nearest.contains(':') {
            true => format!("did you mean {:?}? ", self.nearest),
            false => String::new(),
        }
    }
}

/// The hash scheme that places keys on servers.
///
/// The syntax is `NAME` or `NAME:OPTION`, and [`HashKind::FORMS`] lists all forms. A default option is not
/// printed, so each scheme has one canonical spelling, which
/// [`Topology::checksum`](crate::Topology::checksum) relies on.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Default, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub enum HashKind {
    /// `rendezvous`, the default: highest random weight hashing by server name. Adding or removing a server
    /// moves only that server's keys, and weights are exact. A lookup costs a few nanoseconds per server.
    #[default]
    Rendezvous,
    /// `ring` or `ring:POINTS`: XXH3 points on a circle, by server name; for pools too large for rendezvous. POINTS is
    /// the number of points of a server of weight 1 (160).
    Ring {
        /// Points (vnodes) of a server of weight 1.
        points: u32,
    },
    /// `jump`: Lamping and Veach's jump consistent hash over XXH3, by list position.
    Jump,
    /// `modulo` or `modulo:HASH`: libmemcached's modula, `hash % servers`; `one_at_a_time` unless another is named.
    Modulo(KeyHash),
    /// `ketama` or `ketama:POINTS`: libmemcached's `KETAMA_WEIGHTED` (php-memcached's `OPT_LIBKETAMA_COMPATIBLE`): MD5
    /// for points and keys, 160 points for a server of average weight.
    Ketama {
        /// Points of a server of average weight; a multiple of 4. libmemcached has 160.
        points: u32,
    },
    /// `ketama-libmemcached` or `ketama-libmemcached:HASH`: libmemcached's `KETAMA` flag alone (pylibmc's
    /// `{"ketama": True}`): 100 points a server, points and keys by HASH, which is `one_at_a_time` unless set. With any
    /// weight above 1 the points become `ketama`'s while keys stay with HASH, as the library does.
    KetamaLibmemcached(KeyHash),
    /// `ketama-spy` or `ketama-spy:HASH`: libmemcached's `DISTRIBUTION_CONSISTENT_KETAMA_SPY`, an imitation of
    /// spymemcached: as `ketama-libmemcached`, but points are named `/HOST:PORT-i`, the default port included.
    KetamaSpy(KeyHash),
    /// `ketama-twemproxy` or `ketama-twemproxy:HASH`: twemproxy's `distribution: ketama`, keys by its `hash:` setting,
    /// `fnv1a_64` unless set.
    KetamaTwemproxy(KeyHash),
    /// `modulo-twemproxy` or `modulo-twemproxy:HASH`: twemproxy's `distribution: modula`, which sorts the servers (by the
    /// length of the name, then the name) and gives each as many slots as its weight.
    ModuloTwemproxy(KeyHash),
    /// `Ch3`: mcrouter's default, furc over MurmurHash64A, by list position.
    Ch3,
    /// `WeightedCh3`: Ch3 that accepts a server with probability weight (0 to 1), else tries another. By list position.
    WeightedCh3,
    /// `ConstShard`: mcrouter's scheme for keys that contain their server's list position, as in
    /// `any:17:any`. Other keys use Ch3.
    ConstShard,
    /// `Crc32`: mcrouter's `(crc32 & 0x7fffffff) % servers`.
    Crc32,
    /// `mcrouter-rendezvous`: mcrouter's `Rendezvous`, with the server names as its `tags`.
    McrouterRendezvous,
    /// `mcrouter-weighted-rendezvous`: mcrouter's `WeightedRendezvous`, with the server names as its `tags`.
    McrouterWeightedRendezvous,
    /// The scheme of a client library, named after the library: `pymemcache`, `dalli`, ...
    Client(Client),
    /// The scheme of MediaWiki's own client or of PHP's extension `memcache`: `mediawiki`, `php-memcache`, ...
    Php(PhpClient),
}

/// Aliases: clients and proxies, each with the name of the hash scheme that it uses.
const ALSO: &[(&str, &str)] = &[
    ("gomemcache", "modulo:crc32a"),
    ("mcrouter", "Ch3"),
    ("mediawiki-pecl", "ketama"),
    ("mimir", "loki"),
    ("npm-memcached", "ketama"),
    ("php-memcached", "modulo"),
    ("php-session", "ketama-libmemcached"),
    ("pylibmc", "modulo"),
    ("tempo", "loki"),
    ("thanos", "loki"),
    ("twemproxy", "ketama-twemproxy"),
    ("xmemcached", "spymemcached"),
];

/// The default number of `ring` points for a server of weight 1. It keeps shares within about 8 % of even
/// (see `predict::ring_share_cv`).
pub(crate) const RING_POINTS: u32 = 160;
/// The maximum number of points per server. More would slow the ring down without improving the balance.
const POINTS_MAX: u32 = 10_000;

impl HashKind {
    /// Every name, with the options it takes.
    pub const FORMS: &[&str] = &[
        "rendezvous",
        "ring[:POINTS]",
        "jump",
        "modulo[:HASH]",
        "ketama[:POINTS]",
        "ketama-libmemcached[:HASH]",
        "ketama-spy[:HASH]",
        "ketama-twemproxy[:HASH]",
        "modulo-twemproxy[:HASH]",
        "Ch3",
        "WeightedCh3",
        "ConstShard",
        "Crc32",
        "mcrouter-rendezvous",
        "mcrouter-weighted-rendezvous",
        "pymemcache",
        "python-memcached",
        "dalli",
        "spymemcached",
        "memjs",
        "spymemcached-ketama",
        "xmemcached-ketama",
        "xmemcached-ketama-nginx",
        "enyim",
        "enyim-ketama",
        "enyimcore",
        "loki",
        "swift",
        "mediawiki",
        "php-memcache",
        "php-memcache-fnv",
        "php-memcache-standard",
        "php-memcache-standard-fnv",
    ];

    /// Every name, without options.
    pub fn names() -> impl Iterator<Item = &'static str> + Clone {
        Self::FORMS
            .iter()
            .map(|form| form.split('[').next().unwrap_or(form))
    }

    /// Whether the scheme places keys by server name rather than list position. Only then does removing a
    /// server from the middle of the list move just that server's keys.
    pub const fn is_by_name(self) -> bool {
        match self {
            Self::Rendezvous
            | Self::Ring { .. }
            | Self::Ketama { .. }
            | Self::KetamaLibmemcached(_)
            | Self::KetamaSpy(_)
            | Self::KetamaTwemproxy(_)
            | Self::McrouterRendezvous
            | Self::McrouterWeightedRendezvous => true,
            Self::Client(client) => client.is_by_name(),
            Self::Php(client) => client.is_consistent(),
            Self::Jump
            | Self::Modulo(_)
            | Self::ModuloTwemproxy(_)
            | Self::Ch3
            | Self::WeightedCh3
            | Self::ConstShard
            | Self::Crc32 => false,
        }
    }

    /// Whether this is one of mcrouter's schemes that use only the list position. With these, a server may be
    /// listed twice to get two shares.
    pub const fn is_by_place(self) -> bool {
        matches!(
            self,
            Self::Ch3 | Self::WeightedCh3 | Self::ConstShard | Self::Crc32
        )
    }

    /// Whether the scheme always hashes the text after a [hash stop](crate::hashed_part) too.
    pub const fn hashes_whole_keys(self) -> bool {
        matches!(self, Self::Php(_))
    }

    /// How the hash scheme generates its ring points. `None` if it is not a ketama variant.
    pub(super) fn ketama_points(self) -> Option<Points> {
        match self {
            Self::Ketama { points } => Some(Points::Weighted { average: points }),
            Self::KetamaLibmemcached(hash) => Some(Points::PerServer {
                hash,
                name: PointName::Libmemcached,
            }),
            Self::KetamaSpy(hash) => Some(Points::PerServer {
                hash,
                name: PointName::Spymemcached,
            }),
            Self::KetamaTwemproxy(_) => Some(Points::Twemproxy),
            _ => None,
        }
    }

    /// Whether the scheme uses server weights. Other schemes ignore them, like the original implementations.
    /// A configuration check can use this to warn about ignored weights.
    pub const fn uses_weights(self) -> bool {
        match self {
            Self::Rendezvous
            | Self::Ring { .. }
            | Self::Ketama { .. }
            | Self::KetamaLibmemcached(_)
            | Self::KetamaSpy(_)
            | Self::KetamaTwemproxy(_)
            | Self::ModuloTwemproxy(_)
            | Self::WeightedCh3
            | Self::McrouterWeightedRendezvous
            | Self::Php(_) => true,
            Self::Client(client) => client.uses_weights(),
            Self::Jump
            | Self::Modulo(_)
            | Self::Ch3
            | Self::ConstShard
            | Self::Crc32
            | Self::McrouterRendezvous => false,
        }
    }
}

impl fmt::Display for HashKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let by_hash = |f: &mut fmt::Formatter<'_>, name: &str, hash: KeyHash, default: KeyHash| {
            if hash == default {
                f.write_str(name)
            } else {
                write!(f, "{name}:{}", hash.name())
            }
        };
        match *self {
            Self::Rendezvous => f.write_str("rendezvous"),
            Self::Ring { points: RING_POINTS } => f.write_str("ring"),
            Self::Ring { points } => write!(f, "ring:{points}"),
            Self::Jump => f.write_str("jump"),
            Self::Modulo(hash) => by_hash(f, "modulo", hash, KeyHash::OneAtATime),
            Self::Ketama {
                points: KETAMA_POINTS,
            } => f.write_str("ketama"),
            Self::Ketama { points } => write!(f, "ketama:{points}"),
            Self::KetamaLibmemcached(hash) => by_hash(f, "ketama-libmemcached", hash, KeyHash::OneAtATime),
            Self::KetamaSpy(hash) => by_hash(f, "ketama-spy", hash, KeyHash::OneAtATime),
            Self::KetamaTwemproxy(hash) => by_hash(f, "ketama-twemproxy", hash, KeyHash::Fnv1a64),
            Self::ModuloTwemproxy(hash) => by_hash(f, "modulo-twemproxy", hash, KeyHash::Fnv1a64),
            Self::Ch3 => f.write_str("Ch3"),
            Self::WeightedCh3 => f.write_str("WeightedCh3"),
            Self::ConstShard => f.write_str("ConstShard"),
            Self::Crc32 => f.write_str("Crc32"),
            Self::McrouterRendezvous => f.write_str("mcrouter-rendezvous"),
            Self::McrouterWeightedRendezvous => f.write_str("mcrouter-weighted-rendezvous"),
            Self::Client(client) => f.write_str(client.name()),
            Self::Php(client) => f.write_str(client.name()),
        }
    }
}

impl FromStr for HashKind {
    type Err = UnknownHash;

    fn from_str(text: &str) -> Result<Self, UnknownHash> {
        let text = text.trim();
        // Ignore case, because people write `Ketama` for `ketama` and `ch3` for `Ch3`.
        let lower = text.to_ascii_lowercase();
        let (name, option) = match lower.split_once(':') {
            Some((name, option)) => (name, Some(option)),
            None => (lower.as_str(), None),
        };
        let key_hash = |default: KeyHash| match option {
            None => Ok(default),
            Some(option) => KeyHash::from_name(option).ok_or_else(|| bad_key_hash(text, name, option)),
        };
        let points = |default: u32, step: u32| match option {
            None => Ok(default),
            Some(option) => option
                .parse()
                .ok()
                .filter(|points| (step..=POINTS_MAX).contains(points) && points % step == 0)
                .ok_or_else(|| bad_points(text, name, step, default)),
        };
        match name {
            "ring" => Ok(Self::Ring {
                points: points(RING_POINTS, 1)?,
            }),
            "modulo" => Ok(Self::Modulo(key_hash(KeyHash::OneAtATime)?)),
            "ketama" => Ok(Self::Ketama {
                points: points(KETAMA_POINTS, 4)?,
            }),
            "ketama-libmemcached" => Ok(Self::KetamaLibmemcached(key_hash(KeyHash::OneAtATime)?)),
            "ketama-spy" => Ok(Self::KetamaSpy(key_hash(KeyHash::OneAtATime)?)),
            "ketama-twemproxy" => Ok(Self::KetamaTwemproxy(key_hash(KeyHash::Fnv1a64)?)),
            "modulo-twemproxy" => Ok(Self::ModuloTwemproxy(key_hash(KeyHash::Fnv1a64)?)),
            _ => match lower.as_str() {
                "rendezvous" => Ok(Self::Rendezvous),
                "jump" => Ok(Self::Jump),
                "ch3" => Ok(Self::Ch3),
                "weightedch3" => Ok(Self::WeightedCh3),
                "constshard" => Ok(Self::ConstShard),
                "crc32" => Ok(Self::Crc32),
                "mcrouter-rendezvous" => Ok(Self::McrouterRendezvous),
                "mcrouter-weighted-rendezvous" => Ok(Self::McrouterWeightedRendezvous),
                _ => {
                    let named = |(name, _): &&(&str, _)| *name == lower;
                    let own = Client::ALL.iter().find(|(name, _)| *name == lower);
                    let php = PhpClient::ALL.iter().find(|(name, _)| *name == lower);
                    let own = own.map(|(_, client)| Self::Client(*client));
                    let own = own.or(php.map(|(_, client)| Self::Php(*client)));
                    match (own, ALSO.iter().find(named)) {
                        (Some(kind), _) => Ok(kind),
                        (None, Some((_, kind))) => kind.parse(),
                        (None, None) => Err(bad_name(text, name)),
                    }
                }
            },
        }
    }
}

fn bad_name(text: &str, name: &str) -> UnknownHash {
    let also = || ALSO.iter().map(|(name, _)| *name);
    let nearest = nearest(name, HashKind::names().chain(also()));
    UnknownHash {
        name: text.to_owned(),
        nearest,
        valid: HashKind::FORMS
            .iter()
            .copied()
            .chain(also())
            .collect::<Vec<_>>()
            .join(", "),
    }
}

fn bad_key_hash(text: &str, name: &str, option: &str) -> UnknownHash {
    let names = KeyHash::ALL.iter().map(|hash| hash.name());
    UnknownHash {
        name: text.to_owned(),
        nearest: format!("{name}:{}", nearest(option, names.clone())),
        valid: format!(
            "{name}:HASH where HASH is one of {}",
            names.collect::<Vec<_>>().join(", ")
        ),
    }
}

fn bad_points(text: &str, name: &str, step: u32, default: u32) -> UnknownHash {
    let multiple = if step == 1 {
        String::new()
    } else {
        format!(", a multiple of {step}")
    };
    UnknownHash {
        name: text.to_owned(),
        nearest: format!("{name}:{default}"),
        valid: format!("{name}:POINTS where POINTS is from {step} to {POINTS_MAX}{multiple}"),
    }
}

/// The candidate with the smallest edit distance to `name`, ignoring case.
fn nearest<'a>(name: &str, candidates: impl Iterator<Item = &'a str>) -> String {
    let name = name.to_ascii_lowercase();
    candidates
        .min_by_key(|candidate| strsim::damerau_levenshtein(&name, &candidate.to_ascii_lowercase()))
        .unwrap_or_default()
        .to_owned()
}

impl TryFrom<String> for HashKind {
    type Error = UnknownHash;

    fn try_from(text: String) -> Result<Self, UnknownHash> {
        text.parse()
    }
}

impl From<HashKind> for String {
    fn from(kind: HashKind) -> Self {
        kind.to_string()
    }
}

#[cfg(test)]
mod tests {
    use super::{HashKind, KeyHash};

    #[test]
    fn every_scheme_is_read_back_as_it_is_printed() {
        let mut kinds = vec![
            HashKind::Rendezvous,
            HashKind::Ring { points: 160 },
            HashKind::Ring { points: 40 },
            HashKind::Jump,
            HashKind::Ketama { points: 160 },
            HashKind::Ketama { points: 640 },
            HashKind::Ch3,
            HashKind::WeightedCh3,
            HashKind::ConstShard,
            HashKind::Crc32,
            HashKind::McrouterRendezvous,
            HashKind::McrouterWeightedRendezvous,
        ];
        for &hash in KeyHash::ALL {
            kinds.extend([
                HashKind::Modulo(hash),
                HashKind::KetamaLibmemcached(hash),
                HashKind::KetamaSpy(hash),
                HashKind::KetamaTwemproxy(hash),
                HashKind::ModuloTwemproxy(hash),
            ]);
        }
        for kind in kinds {
            assert_eq!(kind.to_string().parse(), Ok(kind), "{kind}");
        }
    }

    #[test]
    fn every_listed_form_is_a_scheme() {
        for (form, name) in HashKind::FORMS.iter().zip(HashKind::names()) {
            let kind: HashKind = name.parse().unwrap();
            assert_eq!(kind.to_string(), name, "the plain name is the default option");
            if let Some(option) = form.split(['[', ']']).nth(1) {
                let written = option.replace("POINTS", "80").replace("HASH", "md5");
                assert!(format!("{name}{written}").parse::<HashKind>().is_ok(), "{form}");
            }
        }
    }

    #[test]
    fn capitals_make_no_difference() {
        for (written, read) in [
            ("Rendezvous", "rendezvous"),
            ("ch3", "Ch3"),
            ("weightedch3", "WeightedCh3"),
            ("CRC32", "Crc32"),
            ("Ketama:80", "ketama:80"),
            ("Modulo:MD5", "modulo:md5"),
            ("PyMemcache", "pymemcache"),
            ("Loki", "loki"),
            ("Twemproxy", "ketama-twemproxy"),
        ] {
            assert_eq!(
                written.parse::<HashKind>().unwrap().to_string(),
                read,
                "{written}"
            );
        }
    }

    #[test]
    fn the_error_for_an_unknown_name_suggests_the_nearest_valid_one() {
        for (written, nearest) in [
            ("rendevous", "rendezvous"),
            ("ketma", "ketama"),
            ("c3", "Ch3"),
            ("Modula", "modulo"),
            ("jump:3", "jump"),
            ("modula", "modulo"),
            ("modulo:murmer", "modulo:murmur"),
            ("ketama:161", "ketama:160"),
            ("ketama:0", "ketama:160"),
            ("ring:", "ring:160"),
            ("ring:99999999999", "ring:160"),
            ("", "Ch3"),
        ] {
            let error = written.parse::<HashKind>().unwrap_err();
            assert_eq!(error.nearest, nearest, "{written:?}");
            assert!(
                error.to_string().contains(&format!("unknown hash {written:?}")),
                "{error}"
            );
        }
        let error = "x".parse::<HashKind>().unwrap_err();
        assert!(
            HashKind::FORMS.iter().all(|form| error.valid.contains(form)),
            "{error}"
        );
    }

    #[test]
    fn every_client_has_a_name() {
        for (name, client) in super::Client::ALL {
            assert_eq!(name.parse(), Ok(HashKind::Client(*client)));
            assert!(HashKind::FORMS.contains(name), "{name}");
        }
        for (name, kind) in super::ALSO {
            let kind: HashKind = kind.parse().expect("a hash");
            assert_eq!(name.parse(), Ok(kind), "{name}");
        }
        assert_eq!(
            "gomemcached".parse::<HashKind>().unwrap_err().nearest,
            "gomemcache"
        );
    }

    #[test]
    fn a_word_that_is_no_typo_gets_no_unrelated_hash() {
        let error = |name: &str| name.parse::<HashKind>().unwrap_err().to_string();
        for name in ["consistent", "Consistent-Hashing"] {
            assert!(error(name).contains("Use \"rendezvous\""), "{}", error(name));
        }
        for name in ["consistent", "default", "round-robin"] {
            assert!(!error(name).contains("did you mean"), "{}", error(name));
        }
    }

    #[test]
    fn json_carries_the_name() {
        assert_eq!(
            serde_json::to_string(&HashKind::Ring { points: 40 }).unwrap(),
            r#""ring:40""#
        );
        assert_eq!(
            serde_json::from_str::<HashKind>(r#""Ch3""#).unwrap(),
            HashKind::Ch3
        );
        let error = serde_json::from_str::<HashKind>(r#""ketamma""#)
            .unwrap_err()
            .to_string();
        assert!(error.contains("did you mean \"ketama\""), "{error}");
    }
}
