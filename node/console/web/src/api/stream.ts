// The page's end of a stream. See node/console/socket.go and streams.go for the protocol.
import type { Streams } from "../../api.gen";
import { usedLease } from "./access";
import { maxMisses, post, token } from "./login";
import { disconnected, Problem } from "./problem";
import { zone } from "./zone";

export interface StreamHandlers<Event> {
  event?(event: Event): void;
  bytes?(bytes: Uint8Array): void;
  /** Called with true when the connection is lost, and with false when the stream has resumed. */
  interrupted?(interrupted: boolean): void;
  /** Called once, unless the stream is closed from this side. */
  end(problem?: Problem): void;
}

export interface Stream {
  /** Sends bytes as a binary message, and anything else as JSON. */
  send(message: Uint8Array<ArrayBuffer> | object): void;
  close(): void;
}

type Frame = string | Uint8Array<ArrayBuffer>;

interface Batch {
  First: number;
  Frames: { Text?: string; Bytes?: string }[] | null;
  Received: number;
}

const resumeWithin = 120_000;
const [connectWithin, silenceLimit] = [10_000, 35_000];
const [closeResuming, closeElsewhere] = [4000, 4001];

/** Browsers allow six requests at once, so only a few polls may wait for news. */
const maxWaitingPolls = 3;
let waitingPolls = 0;
let hasWebSockets = false;

const pause = (ms: number) => new Promise((resolve) => setTimeout(resolve, ms));
const encode = (f: Frame) => (typeof f === "string" ? { Text: f } : { Bytes: btoa(String.fromCharCode(...f)) });

class Link<Event> {
  readonly #id = crypto.randomUUID();
  /** The frames that the console has not confirmed, and the number of the first. */
  #outbox: Frame[] = [];
  #first = 0;
  #received = 0;
  #heard?: number;
  #interrupted = false;
  #closed = false;
  #socket?: WebSocket;
  #polling = false;
  #pushing = false;

  constructor(
    private readonly route: string,
    private readonly request: object,
    private readonly lease: string,
    private readonly on: StreamHandlers<Event>,
  ) {
    addEventListener("pagehide", this.close);
    void this.#run();
  }

