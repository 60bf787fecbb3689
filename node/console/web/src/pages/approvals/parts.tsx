import type { ApprovalRow, FleetApprovers } from "../../../api.gen";
import { Status } from "../../ui/values";

/** Says what a request is for. */
export function purpose({ Type, Name, Role }: Pick<ApprovalRow, "Type" | "Name" | "Role">): string {
  if (Type === "Access") return `Access to role ${Role}`;
  if (Type === "Rollout") return `Command with role ${Role}`;
  return `Runbook ${Name}`;
}

export const approvers = ({ Required, From }: FleetApprovers) => `${Required} of ${From?.join(", ")}`;

export const progress = ({ Approval: { Approvers }, Missing }: ApprovalRow) =>
  `${Approvers.Required - Missing} of ${Approvers.Required}`;

export function Outcome({ request }: { request: ApprovalRow }) {
  if (request.Approval.Waiting) return <Status value="Waiting" />;
  if (request.Approval.Answers?.some((a) => !a.Approved)) return <Status value="Denied" />;
  if (request.Missing > 0) return <Status value="Not approved" tone="warn" />;
  if (request.Type === "Access" && request.Status === "Failed") return <Status value="Failed" />;
  return <Status value="Approved" tone="good" />;
}
