import type { AccessMember } from "../../../api.gen";
import { href } from "../../ui/url";
import { rolesOrPermissions } from "./Rules";

/** Links to a person. user is their name at their identity provider, which is shown if the stored name does not spell it. */
export function PersonLink({ name, user }: { name: string; user?: string }) {
  const link = <a href={href(["people", "person", name])}>{name}</a>;
  if (!user || `${name}@`.startsWith(`${user.toLowerCase()}@`)) return link;
  return (
    <>
      {link} <span data-verbatim>({user})</span>
    </>
  );
}

/** Describes how a member authenticates. */
export function kindOfMember({ Operator, LastLogin }: AccessMember): string {
  if (LastLogin) return `Single sign-on through ${LastLogin.Login?.Provider}`;
  return Operator?.Service ? "Service account" : "Key";
}

export function rolesOfMember(member: AccessMember): string {
  if (member.Status === "revoked") return "None";
  if (member.Operator) return rolesOrPermissions(member.Operator);
  return member.Roles?.join(", ") ?? "Unknown until they log in";
}
