// Moves money by transactions with an id, on one connection of ioredis with its default retries. test_transfers.py describes it.
import { setTimeout as sleep } from "node:timers/promises";
import { Redis } from "ioredis";

const client = new Redis(Number(process.argv[2]), "127.0.0.1");
const account = () => Math.floor(Math.random() * 50);
client.on("error", () => {}); // Ignore connection errors. Failed commands are reported below.

async function transfer() {
    for (; ; await sleep(2)) {
        try {
            const txn = await client.call("TXN", "BEGIN", "WITHID");
            await client.call("TXN", "DO", txn, "DECRBY", `from:${account()}`, 7);
            await client.call("TXN", "DO", txn, "INCRBY", `to:${account()}`, 7);
            await client.call("TXN", "COMMIT", txn);
            console.log("ok");
        } catch (error) {
            console.log(`error ${error.message}`);
        }
    }
}
await Promise.all([transfer(), transfer(), transfer(), transfer()]);
