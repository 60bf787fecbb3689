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
  const may = useMay();
  const past = useQuery("approvals.history", useStore(access) && !may("ReadFleet", "Request") ? {} : null);
  reload = query.reload;
  useEffect(() => isApprover.set(!!(query.data || past.data?.Total || (isApprover.value && past.data))), [query.data, past.data]);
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
