// Status and events of the registry: by a stream, else by polling, until the stream is back.

import { Refusal, ask, read } from "./access.js";

/** The stream shows a sign of life every 5 s. */
const SILENCE_MS = 16_000;
const POLL_MS = 2_000;
const RECONNECT_MS = 200;
/** Without a token nothing changes until one is entered. */
const LOCKED_MS = 30_000;
const POLL_TIMEOUT_MS = 8_000;

/** Splits server-sent events from a text; returns them with the rest, which is not complete yet. */
export function messages(text) {
  const parts = text.split("\n\n");
  const rest = parts.pop();
  const found = parts.map((part) => {
    const fields = { event: "", data: "" };
    for (const line of part.split("\n")) {
      const at = line.indexOf(": ");
      if (at > 0) fields[line.slice(0, at)] = line.slice(at + 2);
    }
    return fields;
  });
  return [found.filter((message) => message.data), rest];
}

/**
 * Follows the registry for as long as the page is open. `on.status` and `on.events` receive what is new, `on.connection`
 * how it is received (live, polling, locked or cut) and since when.
 */
export class Follower {
  #on;
  #last = 0;
  #mode = "";
  #heard = new Date();
  #abort = new AbortController();
  #wake = () => {};

  constructor(on) {
    this.#on = on;
    this.#run();
  }

  /** Connects again at once, with a new token. */
  reconnect() {
    this.#abort.abort();
    this.#wake();
  }

  async #run() {
    for (;;) {
      // Armed first, or a token that is entered during the poll would wait out the pause.
      const woken = new Promise((resolve) => {
        this.#wake = resolve;
      });
      const streamed = await this.#stream();
      await this.#poll(streamed);
      const time = streamed ? RECONNECT_MS : this.#mode === "locked" ? LOCKED_MS : POLL_MS;
      await Promise.race([woken, new Promise((resolve) => setTimeout(resolve, time))]);
    }
  }

  #connection(mode, refusal) {
    if (mode !== "cut") this.#heard = new Date();
    if (this.#mode === mode && !refusal) return;
    this.#mode = mode;
    this.#on.connection({ mode, since: this.#heard, refusal });
  }

  /** Reads the stream to its end. Returns whether anything came. */
  async #stream() {
    const abort = new AbortController();
    this.#abort = abort;
    let timer = setTimeout(() => abort.abort(), SILENCE_MS);
    let streamed = false;
    try {
      const headers = this.#last ? { "last-event-id": String(this.#last) } : {};
      const response = await ask("live", { headers, signal: abort.signal });
      const reader = response.body.pipeThrough(new TextDecoderStream()).getReader();
      let text = "";
      for (;;) {
        const { done, value } = await reader.read();
        if (done) break;
        clearTimeout(timer);
        timer = setTimeout(() => abort.abort(), SILENCE_MS);
        const [found, rest] = messages(text + value);
        text = rest;
        streamed = true;
        this.#connection("live");
        this.#pass(found);
      }
    } catch {
      // The poll that follows finds out whether the registry is gone or refuses.
    }
    clearTimeout(timer);
    return streamed;
  }

  #pass(found) {
    const events = found.filter((message) => message.event === "event").map((message) => JSON.parse(message.data));
    if (events.length) {
      this.#last = events.at(-1).id;
      this.#on.events(events);
    }
    const status = found.findLast((message) => message.event === "status");
    if (status) this.#on.status(JSON.parse(status.data));
  }

  async #poll(streamed) {
    try {
      const status = await read("status", { signal: AbortSignal.timeout(POLL_TIMEOUT_MS) });
      // A stream that only broke off is back at once.
      this.#connection(streamed ? "live" : "polling");
      this.#on.events(status.decisions);
      this.#on.status(status);
    } catch (error) {
      this.#connection(error instanceof Refusal && error.status === 401 ? "locked" : "cut", error.status === 503 ? error.message : undefined);
    }
  }
}
