import type { FleetAccessRule } from "../../../api.gen";
import { capitalized, permissionWords } from "../../ui/words";

function describe({ Operations, Labels, Voters, Accounts, Documents, Paths, Prefixes, Tunnels }: FleetAccessRule): string {
  const labels = Object.entries(Labels ?? {}).map(([key, value]) => `${key}=${value}`);
  const limits = [
    labels.length > 0 && `on hosts with ${labels.join(" and ")}${Voters ? ", including voters" : ""}`,
    Accounts && `as ${Accounts.join(" or ")}`,
    Documents && `only ${Documents.map((d) => d.Name).join(", ")}`,
    Tunnels && `only tunnels to ${Tunnels.join(", ")}`,
    Paths && `parameters below ${Paths.join(", ")}`,
    Prefixes && `names that start with ${Prefixes.join(", ")}`,
  ];
  const shells = Operations?.includes("SendCommand") && !Documents && !Operations.some((o) => o.startsWith("StartSession"));
  const allowed = [...(Operations ?? []), ...(shells ? ["StartSession"] : [])];
  return capitalized([allowed.map(permissionWords).join(", "), ...limits].filter(Boolean).join("; "));
}

/** Describes each rule of a role in one line. */
export const Rules = ({ rules }: { rules: FleetAccessRule[] | null }) => (
  <div>
    {rules?.map((rule, i) => (
      <div key={i}>{describe(rule)}</div>
    ))}
  </div>
);
