// Starts a real ensemble, and opens sessions that send no heartbeats.
import { spawn } from "node:child_process";
import { once } from "node:events";
import { connect } from "node:net";
import { createInterface } from "node:readline";

/** @typedef {{ id: number, pid: number, client_address: string, admin_url: string }} Server */

/**
 * Starts `ostler dev` and waits until all its servers are serving.
 * @param {string} program
 * @param {string[]} settings
 */
export async function startEnsemble(program, settings) {
  const more = settings.flatMap((setting) => ["--set", setting]);
  const process = spawn(program, ["dev", "--servers", "3", "--json", "--no-restart", ...more], { stdio: ["ignore", "pipe", "inherit"] });
  const ended = new Promise((resolve) => process.once("exit", (status, signal) => resolve(status ?? signal)));
  const failed = once(process, "error").then(([error]) => {
    throw error;
  });
  const lines = createInterface({ input: process.stdout });
  const line = await Promise.race([new Promise((resolve) => lines.once("line", resolve)), ended, failed]);
  if (typeof line !== "string" || !line.startsWith("{")) throw new Error(`ostler dev exited with ${line}`);
  /** @type {{ dir: string, servers: Server[] }} */
  const { dir, servers } = JSON.parse(line);
  const stop = () => {
    process.kill("SIGTERM");
    return ended;
  };
  return { dir, servers, stop };
}

/**
 * Opens a session and sends no heartbeats, so that it expires.
 * @param {string} address
 * @param {number} timeout ms
 * @returns {Promise<{ id: string, close: () => void }>}
 */
export async function openSilentSession(address, timeout) {
  const colon = address.lastIndexOf(":");
  // Length, protocol version, zxid, timeout, session id, length and bytes of the password, no read-only mode.
  const request = Buffer.alloc(4 + 45);
  request.writeInt32BE(45, 0);
  request.writeInt32BE(timeout, 16);
  request.writeInt32BE(16, 28);
  for (;;) {
    const socket = connect(Number(address.slice(colon + 1)), address.slice(0, colon));
    socket.write(request);
    /** @type {Buffer | undefined} */
    const answer = await new Promise((resolve, reject) => {
      socket.once("error", reject);
      socket.once("data", resolve);
      socket.once("close", () => resolve(undefined));
    });
    // The server closes a connection that was queued for too long. Retry, as real clients do.
    if (!answer) continue;
    socket.on("error", () => {});
    return { id: `0x${answer.readBigUInt64BE(12).toString(16)}`, close: () => socket.destroy() };
  }
}
