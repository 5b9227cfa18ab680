"""Compares scripts on redis-server and on Moon. Every reply must be the same in RESP2 and RESP3, and afterwards all stored data. The
reference runs Lua 5.1 and Moon runs 5.4. DIFFERENT lists the differences that a script can still see, with their reasons."""
import hashlib
import json
import random
import re

import pytest

import compare
import families
import generators
from moonlib.reference import reference_lacks
from moonlib.resp import parse
from moonlib.setups import crossing, usually
from pair import Pair, name_of
from test_differential import SEED

SETUP = [
    ["SET", "s", "text"], ["SET", "n", "5"], ["RPUSH", "l", "a", "b", "c"], ["HSET", "h", "f", "1", "g", "2"], ["HSET", "h1", "f", "1"],
    ["SADD", "set", "m"], ["ZADD", "z", "1.5", "a", "2", "b"],
]

# Scripts that test the conversion between Lua values and replies. A case has no name, only the script and any keys and arguments after it.
CONVERSIONS = [
    "return 1", "return -1", "return 3.99", "return -3.99", "return 1e15", "return 0", "return true", "return false", "return nil", "return",
    "return ''", "return 'text'", "return {}", "return {1,2,3}", "return {1,2,nil,4}", "return {1,'a',{2,{3}},true,false}",
    "return {ok='fine'}", "return {err='My error'}", "return {err='ERR my error'}", "return {1,{err='Inner'},{ok='st'}}",
    "return {err='two\\r\\nlines'}", "return {ok='two\\r\\nlines'}", "return {err=5}", "return {ok=5}", "return {err='x',ok='y'}",
    "return {double=3.5}", "return {double=3}", "return {double=1/0}", "return {double='3'}", "return {map={a=1}}", "return {map={}}",
    "return {map={a={map={b=2}}}}", "return {set={a=true}}", "return {set={}}", "return {map=1}", "return {set='x'}",
    "return {big_number='12345678901234567890'}", "return {big_number='1\\r\\n2'}", "return {big_number=5}",
    "return {verbatim_string={format='txt',string='hello'}}", "return {verbatim_string={format='txt'}}", "return {verbatim_string='x'}",
    "return {double=1,map={}}", "return {map={},set={}}", "return {set={},big_number='1'}", "return {map={},big_number='1'}",
    "return {big_number='1',verbatim_string={format='txt',string='x'}}", "return {ok='x',double=1}",
    "return function() end", "return {function() end}", "return KEYS", "return ARGV", "return {#KEYS,#ARGV}", "return {KEYS[1],ARGV[1]}",
    "return {1,2,foo='bar'}", "return {foo='bar'}", "return setmetatable({}, {__index=function() return 1 end})",
    "return redis.call('get','s')", "return redis.call('get','none')", "return redis.call('lrange','l',0,-1)", "return redis.call('hgetall','h')",
    "return redis.call('smembers','set')", "return redis.call('zscore','z','a')", "return redis.call('zrange','z',0,-1,'withscores')",
    "return redis.call('set','x','y')", "return redis.call('incr','n')", "return redis.call('mget','s','none','n')", "return redis.call('ping')",
    "return redis.call('ping','x')", "return redis.call('echo','x')", "return redis.call('exists','none')", "return redis.call('lpop','none')",
    "return redis.call('lpop','none',2)", "return type(redis.call('get','none'))", "return type(redis.call('set','x','y'))",
    "return redis.call('set','x','y').ok", "return redis.call('set','x','y')['ok'] == 'OK'", "return redis.call('type','l').ok",
    "return type(redis.call('incr','n'))", "return redis.call('incr','n') + 1", "return redis.call('incrbyfloat','n','0.5')",
    "redis.setresp(3) return redis.call('hgetall','h1')", "redis.setresp(3) return redis.call('smembers','set')",
    "redis.setresp(3) return redis.call('zscore','z','a')", "redis.setresp(3) return redis.call('get','none')", "redis.setresp(3) return true",
    "redis.setresp(3) return false", "redis.setresp(3) return type(redis.call('get','none'))", "redis.setresp(3) return redis.call('hgetall','h').map.f",
    "redis.setresp(3) return redis.call('smembers','set').set.m", "redis.setresp(3) return redis.call('zscore','z','a').double",
    "redis.setresp(3) return redis.call('zrange','z',0,-1,'withscores')", "redis.setresp(3) redis.setresp(2) return redis.call('hgetall','h')",
    "redis.setresp(3) return {true,false}", "return {true,false}", "redis.setresp(3) return redis.call('lpop','none')",
    "redis.setresp(3) return redis.call('hget','h','none')", "redis.setresp(3) return nil",
]
ARGUMENTS = [
    "return redis.call('echo', 1)", "return redis.call('echo', 1.5)", "return redis.call('echo', 10/2)", "return redis.call('echo', 10/3)",
    "return redis.call('echo', 0.1)", "return redis.call('echo', 1e20)", "return redis.call('echo', -0.0)", "return redis.call('echo', 1/0)",
    "return redis.call('echo', -1/0)", "return redis.call('echo', 2^53)", "return redis.call('echo', 2^31)", "return redis.call('echo', 3.0)",
    "return redis.call('echo', 1e15)", "return redis.call('echo', 123456789012)", "return redis.call('echo', true)", "return redis.call('echo', nil)",
    "return redis.call('echo', {})", "return redis.call()", "return redis.pcall()", "return redis.call(1)", "return redis.call('set','x',7.0) and redis.call('get','x')",
    "return redis.call('echo', 'a\\0b')", "return redis.call(unpack({'echo','x'}))", "return redis.pcall('echo', {})",
    "return redis.call('GeT','s')", "return redis.call('object','encoding','n')", "return redis.call('set','x','1','ex',100)",
]
ERRORS = [
    "return redis.call('nosuch')", "return redis.pcall('nosuch')", "return redis.call('get')", "return redis.pcall('get')",
    "return redis.call('get','a','b')", "return redis.call('object')", "return redis.call('object','nosuch','x')", "return redis.call('incr','s')",
    "return redis.pcall('incr','s')", "return redis.pcall('incr','s').err", "return redis.call('lpush','s','x')", "return redis.pcall('lpush','s','x')",
    "local e = redis.pcall('incr','s') return e['err']", "local ok, e = pcall(redis.call,'incr','s') return {ok, type(e), e.err}",
    "local ok, e = pcall(redis.call,'nosuch') return {ok, e.err}", "local ok, e = pcall(function() error('x') end) return {ok, e}",
    "return redis.call('multi')", "return redis.call('exec')", "return redis.call('watch','x')", "return redis.call('eval','return 1',0)",
    "return redis.call('script','flush')", "return redis.call('script','load','x')", "return redis.call('config','get','x')",
    "return redis.call('client','id')", "return redis.call('auth','x')", "return redis.call('hello')", "return redis.call('debug','object','s')",
    "return redis.call('shutdown')", "return redis.call('reset')", "return redis.call('quit')",
    "error('my error')", "error({err='My Err'})", "error({err='ERR x'})", "error({err=5})", "error()", "error(nil)", "error(5)",
    "error('x', 0)", "\n\nerror('line three')", "local function f() error('deep') end f()", "local function f() return redis.call('incr','s') end\nreturn f()",
    "foo = 1", "return foo", "return foo.bar", "function f() end", "local a = nil return a.b", "return 1 + {}", "return 1 + nil", "return #5",
    "return {} .. 'x'", "return {} < {}", "return nil()", "local x = 5 x()", "redis.foo = 1", "string.foo = 1", "math.pi = 3", "_G.foo = 1", "_G = {}", "KEYS = {}",
    "rawset(_G,'foo',1)", "rawset(redis,'foo',1)", "rawset(string,'foo',1)", "table.insert = nil", "return _G.foo", "return redis.foo == nil", "return string.foo == nil",
    "setmetatable(_G, {})", "setmetatable(string, {})", "return rawget(_G,'nosuch') == nil", "return rawget(_G,'redis') ~= nil", "return _G._G == _G",
    "return os.time()", "return io.open('x')", "return require('x')", "return package.path", "return debug.getinfo(1)", "return dofile('x')",
    "return loadfile('x')", "print('x')", "return redis.error_reply('My Err')", "return redis.error_reply('ERR x')", "return redis.error_reply('single')",
    "return redis.error_reply('-CODE x')", "return redis.error_reply('-')", "return redis.error_reply('')", "return redis.error_reply()", "return redis.error_reply(5)",
    "return redis.error_reply('a','b')", "return redis.status_reply('fine')", "return redis.status_reply()", "return redis.status_reply(5)",
    "return redis.status_reply('a\\r\\nb')", "return redis.error_reply('a b\\r\\nc')", "return redis.error_reply('a b\\r\\n')",
    "return redis.sha1hex('x')", "return redis.sha1hex('')", "return redis.sha1hex()", "return redis.sha1hex('a','b')", "return redis.sha1hex(5)",
    "return redis.sha1hex(string.rep('a',55))", "return redis.sha1hex(string.rep('a',56))", "return redis.sha1hex(string.rep('a',64))",
    "return redis.sha1hex(string.rep('a',119))", "return redis.sha1hex(string.rep('a',1000))", "redis.log()", "redis.log(1)", "redis.log('x','y')", "redis.log(9,'y')", "redis.log(-1,'y')",
    "return redis.log(redis.LOG_NOTICE,'y')", "return {redis.LOG_DEBUG,redis.LOG_VERBOSE,redis.LOG_NOTICE,redis.LOG_WARNING}",
    "redis.setresp()", "redis.setresp(4)", "redis.setresp('x')", "redis.setresp(2,3)", "return redis.replicate_commands()", "return redis.breakpoint()",
    "return redis.set_repl(redis.REPL_ALL)", "redis.set_repl()", "redis.set_repl(9)",
    "local t = {} t[1] = t local ok, e = pcall(tostring, t) return ok", "local function f() return f() + 1 end return f()", "return xpcall(function() error('x') end, function(e) return 'h:'..e end)",
    "return select(2, xpcall(function() error('x') end, function(e) return 'h:'..e end))", "coroutine.yield(1)", "return coroutine.wrap(function() return redis.call('get','s') end)()",
    "return coroutine.wrap(function() redis.call('incr','s') end)()", "assert(false)", "assert(false,'why')", "assert(nil)", "return assert(1)",
    "return tostring(nil)..tostring(true)", "return tonumber('0x10')", "return tonumber('z',36)", "return tonumber('x')", "return type(_VERSION)",
    "return redis.call('select',1)", "redis.call('select',1) redis.call('set','other','1') return redis.call('get','other')", "return redis.call('select',99)", "return redis.call('select','x')",
    "return #redis.call('time')",
]
LUA51 = [
    "return table.getn({1,2,3})", "return table.maxn({1,2,[10]=3})", "return unpack({1,2})", "return {unpack({1,2,3},2)}", "return {unpack({1,2,3},2,3)}",
    "return loadstring('return 5')()", "return load(function() return nil end) ~= nil", "return {math.pow(2,3),math.log10(100),math.floor(math.cosh(0)),math.floor(math.sinh(0)),math.floor(math.tanh(0))}",
    "return {math.ldexp(1,3),math.frexp(8)}", "return math.floor(math.atan2(1,1)*1000)", "return math.mod(7,3)", "return math.fmod(7,3)",
    "local n = 0 table.foreach({1,2}, function(k,v) n = n + v end) return n", "local n = 0 table.foreachi({1,2}, function(k,v) n = n + v end) return n",
    "return table.foreach({a='x'}, function(k,v) return k..v end)", "local t = {} for w in string.gfind('a b c','%a') do t[#t+1]=w end return t",
    "return string.format('%d %s %5.2f %x', 5, 'x', 1.5, 255)", "return string.format('%d', 3)", "return string.format('%i', '10')", "return {string.find('hello','l')}",
    "return string.gsub('hello','l','L')", "return string.rep('ab',3)", "return string.byte('a')", "return string.char(97,98)", "return ('x'):upper()", "return #'abc'",
    "return table.concat({1,2,3},',')", "local t = {3,1,2} table.sort(t) return t", "local t = {1,2} table.insert(t,3) table.remove(t,1) return t", "return math.floor(3.7)", "return math.ceil(3.2)", "return math.max(1,5,3)",
    "return math.abs(-5)", "return math.random(1,1)", "math.randomseed(0) return {math.random(100),tostring(math.random()),math.random(5,10)}", "math.randomseed(5) return {math.random(1000),math.random(1000)}",
    "return math.random(0)", "return math.random(5,1)", "return math.random(1,2,3)",
    "return tostring(10)", "return 10 .. ''", "return tostring(1.5)", "return 7 % 3", "return -7 % 3", "return 2^10", "return 7/2", "return math.huge > 1", "return '10'+5", "return '3'*'4'",
    "local a = {} for i=1,3 do a[i]=i*2 end return a", "local t = {a=1} local n for k,v in pairs(t) do n = k end return n", "return next({}) == nil", "for i,v in ipairs({1,2}) do if i == 2 then return v end end",
    "local t = setmetatable({}, {__gc=function() end, __call=function(t, x) return x end}) return t(5)", "goto_ = 1",
    "return cjson == nil", "local n = 0 for k in pairs(_G) do n = n + 1 end return n > 10", "return rawequal('a','a')", "return select('#',1,2,3)",
    "return math.floor(2^31 + 0.5)", "return 1e3", "return 0x10", "return tonumber('1e2')", "return tonumber('  5  ')", "return ('%5d'):format(42)",
]
# Lua 5.1 has only one number type. Real scripts rely on that when they build keys, limits and scores from numbers.
NUMBERS = [
    "local now=tonumber('1700000000.5') return 'rl:'..(now - now % 60)", "return 1700000000000000*10000 > 0 and 'allowed' or 'refused'", "return 10/2 .. ''",
    "return tostring(3.0)", "return string.format('%d', 2.5)", "return 9007199254740993", "return string.sub('abcdef', 5/2)", "return ('ab'):rep(5/2)",
    "math.randomseed(1700000000.5) return math.random(1000)", "return math.floor(1e10)*math.floor(1e10)..''", "return redis.call('incrby','n',4611686018427387904)*4 ..''",
    "for i=1,'3' do if i==3 then return i end end", "local n=0 for k in pairs({10,20,30}) do n=n+k end return n..''", "return 1 % 0.1 ..''", "return tonumber('inf')..''",
    "return table.concat({1,10/5,2.5},':')", "return {#'abc'/3 ..'', string.len('abc')..'', select('#',1,2)..''}", "return redis.call('set','x',#'abc'*1.0) and redis.call('get','x')",
    "return redis.call('zadd','bull',1700000000123*4096+5,'job') and redis.call('zscore','bull','job')", "return redis.call('expire','s',10/3)", "return 7/2*2 ..''", "return 2^53 ..''",
    "local function f(...) return arg.n end return f(1,2)", "local function f(...) local s=0 for i=1,arg.n do s=s+arg[i] end return s end return f(1,2,3)",
    "return ('a.b-c'):gsub('\\.','x')", "return 'a\\/b'", "return loadstring(\"local function f(...) return #arg end return f(1,2,3)\")()",
    "local t={} for i=1,50 do t[i]={i%5,i} end table.sort(t,function(a,b) return a[1]<b[1] end) local o={} for i,v in ipairs(t) do o[i]=v[2] end return o",
]
LIBRARIES = [
    "return cjson.encode({})", "return cjson.encode({1,2,3})", "return cjson.encode({a=1})", "return cjson.encode({1,nil,3})", "return cjson.encode({[11]=1})", "return cjson.encode('a/\\\\\"\\n')",
    "return cjson.encode(1700000000123)", "return cjson.encode(1.5)", "return cjson.encode(10/2)", "return cjson.encode({a=cjson.null})", "return cjson.decode('{\"a\":{\"b\":[1,2.5,null]}}').a.b",
    "return cjson.decode('[1]')[1]..''", "return cjson.decode('{\"attempts\":0}').attempts+1", "return cjson.decode('null')==cjson.null", "return cjson.decode('{')", "return cjson.encode(1/0)",
    "return cjson.decode('')", "return pcall(cjson.decode,'x')", "local j=cjson.decode(ARGV[1] or '{\"attempts\":1}') return type(j)", "return cmsgpack.pack(1,'a',{1,2},{a=1.5},true,nil)",
    "return {cmsgpack.unpack(cmsgpack.pack(1,'a',{1,2}))}", "return cmsgpack.unpack('\\204')", "return struct.pack('>I4bs',1,2,'x')", "return {struct.unpack('>HH','\\0\\1\\0\\2')}", "return struct.size('bhil')",
    "return bit.band(5,3)", "return bit.tohex(-1)", "return bit.lshift(1,31)", "return redis.sha1hex(cjson.encode({a=1}))",
]
# These differ in Lua 5.4 or are missing. See docs/reference/differences.md.
DIFFERENT = {  # This maps a script to the start of Moon's reply.
    "return 7//2": b":3",
    "return #setmetatable({}, {__len=function() return 5 end})": b":5",
    "for i=3,1,0 do end": b"-ERR user_script:1: 'for' step is zero script:",  # The reference loops for ever.
    "local a='x' return a+1": b"-ERR user_script:1: attempt to perform arithmetic on a string value script:",  # Lua 5.1 names the variable.
    "return string.dump(function() end)": b"$",  # loadstring() refuses the result, as in Redis 7.4.
    "return os.time()": b"-ERR user_script:1: attempt to call field 'time' (a nil value) script:",  # Redis 7.4 has os.clock().
    "return redis.set_repl(redis.REPL_NONE)": b"-ERR redis.set_repl() of other than REPL_ALL is not available: all effects are logged script:",
    # The reference server crashes on an error table without a message.
    "error({})": b"-ERR unknown error script:",
}
SCRIPTS = CONVERSIONS + ARGUMENTS + ERRORS + LUA51 + NUMBERS + LIBRARIES


