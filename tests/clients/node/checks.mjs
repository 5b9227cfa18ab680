// Shared by the programs of this folder. Each check prints one line.
//
//     node PROGRAM.mjs PORT TLS_PORT CLUSTER_PORT CERTS [WORD]
//
// CERTS holds ca.pem, client.pem and client.key. Only checks with WORD in their name run, if it is given.
import fs from "node:fs";
import readline from "node:readline";

const [port, tlsPort, clusterPort] = process.argv.slice(2, 5).map(Number);
const certs = process.argv[5];
const file = (name) => fs.readFileSync(`${certs}/${name}`);
export const server = { port, tlsPort, clusterPort };
export const tls = () => ({ ca: file("ca.pem"), cert: file("client.pem"), key: file("client.key"), servername: "localhost" });

const CHECK_SECONDS_MAX = 180;

export const sleep = (ms) => new Promise((done) => setTimeout(done, ms));

export async function until(truth, seconds = 20) {
    const deadline = Date.now() + seconds * 1000;
    for (;;) {
        const found = await truth();
        if (found) return found;
        if (Date.now() > deadline) throw new Error(`not within ${seconds} s: ${truth}`);
        await sleep(5);
    }
}

// Asks the test that started this program to restart the server on the same port and data, and waits until it serves.
export function restart() {
    const lines = readline.createInterface({ input: process.stdin });
    return new Promise((done) => {
        lines.once("line", () => { lines.close(); done(); });
        console.log("restart");
    });
}

// prepare() runs before each check; a check that throws has failed.
export async function main(checks, prepare) {
    let failed = 0;
    for (const [name, check] of Object.entries(checks)) {
        if (!name.includes(process.argv[6] ?? "")) continue;
        const late = setTimeout(() => { console.log(`FAIL ${name}: hangs`); process.exit(1); }, CHECK_SECONDS_MAX * 1000);
        try {
            await prepare();
            await check();
            console.log(`ok ${name}`);
        } catch (error) {
            failed = 1;
            console.log(`FAIL ${name}: ${error?.stack ?? error}`);
        }
        clearTimeout(late);
    }
    process.exit(failed);
}
