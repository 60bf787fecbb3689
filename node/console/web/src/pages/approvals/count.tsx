import "./approvals.css";
import { useEffect } from "preact/hooks";
import { access, useMay } from "../../api/access";
import { useQuery } from "../../api/hooks";
import { Store, useStore } from "../../store";
import { number } from "../../ui/text";

let reload = () => {};

/** Updates the count after an answer. */
export const recount = () => reload();

/** Whether the user has been asked for an approval. It keeps the page in the menu. */
export const isApprover = new Store(false);

/** Returns how many requests the user can answer. The list explains why a call fails. */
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
    // The history is not polled, so it lacks a request that was just answered.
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