def digest(text):
    return hashlib.sha1(text.encode()).hexdigest()


@pytest.fixture(params=[2, 3], ids=["resp2", "resp3"])
def pair(oracle, moons, request):
    pair = Pair(oracle, moons.get(1), request.param)
    pair.reset()
    for command in SETUP:
        pair.run([command])
    yield pair
    pair.close()


def test_table(pair):
    failures = []
    for text in SCRIPTS:
        if text in DIFFERENT or (text == "return redis.call('echo', -0.0)" and reference_lacks("lua-number-digits")):
            continue
        for words in (["EVAL", text, 0], ["EVAL", text, 2, "s", "l", "x", "5"], ["EVALSHA", digest(text), 1, "k"], ["EVAL_RO", text, 0]):
            (oracle,), (moon,) = pair.both([words])
            if oracle != moon and not compare.same_reply("EVAL", oracle, moon):
                failures.append(f"{words[0]} {text!r}\n  redis {oracle[:300]!r}\n  moon  {moon[:300]!r}")
                break
    assert not failures, f"{len(failures)} of {len(SCRIPTS)}\n" + "\n".join(failures)
    assert pair.compare_data() is None


@pytest.mark.parametrize("text", DIFFERENT)
def test_what_differs(moons, text):
    with moons.get(1).client() as c:
        assert c.call_raw("EVAL", text, 0).startswith(DIFFERENT[text])


