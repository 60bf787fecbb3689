import type { Terminal } from "@xterm/xterm";

const mac = /Mac|iP/.test(navigator.platform);
const windows = navigator.platform.startsWith("Win");
const [alt, clipboard] = mac ? ["Option", "⌘"] : ["Alt", windows ? "Ctrl" : "Ctrl+Shift"];

export const keyHelp = [
  [`${alt}+Shift+↑`, "leave the terminal"],
  [`${alt}+Shift+← →`, "switch tabs"],
  [`${clipboard}+C`, windows ? "copy the selection" : "copy"],
  [`${clipboard}+V`, "paste"],
];

const moves: Record<string, "leave" | number> = { ArrowUp: "leave", ArrowLeft: -1, ArrowRight: 1 };

/** Returns whether a key leaves the terminal, or by how many tabs it moves. */
export const moveOf = (e: KeyboardEvent) => (e.altKey && e.shiftKey && !e.ctrlKey && !e.metaKey ? moves[e.key] : undefined);

/** Keeps the console's keys and those for the clipboard from the host. The browser handles ⌘C and ⌘V. */
export function bindKeys(terminal: Terminal): void {
  terminal.attachCustomKeyEventHandler((e) => {
    if (moveOf(e)) return false;
    if (mac || e.type !== "keydown" || !e.ctrlKey || e.altKey || e.metaKey) return true;
    const letter = /^[a-z]$/i.test(e.key) ? e.key.toUpperCase() : e.code.replace("Key", ""); // for layouts that are not Latin
    if (letter === "V") return !(e.shiftKey || windows);
    if (letter !== "C" || !(e.shiftKey || (windows && terminal.hasSelection()))) return true;
    e.preventDefault();
    if (terminal.hasSelection()) document.execCommand("copy"); // unlike navigator.clipboard, it needs no permission
    if (!e.shiftKey) terminal.clearSelection(); // the next Ctrl-C interrupts
    return false;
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
