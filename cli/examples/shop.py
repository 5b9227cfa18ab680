"""A shop whose orders change a document, a graph and a queue in one transaction. It runs on a node and on a cluster.

    python cli/examples/shop.py redis://127.0.0.1:6379

Six customers order the same lamp at once, and three are in stock. Each order takes one from the product's document, links the
customer to the product in the graph, and asks the warehouse to ship: all of that, or nothing. It deletes its keys when it ends.
"""

import argparse
from concurrent.futures import ThreadPoolExecutor
from datetime import datetime, timezone

from moondb import MoonClient, Transaction, any_word

# The hash tag keeps the keys of one shop on one node of a cluster. Another shop would have another tag.
SHOP = "{example-shop}"
INDEX, PRODUCTS, PURCHASES, SHIPPING = "example-shop", f"{SHOP}:product:", f"{SHOP}:purchases", f"{SHOP}:shipping"
CATALOGUE = {
    "lamp": {"title": "Desk lamp", "price": 39, "stock": 3},
    "floor-lamp": {"title": "Floor lamp", "price": 89, "stock": 1},
    "chair": {"title": "Office chair", "price": 149, "stock": 5},
}
CUSTOMERS = [f"customer-{number}" for number in range(1, 7)]
RECORD_PURCHASE = "MERGE (c:Customer {name: $customer}) MERGE (p:Product {_key: $product}) CREATE (c)-[:BOUGHT {at: $at}]->(p)"


def open_shop(client: MoonClient) -> None:
    client.text.create_text_index(INDEX, {"$.title AS title": "TEXT", "$.price AS price": "NUMERIC"}, prefix=PRODUCTS, on="JSON")
    with client.pipeline() as batch:
        for name, product in CATALOGUE.items():
            batch.json.set(PRODUCTS + name, product)
        batch.graph.create(PURCHASES)
        batch.mq.create(SHIPPING)
        batch.execute()


def order(client: MoonClient, customer: str, product: str) -> bool:
    """False if the product is sold out. After a conflict with another order, `buy` runs again."""

    def buy(tx: Transaction) -> bool:
        if tx.json.get(product)["stock"] < 1:
            return False
        tx.json.increment(product, "$.stock", -1)
        tx.graph.query(PURCHASES, RECORD_PURCHASE, {"customer": customer, "product": product, "at": datetime.now(timezone.utc)})
        tx.mq.publish(SHIPPING, {"customer": customer, "product": product})
        return True

    return client.txn.run(buy)


def ship(client: MoonClient) -> int:
    parcels = client.mq.pop(SHIPPING, 100)
    return client.mq.ack(SHIPPING, *parcels)


def close_shop(client: MoonClient) -> None:
    client.text.drop_text_index(INDEX, delete_docs=True)
    client.unlink(PURCHASES, SHIPPING)


def trade(client: MoonClient) -> None:
    hits = client.text.text_search(INDEX, any_word("a lamp, please"), sort_by="price", limit=1)
    cheapest = hits[0]
    print(f"{hits.total} lamps; the cheapest is {cheapest.fields}")
    with ThreadPoolExecutor(len(CUSTOMERS)) as pool:
        accepted = sum(pool.map(lambda customer: order(client, customer, cheapest.key), CUSTOMERS))
    print(f"{accepted} of {len(CUSTOMERS)} orders accepted")
    print("in stock:", client.json.get(cheapest.key)["stock"])
    print("buyers in the graph:", client.graph.ro_query(PURCHASES, "MATCH (c)-[:BOUGHT]->() RETURN count(c)").rows[0][0])
    print("parcels shipped:", ship(client))


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("url", nargs="?", default="redis://127.0.0.1:6379", help="any node")
    with MoonClient.from_url(parser.parse_args().url) as client:
        open_shop(client)
        try:
            trade(client)
        finally:
            close_shop(client)


if __name__ == "__main__":
    main()