# ---- Random commands, each called by a script

BLOCKS = 3000
UNFIT = {*families.mapping("ALONE"), *families.mapping("COMING"), *families.listing("NOT_NESTED"),
         "MIGRATE",
         *(families.listing("BLOCKING") if reference_lacks("blocking-in-scripts") else ())}
NAMES = [name for name in generators.GENERATORS if name not in UNFIT]
CALLERS = ["return redis.call(unpack(ARGV))", "return redis.pcall(unpack(ARGV))", "local r = redis.call(unpack(ARGV)) return r",
           "local ok, r = pcall(redis.call, unpack(ARGV)) return r"]


def may_block(command):
    return generators.is_blocking(name_of(command)) or name_of(command).startswith("XREAD")


def same_in_script(command, oracle, moon):
    """Compares two replies of a script. The known differences list errors as the plain command returns them, so it also tries without the
    script position."""
    bare = [re.sub(rb" script: \w+, on @user_script:1\.(?=\r\n$)", b"", raw) if raw[:1] == b"-" else raw for raw in (oracle, moon)]
    name = name_of(command)
    return compare.same_reply(name, oracle, moon, command) or (bare[0] != bare[1] and compare.same_reply(name, *bare, command))


@pytest.mark.parametrize("shards, resp", usually((4, 3), of=crossing((1, 4), (2, 3))))
def test_drawn_commands_in_scripts(oracle, moons, full, shards, resp):
    """Runs random commands inside scripts, with and without declared keys. On several shards, a script that uses undeclared keys is run
    again with all shards."""
    rng = random.Random(f"{SEED} scripts {shards} {resp}")
    commands = generators.draw_sequence(f"{SEED} scripts {shards} {resp}", BLOCKS * (10 if full else 1), NAMES)
    pair = Pair(oracle, moons.get(shards), resp)
    pair.reset()
    failures = []
    for command in commands:
        if name_of(command).startswith("XREAD") and any(str(word).upper() == "BLOCK" for word in command) and reference_lacks("blocking-in-scripts"):
            continue
        text = rng.choice(CALLERS)
        words = ["EVAL", text, 0, *command] if rng.random() < 0.9 or may_block(command) else [*command]
        if rng.random() < 0.05:
            words = ["EVAL_RO", *words[1:]] if words[0] == "EVAL" else words
        (a,), (b,) = pair.both([words])
        if not same_in_script(command, a, b):
            failures.append(f"{words}\n  redis {a[:300]!r}\n  moon  {b[:300]!r}")
            break
    difference = pair.compare_data()
    pair.close()
    assert not failures, "\n".join(failures)
    assert difference is None, difference


