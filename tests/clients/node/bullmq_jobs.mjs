// Runs BullMQ with its default settings against one address. test_proxy_queues.py describes what it must do.
import { setTimeout as sleep } from "node:timers/promises";
import { Queue, Worker } from "bullmq";

const [port, role] = process.argv.slice(2);
const connection = { host: "127.0.0.1", port: Number(port) };
const names = ["mail", "images", "reports"];
if (role === "work") {
    for (const name of names) {
        const worker = new Worker(name, async (job) => console.log("done", job.data.number), { connection, concurrency: 4 });
        worker.on("error", (error) => console.log("error", error.message));
    }
} else {
    const queues = names.map((name) => new Queue(name, { connection }));
    for (let number = 0; ; await sleep(20)) {
        try {
            await queues[number % queues.length].add("job", { number });
            console.log("added", number);
        } catch (error) {
            console.log("error", error.message);
        }
        number++;
    }
}
