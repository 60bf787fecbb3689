import { useEffect, useLayoutEffect, useRef, useState } from "preact/hooks";
import { type Call, call, type Request, type Result } from "./client";
import { contact } from "./contact";
import { Problem } from "./problem";

export interface Query<T> {
  data?: T;
  /** If there is also data, that is from an earlier call. */
  problem?: Problem;
  /** No call has ended yet for the current request. */
  loading: boolean;
  reload(): void;
}

export const isRejection = (kind?: string) => kind === "denied" || kind === "unauthenticated";

/** After these kinds of problem, the data of earlier calls is no longer shown. */
const kindsThatDropData = ["denied", "not found", "unauthenticated", "expired"];

export interface QueryOptions<T = unknown> {
  /** Seconds between calls while the tab is visible. */
  every?: number;
  /** Milliseconds to wait for more typing before a call. */
  delay?: number;
  /** Keep the previous request's data while loading. Never use it for a preview of an action. */
  keep?: boolean;
  /** Polling stops at a result for which this is true. */
  isFinal?(data: T): boolean;
}

/**
 * Calls a route whenever the request changes, and with options.every, polls it. A null request calls nothing.
 *
 * Only one call is in progress at a time: a new one aborts the last, whose result is then ignored. The state records
 * the request that it belongs to, so that the data of one request is not mistaken for that of the next.
 */
export function useQuery<N extends Call>(
  name: N,
  request: Request<N> | null,
  options: QueryOptions<Result<N>> = {},
): Query<Result<N>> {
  const { every, delay = 0, keep, isFinal } = options;

  // Callers pass a new object on every render, so requests are compared as text.
  const key = request && JSON.stringify([name, request]);
  const [state, setState] = useState<{ key?: string; data?: Result<N>; problem?: Problem }>({});
  const reload = useRef(() => {});

  // A layout effect starts the call without waiting for the next frame.
  useLayoutEffect(() => {
    if (key === null) return;

    let abort = new AbortController();
    let timer: ReturnType<typeof setTimeout> | undefined;
    let paused = false; // a poll became due while the tab was hidden
    let polling = !!every; // false once a result has ended the polls

    const stop = () => {
      abort.abort();
      clearTimeout(timer);
      paused = false;
    };

    // After a temporary failure, the page goes on showing its data, together with the problem.
    const fail = (problem: Problem) =>
      setState((old) => {
        const oldDataIsShown = keep || old.key === key;
        const keepData = oldDataIsShown && !kindsThatDropData.includes(problem.kind);
        return { key, problem, data: keepData ? old.data : undefined };
      });

    const load = async () => {
      stop();
      abort = new AbortController();
      const { signal } = abort; // a later call replaces abort while this one waits

      try {
        const [route, body] = JSON.parse(key);
        const data = await call<N>(route, body, signal);
        if (!signal.aborted) setState({ key, data });
        polling = !!every && !isFinal?.(data);
      } catch (e) {
        const problem = Problem.from(e);
        if (!signal.aborted) fail(problem);
        polling = !!every && !isRejection(problem.kind); // every repetition would add a denial to the audit trail
      }

      if (every && polling && !signal.aborted) timer = setTimeout(loadUnlessHidden, every * 1000);
    };

    const loadUnlessHidden = () => {
      paused = document.hidden;
      if (!paused) void load();
    };

    const resume = () => {
      if (paused) void load();
    };

    reload.current = load;
    if (delay) {
      timer = setTimeout(load, delay);
    } else {
      void load();
    }
    document.addEventListener("visibilitychange", resume);

    // Data from before an outage must not look current until the next poll.
    const unsubscribe = contact.subscribe((state) => {
      if (state !== "lost" && polling) loadUnlessHidden();
    });

    return () => {
      stop();
      unsubscribe();
      reload.current = () => {};
      document.removeEventListener("visibilitychange", resume);
    };
  }, [key, every, delay, keep]);

  const current = state.key === key;
  const keepsPrevious = keep && key !== null;
  return {
    data: current || keepsPrevious ? state.data : undefined,
    problem: current ? state.problem : undefined,
    loading: key !== null && !current,
    reload: () => reload.current(),
  };
}

export interface Action<N extends Call> {
  /** Resolves to undefined if the call failed, or if one is already running. */
  run(request: Request<N>): Promise<Result<N> | undefined>;
  busy: boolean;
  problem?: Problem;
}

/** Calls a route on request. A double click calls it once. */
export function useAction<N extends Call>(name: N): Action<N> {
  const [state, setState] = useState<{ busy: boolean; problem?: Problem }>({ busy: false });
  const running = useRef(false); // unlike the state, it changes before the next render

  const run = async (request: Request<N>) => {
    if (running.current) return undefined;

    running.current = true;
    setState({ busy: true });
    try {
      const result = await call(name, request);
      setState({ busy: false });
      return result;
    } catch (e) {
      setState({ busy: false, problem: Problem.from(e) });
      return undefined;
    } finally {
      running.current = false;
    }
  };

  return { ...state, run };
}

/** Returns the time in milliseconds, and renders again at an interval. */
export function useNow(seconds: number): number {
  const [, tick] = useState(0);
  useEffect(() => {
    const timer = setInterval(() => tick(Date.now()), seconds * 1000);
    return () => clearInterval(timer);
  }, [seconds]);
  return Date.now();
}
