import type { Selection, TargetPreview } from "../../api.gen";
import { useQuery } from "../api/hooks";
import { Field } from "./forms";
import { Notes } from "./states";
import { commaList, count, flag, type Word } from "./text";
import { useParamField, useParams } from "./url";

/** Splits labels at spaces outside quotes, and at a comma that another label follows. */
export const splitLabels = (typed: string): string[] =>
  (
    typed
      .replace(/\s*(!?=)\s*/g, "$1")
      .replace(/("[^"]*")|,\s*(?=[^\s,="]+=)/g, (_, quoted) => quoted ?? " ")
      .match(/(?:[^\s"]|"[^"]*"?)+/g) ?? []
  ).map((word) => word.replaceAll('"', ""));

/** Returns the selection in the URL's parameters node, label and exclude; null if there is none. */
export function useSelection(): Selection | null {
  const [params] = useParams();
  const text = (name: string) => params.get(name)?.trim() ?? "";
  const set = (name: string) => commaList(text(name));
  const labels = splitLabels(text("label"));
  return set("node") || labels.length ? { Node: set("node"), Labels: labels, Exclude: set("exclude") } : null;
}

/** Returns the CLI's flags for a selection. */
export function selectionFlags(s: Selection | null): Word {
  if (!s) return ["--node", "HOSTS"];
  const hosts = s.Node !== "@*" ? flag("--node", s.Node) : !s.Labels?.length && "--all";
  return [hosts, flag("--label", s.Labels), flag("--exclude", s.Exclude)];
}

/** Edits the selection in the URL. */
export function HostPicker() {
  const [, setParams] = useParams();
  const choices = useQuery("selection.choices", {}).data;
  const field = useParamField();
  const labels = choices?.Labels?.map((label) => label.replace(/=(.* .*)/, '="$1"'));
  return (
    <div class="fields">
      <Field
        label="Hosts"
        {...field("node")}
        placeholder="web[01-20], db*, @target"
        suggestions={["@*", ...(choices?.Sets ?? [])]}
        help={
          <>
            Names, node sets or{" "}
            <button type="button" class="link" onClick={() => setParams({ node: "@*" })}>
              all hosts
            </button>
          </>
        }
      />
      <Field label="Labels" {...field("label")} placeholder="role=web env!=test" suggestions={labels} help="All must match" />
      <Field label="Exclude" {...field("exclude")} placeholder="web07" suggestions={choices?.Sets} />
    </div>
  );
}

/** Shows the hosts that an action would reach. */
export function Targets({ preview }: { preview: TargetPreview }) {
  return (
    <div class="stack">
      <p class="targets" role="status">
        <strong>{count(preview.Count, "host")}</strong> <code tabIndex={0}>{preview.Set}</code>
      </p>
      <Notes notes={[...(preview.Offline ? [`Offline: ${preview.Offline}`] : []), ...(preview.Notes ?? [])]} />
    </div>
  );
}
