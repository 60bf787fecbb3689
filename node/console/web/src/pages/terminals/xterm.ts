// Import this module only dynamically: xterm.js is most of the console's size.
import "@xterm/xterm/css/xterm.css";
import { FitAddon } from "@xterm/addon-fit";
import { Unicode11Addon } from "@xterm/addon-unicode11";
import { type ITerminalInitOnlyOptions, type ITerminalOptions, type ITheme, Terminal } from "@xterm/xterm";

/** Uses the same colors for normal and bright text. */
const palette = (colors: ITheme): ITheme => ({
  ...colors,
  brightRed: colors.red,
  brightGreen: colors.green,
  brightYellow: colors.yellow,
  brightBlue: colors.blue,
  brightMagenta: colors.magenta,
  brightCyan: colors.cyan,
});

const light = palette({
  red: "#c22a2d",
  green: "#14794d",
  yellow: "#8a5a00",
  blue: "#2456d6",
  magenta: "#9333b8",
  cyan: "#0b7285",
});
const dark = palette({
  red: "#ff8f8a",
  green: "#6fdcab",
  yellow: "#f3c969",
  blue: "#8ab0ff",
  magenta: "#dba0f5",
  cyan: "#6bd5e6",
});

/** Opens a terminal with the font and colors of an element. */
export function openTerminal(element: HTMLElement, options: ITerminalOptions & ITerminalInitOnlyOptions): Terminal {
  const style = getComputedStyle(element);
  const terminal = new Terminal({
    fontFamily: style.getPropertyValue("--mono"),
    fontSize: 13,
    lineHeight: 1.15,
    scrollback: 5000,
    minimumContrastRatio: 4.5,
    macOptionClickForcesSelection: true,
    logLevel: "off", // binary output would fill the browser's log with parser errors
    allowProposedApi: true, // for terminal.unicode
    ...options,
  });

  // The default, Unicode 6, gives emoji one cell, while programs on the host count two.
  terminal.loadAddon(new Unicode11Addon());
  terminal.unicode.activeVersion = "11";

  // Output is untrusted: it gets no links (8) and no clipboard (52). Nothing reads its titles.
  for (const command of [8, 52]) terminal.parser.registerOscHandler(command, () => true);

  followTheme(terminal, style);
  terminal.open(element);
  return terminal;
}

/** Keeps a terminal's colors in line with an element's computed style, when the system or the user changes the theme. */
function followTheme(terminal: Terminal, style: CSSStyleDeclaration): void {
  const system = matchMedia("(prefers-color-scheme: dark)");
  const paint = () => {
    const followsSystem = style.colorScheme !== "dark" && style.colorScheme !== "light";
    const isDark = followsSystem ? system.matches : style.colorScheme === "dark";
    terminal.options.theme = {
      ...(isDark ? dark : light),
      foreground: style.color,
      background: style.backgroundColor,
      cursor: style.color,
      cursorAccent: style.backgroundColor,
      selectionBackground: "#6495f566",
    };
  };

  // As an addon, the listeners are removed when the terminal is disposed.
  const chosen = new MutationObserver(paint);
  terminal.loadAddon({
    activate() {
      paint();
      system.addEventListener("change", paint);
      chosen.observe(document.documentElement, { attributeFilter: ["data-theme"] });
    },
    dispose() {
      system.removeEventListener("change", paint);
      chosen.disconnect();
    },
  });
}

/** Keeps a terminal as large as its element, while that is visible. */
export function fill(terminal: Terminal, element: HTMLElement): void {
  const addon = new FitAddon();
  const fit = () => {
    if (element.clientWidth > 0) addon.fit();
  };
  const observer = new ResizeObserver(fit);

  terminal.loadAddon(addon);
  terminal.loadAddon({ activate: () => observer.observe(element), dispose: () => observer.disconnect() });
  fit();
}
