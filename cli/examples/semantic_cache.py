"""A semantic cache: a question that is near an earlier one gets the earlier answer.

python cli/examples/semantic_cache.py [QUESTION…]
"""

import math
import sys

from common import MOONS, connect, embed, temporary_index

QUESTIONS = ["Which moon has active volcanoes?", "On which moon are volcanoes erupting?", "Where are lakes of methane?"]


def expensive_answer(question: str) -> str:
    """Put the call of your language model here."""
    return min((text for _, _, text in MOONS), key=lambda text: math.dist(embed(text), embed(question)))


def main(questions: list[str]) -> None:
    with connect() as client, temporary_index(client) as index:
        for number, question in enumerate(questions):
            vector = embed(question)
            found = client.cache.lookup(index, f"{index}:", vector, threshold=0.2)
            if found.cache_hit:
                answer = found.results[0].fields["answer"]
            else:
                answer = expensive_answer(question)
                client.cache.store(f"{index}:{number}", vector, ttl=3600, answer=answer)
            print(f"{'hit ' if found.cache_hit else 'miss'} {question}\n     {answer}")


if __name__ == "__main__":
    main(sys.argv[1:] or QUESTIONS)
