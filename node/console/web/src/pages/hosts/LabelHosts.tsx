import type { ComponentChildren } from "preact";
import { useState } from "preact/hooks";
import { useAction, useQuery } from "../../api/hooks";
import { Confirm, Field } from "../../ui/forms";
import { Targets } from "../../ui/HostPicker";
import { announce, Consequences, useConsequences } from "../../ui/outcome";
import { Command } from "../../ui/Page";
import { Load, Notice } from "../../ui/states";
import { type LabelChanges, labelsToSetAndRemove } from "../host/labels";

interface Props {
  /** A node set. */
  node: string;
  onChange(): void;
  onClose(): void;
}

/** Sets and removes some labels on several hosts, and leaves their other labels as they are. */
export function LabelHosts(props: Props) {
  const [toSet, setToSet] = useState("");
  const [toRemove, setToRemove] = useState("");
  const hosts = useQuery("selection.preview", { Node: props.node });

  return (
    <LabelDialog {...props} title="Label the selected hosts" changes={labelsToSetAndRemove(toSet, toRemove)}>
      <Load query={hosts}>{(preview) => <Targets preview={preview} />}</Load>
      <Field label="Set" rows={3} value={toSet} onChange={setToSet} help="One on each line, such as role=web" />
      <Field label="Remove" rows={2} value={toRemove} onChange={setToRemove} help="One key on each line, such as role" />
    </LabelDialog>
  );
}

/** Previews what some changes to labels stop or narrow, and saves them. Its children are the fields. */
export function LabelDialog(props: Props & { title: string; changes: LabelChanges; children: ComponentChildren }) {
  const { node, changes, onChange, onClose } = props;
  const { set, remove, problem } = changes;
  const changed = set.length + remove.length > 0;
  const request = { Node: node, Set: set, Remove: remove };
  const consequences = useConsequences("host.label", changed ? request : null);
  const action = useAction("host.label");
  const canSave = changed && !consequences.loading && !action.busy;

  const save = async () => {
    const outcome = await action.run(request);
    onChange(); // also after a failure, because some of the changes may have been made
    if (!outcome) return;

    announce("Saved the labels.", outcome);
    onClose();
  };

  const setWords = set.map(({ Key, Value }) => `${Key}=${Value}`);
  const removeWords = remove.map((key) => `${key}-`);
  return (
    <Confirm title={props.title} verb="Save" action={{ ...action, busy: !canSave }} onConfirm={save} onClose={onClose}>
      <p>Labels decide who can reach a host, and which scheduled work runs on it.</p>
      {props.children}
      {problem && <Notice>{problem}</Notice>}
      <Consequences query={consequences} />
      <Command words={["node", "label", node, setWords, removeWords]} />
    </Confirm>
  );
}
