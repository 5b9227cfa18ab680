// A load for tests/bench/queues.py: ten producers add jobs one by one, while a worker runs twenty at a time.
//
//     node bullmq_load.mjs PORT JOBS
import { Queue, Worker } from "bullmq";

const PRODUCERS = 10;
const [port, jobs] = process.argv.slice(2).map(Number);
const connection = { host: "127.0.0.1", port };

const queue = new Queue("load", { connection, defaultJobOptions: { removeOnComplete: true } });
const worker = new Worker("load", async (job) => job.data.n, { connection, concurrency: 20 });
let added = 0;
let completed = 0;
const allCompleted = new Promise((done) => worker.on("completed", () => ++completed === jobs && done()));

async function produce() {
    while (added < jobs) await queue.add("job", { n: added++ });
}

await Promise.all([allCompleted, ...Array.from({ length: PRODUCERS }, produce)]);
await Promise.all([worker.close(), queue.close()]);
