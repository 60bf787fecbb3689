import type { ComponentChildren } from "preact";
import { useState } from "preact/hooks";
import { useMay } from "../../api/access";
import type { Call, Request, Result } from "../../api/client";
import { useAction, useQuery } from "../../api/hooks";
import { Confirm } from "../../ui/forms";
import { Targets } from "../../ui/HostPicker";
import { Consequences, type Previewed, useConsequences } from "../../ui/outcome";
import { Command } from "../../ui/Page";
import { Load } from "../../ui/states";
import type { Word } from "../../ui/text";

interface Props<N extends Call> {
  verb: string;
  /** The button's name, if the verb alone is ambiguous. */
  label?: string;
  title: string;
  /** The button is shown to those who have one of these abilities. The default is everyone. */
  needs?: string[];
  /** Previews what the action stops or narrows. */
  consequences?: N extends Previewed ? true : never;
  danger?: boolean;
  primary?: boolean;
  disabled?: boolean;
  route: N;
  request: Request<N>;
  command: Word;
  /** The window or association whose hosts are affected. */
  hosts?: { route: "windows.preview" | "associations.preview"; name: string };
  /** A checkbox that adds to the request and to the command. */
  option?: { label: string; request: Request<N>; flag: string };
  onDone(result: Result<N>): void;
  children: ComponentChildren;
}

/** Calls a route after a confirmation. The page's polling does not change what an open dialog does. */
export function ActionButton<N extends Call>(props: Props<N>) {
  const [asked, setAsked] = useState<Props<N>>();
  const may = useMay();
  if (props.needs && !may(...props.needs)) return null;

  return (
    <>
      <button
        type="button"
        class={props.primary ? "primary" : undefined}
        disabled={props.disabled}
        aria-label={props.label}
        onClick={() => setAsked(props)}
      >
        {props.verb}
      </button>
      {asked && <ActionDialog {...asked} onClose={() => setAsked(undefined)} />}
    </>
  );
}

function ActionDialog<N extends Call>(props: Props<N> & { onClose(): void }) {
  const action = useAction(props.route);
  // Without hosts, the request is null and the route is never called.
  const preview = useQuery(props.hosts?.route ?? "windows.preview", props.hosts ? { Name: props.hosts.name } : null);
  const consequences = useConsequences(props.route, props.consequences ? props.request : null);
  const busy = action.busy || preview.loading || consequences.loading;

  const [checked, setChecked] = useState(false);
  const chosenOption = checked ? props.option : undefined;

  const confirm = async () => {
    const result = await action.run({ ...props.request, ...chosenOption?.request });
    if (!result) return;
    props.onClose();
    props.onDone(result);
  };

  return (
    <Confirm
      title={props.title}
      verb={props.verb}
      danger={props.danger}
      action={{ ...action, busy }}
      onConfirm={confirm}
      onClose={props.onClose}
    >
      <p>{props.children}</p>
      <Load query={preview}>{(hosts) => <Targets preview={hosts} />}</Load>
      <Consequences query={consequences} />
      {props.option && (
        <label class="row">
          <input type="checkbox" checked={checked} onChange={(e) => setChecked(e.currentTarget.checked)} />
          {props.option.label}
        </label>
      )}
      <Command words={[props.command, chosenOption?.flag]} />
    </Confirm>
  );
}
