// Import this module only dynamically: xterm.js is most of the console's size.
import "@xterm/xterm/css/xterm.css";
import { FitAddon } from "@xterm/addon-fit";
import { Unicode11Addon } from "@xterm/addon-unicode11";
import { type ITerminalInitOnlyOptions, type ITerminalOptions, type ITheme, Terminal } from "@xterm/xterm";

const palette = (colors: string): ITheme => {
  const [red, green, yellow, blue, magenta, cyan] = colors.split(" ");
  const bright = { brightRed: red, brightGreen: green, brightYellow: yellow, brightBlue: blue };
  return { red, green, yellow, blue, magenta, cyan, ...bright, brightMagenta: magenta, brightCyan: cyan };
};
const light = palette("#c22a2d #14794d #8a5a00 #2456d6 #9333b8 #0b7285");
const dark = palette("#ff8f8a #6fdcab #f3c969 #8ab0ff #dba0f5 #6bd5e6");

/** Opens a terminal with the font and colours of an element. */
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

  const system = matchMedia("(prefers-color-scheme: dark)");
  const paint = () => {
    const isDark = style.colorScheme === "dark" || (style.colorScheme !== "light" && system.matches);
    terminal.options.theme = {
      ...(isDark ? dark : light),
      foreground: style.color,
      background: style.backgroundColor,
      cursor: style.color,
      cursorAccent: style.backgroundColor,
      selectionBackground: "#6495f566",
    };
  };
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
  terminal.open(element);
  return terminal;
}

/** Keeps a terminal as large as its element, while that is visible. */
export function fill(terminal: Terminal, element: HTMLElement): void {
  const addon = new FitAddon();
  const fit = () => element.clientWidth && addon.fit();
  const observer = new ResizeObserver(fit);
  terminal.loadAddon(addon);
  terminal.loadAddon({ activate: () => observer.observe(element), dispose: () => observer.disconnect() });
  fit();
}
