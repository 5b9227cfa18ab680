// Runs typical work of ioredis, with a single node and with a cluster.
import assert from "node:assert/strict";

import { Cluster, Redis } from "ioredis";

import { main, restart, server, tls, until } from "./checks.mjs";

const open = new Set();
function client(options = {}) {
    const c = new Redis({ port: server.port, host: "127.0.0.1", ...options });
    open.add(c);
    return c;
}
function cluster(options = {}) {
    const c = new Cluster([{ host: "127.0.0.1", port: server.clusterPort }], options);
    open.add(c);
    return c;
}

async function prepare() {
    for (const c of open) c.disconnect();
    open.clear();
    for (const c of [client(), cluster()]) {
        await c.flushall();
        await c.quit();
    }
}

const checks = {
    async types_come_back() {
        for (const protocol of [2, 3]) {
            const c = client({ protocol });
            await c.flushall();
            assert.equal(await c.set("s", "wért", "EX", 100), "OK");
            assert.equal(await c.get("s"), "wért");
            assert.equal(await c.set("s", "x", "NX"), null);
            assert.deepEqual(await c.getBuffer("s"), Buffer.from("wért"));
            assert.equal(await c.incrbyfloat("f", 0.1), "0.1");
            assert.equal(await c.hset("h", { a: 1, b: "2" }), 2);
            assert.deepEqual({ ...(await c.hgetall("h")) }, { a: "1", b: "2" });
            await c.zadd("z", 1, "one", 0.5, "half");
            assert.deepEqual((await c.zrange("z", 0, -1, "WITHSCORES")).flat().map(String), ["half", "0.5", "one", "1"]);
            assert.deepEqual(await c.mget("s", "none"), ["wért", null]);
            assert.equal(await c.sadd("set", 1, 2, 3), 3);
            const seen = [];
            for await (const keys of c.scanStream({ match: "*", count: 2 })) seen.push(...keys);
            assert.deepEqual(seen.sort(), ["f", "h", "s", "set", "z"]);
            await assert.rejects(c.incr("h"), /^ReplyError: WRONGTYPE/);
        }
        const c = client({ protocol: 3, replyMapping: "resp3" });
        await c.zadd("scores", 0.5, "half");
        assert.equal(await c.zscore("scores", "half"), 0.5);
    },

    async pipelines_answer_in_order() {
        const c = client();
        const pipeline = c.pipeline();
        for (let i = 0; i < 3000; i++) pipeline.set(`p:${i}`, i).get(`p:${i}`);
        const replies = await pipeline.lpush("p:1", 1).exec();
        assert.deepEqual(replies.slice(0, -1).map(([, reply]) => reply), [...Array(6000)].map((_, i) => (i % 2 ? String(i >> 1) : "OK")));
        assert.match(replies.at(-1)[0].message, /^WRONGTYPE/);
        const auto = client({ enableAutoPipelining: true });
        assert.deepEqual(await Promise.all([...Array(500)].map(() => auto.incr("n"))), [...Array(500)].map((_, i) => i + 1));
    },

    async transactions_watch() {
        const c = client();
        const other = client();
        await c.watch("n");
        await other.set("n", 10);
        assert.equal(await c.multi().incr("n").exec(), null);
        assert.deepEqual(await c.multi().incr("n").get("n").exec(), [[null, 11], [null, "11"]]);
        await c.multi({ pipeline: false });
        assert.equal(await c.incr("n"), "QUEUED");
        assert.deepEqual((await c.exec()).flat().at(-1), 12);
    },

    async messages_arrive() {
        for (const protocol of [2, 3]) {
            const c = client({ protocol });
            const subscriber = client({ protocol });
            const heard = [];
            subscriber.on("message", (channel, message) => heard.push([channel, message]));
            subscriber.on("pmessage", (pattern, channel, message) => heard.push([pattern, channel, message]));
            subscriber.on("smessage", (channel, message) => heard.push([channel, message]));
            assert.equal(await subscriber.subscribe("news", "other"), 2);
            assert.equal(await subscriber.psubscribe("n?ws*"), 3);
            await subscriber.ssubscribe("shard");
            assert.equal(await c.publish("news", "one"), 2);
            assert.equal(await c.spublish("shard", "two"), 1);
            await until(() => heard.length === 3);
            assert.deepEqual(heard, [["news", "one"], ["n?ws*", "news", "one"], ["shard", "two"]]);
            subscriber.disconnect();
        }
    },

    async blocking_waits_and_ends() {
        const c = client();
        const waiter = client();
        assert.equal(await waiter.blpop("none", 0.05), null);
        const popped = waiter.blpop("q:1", "q:2", 20);
        await until(async () => (await c.info("clients")).includes("blocked_clients:1"));
        await c.rpush("q:2", "job");
        assert.deepEqual(await popped, ["q:2", "job"]);
        await c.zadd("z", 1, "a");
        assert.deepEqual((await waiter.bzpopmin("z", 1)).map(String), ["z", "a", "1"]);
    },

    async streams_serve_groups() {
        for (const protocol of [2, 3]) {
            const c = client({ protocol });
            await c.del("jobs");
            await c.xgroup("CREATE", "jobs", "workers", "0", "MKSTREAM");
            const ids = [];
            for (let i = 0; i < 10; i++) ids.push(await c.xadd("jobs", "MAXLEN", "~", 1000, "*", "n", i));
            const [[name, entries]] = await c.xreadgroup("GROUP", "workers", "ann", "COUNT", 4, "BLOCK", 1000, "STREAMS", "jobs", ">");
            assert.deepEqual([name, entries], ["jobs", ids.slice(0, 4).map((id, i) => [id, ["n", String(i)]])]);
            assert.equal(await c.xack("jobs", "workers", ...ids.slice(0, 3)), 3);
            assert.deepEqual(await c.xpending("jobs", "workers"), [1, ids[3], ids[3], [["ann", "1"]]]);
            assert.deepEqual((await c.xautoclaim("jobs", "workers", "ben", 0, "0")).slice(0, 2), ["0-0", [[ids[3], ["n", "3"]]]]);
        }
    },

    async scripts_and_functions_run() {
        const c = client({ scripts: { add: { numberOfKeys: 1, lua: "return redis.call('INCRBY', KEYS[1], ARGV[1])" } } });
        await c.script("FLUSH");
        assert.equal(await c.add("n", 5), 5);
        assert.deepEqual(await c.pipeline().add("n", 5).add("n", 5).exec(), [[null, 10], [null, 15]]);
        assert.deepEqual(await c.eval("return {1, 'two', false, {3}}", 0), [1, "two", null, [3]]);
        await c.function("LOAD", "REPLACE", "#!lua name=lib\nredis.register_function('f', function(k, a) return k[1] .. a[1] end)");
        assert.equal(await c.fcall("f", 1, "k", "a"), "ka");
    },

    async users_are_held_to_their_rules() {
        const c = client();
        await c.acl("SETUSER", "ann", "on", ">secret", "~ann:*", "+get", "+set", "+info", "+client", "+hello", "+ping");
        const ann = client({ username: "ann", password: "secret" });
        assert.equal(await ann.set("ann:k", 1), "OK");
        await assert.rejects(ann.get("k"), /NOPERM/);
        await assert.rejects(ann.del("ann:k"), /NOPERM/);
        const wrong = client({ username: "ann", password: "wrong", retryStrategy: null });
        const errors = [];
        wrong.on("error", (error) => errors.push(error.message));
        await assert.rejects(wrong.ping());
        assert.match(errors.join(), /WRONGPASS|NOAUTH/);
        await c.acl("DELUSER", "ann");
    },

    async tls_works() {
        const c = client({ port: server.tlsPort, tls: tls() });
        const value = "x".repeat(300000);
        assert.equal(await c.set("big", value), "OK");
        assert.equal(await c.get("big"), value);
    },

    async the_client_comes_back_after_a_restart() {
        const c = client({ maxRetriesPerRequest: null });
        const subscriber = client();
        const heard = [];
        for (const each of [c, subscriber]) each.on("error", () => {});
        subscriber.on("message", (channel, message) => heard.push(message));
        await subscriber.subscribe("news");
        await c.set("kept", 1);
        const waiting = client({ maxRetriesPerRequest: null });
        waiting.on("error", () => {});
        const popped = waiting.blpop("q", 0);
        await until(async () => (await c.info("clients")).includes("blocked_clients:1"));
        await restart();
        assert.equal(await c.get("kept"), "1");
        await until(async () => (await c.publish("news", "again")) === 1);
        await until(() => heard.length === 1);
        await c.rpush("q", "job"); // ioredis resends the command that was not answered.
        assert.deepEqual(await popped, ["q", "job"]);
    },

    async cluster_commands_find_their_node() {
        const c = cluster();
        await Promise.all([...Array(50)].map((_, i) => c.set(`k${i}`, i)));
        assert.equal(await c.get("k49"), "49");
        assert.equal(await c.mset("{t}a", 1, "{t}b", 2), "OK");
        await assert.rejects(c.mget("a", "b"), /same slot|CROSSSLOT/);
        assert.deepEqual(await c.pipeline().incr("{t}a").incr("{t}a").exec(), [[null, 2], [null, 3]]);
        assert.deepEqual(await c.multi().incr("{t}a").get("{t}b").exec(), [[null, 4], [null, "2"]]);
        assert.equal(c.nodes("master").length, 1);
        assert.equal(await c.nodes("master")[0].dbsize(), 52);
        const auto = cluster({ enableAutoPipelining: true });
        assert.deepEqual(await Promise.all([...Array(20)].map(() => auto.incr("auto"))), [...Array(20)].map((_, i) => i + 1));
    },

    async cluster_messages_arrive() {
        const c = cluster();
        const subscriber = cluster({ shardedSubscribers: true });
        const heard = [];
        subscriber.on("message", (channel, message) => heard.push([channel, message]));
        subscriber.on("smessage", (channel, message) => heard.push([channel, message]));
        await subscriber.subscribe("news");
        await subscriber.ssubscribe("shard");
        await c.publish("news", "one");
        await until(() => heard.length === 1);
        await c.spublish("shard", "two");
        await until(() => heard.length === 2);
        assert.deepEqual(heard, [["news", "one"], ["shard", "two"]]);
    },
};

await main(checks, prepare);
