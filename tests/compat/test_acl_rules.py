"""Gives redis-server and Moon the same ACL rules, and compares their answers. Where newer Redis versions word a reply differently, Moon
follows them, and WORDS has both wordings."""
import random
import re

import pytest

from moonlib.reference import NEWEST, in_newest_words, reference_lacks, reference_version
from moonlib.server import start_moon, start_oracle

WORDS = [  # Each pair has the wording of Redis 7.0 and that of 7.4.
    (r"this user has no permissions to run the '([^']*)' command", r"User alice has no permissions to run the '\1' command"),
    (r"this user has no permissions to access one of the (key|channel)s used as arguments", r"No permissions to access a \1"),
    (r"The user executing the script can't access at least one of the keys mentioned in the command arguments",
     "ACL failure in script: No permissions to access a key"),
    (r"The user executing the script can't run this command or subcommand", "ACL failure in script: …"),
    (r"ACL failure in script: User \w+ has no permissions to run the '[^']*' command", "ACL failure in script: …"),
    (r"Prints this help", "Print this help"),
    (r"This user has no permissions to (run|access)", r"User alice has no permissions to \1"),
]

NO_LONGER = ("-NOPERM ACLs rules changed between the moment the transaction was accumulated and the EXEC call. This command is no longer "
             "allowed for the following reason: no permission to ")


def in_new_words(raw, user="alice"):
    text = in_newest_words(raw).decode("latin-1")
    for old, new in WORDS if reference_lacks("acl-words") else ():
        text = re.sub(old, new.replace("alice", user), text)
    return re.sub(r"^\$\d+", "$", text)


# Each line names a connection and its command, and @ stands for a new connection. Redis 7.0 and 7.4 print these rules alike.
SCRIPT = """
root ACL SETUSER alice reset on >secret ~own:* %R~read:* %W~write:* +@all -keys -config|get -debug
alice AUTH alice wrong
alice AUTH nobody wrong
alice AUTH alice secret
alice ACL WHOAMI
alice GET other
alice GET own:1
alice GET write:1
alice GET read:1
alice SET read:1 v
alice SET write:1 v
alice SET write:1 v GET
alice STRLEN write:1
alice EXISTS read:1
alice EXISTS other
alice COPY read:1 write:1
alice COPY write:1 read:1
alice MGET own:1 read:1 other
alice KEYS *
root RPUSH own:l 2 1
alice SORT own:l
alice SORT own:l BY w*
alice SORT own:l BY nosort
alice SORT own:l GET #
alice SORT own:l LIMIT 0 1 GET own:*
alice SORT_RO own:l BY w*
alice SORT own:l STORE other
alice SORT own:l STORE write:l
alice CONFIG GET port
alice CONFIG SET
alice NOSUCH
alice EVAL "return redis.call('get', 'other')" 0
alice EVAL "return redis.call('keys', '*')" 0
alice EVAL "return redis.pcall('get', 'own:1')" 0
alice EVAL "return 1" 1 other
alice EVAL "return redis.acl_check_cmd('get', 'own:1')" 0
alice EVAL "return redis.acl_check_cmd('get', 'other')" 0
alice MULTI
alice GET other
alice GET own:1
alice EXEC
alice MULTI
alice GET own:1
alice PING
alice EVAL "return 1" 0
root ACL SETUSER alice resetkeys -eval
alice EXEC
root ACL SETUSER alice ~* off
alice GET other
@bob AUTH alice secret
root ACL SETUSER bob on nopass +select|1
@bob AUTH bob whatever
bob SELECT 0
bob SELECT 1
bob PING
bob MULTI
bob EXEC
bob RESET
bob AUTH bob x
bob HELLO 2 AUTH alice secret
bob HELLO 9 AUTH bob x
root CLIENT KILL USER nobody
root ACL SETUSER carl on nopass allkeys allcommands
@carl AUTH carl x
root CLIENT KILL USER carl
root ACL DELUSER nobody alice alice bob
root ACL DELUSER default
root ACL GETUSER alice
root ACL SETUSER
root ACL SETUSER "a b" on
root ACL SETUSER dora on nosuch
root ACL GETUSER dora
root ACL SETUSER dora #12
root ACL SETUSER dora <x
root ACL SETUSER dora ~* ~x
root ACL SETUSER dora &* &x
root ACL SETUSER dora "~a b"
root ACL SETUSER dora +nosuch
root ACL SETUSER dora +@nosuch
root ACL SETUSER dora +config|nosuch
root ACL SETUSER dora +config|get|x
root ACL SETUSER dora -select|1
root ACL SETUSER dora +get|
root ACL SETUSER dora %X~a
root ACL SETUSER dora (+get
root ACL SETUSER dora (+get) (~x
root ACL SETUSER dora "(on)"
root ACL SETUSER dora )
root ACL SETUSER dora reset on >x >y <x ~a %R~b %W~b &c +get ( ~d +set ) "(%R~e   +@read)"
root ACL GETUSER dora
root ACL SETUSER dora reset
root ACL GETUSER dora
root ACL USERS
root ACL DRYRUN nobody GET k
root ACL DRYRUN dora NOSUCH k
root ACL DRYRUN dora GET
root ACL CAT nosuch
root ACL CAT transaction x
root ACL GENPASS 0
root ACL GENPASS 4097
root ACL GENPASS x
root ACL GENPASS 1 2
root ACL LOG x
root ACL LOG RESET
root ACL LOG
root ACL SAVE
root ACL LOAD
root ACL NOSUCH
root CONFIG SET requirepass word
@eve ACL WHOAMI
eve AUTH word
root ACL SETUSER default >more
@eve AUTH more
root CONFIG SET requirepass ""
@eve PING
root ACL SETUSER default off
@eve PING
eve AUTH default x
root ACL SETUSER default on
eve PING
"""


