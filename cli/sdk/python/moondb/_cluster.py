"""Follows a cluster: sends each command to the primary of its key, and finds another node when one fails.

Every connection says CLIENT CAPA proxy, so a node forwards what it cannot serve itself, and splits or gathers commands over
several slots. An outdated slot map therefore costs one hop, never a wrong answer.

The logic is written once, as generators that yield the result of each I/O call. The blocking client gets that value straight
back; the asyncio client awaits it first.
"""

import asyncio
import inspect
import time
from collections.abc import Callable, Generator, Sequence
from contextlib import suppress
from typing import Any, NamedTuple, cast

import redis
import redis.asyncio
import redis.asyncio.retry
from redis import exceptions
from redis.backoff import NoBackoff
from redis.crc import key_slot
from redis.retry import Retry

type Flow[T] = Generator[Any, Any, T]
Address = tuple[str, int]
Talk = Callable[[Any], Flow[Any]]

LOST = (redis.ConnectionError, redis.TimeoutError)
_NOT_RUN = (exceptions.AskError, exceptions.TryAgainError, exceptions.ClusterDownError, exceptions.BusyLoadingError)
_SLOTS = 16384
_MAP_SECONDS = 5.0
_CONNECT_SECONDS = 2.0
_AVOID_SECONDS_MAX = 300.0
_SCRIPTS = {"eval", "evalsha", "eval_ro", "evalsha_ro", "fcall", "fcall_ro"}
_WHOLE_CLUSTER = {"scan", "keys", "dbsize", "randomkey", "flushdb", "flushall", "graph.list"}
_STATEFUL = {"auth", "multi", "watch", "readonly", "reset", "txn.begin", "txn begin", "ws auth"}
# These commands set an option of a connection, so the router repeats them on all of its connections.
_OPTIONS = {"select", "client durability", "client no-touch", "client no-evict", "client setname"}
# These commands are safe to run twice, although they are not marked read-only.
_REPEATABLE = {"ping", "info", "cdc.read", "cdc.slot|advance", "cdc.slot|list", "mq|pop", "mq|extend", "temporal.snapshot_at"}
_REPEATABLE |= {"echo", "time", "watch", "config|get", "script|exists", "script|load"}


def run_blocking[T](flow: Flow[T]) -> T:
    value = None
    try:
        while True:
            value = flow.send(value)
    except StopIteration as end:
        return cast(T, end.value)


async def run_async[T](flow: Flow[T]) -> T:
    try:
        step = flow.send(None)
        while True:
            try:
                value = await step if inspect.isawaitable(step) else step
            except GeneratorExit:
                raise
            except BaseException as error:
                step = flow.throw(error)
            else:
                step = flow.send(value)
    except StopIteration as end:
        return cast(T, end.value)


def ask(connection: Any, *words: Any) -> Flow[Any]:
    """Sends one command and returns its reply undecoded."""
    yield connection.send_command(*words, check_health=False)
    return (yield connection.read_response(disable_decoding=True))


def did_not_run(error: Exception) -> bool:
    """Tells whether a node refused a command because the cluster is changing."""
    return isinstance(error, _NOT_RUN)


def is_async(pool: Any) -> bool:
    return isinstance(pool, redis.asyncio.ConnectionPool)


def pool_like(pool: Any, greeting: Talk | None = None, **changes: Any) -> Any:
    """Returns a new pool with the settings of `pool`. Each of its connections runs `greeting` after it has logged in."""
    # Leave out the maintenance state that redis-py adds to these arguments, because it belongs to the old pool.
    options = {name: value for name, value in pool.connection_kwargs.items() if not name.startswith(("maint_", "orig_"))}
    log_in = options.get("redis_connect_func") or (lambda connection: connection.on_connect())

    def handshake(connection: Any) -> Flow[None]:
        yield log_in(connection)
        if greeting:
            yield from greeting(connection)

    async def async_handshake(connection: Any) -> None:
        await run_async(handshake(connection))

    module: Any = redis.asyncio if is_async(pool) else redis
    options["redis_connect_func"] = async_handshake if is_async(pool) else lambda connection: run_blocking(handshake(connection))
    options.update(changes, connection_class=pool.connection_class, max_connections=pool.max_connections)
    if isinstance(pool, module.BlockingConnectionPool):
        return module.BlockingConnectionPool(timeout=pool.timeout, **options)
    return module.ConnectionPool(**options)


