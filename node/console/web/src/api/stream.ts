// The page's end of a stream. The server, called the console, has its end in node/console/socket.go and streams.go.
//
// A stream is a sequence of frames in each direction, and survives a lost connection. Each side numbers its frames,
// and keeps them until the other confirms how many it has received. Every connection starts with a "hello" that has
// the stream's ID and these counts, and then the unconfirmed frames are sent again.
//
// A WebSocket carries the stream if possible. Behind a proxy that blocks WebSockets, HTTP requests do: a "poll" waits
// for frames from the console, while a "push" sends frames to it.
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

/** A frame as a poll carries it. Bytes are in base64. */
interface EncodedFrame {
  Text?: string;
  Bytes?: string;
}

/** The response to a poll. */
interface Batch {
  /** The number of the first of Frames. */
  First: number;
  Frames: EncodedFrame[] | null;
  /** How many of the page's frames the console has received. */
  Received: number;
}

// Timeouts, in milliseconds.
const resumeWithin = 120_000; // how long the console keeps a stream without a connection
const connectWithin = 10_000;
const silenceLimit = 35_000; // the console sends a heartbeat every 15 seconds

// Delays, in milliseconds.
const reconnectDelay = 200;
const retryDelay = 1000;
const shortPollInterval = 300;

/** The WebSocket close code with which the page leaves a connection, but keeps its stream. */
const closeResuming = 4000;
/** The close code of a console that does not have the session. */
const closeElsewhere = 4001;

const maxFramesPerPush = 16;

/** Browsers allow six requests at once, so only a few polls may wait for news. */
const maxWaitingPolls = 3;
let waitingPolls = 0;

/** Set once any WebSocket of this page has opened, which shows that no proxy blocks them. */
let hasWebSockets = false;

const pause = (ms: number) => new Promise((resolve) => setTimeout(resolve, ms));

function encode(frame: Frame): EncodedFrame {
  if (typeof frame === "string") return { Text: frame };
  return { Bytes: btoa(String.fromCharCode(...frame)) };
}

function decode({ Text, Bytes = "" }: EncodedFrame): Frame {
  return Text ?? Uint8Array.from(atob(Bytes), (c) => c.charCodeAt(0));
}

/** A stream that outlives the WebSockets and polls that carry it. */
class Link<Event> {
  readonly #id = crypto.randomUUID();

  /** The frames that the console has not confirmed. */
  #outbox: Frame[] = [];
  /** The number of the first frame in the outbox. */
  #first = 0;
  /** How many frames have arrived from the console. */
  #received = 0;

  /** When the console last responded. It is undefined until the stream has started. */
  #lastResponseAt?: number;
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

