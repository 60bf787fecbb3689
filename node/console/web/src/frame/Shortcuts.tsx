import { useEffect } from "preact/hooks";
import { useLocation } from "preact-iso";
import { Store, useStore } from "../store";
import { Dialog } from "../ui/forms";
import { useAreas } from "./views";

export const showShortcuts = new Store(false);

const general = [
  ["/", "Search"],
  ["↓ ↑", "Move between rows"],
  ["?", "Show this list"],
];

/** Handles the keyboard shortcuts, and lists them on request. */
export function Shortcuts() {
  const { route } = useLocation();
  const areas = useAreas();
  useEffect(() => {
    let previous = "";
    const onKey = (e: KeyboardEvent) => {
      const afterG = previous === "g";
      previous = "";
      if (e.ctrlKey || e.metaKey || e.altKey || (e.target as HTMLElement).closest("input, textarea, select, dialog")) return;
      previous = e.key;
      const area = afterG && areas.find((a) => a.key === e.key);
      const search = () => document.querySelector<HTMLElement>("main input[type=search]");
      if (area) route(`/${area.id}`);
      else if (e.key === "?") showShortcuts.set(true);
      else if (e.key !== "/") return;
      else if (search()) search()?.focus();
      else {
        route("/hosts");
        setTimeout(() => search()?.focus());
      }
      e.preventDefault();
    };
    addEventListener("keydown", onKey);
    return () => removeEventListener("keydown", onKey);
  }, [route, areas.map((a) => a.id).join()]);

  if (!useStore(showShortcuts)) return null;
  return (
    <Dialog title="Keyboard shortcuts" onClose={() => showShortcuts.set(false)}>
      <dl class="shortcuts">
        {[...general, ...areas.map((a) => [`g ${a.key}`, a.title])].map(([keys, what]) => (
          <div key={keys}>
            <dt>
              {keys?.split(" ").map((k) => (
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