def _text(word: Any) -> str:
    return word.decode(errors="replace") if isinstance(word, bytes) else str(word)


def _name_of(args: Sequence[Any]) -> str:
    """Returns a command's name in lower case, with the subcommand of TXN, WS and CLIENT. redis-py may pass both as one argument."""
    words = [*_text(args[0]).lower().split(), *args[1:2]]
    return f"{words[0]} {_text(words[1]).lower()}" if len(words) > 1 and words[0] in ("txn", "ws", "client") else "".join(words[:1])


def sets_connection_state(args: Sequence[Any]) -> bool:
    """Tells whether later commands depend on running on the same connection as this one."""
    name = _name_of(args)
    return name in _STATEFUL and not (name.startswith("txn") and "withid" in " ".join(map(_text, args)).lower())


def parse_address(address: str) -> Address:
    host, _, port = address.rpartition(":")
    if not host or not port.isdigit():
        raise ValueError(f"the seed {address!r} is not of the form host:port")
    return host.strip("[]"), int(port)


class _Spec(NamedTuple):
    """What COMMAND INFO says about a command."""

    first_key: int = 0
    repeatable: bool = False
    subcommands: dict[str, _Spec] | None = None


def _spec_of(row: Any) -> _Spec:
    if not row:
        return _Spec()
    subcommands = {_text(sub[0]).partition("|")[2].lower(): _spec_of(sub) for sub in row[9]}
    return _Spec(row[3], b"readonly" in row[2] or _text(row[0]).lower() in _REPEATABLE, subcommands)


