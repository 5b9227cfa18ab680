"""Compares function libraries on redis-server and on Moon: every reply must be the same. FUNCTION LIST orders functions by hash table in
Redis, and by their position in the source in Moon."""
import pytest

from moonlib.reference import reference_has_fault
from moonlib.resp import parse, to_python
from moonlib.server import start_moon, start_oracle

# "LOAD …" is sent as FUNCTION LOAD with "#!lua name=NAME\n" before the text. 7.0.15 dies of functions of the same name.
REGISTER = [
    "redis.register_function()", "redis.register_function('f1')", "redis.register_function('f1', function() end, 1)",
    "redis.register_function(nil, function() end)", "redis.register_function('f1', 5)", "redis.register_function('f-1', function() end)",
    "redis.register_function('', function() end)", "redis.register_function{}", "redis.register_function{function_name='f1'}",
    "redis.register_function{callback=function() end}", "redis.register_function{function_name='f1', callback=1}",
    "redis.register_function{function_name={}, callback=function() end}", "redis.register_function{function_name=7, callback=function() end}",
    "redis.register_function{function_name='f1', callback=function() end, description=function() end}",
    "redis.register_function{function_name='f1', callback=function() end, description=5}",
    "redis.register_function{function_name='f1', callback=function() end, flags='x'}",
    "redis.register_function{function_name='f1', callback=function() end, flags={'x'}}",
    "redis.register_function{function_name='f1', callback=function() end, flags={'no-writes', 1}}",
    "redis.register_function{function_name='f1', callback=function() end, nosuch=1}",
    "redis.register_function{function_name='f1', callback=function() end, [1]=1}",
    "redis.call('ping')", "x = 1", "redis.x = 1", "local s = string.format('x')", "local s = pairs({})", "local s = cjson", "local s = _G",
    "local s = redis.error_reply('x')", "error('x')", "local s = getmetatable(redis)", "return 1", "",
    "redis.log(redis.LOG_WARNING, 'x') local v = redis.REDIS_VERSION_NUM redis.register_function('ver', function() return v > 0 end)",
]
HEADS = [
    "#!lua name=b", "no shebang", "", "#!lua", "#!lua\nx", "#! name=x\nx", "#!lua name=x foo=1\nx", "#!lua name=x name=y\nx", "#!lua name='x y'\nx",
    '#!lua name="x\nx', "#!lua name=\nx", "#!lua foo\nx", "#!js name=x\nx", "#!lua name=x-y\nx", '#!lua name="x"y\nx', "#!LUA NAME=b\nreturn 1",
    '#!lua  name="\\x41"\nreturn 1', "#!lua name=b\\\nreturn 1",
]
LIBRARY = """#!lua name=lib
local r = redis
local function twice(n) return 2 * n end
redis.register_function('keys', function(keys, args) return {#keys, #args, keys[1], args[1]} end)
redis.register_function{function_name='read', callback=function(keys) return redis.call('get', keys[1]) end, description='d e',
                        flags={'no-writes', 'allow-oom', 'allow-stale', 'no-cluster', 'allow-cross-slot-keys'}}
redis.register_function('late', function() r.register_function('x', function() end) end)
redis.register_function('gone', function() return redis.register_function end)
redis.register_function('global', function() x = 5 end)
redis.register_function('unknown', function() return x end)
redis.register_function('nosuch', function() return redis.call('nosuch') end)
redis.register_function('given', function() return KEYS end)
redis.register_function('boom', function() error('boom') end)
redis.register_function('write', function(keys, args) return redis.call('set', keys[1], args[1]) end)
redis.register_function{function_name='lies', callback=function(keys) return redis.call('set', keys[1], 1) end, flags={'no-writes'}}
redis.register_function('wrong', function(keys) return redis.pcall('incr', keys[1]) end)
redis.register_function('err', function() return redis.error_reply('MY err') end)
redis.register_function('raise', function() error({err='MY err'}) end)
redis.register_function('old', function() return r.call('ping') end)
redis.register_function('twice', function(keys, args) return twice(args[1]) end)
redis.register_function('map', function(keys, args) redis.setresp(3) return redis.call('hgetall', keys[1]) end)
"""
CALLS = """nosuch 0|keys x|keys -1|keys 2 a|KeYs 1 a b c|keys 0|read 1 s|late 0|gone 0|global 0|unknown 0|nosuch 0|given 0|boom 0|write 1 s v|lies 1 s
wrong 1 l|err 0|raise 0|old 0|twice 0 21|map 1 h|read 0""".replace("\n", "|").split("|")


