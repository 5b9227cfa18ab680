"""Encodes vectors as bytes, and escapes users' text for queries."""

import re
import struct
from collections.abc import Iterable, Mapping

Vector = Iterable[float] | bytes

_FORMATS = {"FLOAT16": "e", "FLOAT32": "f", "FLOAT64": "d", "INT8": "b", "UINT8": "B"}


def _format_of(dtype: str) -> str:
    if dtype.upper() not in _FORMATS:
        raise ValueError(f"dtype {dtype!r} is none of {', '.join(_FORMATS)}: pass the vector as bytes")
    return _FORMATS[dtype.upper()]


def encode_vector(vector: Vector, dtype: str = "FLOAT32") -> bytes:
    """Encodes numbers, or a NumPy array of any precision, as little-endian `dtype`. Bytes are taken to be encoded already."""
    if isinstance(vector, bytes | bytearray):
        return bytes(vector)
    values = tuple(vector)
    try:
        return struct.pack(f"<{len(values)}{_format_of(dtype)}", *values)
    except (struct.error, OverflowError) as error:
        raise ValueError(f"a vector is a flat sequence of numbers that fit {dtype}: {error}") from None


def decode_vector(blob: bytes, dtype: str = "FLOAT32") -> list[float]:
    """The reverse of encode_vector."""
    code = _format_of(dtype)
    count, rest = divmod(len(blob), struct.calcsize(code))
    if rest:
        raise ValueError(f"{len(blob)} bytes are not a whole number of {dtype} values")
    return list(struct.unpack(f"<{count}{code}", blob))


def encode_sparse(weights: Mapping[int, float]) -> bytes:
    """Encodes a mapping of dimensions to weights for a SPARSE field."""
    return b"".join(struct.pack("<If", *pair) for pair in sorted(weights.items()))


def escape(text: str) -> str:
    """Makes a tag or a field name literal in a query: f"@owner:{{{escape(name)}}}"."""
    return re.sub(r"[^\w\x80-\U0010ffff]", r"\\\g<0>", text)


def any_word(text: str) -> str:
    """Builds a query that matches any word of free text, ignoring its punctuation. It is empty if the text has no words."""
    words = re.findall(r"[\w\x80-\U0010ffff]+", text)
    return "|".join(dict.fromkeys(word for word in words if re.search(r"\w", word)))