    if (this.#socket?.readyState === WebSocket.OPEN) {
      this.#socket.send(frame);
    } else if (this.#polling) {
      void this.#push();
    }
  };

  close = (): void => {
    if (this.#closed) return;
    this.#closed = true;
    removeEventListener("pagehide", this.close);

    // Without an open socket to close, the console needs a request to learn that the stream has ended.
    const connected = this.#socket?.readyState === WebSocket.OPEN;
    const mayHaveStarted = this.#lastResponseAt || this.#polling;
    if (mayHaveStarted && !connected) {
      const body = { ID: this.#id, Close: true };
      post("poll", token(), body, { keepalive: true }).catch(() => undefined); // otherwise the console gives up later
    }
    this.#socket?.close();
  };

  #end(problem?: Problem): void {
    if (this.#closed) return;
    this.close();
    this.on.end(problem);
  }

  /** Returns the message that starts or resumes the stream. */
  #hello() {
    const position = { ID: this.#id, First: this.#first, Received: this.#received };
    if (this.#lastResponseAt) return position;
    return { ...position, Request: this.request, Zone: zone.value, Lease: this.lease };
  }

  /** Records that the console has responded, and has received count frames in all. */
  #confirm(count: number): void {
    const confirmed = this.#outbox.splice(0, count - this.#first);
    this.#first += confirmed.length;
    this.#noteResponse();
  }

  #noteResponse(): void {
    this.#lastResponseAt = Date.now();
    this.#setInterrupted(false);
  }

  #setInterrupted(interrupted: boolean): void {
    if (this.#interrupted !== interrupted && !this.#closed) this.on.interrupted?.(interrupted);
    this.#interrupted = interrupted;
  }

  /** Passes the next frame to the handlers. A text frame is JSON with an event, an error or the end of the stream. */
  #handle(frame: Frame): void {
    this.#received++;
    this.#noteResponse();

    if (this.#closed) return;
    const message = typeof frame === "string" ? JSON.parse(frame) : undefined;
    if (!message) {
      this.on.bytes?.(frame as Uint8Array);
    } else if (message.Error) {
      this.#end(Problem.of(message.Error));
    } else if (message.Done) {
      this.#end();
    } else {
      this.on.event?.(message.Event);
    }
  }

  /** Connects, and reconnects until the stream ends. */
  async #run(): Promise<void> {
    while (!this.#closed) {
      let connection = await this.#connect();

      // Several consoles can run behind one load balancer, which may choose the one with the session next time.
      for (let misses = 1; misses < maxMisses; misses++) {
        if (this.#closed || connection.code !== closeElsewhere) break;
        connection = await this.#connect();
      }
      if (this.#closed) return;

      // A browser does not report why a WebSocket failed. An HTTP request gets the console's error, and passes any proxy.
      const { opened, code } = connection;
      if (!opened || code === closeElsewhere) {
        const reached = await this.#poll();
        if (reached) continue;
      }

      // A stream that never had a response has nothing to resume, so it ends at once.
      const silentFor = Date.now() - (this.#lastResponseAt ?? 0);
      if (silentFor > resumeWithin) return this.#end(disconnected());

      this.#setInterrupted(true);
      await pause(opened ? reconnectDelay : retryDelay);
    }
  }

  /** Carries the stream on a WebSocket until that fails. */
  #connect(): Promise<{ opened: boolean; code?: number }> {
    // A page cannot set headers on a WebSocket, so the token is sent as a subprotocol.
    const origin = location.origin.replace(/^http/, "ws");
    const socket = new WebSocket(`${origin}/api/${this.route}`, ["fleet", token() || "none"]);
    socket.binaryType = "arraybuffer";
    this.#socket = socket;

    return new Promise((resolve) => {
      let opened = false;
      const leave = (e?: CloseEvent) => {
        clearTimeout(watchdog);
        socket.onopen = null;
        socket.onmessage = null;
        socket.onclose = null;
        socket.close(closeResuming);
        resolve({ opened, code: e?.code });
      };

      // A dead connection may not report that it has closed, so a timer gives up on it. Each message restarts the timer.
      let watchdog = setTimeout(leave, connectWithin);
      socket.onclose = leave;

      socket.onopen = () => {
        opened = true;
        hasWebSockets = true;
        socket.send(JSON.stringify(this.#hello()));
        for (const frame of this.#outbox) socket.send(frame);
      };

      socket.onmessage = ({ data }) => {
        clearTimeout(watchdog);
        watchdog = setTimeout(leave, silenceLimit);

        // In both directions, a bare number confirms that many frames.
        if (typeof data !== "string") {
          this.#handle(new Uint8Array(data));
        } else if (/^\d+$/.test(data)) {
          this.#confirm(Number(data));
        } else {
          this.#handle(data);
        }
        if (socket.readyState === WebSocket.OPEN) socket.send(String(this.#received));
      };
    });
  }

  /**
   * Carries the stream in HTTP requests, and returns false if one fails. If WebSockets are known to work, it stops after
   * the first request, so that the caller tries a WebSocket again.
   */
  async #poll(): Promise<boolean> {
    this.#polling = true;
    let ok = await this.#exchange({ wait: false });
    while (ok && !this.#closed && !hasWebSockets) {
      void this.#push();
      if (waitingPolls < maxWaitingPolls) {
        waitingPolls++;
        ok = await this.#exchange({ wait: true });
        waitingPolls--;
      } else {
        await pause(shortPollInterval);
        ok = await this.#exchange({ wait: false });
      }
    }

    this.#polling = false;
    if (ok && !this.#closed) await pause(reconnectDelay);
    return ok;
  }

  /** Sends the outbox in requests of its own, since the current poll may be waiting. */
  async #push(): Promise<void> {
    if (this.#pushing || !this.#lastResponseAt) return;

    this.#pushing = true;
    while (this.#polling && !this.#closed && this.#outbox.length) {
      const sent = await this.#exchange({ wait: false, frames: this.#outbox.slice(0, maxFramesPerPush) });
      if (!sent) await pause(retryDelay);
    }
    this.#pushing = false;
  }

  /** Sends and receives frames in one request. With wait, it is a long poll. It returns false after a failure. */
  async #exchange({ wait, frames = [] }: { wait: boolean; frames?: Frame[] }): Promise<boolean> {
    const body = { ...this.#hello(), Route: this.route, Wait: wait, Frames: frames.map(encode) };
    const response = await post("poll", token(), body, { signal: AbortSignal.timeout(silenceLimit) }).catch(() => undefined);
    const result = await response?.json().catch(() => undefined);

    // Without a JSON body, the network or a proxy failed, and the stream can resume. An error from the console ends it.
    if (!result) return false;
    if (!response?.ok) {
      this.#end(Problem.of(result));
      return false;
    }

    const { First, Frames, Received } = result as Batch;
    this.#confirm(Received);
    for (const [i, frame] of (Frames ?? []).entries()) {
      // A poll and a push overlap, so a frame can arrive twice.
      const isNext = First + i === this.#received;
      if (isNext) this.#handle(decode(frame));
    }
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
