"""GraphRAG: a vector search finds where to start, and a graph adds what is related but worded differently.

python cli/examples/graph_rag.py [QUESTION]
"""

import sys

from common import MOONS, connect, embed, temporary_index
from moondb import encode_vector

ADD = "MERGE (p:Planet {name: $planet}) CREATE (:Moon {name: $name, _key: $key})-[:ORBITS]->(p)"
SIBLINGS = "MATCH (m:Moon {_key: $key})-[:ORBITS]->(p)<-[:ORBITS]-(other) WHERE other <> m RETURN p.name, other._key ORDER BY other._key"


def main(question: str) -> None:
    with connect() as client, temporary_index(client) as index:
        graph = f"{index}:graph"
        for name, planet, text in MOONS:
            client.hset(f"{index}:{name}", mapping={"text": text, "vec": encode_vector(embed(text))})
            client.graph.query(graph, ADD, {"planet": planet, "name": name, "key": f"{index}:{name}"})

        (start,) = client.vector.search(index, embed(question), k=1)
        print(f"Question: {question}\nNearest passage: {start.fields['text']}")
        for planet, key in client.graph.ro_query(graph, SIBLINGS, {"key": start.key}).rows:
            print(f"Also orbits {planet}:", client.hget(key, "text"))


if __name__ == "__main__":
    main(" ".join(sys.argv[1:]) or "Which worlds are neighbours of the one with lava eruptions?")
