"""Retrieval-augmented generation: find the passages for a question and build the prompt for a language model.

python cli/examples/rag.py [QUESTION]
"""

import sys

from common import MOONS, connect, embed, temporary_index
from moondb import any_word, encode_vector


def main(question: str) -> None:
    with connect() as client, temporary_index(client, text="TEXT") as index:
        for name, _, text in MOONS:
            client.hset(f"{index}:{name}", mapping={"text": text, "vec": encode_vector(embed(text))})
        passages = client.text.hybrid_search(index, any_word(question) or "*", embed(question), limit=3)

    print("Answer from these passages only, and cite their numbers.\n")
    for number, passage in enumerate(passages, 1):
        print(f"[{number}] {passage.fields['text']}")
    print(f"\nQuestion: {question}")


if __name__ == "__main__":
    main(" ".join(sys.argv[1:]) or "Where might a frozen crust cover a sea?")