@pytest.mark.parametrize("resp", [2, 3], ids=["resp2", "resp3"])
def test_in_transactions(oracle, moons, resp):
    pair = Pair(oracle, moons.get(1), resp)
    pair.reset()
    for text in ("return redis.call('incr','n')", "redis.call('set','s','x') return redis.call('incr','s')", "return {1,{err='X y'},{map={a=1}}}", "return foo", "return )"):
        words = [["MULTI"], ["SET", "k", "1"], ["EVAL", text, "0"], ["EVALSHA", digest(text), "0"], ["EVAL", text, "5"], ["SCRIPT", "EXISTS", digest(text)],
                 ["SCRIPT", "LOAD", text], ["EXEC"], ["GET", "n"]]
        oracle_raw, moon_raw = pair.both(words)
        assert oracle_raw == moon_raw
    assert pair.compare_data() is None
    pair.close()


COMMANDS = [
    ["EVAL"], ["EVAL", "return 1"], ["EVAL", "return 1", "x"], ["EVAL", "return 1", "-1"], ["EVAL", "return 1", "1"], ["EVAL", "return 1", "1.5"], ["EVAL", "return 1", "99999999999999999999"],
    ["EVALSHA", "x", "0"], ["EVALSHA", "f" * 40, "0"], ["EVALSHA", "f" * 40, "x"], ["EVALSHA", "x", "x"], ["EVALSHA", "F" * 40, "-1"], ["EVALSHA_RO", "x", "0"], ["EVAL_RO", "return 1", "0"],
    ["EVAL", "", "0"], ["EVAL", "return redis.call('set','x','1')", "0"], ["EVAL_RO", "return redis.call('set','x','1')", "0"], ["EVAL_RO", "return redis.call('get','x')", "0"],
    ["EVALSHA_RO", hashlib.sha1(b"return 1").hexdigest(), "0"], ["EVALSHA", hashlib.sha1(b"return 1").hexdigest().upper(), "0"],
    ["SCRIPT"], ["SCRIPT", "NOSUCH"], ["SCRIPT", "LOAD"], ["SCRIPT", "LOAD", "return 5"], ["SCRIPT", "LOAD", "return 5", "x"], ["SCRIPT", "EXISTS"], ["SCRIPT", "EXISTS", "x"],
    ["SCRIPT", "EXISTS", hashlib.sha1(b"return 5").hexdigest(), hashlib.sha1(b"none").hexdigest()], ["SCRIPT", "KILL"],
    ["SCRIPT", "EXISTS", hashlib.sha1(b"return 5").hexdigest().upper()], ["EVALSHA", hashlib.sha1(b"return 5").hexdigest().upper(), "0"], ["SCRIPT", "FLUSH", "x"], ["SCRIPT", "FLUSH", "sync", "x"],
    ["SCRIPT", "FLUSH", "SYNC"], ["EVALSHA", hashlib.sha1(b"return 5").hexdigest(), "0"], ["SCRIPT", "FLUSH", "ASYNC"], ["SCRIPT", "FLUSH"], ["SCRIPT", "LOAD", "#!lua\nreturn 1"],
    ["EVAL", "#!lua\nreturn 1", "0"], ["EVAL_RO", "#!lua\nreturn 1", "0"], ["EVAL_RO", "#!lua flags=no-writes\nreturn 1", "0"], ["EVAL", "#!lua flags=no-writes\nreturn redis.call('set','x','1')", "0"],
    ["EVAL", "#!lua flags=no-writes,allow-oom,allow-stale,no-cluster,allow-cross-slot-keys\nreturn 1", "0"], ["EVAL", "#!lua flags=bad\nreturn 1", "0"], ["EVAL", "#!lua bad=1\nreturn 1", "0"],
    ["EVAL", "#!lua flags=\nreturn 1", "0"], ["EVAL", "#!python\nreturn 1", "0"], ["EVAL", "#!lua", "0"], ["EVAL", "#!\nreturn 1", "0"], ["EVAL", "#!lua\n\nerror('x')", "0"], ["EVAL", "#!lua\tflags=no-writes \nreturn 1", "0"],
    ["EVAL", "return {KEYS,ARGV}", "2", "a", "b", "c", "d"],
]


