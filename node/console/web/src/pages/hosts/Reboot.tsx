import { RotateCw } from "lucide-preact";
import { useState } from "preact/hooks";
import { useMay } from "../../api/access";
import { Confirm } from "../../ui/forms";
import { selectionFlags } from "../../ui/HostPicker";
import { Command } from "../../ui/Page";
import { count, flag } from "../../ui/text";
import { Input } from "../run/Input";
import { Preview, useSend } from "../run/send";

/** Reboots the hosts of a node set after a confirmation, and then shows the command. */
export function RebootButton({ node }: { node: string }) {
  const may = useMay();
  const [asking, setAsking] = useState(false);
  if (!may("Reboot")) return null;

  return (
    <>
      <button type="button" onClick={() => setAsking(true)}>
        <RotateCw />
        Reboot
      </button>
      {asking && <RebootDialog node={node} onClose={() => setAsking(false)} />}
    </>
  );
}

function RebootDialog({ node, onClose }: { node: string; onClose(): void }) {
  const [typed, setTyped] = useState("");
  const form = { Hosts: { Node: node, Labels: null, Exclude: "" }, Reboot: true, Concurrency: typed.trim() };
  const { preview, plan, ready, action, send } = useSend(form);
  const hosts = plan?.Targets?.Count;

  return (
    <Confirm
      title={hosts ? `Reboot ${count(hosts, "host")}?` : "Reboot"}
      verb="Reboot"
      danger
      action={{ ...action, busy: action.busy || !ready }}
      onConfirm={send}
      onClose={onClose}
    >
      <p>
        The reboots stop at the first host that does not come back with its services. Members of a cluster go one at a time, and
        voters last. No scripts run before or after.
      </p>
      <Preview query={preview} />
      {hosts !== 1 && (
        <Input label="Hosts at a time" value={typed} onChange={setTyped} problem={plan?.Fields?.Concurrency} placeholder="10%" />
      )}
      <Command words={["reboot", selectionFlags(form.Hosts), flag("--concurrency", form.Concurrency)]} />
    </Confirm>
  );
}
