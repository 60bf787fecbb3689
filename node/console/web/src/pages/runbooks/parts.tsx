import "./runbooks.css";
import type { FleetRunbookView, RunbookRunRow } from "../../../api.gen";
import { useNow } from "../../api/hooks";
import { count, duration, starterOf } from "../../ui/text";
import { href } from "../../ui/url";
import { Status } from "../../ui/values";

export const runHref = (id: string) => href(["runbooks", "runs", id]);

export const isOpen = (status: string) => ["Pending", "InProgress", "Waiting"].includes(status);

export function starter(run: RunbookRunRow) {
  if (run.Parent) return <a href={runHref(run.Parent)}>run {run.Parent.slice(0, 8)}</a>;
  if (run.Event) return "an event";
  return starterOf(run) || "the schedule";
}

/** Shows how long something took, or has taken so far. */
export function Elapsed({ from, to, status }: { from: number; to: number; status: string }) {
  if (from && isOpen(status)) return <Since from={from} />;
  if (from && to) return duration(Math.max(0, to - from));
  return <span class="muted">–</span>;
}

function Since({ from }: { from: number }) {
  const now = useNow(1) / 1000;
  const seconds = Math.floor(now - from);
  return duration(Math.max(0, seconds));
}

function triggerStatus({ Paused, Triggers }: FleetRunbookView) {
  if (Paused) return <Status value="Triggers paused" tone="warn" />;
  return <Status value={Triggers ? count(Triggers, "trigger") : "On request"} tone="none" />;
}

/** Shows how a runbook starts, and what keeps it from starting. */
export const RunbookState = ({ runbook }: { runbook: FleetRunbookView }) => (
  <span class="row">
    {runbook.Problem && <Status value="Problem" tone="bad" />}
    {triggerStatus(runbook)}
  </span>
);