@pytest.mark.parametrize("resp", [2, 3], ids=["resp2", "resp3"])
def test_commands(oracle, moons, resp):
    pair = Pair(oracle, moons.get(1), resp)
    pair.reset()
    replies = [(words, *(raws[0] for raws in pair.both([words]))) for words in COMMANDS]
    pair.close()
    differing = [f"{words}\n  redis {a!r}\n  moon  {b!r}" for words, a, b in replies if a != b]
    assert not differing, "\n".join(differing)


# ---- Real-world scripts, unchanged except for names and comments

RELEASE = "if redis.call('get',KEYS[1]) == ARGV[1] then return redis.call('del',KEYS[1]) else return 0 end"
REAL = {  # Each name maps to a real-world script and its calls. A call is a key count with keys and arguments, or another command.
    "redlock release": (RELEASE, [["SET", "lock", "me", "NX", "PX", "90000"], [1, "lock", "you"], [1, "lock", "me"], [1, "lock", "me"]]),
    "redlock extend": ("if redis.call('get',KEYS[1]) == ARGV[1] then return redis.call('pexpire',KEYS[1],ARGV[2]) else return 0 end",
                       [["SET", "lock", "me"], [1, "lock", "me", 90000], [1, "lock", "you", 1]]),
    "redis-py reacquire": ("""local token = redis.call('get', KEYS[1])
if not token or token ~= ARGV[1] then return 0 end
redis.call('pexpire', KEYS[1], ARGV[2])
return 1""", [[1, "lock", "me", 90000], ["SET", "lock", "me"], [1, "lock", "me", 90000]]),
    "fixed window": ("""local now = tonumber(ARGV[1])
local key = KEYS[1] .. ':' .. (now - now % ARGV[2])
local n = redis.call('incr', key)
if n == 1 then redis.call('expire', key, ARGV[2] * 2) end
return {key, n, tonumber(ARGV[3]) - n}""", [[1, "rl", "1700000000.5", 60, 3]] * 4),
    "sliding window": ("""local now, window, limit = tonumber(ARGV[1]), tonumber(ARGV[2]), tonumber(ARGV[3])
redis.call('zremrangebyscore', KEYS[1], '-inf', now - window)
local n = redis.call('zcard', KEYS[1])
if n < limit then redis.call('zadd', KEYS[1], now, now .. '-' .. n) redis.call('pexpire', KEYS[1], window) return {1, limit - n - 1} end
return {0, tostring(redis.call('zrange', KEYS[1], 0, 0, 'withscores')[2] + window - now)}""",
                       [[1, "sw", str(1700000000000 + i * 250), 60000, 3] for i in range(5)]),
    "token bucket": ("""local rate, burst, now, want = tonumber(ARGV[1]), tonumber(ARGV[2]), tonumber(ARGV[3]), tonumber(ARGV[4])
local last = redis.call('hmget', KEYS[1], 'tokens', 'at')
local tokens, at = tonumber(last[1]) or burst, tonumber(last[2]) or now
tokens = math.min(burst, tokens + math.max(0, now - at) * rate / 1000000)
local ok = tokens >= want
if ok then tokens = tokens - want end
redis.call('hset', KEYS[1], 'tokens', tokens, 'at', now)
redis.call('expire', KEYS[1], math.ceil(burst / rate * 2))
return {ok and 1 or 0, tostring(tokens)}""", [[1, "tb", "0.025", 10, str(1700000000000000 + i * 13000000), 4] for i in range(6)]),
    "gcra, as go-redis": ("""local burst, rate, period, cost = ARGV[1], ARGV[2], ARGV[3], tonumber(ARGV[4])
local interval = period / rate
local increment, offset = interval * cost, interval * burst
local now = 1700000000 - 1483228800 + (ARGV[5] / 1000000)
local tat = redis.call('GET', KEYS[1])
if not tat then tat = now else tat = tonumber(tat) end
tat = math.max(tat, now)
local new_tat = tat + increment
local diff = now - (new_tat - offset)
local remaining = diff / interval
if remaining < 0 then return {0, 0, tostring(interval - diff), tostring(tat - now)} end
local reset_after = new_tat - now
if reset_after > 0 then redis.call('SET', KEYS[1], new_tat, 'EX', math.ceil(reset_after)) end
return {cost, remaining, tostring(-1), tostring(reset_after)}""", [[1, "gcra", 3, 10, 6000, 1, i * 1000] for i in range(6)]),
    "rate-limiter-flexible": ("""redis.call('set', KEYS[1], 0, 'EX', ARGV[2], 'NX')
local consumed = redis.call('incrby', KEYS[1], ARGV[1])
local ttl = redis.call('ttl', KEYS[1])
if ttl == -1 then redis.call('expire', KEYS[1], ARGV[2]) ttl = ARGV[2] end
return {consumed, tonumber(ttl) > 0}""", [[1, "rlf", 2, 1000], [1, "rlf", 3, 1000]]),
    "bullmq add": ("""local rcall = redis.call
local id = rcall('INCR', KEYS[2])
local opts = cmsgpack.unpack(ARGV[3])
local priority = opts['priority'] or 0
local key = ARGV[1] .. id
rcall('HMSET', key, 'name', ARGV[2], 'data', ARGV[4], 'opts', cjson.encode(opts), 'timestamp', 1700000000123, 'priority', priority)
rcall('ZADD', KEYS[3], priority * 0x100000000 + id, id)
rcall('ZADD', KEYS[4], (1700000000123 + opts['delay']) * 0x1000 + bit.band(id, 0xfff), id)
return id .. ''""", [[4, "bull:wait", "bull:id", "bull:prio", "bull:delayed", "bull:", "mail", b"\x82\xa8priority\x05\xa5delay\xcd\x03\xe8", '{"to":"a/b"}']] * 3),
    "bull move to active": ("""local id = redis.call('rpoplpush', KEYS[1], KEYS[2])
if id then
  local key = ARGV[1] .. id
  redis.call('set', key .. ':lock', ARGV[2], 'PX', ARGV[3])
  redis.call('hset', key, 'processedOn', ARGV[4])
  return {redis.call('hgetall', key), id}
end
return false""", [["LPUSH", "q:wait", "7"], [2, "q:wait", "q:active", "q:", "token", 90000, 1700000000123], [2, "q:wait", "q:active", "q:", "token", 90000, 1]]),
    "laravel pop": ("""local job = redis.call('lpop', KEYS[1])
local reserved = false
if(job ~= false) then
    reserved = cjson.decode(job)
    reserved['attempts'] = reserved['attempts'] + 1
    reserved = cjson.encode(reserved)
    redis.call('zadd', KEYS[2], ARGV[1], reserved)
    redis.call('lpop', KEYS[3])
end
return {job, reserved}""", [["RPUSH", "queues:default", '{"attempts":0}'], [3, "queues:default", "reserved", "notify", 1700000000], [3, "queues:default", "reserved", "notify", 1]]),
    "laravel migrate": ("""local val = redis.call('zrangebyscore', KEYS[1], '-inf', ARGV[1], 'limit', 0, ARGV[2])
if(next(val) ~= nil) then
    redis.call('zremrangebyrank', KEYS[1], 0, #val - 1)
    for i = 1, #val, 100 do
        redis.call('rpush', KEYS[2], unpack(val, i, math.min(i+99, #val)))
        for j = i, math.min(i+99, #val) do redis.call('rpush', KEYS[3], 1) end
    end
end
return val""", [["ZADD", "q:d", 1, "a", 2, "b", 99, "c"], [3, "q:d", "q", "q:notify", 50, 10], [3, "q:d", "q", "q:notify", 50, 10]]),
    "sidekiq zpopbyscore": ("""local key, now = KEYS[1], ARGV[1]
local jobs = redis.call("zrange", key, "-inf", now, "byscore", "limit", 0, 1)
if jobs[1] then
  redis.call("zrem", key, jobs[1])
  return jobs[1]
end""", [["ZADD", "schedule", "1700000000.5", "job"], [1, "schedule", "1700000000.25"], [1, "schedule", "1700000001"], [1, "schedule", "1700000001"]]),
    "rq, celery: unacked back": ("""local restored = 0
for _, tag in ipairs(redis.call('zrevrangebyscore', KEYS[1], ARGV[1], 0)) do
  local m = redis.call('hget', KEYS[2], tag)
  if m then
    local d = cjson.decode(m)
    redis.call('rpush', d[3], cjson.encode(d[1]))
    redis.call('zrem', KEYS[1], tag) redis.call('hdel', KEYS[2], tag)
    restored = restored + 1
  end
end
return restored""", [["ZADD", "unacked_index", 5, "t1", 500, "t2"], ["HSET", "unacked", "t1", '[{"body":"x"},"",  "celery"]'], [2, "unacked_index", "unacked", 100]]),
    "asynq enqueue": ("""if redis.call("EXISTS", KEYS[1]) == 1 then return 0 end
redis.call("HSET", KEYS[1], "msg", ARGV[1], "state", "pending", "pending_since", ARGV[3])
redis.call("LPUSH", KEYS[2], ARGV[2])
return 1""", [[2, "asynq:t:1", "asynq:pending", "m", "1", "1700000000123456789"]] * 2),
    "dramatiq, keys built inside": ("""local namespace, queue = KEYS[1], ARGV[1]
local ids = {}
for i = 2, #ARGV do ids[#ids + 1] = ARGV[i] end
local ack = namespace .. ':__acks__.' .. queue
for i = 1, #ids, 2 do redis.call('sadd', ack, unpack(ids, i, math.min(i + 1, #ids))) end
return redis.call('scard', ack) - #ids""", [[1, "dramatiq", "default", "a", "b", "c", "d", "e"]]),
    "django-redis incr": ("""local exists = redis.call('EXISTS', KEYS[1])
if (exists == 1) then return redis.call('INCRBY', KEYS[1], ARGV[1]) else return false end""", [[1, "c", 1], ["SET", "c", 4], [1, "c", 1]]),
    "redisson lock": ("""if ((redis.call('exists', KEYS[1]) == 0) or (redis.call('hexists', KEYS[1], ARGV[2]) == 1)) then
redis.call('hincrby', KEYS[1], ARGV[2], 1); redis.call('pexpire', KEYS[1], ARGV[1]); return nil; end;
return redis.call('pttl', KEYS[1]) > 0;""", [[1, "rl", 90000, "u:1"], [1, "rl", 90000, "u:1"], [1, "rl", 90000, "u:2"]]),
    "semaphore": ("""redis.call('zremrangebyscore', KEYS[1], '-inf', ARGV[1] - ARGV[2])
if redis.call('zcard', KEYS[1]) < tonumber(ARGV[3]) then redis.call('zadd', KEYS[1], ARGV[1], ARGV[4]) return true end
return false""", [[1, "sem", "100.5", 10, 2, c] for c in "abc"] + [[1, "sem", "200", 10, 2, "d"]]),
    "delete by pattern": ("""local n = 0
for _, k in ipairs(redis.call('keys', ARGV[1])) do n = n + redis.call('del', k) end
return n""", [["MSET", "tag:1", "a", "tag:2", "b", "other", "c"], [0, "tag:*"]]),
    "message bus, without its PUBLISH": ("""local id = redis.call('INCR', KEYS[1])
local payload = table.concat({id, ARGV[1]}, '|')
redis.call('ZADD', KEYS[2], id, payload)
redis.call('EXPIRE', KEYS[2], ARGV[2])
if id > tonumber(ARGV[3]) then redis.call('ZREMRANGEBYSCORE', KEYS[2], 1, id - ARGV[3]) end
return id""", [[3, "mb:id", "mb:log", "mb", "hello", 1000, 2]] * 4),
}


