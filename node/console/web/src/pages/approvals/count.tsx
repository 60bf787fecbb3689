// The sidebar's entry for the Approvals page: the number of waiting requests, and whether the entry is shown at all.
//
// Other entries depend only on the user's abilities. But an approver is named by a role or a runbook, and no ability
// shows that. So a user counts as an approver if a request waits for them, or if they can read earlier requests.
import "./approvals.css";
import { useEffect } from "preact/hooks";
import { access, useMay } from "../../api/access";
import { useQuery } from "../../api/hooks";
import { Store, useStore } from "../../store";
import { number } from "../../ui/text";

/** Reloads the sidebar's query. useApprovalCount sets it, so that other pages can call recount. */
let reload = () => {};

/** Updates the count after an answer. */
export const recount = () => reload();

/** Whether the user has been asked for an approval. It keeps the page in the menu. */
export const isApprover = new Store(false);

/**
 * Returns how many requests the user can answer, and keeps isApprover up to date.
 * It ignores errors, which the user sees when they open the Approvals page.
 */
export function useApprovalCount(): number {
  const query = useQuery("approvals.count", {}, { every: 10 });
  reload = query.reload;

  // Users with these abilities have the page in their menu anyway.
  const may = useMay();
  const accessKnown = !!useStore(access);
  const needsHistory = accessKnown && !may("ReadFleet", "Request");
  const past = useQuery("approvals.history", needsHistory ? {} : null);

  useEffect(() => {
    const wasAsked = !!query.data || !!past.data?.Total;

    // When the user answers their first request, the count drops to zero. The history was read only once, so it is
    // still empty too, and the entry would disappear.
    const staysApprover = isApprover.value && !!past.data;
    isApprover.set(wasAsked || staysApprover);
  }, [query.data, past.data]);

  return query.data ?? 0;
}

export function ApprovalCount({ waiting }: { waiting: number }) {
  if (!waiting) return null;
  return (
    <span class="approval-count warn" title="Requests that you can answer">
      {number(waiting)}
    </span>
  );
}
