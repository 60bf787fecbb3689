import type { Tab } from "./tabs";

/** The final character of each arrow key's escape sequence. */
const arrows = [
  ["←", "Left", "D"],
  ["↓", "Down", "B"],
  ["↑", "Up", "A"],
  ["→", "Right", "C"],
] as const;

/** The keys that a phone's keyboard lacks. The style sheet shows them only on such devices. */
export function TouchKeys({ tab }: { tab: Tab }) {
  // Taking the focus from the terminal would close the keyboard.
  const keepFocus = (e: Event) => e.preventDefault();

  return (
    <fieldset class="touch-keys" aria-label="Keys" onMouseDown={keepFocus}>
      <button type="button" onClick={() => tab.press("\x1b")}>
        Esc
      </button>
      <button type="button" onClick={() => tab.press("\t")}>
        Tab
      </button>
      <button type="button" aria-pressed={!!tab.state.ctrlHeld} onClick={() => tab.toggleCtrl()}>
        Ctrl
      </button>
      {arrows.map(([symbol, name, final]) => (
        <button key={name} type="button" aria-label={name} onClick={() => tab.pressArrow(final)}>
          {symbol}
        </button>
      ))}
    </fieldset>
  );
}
