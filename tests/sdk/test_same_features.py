"""The two SDKs offer the same methods and options. Where a name differs, a table here says what it is called in Rust."""
import inspect
import re

import pytest
from moondb import MoonClient, aggregation, encoding

from moonlib.packages import RUST_SDK

NAMESPACES = ["vector", "text", "cache", "session", "graph", "json", "txn", "mq", "workspace", "temporal", "cdc"]
# Maps a Python method to its Rust methods, of which there may be several because Rust has no optional arguments. A module before the dot
# names another namespace.
METHODS = {
    "vector.cache_search": "cache.lookup", "vector.create_index": "create_index create_index_opts",
    "vector.search": "search search_opts search_raw search_page session.search_opts expand", "vector.recommend": "recommend recommend_by",
    "vector.navigate": "navigate navigate_opts", "text.create_text_index": "create_index create_index_opts create_temporal_index",
    "text.drop_text_index": "drop_index", "text.text_search": "search search_opts search_as_of search_page",
    "text.hybrid_search": "hybrid_search hybrid_search_opts hybrid_search_page",
    "cache.lookup": "lookup field", "cache.store": "store field",
    "session.search": "search search_opts", "session.reset": "clear", "session.set_ttl": "expire",
    "graph.query": "query query_with_params", "graph.ro_query": "ro_query query_at query_in_time",
    "graph.explain": "explain explain_with_params", "graph.profile": "profile profile_with_params",
    "graph.add_node": "add_node add_node_with_vector", "json.set": "set set_at", "txn.begin": "begin read_committed key",
    "txn.run": "run attempts read_committed key", "mq.push": "push push_opts", "mq.pop": "pop pop_for",
    "mq.trigger": "trigger trigger_command", "workspace.list_workspaces": "list", "temporal.hgetall": "get",
    "cdc.read": "read read_envelopes",
}
# This maps a Python argument to its name in the Rust method or in a type that it takes. "" marks one that Rust does not need.
ARGUMENTS = {
    "field_name": "field", "vector_field": "field|vector_field", "filter_expr": "filter", "retain_ms": "retain|retention",
    "session_key": "session", "expand_graph": "graph", "expand_depth": "depth", "graph_name": "graph", "cache_prefix": "prefix",
    "fallback_k": "k", "highlight_fields": "highlight", "lang": "language", "pipeline": "steps", "seconds": "ttl", "nx": "Missing",
    "xx": "Existing", "workspace_id": "id", "max_keys": "keys", "max_bytes": "bytes", "max_ops": "ops", "start": "start|from", "end": "to",
    "kind": "Entity", "entity_id": "Entity", "action": "text", "lease_ms": "lease", "block_ms": "block", "delay_ms": "delay",
    "dedup_window_ms": "dedup_window", "debounce_ms": "debounce", "timeout_ms": "timeout", "weight": "properties",
    "sort_by": "SortBy", "descending": "Descending", "offset": "offset|page", "vector.search.limit": "page",
    "cache.count": "", "vector.cache_search.field_name": "",
}


def source(module):
    return (RUST_SDK / f"src/{module}.rs").read_text()


def signatures(module, of=r"\w+Commands"):
    """Returns the signatures of the public functions in `impl XCommands`."""
    body = "".join(re.findall(rf"^impl {of} \{{\n(.*?)^\}}", source(module), re.S | re.M))
    return dict(re.findall(r"pub (?:async )?fn (\w+)(.*?) \{\n", body, re.S))


def with_types(text):
    """Appends the definitions and methods of the public types that the text names, and recursively of the types that those name."""
    everything = "".join(path.read_text() for path in (RUST_SDK / "src").glob("*.rs"))
    types = dict(re.findall(r"^pub (?:struct|enum) (\w+)((?:<'a>)? \{.*?^\})", everything, re.S | re.M))
    types["Aggregation"] = " ".join(signatures("text", "Aggregation"))
    del types["MoonClient"]
    for _ in range(2):
        text += "".join(body for name, body in types.items() if re.search(rf"\b{name}\b", text))
    return re.sub(r"///.*", "", text)


def python_methods(namespace):
    commands = getattr(MoonClient(), namespace)
    return {name: getattr(commands, name) for name in dir(commands) if not name.startswith("_")}


def counterparts(namespace, method):
    return [tuple(name.split(".")) if "." in name else (namespace, name) for name in METHODS.get(f"{namespace}.{method}", method).split()]


@pytest.mark.parametrize("namespace", NAMESPACES)
def test_both_have_the_same_methods(namespace):
    wanted = {name for method in python_methods(namespace) for module, name in counterparts(namespace, method) if module == namespace}
    assert set(signatures(namespace)) == wanted != set()


@pytest.mark.parametrize("namespace", NAMESPACES)
def test_rust_has_each_argument_of_python(namespace):
    missing = []
    for method, function in python_methods(namespace).items():
        rust = with_types(" ".join(f"{name} {signatures(module)[name]}" for module, name in counterparts(namespace, method)))
        for argument in inspect.signature(function).parameters:
            keys = (f"{namespace}.{method}.{argument}", f"{namespace}.{argument}", argument)
            name = next((ARGUMENTS[key] for key in keys if key in ARGUMENTS), argument)
            if name and not re.search(rf"\b({name})\b", rust):
                missing.append(f"{method}({argument})")
    assert missing == []


def test_both_have_the_same_namespaces_options_and_helpers():
    in_rust = signatures("client", "MoonClient") | signatures("pipeline", "MoonClient")
    own = {name for kind in MoonClient.__mro__[:2] for name, value in vars(kind).items() if isinstance(value, property)}
    assert own == set(NAMESPACES) == {name for name, rest in in_rust.items() if rest.endswith("Commands")}
    assert {"in_workspace", "is_cluster", "pipeline"} <= set(in_rust) & set(dir(MoonClient))
    options = [name for name, p in inspect.signature(MoonClient).parameters.items() if p.kind == p.KEYWORD_ONLY]
    assert len(options) == 3 and all(f"pub {name}:" in source("client") for name in options)
    helpers = {name for name, value in vars(encoding).items() if inspect.isfunction(value) and not name.startswith("_")}
    assert helpers == set(re.findall(r"^pub fn (\w+)", source("encoding"), re.M))
    steps = {"group_by", "apply", "filter", "sort_by", "limit", "load"}
    assert steps == set(signatures("text", "Aggregation")) - {"reduce", "timeout"}
    assert all(hasattr(aggregation, step.title().replace("_", "")) for step in steps)
