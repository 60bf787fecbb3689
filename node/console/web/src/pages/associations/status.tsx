import type { AssociationRow } from "../../../api.gen";
import { Status } from "../../ui/values";

export function AssociationState({ association }: { association: AssociationRow }) {
  if (association.Paused) return <Status value="Paused" tone="warn" />;
  if (association.Busy && !association.Problem) return <Status value="Rolling out" tone="info" />;
  if (!association.Healthy) return <Status value="Needs attention" tone="warn" />;

  const healthyHosts = association.Hosts.InSync + association.Hosts.Corrected;
  if (!healthyHosts) return <Status value="No hosts" tone="none" />;
  return <Status value="Healthy" tone="good" />;
}
