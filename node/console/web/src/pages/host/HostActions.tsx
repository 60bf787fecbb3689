import { useState } from "preact/hooks";
import type { FleetNodeView } from "../../../api.gen";
import { useMay } from "../../api/access";
import { Field } from "../../ui/forms";
import { announce } from "../../ui/outcome";
import { LabelDialog } from "../hosts/LabelHosts";
import { ActionButton } from "../windows/ActionButton";
import { formatLabels, labelChanges } from "./labels";

interface Props {
  host: FleetNodeView;
  onChange(): void;
}

/** The buttons that label and remove a host. */
export function HostActions({ host, onChange }: Props) {
  const may = useMay();
  const [editing, setEditing] = useState(false);
  const name = host.Name || host.InstanceId;

  const onRemoved = () => {
    announce(`Removed ${name} from the fleet.`);
    onChange();
  };

  return (
    <>
      {may("AddTagsToResource", "RemoveTagsFromResource") && (
        <button type="button" onClick={() => setEditing(true)}>
          Edit labels
        </button>
      )}
      {editing && <LabelEditor host={host} onChange={onChange} onClose={() => setEditing(false)} />}
      <ActionButton
        verb="Remove"
        title={`Remove ${name} from the fleet?`}
        needs={["DeregisterManagedInstance"]}
        danger
        consequences
        route="host.remove"
        request={{ ID: host.InstanceId }}
        command={["node", "rm", host.InstanceId]}
        onDone={onRemoved}
      >
        You cannot undo this. The host's key is revoked, and its unfinished commands fail. The machine keeps running, and can join
        again as a new host.
      </ActionButton>
    </>
  );
}

function LabelEditor({ host, onChange, onClose }: Props & { onClose(): void }) {
  // The page polls the host. Comparing with its newest labels would undo what someone else has changed meanwhile.
  const [original] = useState(host.Labels ?? {});
  const [text, setText] = useState(formatLabels(original));

  return (
    <LabelDialog
      title={`Labels of ${host.Name || host.InstanceId}`}
      node={host.InstanceId}
      changes={labelChanges(original, text)}
      onChange={onChange}
      onClose={onClose}
    >
      <Field label="Labels" rows={6} value={text} onChange={setText} help="One on each line, such as role=web" />
    </LabelDialog>
  );
}
