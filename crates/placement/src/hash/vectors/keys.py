"""The keys that every vector file here is about. The same lists are spelled in Rust in ../vectors.rs."""

ALPHABET = b"abcdefghijklmnopqrstuvwxyz0123456789_-:."


def user(count: int) -> list[bytes]:
    """What keys look like."""
    return [b"key:%d:user" % (k * 7919) for k in range(count)]


def utf8(count: int) -> list[bytes]:
    """Bytes above 127, which C code that reads `char` takes for negative numbers."""
    return [f"ключ:{k * 7919}:é".encode() for k in range(count)]


def stopped(count: int) -> list[bytes]:
    """Keys of MediaWiki, which contain mcrouter's hash stop."""
    return [b"WANCache:wiki:%d|#|v" % (k * 7919) for k in range(count)]


def lengths() -> list[bytes]:
    """One key of every length memcached allows."""
    text = ALPHABET * 8
    return [text[n % len(ALPHABET):][:n] for n in range(1, 251)]
