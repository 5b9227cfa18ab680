"""The data that the tests of the views look at: a shop with an index, and a graph of planets and moons."""
import json
import random
import struct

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


def load_shop(client, products):
    draw = random.Random(1)
    centres = {category: [draw.gauss(0, 1) for _ in range(DIM)] for category in CATEGORIES}
    client.execute_command("FT.CREATE products PREFIX 1 product: SCHEMA title TEXT category TAG price NUMERIC SORTABLE "
                           f"vec VECTOR HNSW 6 TYPE FLOAT32 DIM {DIM} DISTANCE_METRIC COSINE")
    pipeline = client.pipeline(transaction=False)
    for n in range(products):
        category = draw.choice(list(CATEGORIES))
        title, price = f"{draw.choice(QUALITIES)} {draw.choice(CATEGORIES[category])}", draw.randrange(5, 900)
        vector = struct.pack(f"<{DIM}f", *(draw.gauss(centre, 0.8) for centre in centres[category]))
        pipeline.hset(f"product:{n}", mapping={"title": title, "category": category, "price": price, "vec": vector})
        pipeline.zadd("bestsellers", {f"product:{n}": draw.randrange(1000)})
        pipeline.sadd(f"category:{category}", f"product:{n}")
        pipeline.xadd("orders", {"product": n, "total": price})
        pipeline.rpush("queue:invoices", json.dumps({"order": n}))
        pipeline.set(f"cart:{draw.getrandbits(32):08x}", json.dumps({"items": [title], "total": price}), ex=draw.randrange(3600, 86400))
    pipeline.xgroup_create("orders", "shipping", "0", mkstream=True)
    pipeline.execute()


def load_graph(client):
    def add(label, name, centre=None):
        node = client.execute_command("GRAPH.ADDNODE", "sky", label, "name", name)
        if centre is not None:
            client.execute_command("GRAPH.ADDEDGE", "sky", node, centre, "ORBITS")
        return node

    sun = add("Star", "Sun")
    for name, moons in ORBITS.items():
        planet = add("Planet", name, sun)
        for moon in moons.split():
            add("Moon", moon, planet)


def load(client, products=2000):
    load_shop(client, products)
    load_graph(client)