def words_of(line):
    return [m[1] if m[1] is not None else m[2] for m in re.finditer(r'"([^"]*)"|(\S+)', line)]


def play(server, resp):
    said, clients = [], {"root": server.client(resp=resp)}
    for line in SCRIPT.strip().splitlines():
        who, *words = words_of(line)
        if who.startswith("@") or who not in clients:
            who = who.lstrip("@")
            clients[who] = server.client()
        said.append(in_new_words(clients[who].call_raw(*words), who))
    for client in clients.values():
        client.close()
    return said


@pytest.mark.parametrize("resp", [2, 3])
@pytest.mark.parametrize("shards", [1, 2])
def test_the_same_script(shards, resp):
    with start_oracle() as oracle, start_moon(shards=shards) as moon:
        lines = SCRIPT.strip().splitlines()
        for line, theirs, ours in zip(lines, play(oracle, resp), play(moon, resp)):
            if reference_version() >= NEWEST and line == "alice EXEC":  # Redis 8.8 still reads a key that the user has lost since MULTI.
                theirs = theirs.replace("*3\r\n$-1\r\n", f"*3\r\n{NO_LONGER}touch the specified keys\r\n")
            assert ours == theirs, line


# ---- Random rules

CALLS = """GET 1|SET 1 v|SET 1 v GET|SET 1 v EX 10|GETDEL 1|BITFIELD 1 GET u4 0|BITFIELD 1 SET u4 0 1|SORT 1|SORT 1 STORE 2|SORT_RO 1|PFADD 1 a|PFCOUNT 1 2|PFMERGE 1 2|GETBIT 1 0
BITOP AND 1 2 3|GEORADIUS 1 0 0 1 m|GEORADIUS 1 0 0 1 m STORE 2|GEOSEARCHSTORE 1 2 FROMMEMBER a BYRADIUS 1 m|GEOPOS 1 a|APPEND 1 v|STRLEN 1|MGET 1 2 3|MSET 1 v 2 v|MSETNX 1 v 2 v|DEL 1 2|EXISTS 1 2|TOUCH 1
TYPE 1|EXPIRE 1 10|TTL 1|RENAME 1 2|COPY 1 2|KEYS *|SCAN 0|RANDOMKEY|DBSIZE|FLUSHALL|OBJECT ENCODING 1|OBJECT HELP|HSET 1 f v|HGET 1 f|HLEN 1
HGETALL 1|HSCAN 1 0|LPUSH 1 v|LPOP 1|LRANGE 1 0 =1|LMOVE 1 2 LEFT LEFT|RPOPLPUSH 1 2|BLPOP 1 2 0|BLMOVE 1 2 LEFT LEFT 0|LMPOP =2 1 2 LEFT
BLMPOP 0 =2 1 2 LEFT|SADD 1 m|SMEMBERS 1|SISMEMBER 1 m|SMOVE 1 2 m|SUNION 1 2|SUNIONSTORE 1 2 3|SINTERCARD =2 1 2|ZADD 1 =1 m|ZRANGE 1 0 =1
ZRANGESTORE 1 2 0 =1|ZUNIONSTORE 1 =2 2 3|ZUNION =2 1 2|ZMPOP =1 1 MIN|ZSCORE 1 m|EVAL s =1 1|EVAL s 0 1|EVAL s =3 1|EVAL s x 1|EVAL_RO s =1 1
EVALSHA s =2 1 2|SCRIPT LOAD s|SCRIPT HELP|MULTI|EXEC|DISCARD|WATCH 1 2|UNWATCH|PING|ECHO x|SELECT 0|SELECT =1|AUTH x|HELLO|QUIT|RESET|CLIENT ID
CLIENT LIST|CLIENT KILL x|CLIENT HELP|CLIENT NO-EVICT on|CONFIG GET x|CONFIG SET x y|CONFIG HELP|CONFIG RESETSTAT|COMMAND|COMMAND COUNT|ACL LIST
ACL WHOAMI|ACL HELP|INFO|TIME|SLOWLOG GET|SLOWLOG HELP|LATENCY HISTOGRAM|SHUTDOWN|SWAPDB 0 =1""".replace("\n", "|").split("|")
# In the commands, 1, 2 and 3 are placeholders for keys, and =1 is the literal number.
KEYS = ["a", "b", "ab", "a:1", "b:1", "c"]
PATTERNS = ["*", "a", "a*", "b*", "a:*", "*1", "[ab]", "?", "c"]
FIRST_ARGS = ["select|0", "select|1", "echo|x", "select|x", "get|a", "eval|s"]