@pytest.mark.parametrize("shards", [1, 4], ids=["shards1", "shards4"])
@pytest.mark.parametrize("name", REAL)
def test_real_scripts(oracle, moons, shards, name):
    text, calls = REAL[name]
    pair = Pair(oracle, moons.get(shards), 2)
    pair.reset()
    for call in calls:
        words = ["EVAL", text, *call] if isinstance(call[0], int) else call
        (a,), (b,) = pair.both([words])
        assert a == b, call
        assert a[:1] != b"-", a
    assert pair.compare_data() is None
    pair.close()


WORDS = "id name email age city zip tags type data opts priority delay attempts timestamp user_id status queue payload jid retry class args uuid displayName timeout".split()


def test_objects_keep_their_order(oracle, moons):
    """Scripts use the output of cjson.encode() as keys and members, so its field order must be the same on both servers."""
    rng = random.Random(f"{SEED} objects")
    pair = Pair(oracle, moons.get(1), 2)
    for _ in range(200):
        text = json.dumps({word: {w: 1 for w in rng.sample(WORDS, rng.randrange(4))} for word in rng.sample(WORDS, rng.randrange(1, 20))})
        for script in ("return cjson.encode(cjson.decode(ARGV[1]))", "return cjson.encode(cmsgpack.unpack(cmsgpack.pack(cjson.decode(ARGV[1]))))"):
            (a,), (b,) = pair.both([["EVAL", script, "0", text]])
            assert a == b, text
    pair.close()


