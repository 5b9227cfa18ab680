// Runs typical work of node-redis, with one connection, with a pool and with a cluster.
import assert from "node:assert/strict";

import { createClient, createClientPool, createCluster, defineScript, WatchError } from "redis";

import { main, restart, server, tls, until } from "./checks.mjs";

const open = new Set();
async function client(options = {}) {
    const c = createClient({ socket: { host: "127.0.0.1", port: server.port }, ...options });
    c.on("error", () => {});
    open.add(c);
    return c.connect();
}
async function cluster(options = {}) {
    const c = createCluster({ rootNodes: [{ url: `redis://127.0.0.1:${server.clusterPort}` }], ...options });
    c.on("error", () => {});
    open.add(c);
    await c.connect();
    return c;
}

async function prepare() {
    for (const c of open) if (c.isOpen) c.destroy();
    open.clear();
    await (await client()).flushAll();
    const c = await cluster();
    for (const master of c.masters) await (await c.nodeClient(master)).flushAll();
}

const checks = {
    async types_come_back() {
        for (const RESP of [2, 3]) {
            const c = await client({ RESP });
            await c.flushAll();
            assert.equal(await c.set("s", "wért", { expiration: { type: "EX", value: 100 } }), "OK");
            assert.equal(await c.get("s"), "wért");
            assert.equal(await c.set("s", "x", { condition: "NX" }), null);
            assert.equal(Number(await c.incrByFloat("f", 0.1)), 0.1);
            assert.equal(await c.hSet("h", { a: 1, b: "2" }), 2);
            assert.deepEqual({ ...(await c.hGetAll("h")) }, { a: "1", b: "2" });
            await c.zAdd("z", [{ value: "one", score: 1 }, { value: "half", score: 0.5 }]);
            assert.deepEqual(await c.zRangeWithScores("z", 0, -1), [{ value: "half", score: 0.5 }, { value: "one", score: 1 }]);
            assert.deepEqual(await c.mGet(["s", "none"]), ["wért", null]);
            assert.equal((await c.sAdd("set", ["1", "2"])), 2);
            await c.geoAdd("g", [{ member: "Palermo", longitude: 13.361389, latitude: 38.115556 }]);
            assert.deepEqual(await c.geoSearch("g", { longitude: 13, latitude: 38 }, { radius: 100, unit: "km" }), ["Palermo"]);
            const seen = [];
            for await (const keys of c.scanIterator({ COUNT: 2 })) seen.push(...keys);
            assert.deepEqual(seen.sort(), ["f", "g", "h", "s", "set", "z"]);
            await assert.rejects(c.incr("h"), /WRONGTYPE/);
        }
    },

    async pipelines_answer_in_order() {
        const c = await client();
        const replies = await Promise.all([...Array(6000)].map((_, i) => (i % 2 ? c.get(`p:${i >> 1}`) : c.set(`p:${i >> 1}`, String(i >> 1)))));
        assert.deepEqual(replies, [...Array(6000)].map((_, i) => (i % 2 ? String(i >> 1) : "OK")));
        assert.deepEqual(await c.multi().incr("n").incr("n").execAsPipeline(), [1, 2]);
        const pool = await createClientPool({ socket: { port: server.port } }, { maximum: 5 }).connect();
        assert.deepEqual((await Promise.all([...Array(50)].map(() => pool.incr("m")))).sort((a, b) => a - b), [...Array(50)].map((_, i) => i + 1));
        await pool.close();
    },

    async transactions_watch() {
        const c = await client();
        const other = await client();
        await c.watch("n");
        await other.set("n", 10);
        await assert.rejects(c.multi().incr("n").exec(), WatchError);
        assert.deepEqual(await c.multi().incr("n").get("n").exec(), [11, "11"]);
    },

    async messages_arrive() {
        for (const RESP of [2, 3]) {
            const c = await client({ RESP });
            const subscriber = await client({ RESP });
            const heard = [];
            const hear = (message, channel) => heard.push([channel, message]);
            await subscriber.subscribe("news", hear);
            await subscriber.pSubscribe("n?ws*", hear);
            await subscriber.sSubscribe("shard", hear);
            assert.equal(await c.publish("news", "one"), 2);
            assert.equal(await c.sPublish("shard", "two"), 1);
            await until(() => heard.length === 3);
            assert.deepEqual(heard, [["news", "one"], ["news", "one"], ["shard", "two"]]);
            await subscriber.unsubscribe();
            subscriber.destroy();
        }
    },

    async blocking_waits_and_ends() {
        const c = await client();
        const waiter = await client();
        assert.equal(await waiter.blPop("none", 0.05), null);
        const popped = waiter.blPop(["q:1", "q:2"], 20);
        await until(async () => (await c.info("clients")).includes("blocked_clients:1"));
        await c.rPush("q:2", "job");
        assert.deepEqual({ ...(await popped) }, { key: "q:2", element: "job" });
    },

    async streams_serve_groups() {
        for (const RESP of [2, 3]) {
            const c = await client({ RESP });
            await c.del("jobs");
            await c.xGroupCreate("jobs", "workers", "0", { MKSTREAM: true });
            const ids = [];
            for (let i = 0; i < 10; i++) ids.push(await c.xAdd("jobs", "*", { n: String(i) }));
            const [{ name, messages }] = await c.xReadGroup("workers", "ann", { key: "jobs", id: ">" }, { COUNT: 4, BLOCK: 1000 });
            assert.deepEqual([name, messages.map((m) => [m.id, m.message.n])], ["jobs", ids.slice(0, 4).map((id, i) => [id, String(i)])]);
            assert.equal(await c.xAck("jobs", "workers", ids.slice(0, 3)), 3);
            assert.equal((await c.xPending("jobs", "workers")).pending, 1);
            const claimed = await c.xAutoClaim("jobs", "workers", "ben", 0, "0");
            assert.deepEqual([claimed.nextId, claimed.messages[0].id], ["0-0", ids[3]]);
            assert.equal((await c.xInfoStream("jobs")).length, 10);
        }
    },

    async scripts_and_functions_run() {
        const add = defineScript({
            NUMBER_OF_KEYS: 1,
            SCRIPT: "return redis.call('INCRBY', KEYS[1], ARGV[1])",
            parseCommand(parser, key, by) { parser.pushKey(key); parser.push(String(by)); },
            transformReply: (reply) => reply,
        });
        const c = await client({ scripts: { add } });
        await c.scriptFlush();
        assert.equal(await c.add("n", 5), 5);
        assert.equal(await c.add("n", 5), 10);
        assert.deepEqual(await c.eval("return {1, 'two', false, {3}}"), [1, "two", null, [3]]);
        await c.functionLoad("#!lua name=lib\nredis.register_function('f', function(k, a) return k[1] .. a[1] end)", { REPLACE: true });
        assert.equal(await c.fCall("f", { keys: ["k"], arguments: ["a"] }), "ka");
    },

    async users_are_held_to_their_rules() {
        const c = await client();
        await c.aclSetUser("ann", ["on", ">secret", "~ann:*", "+get", "+set", "+client", "+hello"]);
        const ann = await client({ username: "ann", password: "secret" });
        assert.equal(await ann.set("ann:k", "1"), "OK");
        await assert.rejects(ann.get("k"), /NOPERM/);
        await assert.rejects(client({ username: "ann", password: "wrong", socket: { port: server.port, reconnectStrategy: false } }), /WRONGPASS/);
        await c.aclDelUser("ann");
    },

    async tls_works() {
        const c = await client({ socket: { host: "localhost", port: server.tlsPort, tls: true, ...tls() } });
        const value = "x".repeat(300000);
        assert.equal(await c.set("big", value), "OK");
        assert.equal(await c.get("big"), value);
    },

    async cached_values_are_invalidated() {
        const c = await client({ RESP: 3, clientSideCache: { ttl: 0, maxEntries: 0 } });
        const other = await client();
        await other.set("k", "1");
        assert.equal(await c.get("k"), "1");
        assert.equal(await c.get("k"), "1");
        await other.set("k", "2");
        await until(async () => (await c.get("k")) === "2", 5);
    },

    async the_client_comes_back_after_a_restart() {
        const c = await client();
        const subscriber = await client();
        const heard = [];
        await subscriber.subscribe("news", (message) => heard.push(message));
        await c.set("kept", "1");
        await restart();
        assert.equal(await c.get("kept"), "1");
        await until(async () => (await c.publish("news", "again")) === 1);
        await until(() => heard.length === 1);
    },

    async cluster_commands_find_their_node() {
        const c = await cluster();
        await Promise.all([...Array(50)].map((_, i) => c.set(`k${i}`, String(i))));
        assert.equal(await c.get("k49"), "49");
        assert.equal(await c.mSet({ "{t}a": "1", "{t}b": "2" }), "OK");
        assert.deepEqual(await c.mGet(["k1", "k2"]), ["1", "2"]); // The client splits this by slot.
        await assert.rejects(c.rename("k1", "k2"), /CROSSSLOT/);
        assert.deepEqual(await c.multi().incr("{t}a").get("{t}b").exec(), [2, "2"]);
        assert.equal(c.masters.length, 1);
    },

    async cluster_messages_arrive() {
        const c = await cluster();
        const heard = [];
        await c.subscribe("news", (message) => heard.push(message));
        await c.sSubscribe("shard", (message) => heard.push(message));
        await c.publish("news", "one");
        await until(() => heard.length === 1);
        await c.sPublish("shard", "two");
        await until(() => heard.length === 2);
        assert.deepEqual(heard, ["one", "two"]);
    },
};

await main(checks, prepare);
