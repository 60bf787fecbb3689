import type { ApprovalRow, FleetApprovers } from "../../../api.gen";

/** Says what a request is for. */
export function purpose({ Type, Name, Role }: Pick<ApprovalRow, "Type" | "Name" | "Role">): string {
  if (Type === "Access") return `Access to role ${Role}`;
  return Type === "Rollout" ? `Command with role ${Role}` : `Runbook ${Name}`;
}

export const approvers = ({ Required, From }: FleetApprovers) => `${Required} of ${From?.join(", ")}`;

export const progress = ({ Approval: { Approvers }, Missing }: ApprovalRow) =>
  `${Approvers.Required - Missing} of ${Approvers.Required}`;