  send = (message: Uint8Array<ArrayBuffer> | object): void => {
    if (this.#closed) return;
    const frame = message instanceof Uint8Array ? (message as Uint8Array<ArrayBuffer>) : JSON.stringify(message);
    this.#outbox.push(frame);
    if (this.#socket?.readyState === WebSocket.OPEN) this.#socket.send(frame);
    else if (this.#polling) void this.#push();
  };

  close = (): void => {
    if (this.#closed) return;
    this.#closed = true;
    removeEventListener("pagehide", this.close);
    const body = { ID: this.#id, Close: true };
    if (this.#socket?.readyState !== WebSocket.OPEN && (this.#heard || this.#polling))
      post("poll", token(), body, { keepalive: true }).catch(() => undefined); // otherwise the console gives up later
    this.#socket?.close();
  };

  #end(problem?: Problem): void {
    if (this.#closed) return;
    this.close();
    this.on.end(problem);
  }

  #hello() {
    const start = !this.#heard && { Request: this.request, Zone: zone.value, Lease: this.lease };
    return { ID: this.#id, First: this.#first, Received: this.#received, ...start };
  }

  #confirm(count: number): void {
    this.#first += this.#outbox.splice(0, count - this.#first).length;
    this.#heard = Date.now();
    this.#interrupt(false);
  }

  #interrupt(interrupted: boolean): void {
    if (this.#interrupted !== interrupted && !this.#closed) this.on.interrupted?.(interrupted);
    this.#interrupted = interrupted;
  }

  #handle(frame: Frame): void {
    this.#received++;
    this.#confirm(0);
    if (this.#closed) return;
    const m = typeof frame === "string" ? JSON.parse(frame) : undefined;
    if (!m) this.on.bytes?.(frame as Uint8Array);
    else if (m.Error || m.Done) this.#end(m.Error && Problem.of(m.Error));
    else this.on.event?.(m.Event);
  }

  async #run(): Promise<void> {
    for (let misses = 0; !this.#closed; ) {
      const { opened, code } = await this.#connect();
      if (this.#closed) return;
      if (code === closeElsewhere && ++misses < maxMisses) continue;
      const missed = misses >= maxMisses;
      misses = 0;
      // Unlike a failed WebSocket, a request shows why. It also gets through any proxy.
      if ((!opened || missed) && (await this.#poll())) continue;
      if (Date.now() - (this.#heard ?? 0) > resumeWithin) return this.#end(disconnected());
      this.#interrupt(true);
      await pause(opened ? 200 : 1000);
    }
  }

  /** Carries the stream on a WebSocket until that fails. */
  #connect(): Promise<{ opened: boolean; code?: number }> {
    const socket = new WebSocket(`${location.origin.replace(/^http/, "ws")}/api/${this.route}`, ["fleet", token() || "none"]);
    socket.binaryType = "arraybuffer";
    this.#socket = socket;
    return new Promise((resolve) => {
      let opened = false;
      const leave = (e?: CloseEvent) => {
        clearTimeout(watchdog);
        socket.onopen = socket.onmessage = socket.onclose = null;
        socket.close(closeResuming);
        resolve({ opened, code: e?.code });
      };
      let watchdog = setTimeout(leave, connectWithin);
      socket.onclose = leave;
      socket.onopen = () => {
        opened = hasWebSockets = true;
        for (const frame of [JSON.stringify(this.#hello()), ...this.#outbox]) socket.send(frame);
      };
      socket.onmessage = ({ data }) => {
        clearTimeout(watchdog);
        watchdog = setTimeout(leave, silenceLimit);
        if (typeof data === "string" && /^\d+$/.test(data)) this.#confirm(Number(data));
        else this.#handle(typeof data === "string" ? data : new Uint8Array(data));
        if (socket.readyState === WebSocket.OPEN) socket.send(String(this.#received));
      };
    });
  }

  /** Carries the stream in requests, for as long as WebSockets have never worked. It returns false after a failure. */
  async #poll(): Promise<boolean> {
    this.#polling = true;
    let ok = await this.#exchange(false, []);
    while (ok && !this.#closed && !hasWebSockets) {
      void this.#push();
      const wait = waitingPolls < maxWaitingPolls;
      if (wait) waitingPolls++;
      else await pause(300);
      ok = await this.#exchange(wait, []);
      if (wait) waitingPolls--;
    }
    this.#polling = false;
    if (ok && !this.#closed) await pause(200);
    return ok;
  }

  async #push(): Promise<void> {
    if (this.#pushing || !this.#heard) return;
    this.#pushing = true;
    while (this.#polling && !this.#closed && this.#outbox.length)
      if (!(await this.#exchange(false, this.#outbox.slice(0, 16)))) await pause(1000);
    this.#pushing = false;
  }

  async #exchange(Wait: boolean, frames: Frame[]): Promise<boolean> {
    const body = { ...this.#hello(), Route: this.route, Wait, Frames: frames.map(encode) };
    const response = await post("poll", token(), body, { signal: AbortSignal.timeout(silenceLimit) }).catch(() => undefined);
    const result = await response?.json().catch(() => undefined);
    if (!result) return false;
    if (!response?.ok) {
      this.#end(Problem.of(result));
      return false;
    }
    const { First, Frames, Received } = result as Batch;
    this.#confirm(Received);
    for (const [i, { Text, Bytes = "" }] of (Frames ?? []).entries())
      if (First + i === this.#received) this.#handle(Text ?? Uint8Array.from(atob(Bytes), (c) => c.charCodeAt(0)));
    return true;
  }
}

/** Opens a stream, which resumes after a short break of the network. */
export function openStream<N extends keyof Streams>(
  name: N,
  request: Partial<Streams[N][0]>,
  on: StreamHandlers<Streams[N][1]>,
  lease = usedLease.value?.Name ?? "",
): Stream {
  return new Link(name, request, lease, on);
}
