import { useEffect } from "preact/hooks";
import { useLocation } from "preact-iso";
import { Store, useStore } from "../store";
import { Dialog } from "../ui/forms";
import { showSearch } from "./Search";
import { useAreas } from "./views";

export const showShortcuts = new Store(false);

const general = [
  { keys: "Ctrl K", what: "Search everything" },
  { keys: "/", what: "Search this page" },
  { keys: "↓ ↑", what: "Move between rows" },
  { keys: "?", what: "Show this list" },
];

/** Focuses the page's search box. If it has none, it opens the search for everything. */
function focusSearch(): void {
  const box = document.querySelector<HTMLElement>("main input[type=search]");
  if (box) {
    box.focus();
  } else {
    showSearch.set(true);
  }
}

/** In a terminal, Ctrl-K belongs to the shell. */
function opensSearch(e: KeyboardEvent): boolean {
  const isCtrlK = e.key === "k" && (e.ctrlKey || e.metaKey) && !e.altKey;
  return isCtrlK && !(e.target as HTMLElement).closest(".xterm, dialog");
}

/** Handles the keyboard shortcuts, and lists them on request. */
export function Shortcuts() {
  const { route } = useLocation();
  const areas = useAreas();
  const areaIDs = areas.map((area) => area.id).join(); // the array is new on every render

  useEffect(() => {
    let previous = "";
    const onKey = (e: KeyboardEvent) => {
      const afterG = previous === "g";
      previous = "";

      if (opensSearch(e)) {
        e.preventDefault();
        showSearch.set(true);
      }
      if (e.ctrlKey || e.metaKey || e.altKey) return;
      if ((e.target as HTMLElement).closest("input:not([type=checkbox]), textarea, select, dialog")) return;
      previous = e.key;

      const area = afterG && areas.find((a) => a.key === e.key);
      if (area) {
        route(`/${area.id}`);
      } else if (e.key === "?") {
        showShortcuts.set(true);
      } else if (e.key === "/") {
        focusSearch();
      } else {
        return;
      }
      e.preventDefault();
    };

    addEventListener("keydown", onKey);
    return () => removeEventListener("keydown", onKey);
  }, [route, areaIDs]);

  const shown = useStore(showShortcuts);
  if (!shown) return null;

  const toAreas = areas.map((area) => ({ keys: `g ${area.key}`, what: area.title }));
  return (
    <Dialog title="Keyboard shortcuts" onClose={() => showShortcuts.set(false)}>
      <dl class="shortcuts">
        {[...general, ...toAreas].map(({ keys, what }) => (
          <div key={keys}>
            <dt>
              {keys.split(" ").map((k) => (
                <kbd key={k}>{k}</kbd>
              ))}
            </dt>
            <dd>{what}</dd>
          </div>
        ))}
      </dl>
      <a href="/static/licenses.txt">Third-party licenses</a>
    </Dialog>
  );
}
