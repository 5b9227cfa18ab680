// ioredis as a cluster client while primaries change; test_failover_clients.py says what it must do.
import { setTimeout as sleep } from "node:timers/promises";
import { Cluster } from "ioredis";

const KEYS = 12;
const [port, name] = process.argv.slice(2);
const options = name.endsWith("-tuned") ? { slotsRefreshInterval: 2000, redisOptions: { commandTimeout: 2000 } } : {};
const cluster = new Cluster([{ host: "127.0.0.1", port: Number(port) }], options);
cluster.on("error", () => {}); // of connections; commands tell theirs below
for (let done = 0; ; await sleep(20)) {
    try {
        await cluster.sadd(`${name}:${done % KEYS}`, done);
        console.log(`ok ${done++}`);
    } catch (error) {
        console.log(`error ${error.message}`);
    }
}
