import type { Terminal } from "@xterm/xterm";

const mac = /Mac|iP/.test(navigator.platform);
const windows = navigator.platform.startsWith("Win");

function modifierNames() {
  if (mac) return { alt: "Option", clipboard: "⌘" };
  if (windows) return { alt: "Alt", clipboard: "Ctrl" };
  return { alt: "Alt", clipboard: "Ctrl+Shift" };
}

const { alt, clipboard } = modifierNames();

export const keyHelp = [
  [`${alt}+Shift+↑`, "leave the terminal"],
  [`${alt}+Shift+← →`, "switch tabs"],
  [`${clipboard}+C`, windows ? "copy the selection" : "copy"],
  [`${clipboard}+V`, "paste"],
];

const moves: Record<string, "leave" | number> = { ArrowUp: "leave", ArrowLeft: -1, ArrowRight: 1 };

/** Returns whether a key leaves the terminal, or by how many tabs it moves. */
export function moveOf(e: KeyboardEvent) {
  const onlyAltShift = e.altKey && e.shiftKey && !e.ctrlKey && !e.metaKey;
  return onlyAltShift ? moves[e.key] : undefined;
}

/** Returns a key's letter. On a layout that is not Latin, it goes by the key's position. */
function letterOf(e: KeyboardEvent): string {
  const isLatin = /^[a-z]$/i.test(e.key);
  return isLatin ? e.key.toUpperCase() : e.code.replace("Key", "");
}

function clipboardAction(e: KeyboardEvent, terminal: Terminal): "copy" | "paste" | undefined {
  if (mac) return undefined; // the browser handles ⌘C and ⌘V

  const withCtrl = e.ctrlKey && !e.altKey && !e.metaKey;
  if (e.type !== "keydown" || !withCtrl) return undefined;

  // Windows needs no Shift, but there Ctrl-C still interrupts if nothing is selected.
  const letter = letterOf(e);
  const pastes = e.shiftKey || windows;
  const copies = e.shiftKey || (windows && terminal.hasSelection());
  if (letter === "V" && pastes) return "paste";
  if (letter === "C" && copies) return "copy";
  return undefined;
}

/** Keeps the console's keys and those for the clipboard from the host. */
export function bindKeys(terminal: Terminal): void {
  // The handler returns whether the terminal should process the key.
  terminal.attachCustomKeyEventHandler((e) => {
    if (moveOf(e)) return false;

    const action = clipboardAction(e, terminal);
    if (action === "copy") {
      e.preventDefault();
      if (terminal.hasSelection()) document.execCommand("copy"); // unlike navigator.clipboard, it needs no permission
      if (!e.shiftKey) terminal.clearSelection(); // the next Ctrl-C interrupts
    }
    return action === undefined;
  });

  // An escape character could end a bracketed paste early, and the rest would run.
  const paste = (e: ClipboardEvent) => {
    e.preventDefault();
    e.stopPropagation();
    const text = e.clipboardData?.getData("text/plain") ?? "";
    terminal.paste(terminal.modes.bracketedPasteMode ? text.replaceAll("\x1b", "␛") : text);
  };
  terminal.element?.addEventListener("paste", paste, true);
}
