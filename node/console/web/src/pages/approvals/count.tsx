import "./approvals.css";
import { useQuery } from "../../api/hooks";
import { number } from "../../ui/text";

let reload = () => {};

/** Updates the count after an answer. */
export const recount = () => reload();

/** Shows how many requests the user can answer. The list explains why a call fails. */
export function ApprovalCount() {
  const query = useQuery("approvals.count", {}, { every: 10 });
  reload = query.reload;
  if (!query.data) return null;
  return (
    <span class="approval-count warn" title="Requests that you can answer">
      {number(query.data)}
    </span>
  );
}
