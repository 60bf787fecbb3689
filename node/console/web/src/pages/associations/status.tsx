import type { AssociationRow } from "../../../api.gen";
import { Status } from "../../ui/values";

export function AssociationState({ association: a }: { association: AssociationRow }) {
  if (a.Paused) return <Status value="Paused" tone="warn" />;
  if (a.Busy && !a.Problem) return <Status value="Rolling out" tone="info" />;
  if (!a.Healthy) return <Status value="Needs attention" tone="warn" />;

  const healthyHosts = a.Hosts.InSync + a.Hosts.Corrected;
  if (!healthyHosts) return <Status value="No hosts" tone="none" />;
  return <Status value="Healthy" tone="good" />;
}