class Router:
    """Routes the commands of one connection pool across a cluster. For a workspace client, `guide` is its parent client's router."""

    def __init__(self, pool: Any, *, follows: bool, seeds: Sequence[Address], timeout: float, guide: Router | None = None) -> None:
        module: Any = redis.asyncio if is_async(pool) else redis
        # Route only ordinary pools. Others, such as Sentinel's, choose the node themselves, and a client-side cache is tied to one node.
        ordinary = type(pool) in (module.ConnectionPool, module.BlockingConnectionPool) and getattr(pool, "cache", None) is None
        self.pool, self.timeout, self._guide = pool, timeout, guide
        self.clustered: bool | None = None if follows and ordinary else False  # None until a node has answered.
        self._follows = self.clustered is None
        self._seed: Address = (pool.connection_kwargs.get("host", ""), pool.connection_kwargs.get("port", 6379))
        self._home = self._seed  # Commands without a key stay on one node for as long as it answers.
        self._seeds = [self._seed, *seeds]
        self._nodes = self._seeds
        self._owners: list[Address | None] = []
        self._groups = 0
        self._proxies = True  # False if the user may not send CLIENT CAPA. The client then follows redirects itself.
        self._learned: dict[int, Address] = {}  # Slot owners learned from redirects, for a user who may not read the slot map.
        self._denied_until = 0.0
        self._map_expires = 0.0
        self._pools: dict[Address, Any] = {}
        self._wait_pools: dict[Address, Any] = {}  # A connection that never writes gets the count of its own node from WAIT.
        self.options: dict[str, Sequence[Any]] = {}  # The last command of each kind in _OPTIONS. A change replaces the dictionary.
        # For each failed node: until when it is avoided, and the length of that backoff.
        self._avoided: dict[Address, tuple[float, float]] = {}
        self._specs: dict[str, _Spec] = {}
        self.schemas: dict[str, tuple[float, Any]] = {}  # Index schemas cached by searches, each with its expiry time.

    def for_pool(self, pool: Any) -> Router:
        return Router(pool, follows=self._follows, seeds=self._seeds[1:], timeout=self.timeout, guide=self._guide or self)

    def sleep(self, seconds: float) -> Any:
        return asyncio.sleep(seconds) if is_async(self.pool) else time.sleep(seconds)

    def close(self) -> Flow[None]:
        for pool in [*self._pools.values(), *self._wait_pools.values()]:
            yield pool.disconnect()

    # ---- The topology

    def detect(self) -> Flow[bool]:
        """Tells whether the server is a cluster. Only the first call queries it."""
        if self.clustered is None and self._guide:
            yield from self._guide.detect()
            self.clustered = self._guide.clustered
        elif self.clustered is None:
            connection = yield from (self._connect_any(None) if len(self._seeds) > 1 else self._take(self.pool))
            try:
                hello = yield from ask(connection, "HELLO")
                facts = hello if isinstance(hello, dict) else dict(zip(hello[::2], hello[1::2], strict=True))
                self.clustered = facts[b"mode"] == b"cluster"
            except redis.ResponseError:
                self.clustered = False
            except LOST:
                pass  # Ignore it: the caller's own command will hit the same error, or may be the missing AUTH.
            finally:
                yield from self.release(connection)
        return bool(self.clustered)

    def detect_again(self) -> bool:
        """Call it after a redirect from a server that seemed standalone. Returns whether the redirect can be followed."""
        self.clustered = self._follows
        if self._guide:
            self._guide.detect_again()
        return self._follows

    def has_several_groups(self) -> Flow[bool]:
        if not (yield from self.detect()):
            return False
        yield from self.refresh()
        return self._groups != 1

    def refresh(self, source: Address | None = None) -> Flow[None]:
        """Reloads the slot map if it is old, or always if `source` names a node to ask. After a failure the old map stays."""
        if time.monotonic() < max(self._denied_until, self._map_expires if source is None else 0):
            return
        self._map_expires = time.monotonic() + _MAP_SECONDS
        if guide := self._guide:  # A connection in a workspace may not read the slot map, so use the parent client's.
            yield from guide.refresh(source or self._home)
            self._owners, self._nodes, self._groups = guide._owners, guide._nodes, guide._groups
            return
        with suppress(redis.ResponseError, *LOST):
            connection = yield from self._connect_any(source)
            try:
                self._read_map((yield from ask(connection, "CLUSTER", "SLOTS")), self.address_of(connection)[0])
            except exceptions.NoPermissionError:
                self._denied_until = time.monotonic() + _AVOID_SECONDS_MAX
            except LOST:
                self.avoid(self.address_of(connection))
            finally:
                yield from self.release(connection)

    def _read_map(self, ranges: Any, asked_host: str) -> None:
        owners: list[Address | None] = [None] * _SLOTS
        nodes = []
        for first, last, *members in ranges:
            group = [(asked_host if host in (None, b"", b"?") else host.decode(), port) for host, port, *_ in members]
            owners[first : last + 1] = group[:1] * (last + 1 - first)
            nodes += group
        self._owners, self._nodes, self._groups = owners, list(dict.fromkeys([*nodes, *self._seeds])), len(set(owners) - {None})

    def owner(self, slot: int | None) -> Address | None:
        if slot is None:
            return None
        return self._owners[slot] if self._owners else self._learned.get(slot)

    def slot_of(self, key: Any) -> int | None:
        """Returns the key's slot, or None in a workspace, where the server adds a prefix to each key."""
        return None if self._guide else key_slot(bytes(self.pool.get_encoder().encode(key)))

    def spec_of(self, args: Sequence[Any], connection: Any = None) -> Flow[_Spec]:
        """Returns what the server says about a command. For a new name it asks on the connection, or else at any node."""
        words = [*_text(args[0]).split(), *args[1:2]]
        name = words[0].lower()

        def talk(asked: Any) -> Flow[Any]:
            return ask(asked, "COMMAND", "INFO", name)

        if name not in self._specs:
            try:
                self._specs[name] = _spec_of((yield from (talk(connection) if connection else self.run(talk, repeatable=True)))[0])
            except exceptions.NoPermissionError:
                self._specs[name] = _Spec()
        spec = self._specs[name]
        return spec.subcommands.get(_text(words[1]).lower(), spec) if spec.subcommands and len(words) > 1 else spec

    def describe(self, args: Sequence[Any]) -> Flow[tuple[int | None, bool]]:
        """Returns the slot of a command's first key, and whether the command is safe to run twice."""
        words = [*_text(args[0]).split(), *args[1:6]]
        name = words[0].lower()
        spec = yield from self.spec_of(args)
        if name in _WHOLE_CLUSTER and not self._proxies:
            raise exceptions.NoPermissionError(f"{name.upper()} would cover one node only: give the user the right +client|capa")
        at = 3 if name in _SCRIPTS and len(words) > 3 and _text(words[2]) != "0" else spec.first_key
        return self.slot_of(words[at]) if 0 < at < len(words) else None, spec.repeatable

    # ---- Connections

    def _take(self, pool: Any, address: Address | None = None) -> Flow[Any]:
        connection = yield pool.get_connection()
        connection._moon_origin = pool, address or self._seed
        return connection

    def release(self, connection: Any) -> Flow[None]:
        yield connection._moon_origin[0].release(connection)

    def address_of(self, connection: Any) -> Address:
        return cast(Address, connection._moon_origin[1])

    def avoid(self, address: Address) -> None:
        """Prefers other nodes over this one for a backoff period, which doubles with each consecutive failure."""
        seconds = min(2 * self._avoided.get(address, (0, 0.5))[1], _AVOID_SECONDS_MAX)
        self._avoided[address] = time.monotonic() + seconds, seconds
        self._map_expires = 0.0
        self._learned = {slot: owner for slot, owner in list(self._learned.items()) if owner != address}

    def _ask_for_proxy(self, connection: Any) -> Flow[None]:
        connection._moon_options = {}
        try:
            yield from ask(connection, "CLIENT", "CAPA", "proxy")
            self._proxies = True
        except exceptions.NoPermissionError:
            self._proxies = self._guide is not None  # Nodes always forward a workspace's commands, even without CLIENT CAPA.
        except redis.ResponseError:
            pass
        yield from self._send_options(connection)

    def _send_options(self, connection: Any) -> Flow[None]:
        options = self.options
        for name, args in options.items():
            if connection._moon_options.get(name) is not args:
                yield from ask(connection, *args)
        connection._moon_options = options

    def keep_option(self, args: Sequence[Any]) -> None:
        """Call it for each command that has succeeded."""
        name = _name_of(args)
        if self.clustered and name in _OPTIONS and len(_text(args[0]).split()) + len(args) - 1 > len(name.split()):
            self.options = {**self.options, name: tuple(args)}

    def _connect_to(self, address: Address, *, waits: bool = False) -> Flow[Any]:
        pools = self._wait_pools if waits else self._pools
        if address not in pools:
            # redis-py must not retry: it would send a write twice, and to the node that has just failed.
            retry = (redis.asyncio.retry.Retry if is_async(self.pool) else Retry)(NoBackoff(), 0)
            changes: dict[str, Any] = {"retry": retry, "retry_on_error": [], "retry_on_timeout": False}
            if address != self._seed:
                if "path" in self.pool.connection_kwargs:
                    raise redis.ConnectionError("a client on a Unix socket cannot reach the other nodes")
                limit = min(self.pool.connection_kwargs.get("socket_connect_timeout") or _CONNECT_SECONDS, _CONNECT_SECONDS)
                changes.update(host=address[0], port=address[1], socket_connect_timeout=limit)
            pools.setdefault(address, pool_like(self.pool, self._ask_for_proxy, **changes))
        try:
            connection = yield from self._take(pools[address], address)
            try:
                yield from self._send_options(connection)
            except BaseException:
                yield from self.release(connection)
                raise
        except LOST as error:
            if not isinstance(error, redis.AuthenticationError):
                self.avoid(address)
            raise
        return connection

    def _connect_any(self, preferred: Address | None) -> Flow[Any]:
        """Connects to the first node that answers: the preferred one, the default for keyless commands, the others, and last those that
        failed recently."""
        now = time.monotonic()
        candidates = dict.fromkeys([preferred or self._home, self._home, *self._nodes])
        *others, last = sorted(candidates, key=lambda address: self._avoided.get(address, (0, 0))[0] > now)
        for address in [*others, last]:
            try:
                connection = yield from self._connect_to(address)
            except LOST as error:
                if address == last or isinstance(error, redis.AuthenticationError):
                    raise
            else:
                break
        if address != preferred:
            self._home = address
        return connection

    def connect(self, args: Sequence[Any] | None = None) -> Flow[Any]:
        """Returns a connection for the caller to use and release. In a cluster it goes to the node that serves the command `args`, if
        possible."""
        if not (yield from self.detect()):
            return (yield from self._take(self.pool))
        slot = (yield from self.describe(args))[0] if args else None
        yield from self.refresh()
        return (yield from self._connect_any(self.owner(slot)))

    # ---- Commands

    def execute(self, talk: Talk, args: Sequence[Any]) -> Flow[Any]:
        if _name_of(args) in ("wait", "waitaof"):
            return (yield from self._wait_everywhere(talk))
        slot, repeatable = yield from self.describe(args)
        result = yield from self.run(talk, slot, repeatable=repeatable)
        self.keep_option(args)
        return result

    def _wait_everywhere(self, talk: Talk) -> Flow[Any]:
        """Any connection may have written to any primary, so WAIT asks each in turn, and returns the least count."""
        self._map_expires = 0.0
        yield from self.refresh()
        if not self._owners:
            raise exceptions.NoPermissionError("WAIT would cover one node only: give the user the right +cluster|slots")
        counts = []
        for address in dict.fromkeys(filter(None, self._owners)):
            counts.append((yield from self._attempt((yield from self._connect_to(address, waits=True)), talk, None, False)))
        return [min(column) for column in zip(*counts, strict=True)] if isinstance(counts[0], list) else min(counts)

    def run(self, talk: Talk, slot: int | None = None, *, repeatable: bool = False, pins: bool = False) -> Flow[Any]:
        """Runs `talk` on a connection, and retries until the timeout for as long as retrying is safe.

        With `pins` the connection must lead to the slot's owner, and after success the caller has to release it.
        """
        deadline, pause, timeouts = time.monotonic() + self.timeout, 0.0, 0
        redirect: exceptions.AskError | None = None
        while True:
            sent = False
            try:
                yield from self.refresh()
                exact = (redirect.host or self._home[0], redirect.port) if redirect else self.owner(slot) if pins else None
                connection = yield from (self._connect_to(exact) if exact else self._connect_any(self.owner(slot)))
                sent = True
                return (yield from self._attempt(connection, talk, redirect, pins))
            except (redis.ResponseError, *LOST) as error:
                timeouts += sent and isinstance(error, redis.TimeoutError)
                if time.monotonic() >= deadline or timeouts > 1 or not _may_retry(error, sent, repeatable):
                    raise
                redirect = error if isinstance(error, exceptions.AskError) else None
                if isinstance(error, exceptions.MovedError) and not self._owners and error.host:
                    self._learned[error.slot_id] = error.node_addr
                    self._nodes = list(dict.fromkeys([*self._nodes, error.node_addr]))
            self._map_expires = 0.0
            yield self.sleep(pause)
            pause = min(2 * pause + 0.01, 0.25)

    def _attempt(self, connection: Any, talk: Talk, redirect: Exception | None, pins: bool) -> Flow[Any]:
        address, kept = self.address_of(connection), False
        try:
            if redirect and not isinstance(redirect, exceptions.MovedError):
                yield from ask(connection, "ASKING")
            result = yield from talk(connection)
            kept = pins
            self._avoided.pop(address, None)
            return result
        except LOST:
            self.avoid(address)
            raise
        finally:
            if not kept:
                yield from self.release(connection)


def _may_retry(error: Exception, sent: bool, repeatable: bool) -> bool:
    if did_not_run(error):
        return True
    if isinstance(error, redis.AuthenticationError):
        return False
    if isinstance(error, LOST):
        return repeatable or not sent
    return repeatable and str(error).startswith("IOERR")  # IOERR means that the node lost its link to the node that it forwarded to.


class RoutedPool:
    """Stands in for the connection pool of a pipeline or a subscriber, and lets the router choose the node."""

    def __init__(self, router: Router, first_command: Callable[[], Sequence[Any] | None] = lambda: None) -> None:
        self._router, self._first_command = router, first_command
        self._drive: Callable[[Flow[Any]], Any] = run_async if is_async(router.pool) else run_blocking

    def get_connection(self, *_: Any, **__: Any) -> Any:
        return self._drive(self._router.connect(self._first_command()))

    def release(self, connection: Any) -> Any:
        return self._drive(self._router.release(connection))

    def __getattr__(self, name: str) -> Any:
        return getattr(self._router.pool, name)
