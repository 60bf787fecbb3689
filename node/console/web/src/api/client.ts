import type { Calls, Streams } from "../../api.gen";
import { post, token } from "./login";
import { disconnected, Problem } from "./problem";

export type Call = keyof Calls;
/** Fields that are left out have their Go zero values. */
export type Request<N extends Call> = Partial<Calls[N][0]>;
export type Result<N extends Call> = Calls[N][1];

/** Calls a route. It throws only Problem. */
export async function call<N extends Call>(name: N, request: Request<N>, signal?: AbortSignal): Promise<Result<N>> {
  try {
    const response = await post(name, token(), request, signal);
    const body = await response.json();
    if (!response.ok) throw Problem.of(body);
    return body;
  } catch (e) {
    throw e instanceof Problem ? e : disconnected();
  }
}

export interface StreamHandlers<Event> {
  event?(event: Event): void;
  bytes?(bytes: Uint8Array): void;
  /** Called once, unless the stream is closed from this side. */
  end(problem?: Problem): void;
}

export interface Stream {
  /** Sends bytes as a binary message, and anything else as JSON. */
  send(message: Uint8Array<ArrayBuffer> | object): void;
  close(): void;
}

export function openStream<N extends keyof Streams>(
  name: N,
  request: Partial<Streams[N][0]>,
  on: StreamHandlers<Streams[N][1]>,
): Stream {
  const socket = new WebSocket(`${location.origin.replace(/^http/, "ws")}/api/${name}`, ["fleet", token() || "none"]);
  socket.binaryType = "arraybuffer";
  const queue: (string | Uint8Array<ArrayBuffer>)[] = [JSON.stringify(request)];
  const flush = () => {
    if (socket.readyState === WebSocket.OPEN) for (const m of queue.splice(0)) socket.send(m);
  };
  const close = () => {
    socket.onmessage = socket.onclose = null;
    socket.close();
  };
  socket.onopen = flush;
  socket.onclose = () => on.end(disconnected());
  socket.onmessage = ({ data }) => {
    if (typeof data !== "string") return on.bytes?.(new Uint8Array(data));
    const m = JSON.parse(data);
    if (!m.Error && !m.Done) return on.event?.(m.Event);
    close();
    on.end(m.Error && Problem.of(m.Error));
  };
  return {
    close,
    send(message) {
      if (socket.readyState > WebSocket.OPEN) return;
      queue.push(message instanceof Uint8Array ? (message as Uint8Array<ArrayBuffer>) : JSON.stringify(message));
      flush();
    },
  };
}
