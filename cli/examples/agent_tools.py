"""Long-term memory as tools for a language model: their JSON schemas, and a dispatcher for the model's calls.

python cli/examples/agent_tools.py
"""

import hashlib
import inspect
import json
from typing import Any

from common import MOONS, connect, embed, temporary_index
from moondb import MoonClient, encode_vector, escape


class Memory:
    TOOLS = ("remember", "recall", "forget")

    def __init__(self, client: MoonClient, index: str) -> None:
        self.client, self.index = client, index

    def _key(self, fact: str) -> str:
        return f"{self.index}:{hashlib.sha256(fact.encode()).hexdigest()}"

    def remember(self, fact: str, topic: str) -> bool:
        """Store a fact under a topic. Returns whether it is new."""
        return bool(self.client.hset(self._key(fact), mapping={"fact": fact, "topic": topic, "vec": encode_vector(embed(fact))}))

    def recall(self, question: str, topic: str) -> list[str]:
        """Find the best fact of a topic that this conversation has not recalled yet."""
        of_topic = f"@topic:{{{escape(topic)}}}"
        found = self.client.vector.search(self.index, embed(question), k=1, filter_expr=of_topic, session_key=f"{self.index}:seen")
        return [result.fields["fact"] for result in found]

    def forget(self, fact: str) -> bool:
        """Delete a fact. Returns whether it was known."""
        return bool(self.client.unlink(self._key(fact)))

    def schema(self, name: str) -> dict[str, Any]:
        """A tool as function-calling APIs take it."""
        tool = getattr(self, name)
        properties = {parameter: {"type": "string"} for parameter in inspect.signature(tool).parameters}
        parameters = {"type": "object", "properties": properties, "required": list(properties)}
        return {"name": name, "description": tool.__doc__, "parameters": parameters}

    def call(self, name: str, arguments: dict[str, str]) -> str:
        """Runs a call that the model made. A wrong one gets an answer from which the model can correct it."""
        if name not in self.TOOLS or set(arguments) != set(self.schema(name)["parameters"]["required"]):
            return json.dumps({"error": "no such tool, or wrong arguments", "tools": [self.schema(tool) for tool in self.TOOLS]})
        return json.dumps(getattr(self, name)(**arguments))


def main() -> None:
    # A fixed list takes the place of the model.
    calls = [("remember", {"fact": text, "topic": planet}) for _, planet, text in MOONS[2:5]]
    calls += [("recall", {"question": "Where is water?", "topic": "Saturn"})] * 2
    calls += [("forget", {"fact": MOONS[2][2]}), ("recall", {"question": "Which is the largest?", "topic": "Jupiter"})]
    with connect() as client, temporary_index(client, topic="TAG") as index:
        memory = Memory(client, index)
        for name in memory.TOOLS:
            print("tool", json.dumps(memory.schema(name)))
        for name, arguments in calls:
            print(f"\n{name} {json.dumps(arguments)}\n  -> {memory.call(name, arguments)}")


if __name__ == "__main__":
    main()
