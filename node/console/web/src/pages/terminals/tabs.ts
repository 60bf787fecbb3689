// The tabs of the Terminals page. Each connects an xterm.js terminal to a shell on a host, through a stream to the
// server (node/console/terminal.go).
//
// Binary messages carry input and output. For flow control, each side confirms every such message after processing it,
// and limits how many of its own are unconfirmed. The page confirms output with Shown, and the server input with Typed.
import type { Terminal } from "@xterm/xterm";
import type { SessionsView, TerminalEvent, TerminalOpened } from "../../../api.gen";
import { access } from "../../api/access";
import { disconnected, Problem } from "../../api/problem";
import { openStream, type Stream } from "../../api/stream";
import { Store } from "../../store";
import { InputQueue } from "./input";
import { bindKeys } from "./keys";

export interface Target {
  /** The host as the user entered or saw it, such as "web1" or "alice@web1". */
  host: string;
  /** The host's ID. If it is set, it is used to connect, because names can be ambiguous. */
  id?: string;
  user?: string;
  reason?: string;
  /** The approved access to use, instead of that of the browser tab. */
  lease?: string;
}

interface State {
  phase: "connecting" | "open" | "not responding" | "reconnecting" | "ended";
  /** The accounts that the operator may use instead of root. */
  accounts?: string[];
  session?: TerminalOpened;
  /** What the host has reported about the session: whether it is recorded, and why it ended. */
  report?: SessionsView;
  /** The shell's exit code. */
  code?: number;
  problem?: Problem;
  inputRejected?: boolean;
  /** The Ctrl key on the screen is pressed, and applies to the next character. */
  ctrlHeld?: boolean;
}

/** All tabs. It is set again whenever one of them changes. */
export const tabs = new Store<readonly Tab[]>([]);
export const currentTab = new Store<Tab | undefined>(undefined);

// Cancels an unfinished sequence, and turns off the modes and mouse reports of the last session.
const resetModes = "\x18\x1b[!p\x1b[?1000l\x1b[?1006l";
const leaveAlternateScreen = "\x1b[?1049l";

