import type { Terminal } from "@xterm/xterm";
import type { SessionsView, TerminalEvent, TerminalOpened } from "../../../api.gen";
import { access } from "../../api/access";
import { disconnected, Problem } from "../../api/problem";
import { openStream, type Stream } from "../../api/stream";
import { Store } from "../../store";
import { InputQueue } from "./input";
import { bindKeys } from "./keys";

export interface Target {
  /** As the user knows it. */
  host: string;
  id?: string;
  user?: string;
  reason?: string;
  /** The approved access to use, instead of that of the browser tab. */
  lease?: string;
}

interface State {
  phase: "connecting" | "open" | "not responding" | "reconnecting" | "ended";
  /** Those that the operator may use instead of root. */
  accounts?: string[];
  session?: TerminalOpened;
  report?: SessionsView;
  code?: number;
  problem?: Problem;
  inputRejected?: boolean;
}

/** All tabs. It is set again whenever one of them changes. */
export const tabs = new Store<readonly Tab[]>([]);
export const currentTab = new Store<Tab | undefined>(undefined);

// Cancels an unfinished sequence, and turns off the modes and mouse reports of the last session.
const resetModes = "\x18\x1b[!p\x1b[?1000l\x1b[?1006l";

let opened = 0;

/** A terminal, and its current session. */
export class Tab {
  readonly number = ++opened;
  state: State = { phase: "connecting" };
  #element?: HTMLElement;
  #terminal?: Terminal;
  #stream?: Stream;
  #input?: InputQueue;

  constructor(public target: Target) {}

  get host(): string {
    return this.state.session?.Host ?? this.target.host;
  }

  get user(): string {
    return this.state.session?.User ?? this.target.user ?? "";
  }

  get title(): string {
    return this.user && !this.host.includes("@") ? `${this.user}@${this.host}` : this.host;
  }

  /** Shows the terminal in an element and connects it. The result hangs up. */
  mount(element: HTMLElement): () => void {
    this.#element = element;
    void this.connect();
    return () => {
      this.#element = undefined;
      this.#stream?.close();
      this.#terminal?.dispose();
    };
  }

  focus(): void {
    this.#terminal?.focus();
  }

  /** Starts a new session below the output of the previous one. */
  async connect(account?: string, withLease?: string): Promise<void> {
    this.#stream?.close();
    const lease = withLease ?? this.target.lease;
    const held = access.value?.Leases?.some((l) => l.Name === lease);
    this.target = { ...this.target, lease: held ? lease : undefined };
    if (account) this.target = { ...this.target, host: this.target.host.replace(/.*@/, ""), user: account };
    this.state = { phase: "connecting" };
    this.#update({});
    const xterm = await import("./xterm").catch(() => undefined);
    if (!this.#element) return;
    if (!xterm) return this.#update({ phase: "ended", problem: disconnected() });
    if (this.#terminal) {
      const { type, cursorX } = this.#terminal.buffer.active;
      this.#terminal.write(resetModes + (type === "alternate" ? "\x1b[?1049l" : cursorX ? "\r\n" : ""));
    } else {
      this.#terminal = xterm.openTerminal(this.#element, {});
      xterm.fill(this.#terminal, this.#element);
      this.#listen(this.#terminal);
    }
    const terminal = this.#terminal;
    const { host, id, user, reason } = this.target;
    const stream = openStream(
      "terminal",
      { Host: id ?? host, User: user, Reason: reason, Columns: terminal.cols, Rows: terminal.rows },
      {
        bytes: (bytes) => terminal.write(bytes, () => stream.send({ Shown: true })),
        event: (event) => this.#handle(event),
        interrupted: (lost) =>
          this.state.phase !== "ended" &&
          this.#update({ phase: lost ? "reconnecting" : this.state.session ? "open" : "connecting" }),
        end: (problem) => this.state.phase !== "ended" && this.#update({ phase: "ended", problem }),
      },
      this.target.lease,
    );
    this.#stream = stream;
    this.#input = new InputQueue(stream.send);
    if (currentTab.value === this) terminal.focus();
  }

  #listen(terminal: Terminal): void {
    const type = (bytes: Uint8Array<ArrayBuffer>) => {
      if (this.state.phase === "ended") return;
      if (!this.#input?.add(bytes) && !this.state.inputRejected) this.#update({ inputRejected: true });
    };
    bindKeys(terminal);
    terminal.onData((text) => type(new TextEncoder().encode(text)));
    terminal.onBinary((text) => type(Uint8Array.from(text, (c) => c.charCodeAt(0))));
    terminal.onResize(({ cols, rows }) => this.#stream?.send({ Columns: cols, Rows: rows }));
  }

  #handle({ Accounts, Opened, Typed, Silent, Ended, Report }: TerminalEvent): void {
    if (Typed) this.#input?.confirm();
    if (Accounts) this.#update({ accounts: Accounts });
    if (Opened) this.#update({ phase: "open", session: Opened });
    if (Silent !== undefined && this.state.phase !== "ended") this.#update({ phase: Silent ? "not responding" : "open" });
    if (Report) this.#update({ report: Report });
    if (Ended)
      this.#update({ phase: "ended", ...(Ended.Problem ? { problem: Problem.of(Ended.Problem) } : { code: Ended.Code }) });
  }

  dismissWarning(): void {
    this.#update({ inputRejected: false });
    this.focus();
  }

  #update(change: Partial<State>): void {
    this.state = { ...this.state, ...change };
    tabs.set([...tabs.value]);
  }
}

export function openTab(target: Target): void {
  const tab = new Tab(target);
  tabs.set([...tabs.value, tab]);
  currentTab.set(tab);
}

export function closeTab(tab: Tab): void {
  const rest = tabs.value.filter((t) => t !== tab);
  if (currentTab.value === tab) currentTab.set(rest[tabs.value.indexOf(tab)] ?? rest.at(-1));
  tabs.set(rest);
}

export function closeAllTabs(): void {
  currentTab.set(undefined);
  tabs.set([]);
}
