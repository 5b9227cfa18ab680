"""Fills an empty database with generated data of every type, to look at in the console.

python cli/examples/demo_data.py [--products N]
"""

import argparse
import json
import random
import sys

from common import connect
from moondb import MoonClient, encode_vector

DIM = 32
CATEGORIES = {
    "optics": ["telescope", "eyepiece", "binoculars"],
    "cameras": ["camera", "lens", "sensor"],
    "mounts": ["tripod", "tracker", "wedge"],
    "books": ["star atlas", "almanac", "field guide"],
    "camping": ["tent", "red torch", "flask"],
}
QUALITIES = ["Compact", "Classic", "Lightweight", "Rugged", "Premium", "Pocket"]
ORBITS = {
    "Earth": "Moon",
    "Mars": "Phobos Deimos",
    "Jupiter": "Io Europa Ganymede Callisto Amalthea",
    "Saturn": "Titan Enceladus Mimas Rhea Dione Tethys Iapetus",
    "Uranus": "Miranda Ariel Umbriel Titania Oberon",
    "Neptune": "Triton Nereid Proteus",
}


def load_shop(client: MoonClient, products: int) -> None:
    draw = random.Random(1)
    centres = {category: [draw.gauss(0, 1) for _ in range(DIM)] for category in CATEGORIES}
    schema = {"title": "TEXT", "category": "TAG", "price": "NUMERIC SORTABLE"}
    client.vector.create_index("products", prefix="product:", dim=DIM, metric="COSINE", ef_construction=64, extra_schema=schema)
    pipeline = client.pipeline(transaction=False)
    for n in range(products):
        category = draw.choice(list(CATEGORIES))
        title, price = f"{draw.choice(QUALITIES)} {draw.choice(CATEGORIES[category])}", draw.randrange(5, 900)
        vector = encode_vector(draw.gauss(centre, 0.8) for centre in centres[category])
        pipeline.hset(f"product:{n}", mapping={"title": title, "category": category, "price": price, "vec": vector})
        pipeline.zadd("bestsellers", {f"product:{n}": draw.randrange(1000)})
        pipeline.sadd(f"category:{category}", f"product:{n}")
        pipeline.xadd("orders", {"product": n, "total": price})
        pipeline.rpush("queue:invoices", json.dumps({"order": n}))
        pipeline.set(f"cart:{draw.getrandbits(32):08x}", json.dumps({"items": [title], "total": price}), ex=draw.randrange(3600, 86400))
        if n % 500 == 499:
            pipeline.execute()
            print(f"{n + 1} of {products} products", end="\r", flush=True)
    pipeline.xgroup_create("orders", "shipping", "0", mkstream=True)
    pipeline.execute()


def load_graph(client: MoonClient) -> None:
    sun = client.graph.add_node("sky", "Star", name="Sun")
    for name, moons in ORBITS.items():
        planet = client.graph.add_node("sky", "Planet", name=name)
        client.graph.add_edge("sky", planet, sun, "ORBITS")
        for moon in moons.split():
            client.graph.add_edge("sky", client.graph.add_node("sky", "Moon", name=moon), planet, "ORBITS")


def main() -> None:
    parser = argparse.ArgumentParser(description="Fills the empty database at MOON_URL with generated data.")
    parser.add_argument("--products", type=int, default=2000)
    products = parser.parse_args().products
    with connect() as client:
        if client.dbsize() or client.vector.list_indexes():
            sys.exit("This database is not empty. Choose another one: MOON_URL=redis://localhost:6379/1")
        load_shop(client, products)
        if client.command_list(pattern="graph.query"):
            load_graph(client)
        print(f"The database now has {client.dbsize()} keys.")


if __name__ == "__main__":
    main()
