// Runs ioredis as a cluster client while primaries change. test_failover_clients.py describes what it must do.
import { setTimeout as sleep } from "node:timers/promises";
import { Cluster, Redis } from "ioredis";

const KEYS = 12;
const [port, name] = process.argv.slice(2);
const options = name.endsWith("-tuned") ? { slotsRefreshInterval: 2000, redisOptions: { commandTimeout: 2000 } } : {};
const seeds = [{ host: "127.0.0.1", port: Number(port) }];
const cluster = name.endsWith("-sentinel") ? new Redis({ sentinels: seeds, name: "mymaster" }) : new Cluster(seeds, options);
cluster.on("error", () => {}); // Ignore connection errors. Failed commands are reported below.
for (let done = 0; ; await sleep(20)) {
    try {
        await cluster.sadd(`${name}:${done % KEYS}`, done);
        console.log(`ok ${done++}`);
    } catch (error) {
        console.log(`error ${error.message}`);
    }
}