# ---- Random expressions: numbers as text, positions, limits and keys of tables

VALUES = ["0", "1", "2", "3", "7", "-1", "0.5", "2.5", "0.1", "1e3", "60", "100", "1000", "1700000000.5", "1700000000123", "1700000000123456", "2^31", "2^53", "2^62", "1e15", "1e300",
          "'5'", "'1.5'", "' 7 '", "'0x10'", "#t", "#s", "t[2]", "tonumber(s2)", "(s:find('c'))", "s:len()", "math.pi", "string.byte(s)", "math.huge"]
FUNCTIONS = ["math.floor(%s)", "math.ceil(%s)", "math.abs(%s)", "math.sqrt(math.abs(%s))", "tonumber(%s)", "tonumber(tostring(%s))", "tonumber(cjson.encode({%s})+0 or 1)",
             "cmsgpack.unpack(cmsgpack.pack(%s))", "cjson.decode(cjson.encode(%s))", "bit.tobit(%s)", "math.max(%s, 3)", "math.fmod(%s, 7)", "(%s) % 60", "-(%s)"]
USES = ["return (%s)..''", "return tostring(%s)", "return %s", "return {%s}", "return string.format('%%d %%s %%.3f %%g %%x', %s, (%s)..'', 1, 2, 3)", "return s:sub(%s)", "return {(s:rep(3)):byte(%s)}",
        "return t[%s]", "return redis.call('echo', %s)", "return table.concat({%s, 1}, ',')", "return #s:rep(math.max(0, math.min(50, %s)))", "local n=0 for i=math.max(0,%s),5 do n=n+1 if n>9 then break end end return n",
        "return cjson.encode({%s})", "return cmsgpack.pack(%s)", "return struct.pack('>ilbd', %s, 1, 2, 3)", "return (%s) < 100", "return (%s) == 1", "return select(math.max(-9,math.min(4,%s)), 'a','b','c')"]
