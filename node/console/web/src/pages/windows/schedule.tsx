import type { FleetWindowView } from "../../../api.gen";

import { Status } from "../../ui/values";
import { isOpen } from "../runbooks/parts";

export const isRunning = (w: FleetWindowView) => !!w.Last && isOpen(w.Last.Status);

/** Shows everything that keeps the next run from starting. */
export function WindowState({ window: state }: { window: FleetWindowView }) {
  const blocked = state.Problem || state.Paused || state.Frozen;
  return (
    <span class="row">
      {isRunning(state) && <Status value="Running" />}
      {state.Problem && <Status value="Cannot run" tone="bad" />}
      {state.Paused && <Status value="Paused" tone="warn" />}
      {state.Frozen && (
        <Status value="" tone="warn">
          Frozen by {state.Frozen}
        </Status>
      )}
      {!blocked && !isRunning(state) && <Status value={state.Next ? "Scheduled" : "On request"} tone="none" />}
    </span>
  );
}
