import type { FleetWindowView } from "../../../api.gen";

import { Status } from "../../ui/values";
import { isOpen } from "../runbooks/parts";

export const isRunning = (w: FleetWindowView) => !!w.Last && isOpen(w.Last.Status);

/** Shows everything that keeps the next run from starting. */
export function WindowState({ window: w }: { window: FleetWindowView }) {
  const blocked = w.Problem || w.Paused || w.Frozen;
  return (
    <span class="row">
      {isRunning(w) && <Status value="Running" />}
      {w.Problem && <Status value="Cannot run" tone="bad" />}
      {w.Paused && <Status value="Paused" tone="warn" />}
      {w.Frozen && (
        <Status value="" tone="warn">
          Frozen by {w.Frozen}
        </Status>
      )}
      {!blocked && !isRunning(w) && <Status value={w.Next ? "Scheduled" : "On request"} tone="none" />}
    </span>
  );
}