EXPRESSIONS = 1500
ARITHMETIC = b"attempt to perform arithmetic on"  # Only Lua 5.1 names the variable in this error if its value is a string.


def draw_expression(rng, depth):
    if depth == 0 or rng.random() < 0.3:
        return rng.choice(VALUES)
    if rng.random() < 0.4:
        return rng.choice(FUNCTIONS).replace("%s", draw_expression(rng, depth - 1))
    return f"({draw_expression(rng, depth - 1)}{rng.choice('+-*/%^')}{draw_expression(rng, depth - 1)})"


def is_same_number(oracle, moon):
    """Returns whether the reference has written Moon's number with 17 digits."""
    try:
        number = float(parse(moon).held)
        return parse(oracle).held in (b"%.17g" % number, b"-0" if number == 0 else None)
    except (TypeError, ValueError):
        return False


def test_drawn_expressions(oracle, moons, full):
    rng = random.Random(f"{SEED} expressions")
    pair = Pair(oracle, moons.get(1), 2)
    pair.reset()
    failures = []
    for _ in range(EXPRESSIONS * (20 if full else 1)):
        use, expression = rng.choice(USES), draw_expression(rng, rng.randrange(4))
        text = "local t,s,s2={4,5,6},'abcdef','2.50' " + use.replace("%s", expression, 1).replace("(%s)", f"({expression})").replace("%%", "%")
        (a,), (b,) = pair.both([["EVAL", text, "0"]])
        if a != b and ARITHMETIC not in a + b and not (reference_lacks("lua-number-digits") and is_same_number(a, b)):
            failures.append(f"{text}\n  redis {a[:200]!r}\n  moon  {b[:200]!r}")
    pair.close()
    assert not failures, f"{len(failures)}\n" + "\n".join(failures[:10])
