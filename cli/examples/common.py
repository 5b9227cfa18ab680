"""What the examples share: a connection, the embedding model all-MiniLM-L6-v2, and a few facts."""

import contextlib
import functools
import os
import sys
import uuid
from collections.abc import Iterator
from typing import Any

import redis
from moondb import MoonClient

DIM = 384
MODEL = "Xenova/all-MiniLM-L6-v2"  # sentence-transformers/all-MiniLM-L6-v2 in the ONNX format
MODEL_FILES = ("tokenizer.json", "onnx/model.onnx")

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


@functools.cache
def load_model() -> tuple[Any, Any]:
    """Takes the files from the folder MOON_MODEL_DIR, or else downloads them once (90 MB) from Hugging Face."""
    try:
        import onnxruntime
        from huggingface_hub import hf_hub_download
        from tokenizers import Tokenizer
    except ImportError as error:
        sys.exit(f"{error}\nInstall what the examples need: pip install -r cli/examples/requirements.txt")
    folder = os.environ.get("MOON_MODEL_DIR")
    try:
        vocabulary, weights = (os.path.join(folder, name) if folder else hf_hub_download(MODEL, name) for name in MODEL_FILES)
        tokenizer = Tokenizer.from_file(vocabulary).compile()
    except Exception as error:
        sys.exit(f"Cannot load {MODEL}: {error}\nWithout a network, set MOON_MODEL_DIR to a folder with {' and '.join(MODEL_FILES)}.")
    return tokenizer, onnxruntime.InferenceSession(weights)


def embed(text: str) -> list[float]:
    """Returns the mean of the model's token vectors, scaled to length 1. Texts of similar meaning get similar vectors."""
    tokenizer, model = load_model()
    tokens = tokenizer.encode(text)
    inputs = {"input_ids": [tokens.ids], "attention_mask": [tokens.attention_mask], "token_type_ids": [tokens.type_ids]}
    vectors = model.run(None, inputs)[0][0]
    mean = vectors[: sum(tokens.attention_mask)].mean(axis=0)  # The rest is padding.
    return list((mean / (mean @ mean) ** 0.5).tolist())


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