def play(server, resp):
    """Returns pairs of a command and its reply."""
    said = []
    with server.client(resp=resp) as c:
        def send(*words):
            said.append((words, c.call_raw(*words)))

        def listing(*words):
            """Runs FUNCTION LIST, and records the result with its libraries and functions sorted."""
            raw = c.call_raw("FUNCTION", "LIST", *words)
            libraries = []
            for flat in parse(raw).held:
                fields = dict(zip([k.held for k in flat.held[::2]], flat.held[1::2]))
                fields[b"functions"] = sorted(repr(to_python(f)) for f in fields[b"functions"].held)
                libraries.append(repr(fields))
            said.append((("LIST", *words), sorted(libraries)))

        c.pipeline([["RPUSH", "l", "a"], ["SET", "s", "v"], ["HSET", "h", "f", "1"], ["EVAL", "return 1", "1", "left"]])
        for head in HEADS:
            send("FUNCTION", "LOAD", "REPLACE", head)
        for text in REGISTER:
            send("FUNCTION", "LOAD", "REPLACE", "#!lua name=e\n" + text)
        for words in (["LOAD", LIBRARY], ["LOAD", LIBRARY], ["LOAD", "replace", "REPLACE", LIBRARY], ["LOAD", "x", LIBRARY], ["LOAD", "REPLACE"],
                      ["LOAD", "#!lua name=other\nredis.register_function('BOOM', function() end)"]):
            send("FUNCTION", *words)
        for command in ("FCALL", "FCALL_RO"):
            for call in CALLS:
                send(command, *call.split())
            send(command)
            send(command, "keys")
        listing()
        listing("WITHCODE", "LIBRARYNAME", "L?b")
        for words in ("LIST LIBRARYNAME", "LIST X", "LIST WITHCODE WITHCODE", "STATS", "STATS X", "DELETE nosuch", "DELETE a b", "DELETE LIB", "FLUSH x",
                      "FLUSH SYNC x", "KILL", "NOSUCH", "DELETE lib", "STATS",
                      *(() if reference_has_fault("function-flush") else ("FLUSH", "STATS", "FLUSH ASYNC", "FLUSH SYNC"))):
            send("FUNCTION", *words.split())
        send("FCALL", "keys", "0")
        send("MULTI")
        send("FUNCTION", "LOAD", LIBRARY)
        send("FCALL", "twice", "0", "4")
        send("SET", "a", "1")
        send("EXEC")
        send("EVAL", "return redis.call('fcall', 'twice', 0, 1)", "0")
    return said


def named(name, function, value):
    return f"#!lua name={name}\nredis.register_function('{function}', function() return {value} end)"


def test_payloads_of_either_server():
    """Each server restores the other's FUNCTION DUMP. It also checks how FUNCTION RESTORE treats libraries that already exist."""
    with start_oracle() as oracle, start_moon(shards=3) as moon, oracle.client() as theirs, moon.client() as ours:
        for c in (theirs, ours):
            for library in (LIBRARY, named("one", "f1", 1), named("two", "f2", 2)):
                c.call("FUNCTION", "LOAD", library)
        for payload in (theirs.call("FUNCTION", "DUMP"), ours.call("FUNCTION", "DUMP")):
            said = []
            for c in (theirs, ours):
                answers = []
                for there, policy in (([], []), ([], ["APPEND"]), ([named("one", "f1", 5)], []), ([named("one", "f1", 5)], ["REPLACE"]),
                                      ([named("three", "F2", 5)], ["replace"]), ([named("three", "f2", 5)], ["FLUSH"]), ([named("three", "f3", 5)], [])):
                    c.call("FUNCTION", "FLUSH")
                    for library in there:
                        c.call("FUNCTION", "LOAD", library)
                    answers.append((c.call_raw("FUNCTION", "RESTORE", payload, *policy), sorted(entry[1] for entry in c.call("FUNCTION", "LIST")),
                                    [c.call_raw("FCALL", f, "0") for f in ("f1", "f2", "f3")]))
                for broken in (b"", b"x", payload[:-1], payload[:20] + b"x" + payload[21:], payload + b"x"):
                    answers.append(c.call_raw("FUNCTION", "RESTORE", broken))
                for words in (["x", "y"], ["x", "y", "z"]):
                    answers.append(c.call_raw("FUNCTION", "RESTORE", *words))
                c.call("FUNCTION", "FLUSH")
                answers.append(c.call_raw("FUNCTION", "RESTORE", c.call("FUNCTION", "DUMP")))
                c.call("FUNCTION", "RESTORE", payload)
                said.append(answers)
            assert said[0] == said[1]


@pytest.mark.parametrize("resp", [2, 3])
@pytest.mark.parametrize("shards", [1, 3])
def test_the_same_answers(shards, resp):
    with start_oracle() as oracle, start_moon(shards=shards) as moon:
        different = [(words, theirs, ours) for (words, theirs), (_, ours) in zip(play(oracle, resp), play(moon, resp)) if theirs != ours]
        assert not different, "\n\n".join(f"{words}\n  redis {theirs}\n  moon  {ours}" for words, theirs, ours in different)