/** Returns the output that prepares a used terminal for another session. */
function resetSequence(terminal: Terminal): string {
  const { type, cursorX } = terminal.buffer.active;
  if (type === "alternate") return resetModes + leaveAlternateScreen;
  if (cursorX > 0) return `${resetModes}\r\n`;
  return resetModes;
}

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

  /** Shows the terminal in an element and connects it. It returns a function that disconnects and disposes of it. */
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
    this.#retarget(account, withLease ?? this.target.lease);
    this.state = { phase: "connecting" };
    renderTabs();

    // xterm.js is large, so it is downloaded only when it is needed. That fails if the server is unreachable.
    const xterm = await import("./xterm").catch(() => undefined);
    if (!this.#element) return; // the tab was closed meanwhile
    if (!xterm) return this.#update({ phase: "ended", problem: disconnected() });

    if (this.#terminal) {
      this.#terminal.write(resetSequence(this.#terminal));
    } else {
      this.#terminal = xterm.openTerminal(this.#element, {});
      xterm.fill(this.#terminal, this.#element);
      this.#listen(this.#terminal);
    }

    this.#openSession(this.#terminal);
    if (currentTab.value === this) this.focus();
  }

  /** Sets the account and the lease of the next session. A lease that has ended is dropped. */
  #retarget(account?: string, lease?: string): void {
    const held = access.value?.Leases?.some((l) => l.Name === lease);
    this.target = { ...this.target, lease: held ? lease : undefined };

    if (account) {
      const hostWithoutUser = this.target.host.replace(/.*@/, "");
      this.target = { ...this.target, host: hostWithoutUser, user: account };
    }
  }

  #openSession(terminal: Terminal): void {
    const { host, id, user, reason } = this.target;
    const stream = openStream(
      "terminal",
      { Host: id ?? host, User: user, Reason: reason, Columns: terminal.cols, Rows: terminal.rows },
      {
        bytes: (bytes) => terminal.write(bytes, () => stream.send({ Shown: true })),
        event: (event) => this.#handle(event),
        interrupted: (lost) => {
          const resumed = this.state.session ? "open" : "connecting";
          this.#updateUnlessEnded({ phase: lost ? "reconnecting" : resumed });
        },
        end: (problem) => this.#updateUnlessEnded({ phase: "ended", problem }),
      },
      this.target.lease,
    );

    this.#stream = stream;
    this.#input = new InputQueue(stream.send);
  }

  /** Forwards a terminal's input and size to whichever session is current. */
  #listen(terminal: Terminal): void {
    const sendInput = (bytes: Uint8Array<ArrayBuffer>) => {
      if (this.state.phase === "ended") return;
      const accepted = this.#input?.add(bytes);
      if (!accepted && !this.state.inputRejected) this.#update({ inputRejected: true });
    };

    bindKeys(terminal);
    terminal.onData((text) => sendInput(new TextEncoder().encode(this.#applyCtrl(text))));
    terminal.onBinary((text) => sendInput(Uint8Array.from(text, (c) => c.charCodeAt(0))));
    terminal.onResize(({ cols, rows }) => this.#stream?.send({ Columns: cols, Rows: rows }));
  }

  /** Types what a key on the screen stands for. */
  press(text: string): void {
    this.#terminal?.input(text);
    this.focus();
  }

  /** Full-screen programs ask for other sequences than shells do. */
  pressArrow(final: string): void {
    const prefix = this.#terminal?.modes.applicationCursorKeysMode ? "\x1bO" : "\x1b[";
    this.press(prefix + final);
  }

  toggleCtrl(): void {
    this.#update({ ctrlHeld: !this.state.ctrlHeld });
    this.focus();
  }

  /** Turns "c" into Ctrl-C while the Ctrl key on the screen is pressed, and releases that key. */
  #applyCtrl(text: string): string {
    if (!this.state.ctrlHeld || text.length !== 1) return text;

    this.#update({ ctrlHeld: false });
    const hasControlCode = /[ @-_a-z]/.test(text);
    return hasControlCode ? String.fromCharCode(text.charCodeAt(0) & 0x1f) : text;
  }

  /** Applies an event from the server. Each event has only one field set. */
  #handle({ Accounts, Opened, Typed, Silent, Ended, Report }: TerminalEvent): void {
    if (Typed) this.#input?.confirm();
    if (Accounts) this.#update({ accounts: Accounts });
    if (Opened) this.#update({ phase: "open", session: Opened });
    if (Silent !== undefined) this.#updateUnlessEnded({ phase: Silent ? "not responding" : "open" });
    if (Report) this.#update({ report: Report });

    if (Ended?.Problem) {
      this.#update({ phase: "ended", problem: Problem.of(Ended.Problem) });
    } else if (Ended) {
      this.#update({ phase: "ended", code: Ended.Code });
    }
  }

  dismissWarning(): void {
    this.#update({ inputRejected: false });
    this.focus();
  }

  #updateUnlessEnded(change: Partial<State>): void {
    if (this.state.phase !== "ended") this.#update(change);
  }

  #update(change: Partial<State>): void {
    this.state = { ...this.state, ...change };
    renderTabs();
  }
}

/** Tabs are changed in place, so the components that show them render again only if they get a new array. */
function renderTabs(): void {
  tabs.set([...tabs.value]);
}

export function openTab(target: Target): void {
  const tab = new Tab(target);
  tabs.set([...tabs.value, tab]);
  currentTab.set(tab);
}

export function closeTab(tab: Tab): void {
  const rest = tabs.value.filter((t) => t !== tab);
  if (currentTab.value === tab) {
    // The tab on the right moves into the closed one's place.
    const next = rest[tabs.value.indexOf(tab)];
    currentTab.set(next ?? rest.at(-1));
  }
  tabs.set(rest);
}

export function closeAllTabs(): void {
  currentTab.set(undefined);
  tabs.set([]);
}
