"""What the examples share: a connection, an embedding that needs no model, and a few facts."""

import contextlib
import math
import os
import re
import sys
import uuid
import zlib
from collections.abc import Iterator

import redis
from moondb import MoonClient

DIM = 384
STOP_WORDS = {"a", "an", "and", "are", "do", "does", "has", "how", "i", "in", "is", "it", "its", "of", "the", "to", "what", "which"}

# name, planet, text
MOONS = [
    ("Io", "Jupiter", "Io has hundreds of active volcanoes, heated by tides."),
    ("Europa", "Jupiter", "Europa hides a salty ocean under a shell of ice."),
    ("Ganymede", "Jupiter", "Ganymede is the largest of all, and has its own magnetic field."),
    ("Titan", "Saturn", "Titan has a thick atmosphere and lakes of liquid methane."),
    ("Enceladus", "Saturn", "Enceladus sprays water from geysers at its south pole."),
    ("Triton", "Neptune", "Triton orbits backwards and was probably captured."),
    ("Phobos", "Mars", "Phobos spirals inwards and will break up or crash."),
]


def embed(text: str) -> list[float]:
    """Hashes pieces of words into a vector. It knows spelling, not meaning: put your embedding model here."""
    vector = [0.0] * DIM
    for word in re.findall(r"\w+", text.lower()):
        if word not in STOP_WORDS:
            for start in range(len(word)):
                vector[zlib.crc32(f"<{word}>"[start : start + 3].encode()) % DIM] += 1
    length = math.hypot(*vector) or 1
    return [value / length for value in vector]


def connect() -> MoonClient:
    client = MoonClient.from_url(os.environ.get("MOON_URL", "redis://localhost:6379"), decode_responses=True)
    try:
        client.ping()
    except redis.ConnectionError as error:
        sys.exit(f"{error}\nStart a node with `sh deploy/setup run`, or set MOON_URL=redis://user:password@host:port.")
    return client


@contextlib.contextmanager
def temporary_index(client: MoonClient, **schema: str) -> Iterator[str]:
    """An index over the keys "<its name>:*". The index and these keys are deleted at the end."""
    name = f"example-{uuid.uuid4().hex[:8]}"
    client.vector.create_index(name, prefix=f"{name}:", dim=DIM, metric="COSINE", extra_schema=schema)
    try:
        yield name
    finally:
        client.vector.drop_index(name)
        client.cache.invalidate_prefix(f"{name}:")