def draw_rule(draw, categories):
    sign = draw.choice("+-")
    kind = draw.random()
    if kind < 0.3:
        return f"{sign}@{draw.choice(categories)}"
    if kind < 0.6:
        words = draw.choice(CALLS).lower().split()
        sub = words[0] in ("client", "config", "acl", "script", "object", "slowlog", "latency", "command") and len(words) > 1
        return sign + (f"{words[0]}|{words[1]}" if sub and draw.random() < 0.6 else words[0])
    if kind < 0.68:
        return "+" + draw.choice(FIRST_ARGS)
    if kind < 0.75:
        return draw.choice(["+@all", "-@all", "allkeys", "resetkeys"])
    return draw.choice(["~", "~", "%R~", "%W~", "%RW~"]) + draw.choice(PATTERNS)


def draw_rules(draw, categories):
    rules = ["reset", draw.choice(["+@all", "-@all"])] + [draw_rule(draw, categories) for _ in range(draw.randint(0, 7))]
    for _ in range(draw.choice([0, 0, 1, 2])):
        rules.append("(" + " ".join(draw_rule(draw, categories) for _ in range(draw.randint(1, 5))) + ")")
    return rules


def test_drawn_rights(full):
    """Uses ACL DRYRUN to compare what random rules allow. A user's printed rules must also recreate the same user."""
    draw = random.Random("rights")
    with start_oracle() as oracle, start_moon(shards=2) as moon, oracle.client() as theirs, moon.client() as ours:
        categories = [c.decode() for c in theirs.call("ACL", "CAT")]
        assert [c for c in map(bytes.decode, ours.call("ACL", "CAT")) if c in categories] == sorted(categories, key="array".__eq__)
        for _ in range(4000 if full else 400):
            rules = draw_rules(draw, categories)
            set_user = ["ACL", "SETUSER", "alice", *rules]
            done = theirs.call_raw(*set_user)
            assert ours.call_raw(*set_user) == done, rules
            if not done.startswith(b"+"):
                continue
            line = next(u for u in ours.call("ACL", "LIST") if u.startswith(b"user alice ")).split(b" ")
            assert ours.call("ACL", "SETUSER", "again", "reset", *line[2:]) == b"OK"
            calls = [[draw.choice(KEYS) if word in "123" else word.lstrip("=") for word in call.split()]
                     for call in draw.sample(CALLS, 25)]
            asked = [["ACL", "DRYRUN", "alice", *call] for call in calls]
            again = [["ACL", "DRYRUN", "again", *call] for call in calls]
            verdicts = [in_new_words(v) for v in theirs.pipeline_raw(asked)]
            for call, want, got, same in zip(calls, verdicts, ours.pipeline_raw(asked), ours.pipeline_raw(again)):
                assert in_new_words(got) == want, (rules, call)
                assert in_new_words(same).replace("User again", "User alice") == want, (line, call)
