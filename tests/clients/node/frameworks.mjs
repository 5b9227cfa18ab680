// Runs typical work of job queues, socket.io and a rate limiter.
import assert from "node:assert/strict";
import http from "node:http";

import { createAdapter, createShardedAdapter } from "@socket.io/redis-adapter";
import Bull from "bull";
import { FlowProducer, Queue, QueueEvents, Worker } from "bullmq";
import { Redis } from "ioredis";
import { RateLimiterRedis } from "rate-limiter-flexible";
import { createClient } from "redis";
import { Server } from "socket.io";
import { io } from "socket.io-client";

import { main, server, sleep, until } from "./checks.mjs";

const connection = { host: "127.0.0.1", port: server.port };
const range = (n) => [...Array(n).keys()];

async function prepare() {
    const c = new Redis(connection);
    await c.flushall();
    await c.quit();
}

async function sockets(open) {
    const servers = [];
    const clients = [];
    const redis = [];
    for (const _ of range(3)) {
        const [pub, sub] = [createClient({ socket: connection }), createClient({ socket: connection })];
        await Promise.all([pub.connect(), sub.connect()]);
        redis.push(pub, sub);
        const web = http.createServer();
        const served = new Server(web, { adapter: open(pub, sub) });
        const own = servers.length;
        served.on("who", (answer) => answer(own));
        await new Promise((done) => web.listen(0, "127.0.0.1", done));
        servers.push(served);
        clients.push(io(`http://127.0.0.1:${web.address().port}`, { transports: ["websocket"] }));
    }
    const heard = [];
    clients.forEach((client, i) => client.on("hello", (text) => heard.push(`${i} ${text}`)));
    await until(() => clients.every((client) => client.connected));
    for (const served of servers) await until(async () => (await served.fetchSockets()).length === 3);
    servers[0].emit("hello", "all");
    await until(() => heard.length === 3);
    assert.deepEqual(heard.sort(), ["0 all", "1 all", "2 all"]);
    assert.deepEqual((await servers[0].serverSideEmitWithAck("who")).sort(), [1, 2]);
    clients.forEach((client) => client.disconnect());
    for (const served of servers) await served.close();
    await Promise.all(redis.map((client) => client.close()));
}

const checks = {
    async bullmq_runs_jobs_delays_and_flows() {
        const queue = new Queue("work", { connection });
        const events = new QueueEvents("work", { connection });
        await events.waitUntilReady();
        const runs = new Map();
        const reported = new Map();
        const count = (map, key) => map.set(key, (map.get(key) ?? 0) + 1);
        events.on("completed", ({ jobId }) => count(reported, jobId));
        const early = [];
        const run = async (job) => {
            count(runs, job.id);
            if (Date.now() < job.timestamp + (job.opts.delay ?? 0)) early.push(job.id);
            return job.name === "parent" ? Object.values(await job.getChildrenValues()).sort() : job.data.n;
        };
        const workers = range(2).map(() => new Worker("work", run, { connection, concurrency: 20 }));
        await queue.addBulk(range(1000).map((n) => ({ name: "one", data: { n }, opts: n % 10 ? {} : { delay: 50 } })));
        const flow = new FlowProducer({ connection });
        const tree = await flow.add({ name: "parent", queueName: "work", children: range(3).map((n) => ({ name: "child", queueName: "work", data: { n } })) });
        assert.deepEqual(await tree.job.waitUntilFinished(events, 30000), [0, 1, 2]);
        await until(() => reported.size === 1004, 30);
        assert.deepEqual([runs.size, Math.max(...runs.values()), Math.max(...reported.values()), early], [1004, 1, 1, []]);
        const left = await queue.getJobCounts("waiting", "active", "delayed", "failed", "completed");
        assert.deepEqual(left, { waiting: 0, active: 0, delayed: 0, failed: 0, completed: 1004 });
        await Promise.all([...workers, flow, events, queue].map((each) => each.close()));
    },

    async bull_keeps_no_job_in_active() {
        const queue = new Bull("old", { redis: connection });
        const done = new Set();
        const workers = range(4).map(() => new Bull("old", { redis: connection }));
        const killer = new Redis(connection);
        for (const worker of workers) {
            worker.on("error", () => {}); // Ignore the error of the killed connection.
            worker.process(10, async (job) => done.add(job.data.n)).catch(() => {});
        }
        const add = (from) => queue.addBulk(range(1000).map((n) => ({ data: { n: from + n } })));
        await add(0);
        await until(() => done.size === 1000, 30);
        const waiting = await until(async () => (await killer.client("LIST")).split("\n").find((line) => line.includes("cmd=brpoplpush")));
        await killer.client("KILL", "ID", waiting.match(/id=(\d+)/)[1]);
        await add(1000);
        await until(() => done.size === 2000, 30);
        await until(async () => (await queue.getActiveCount()) === 0, 30);
        assert.equal(await queue.getCompletedCount(), 2000);
        await killer.quit();
        await Promise.all([...workers, queue].map((each) => each.close()));
    },

    async socket_io_reaches_all_servers() {
        await sockets((pub, sub) => createAdapter(pub, sub));
        await sockets((pub, sub) => createShardedAdapter(pub, sub));
    },

    async a_rate_limiter_lets_ten_pass() {
        const storeClient = new Redis(connection);
        const limiter = new RateLimiterRedis({ storeClient, points: 10, duration: 1 });
        const outcomes = await Promise.allSettled(range(50).map(() => limiter.consume("user")));
        assert.equal(outcomes.filter((o) => o.status === "fulfilled").length, 10);
        const waits = outcomes.filter((o) => o.status === "rejected").map((o) => o.reason.msBeforeNext);
        assert.ok(waits.every((ms) => ms > 0 && ms <= 1000), waits.join());
        await sleep(Math.max(...waits) + 50);
        await limiter.consume("user");
        await storeClient.quit();
    },
};

await main(checks, prepare);
