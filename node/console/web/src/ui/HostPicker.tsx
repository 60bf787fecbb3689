import type { Selection, TargetPreview } from "../../api.gen";
import { useQuery } from "../api/hooks";
import { Field } from "./forms";
import { Notes } from "./states";
import { commaList, count, flag, type Word } from "./text";
import { useParamField, useParams } from "./url";

/** The node set that matches every host. */
const allHosts = "@*";

/** Matches = or != with the spaces around it. */
const spacedOperator = /\s*(!?=)\s*/g;
/** Matches a comma that KEY= follows. It also matches and captures quoted text, so that the commas in that are skipped. */
const quotedOrSeparator = /("[^"]*")|,\s*(?=[^\s,="]+=)/g;
/** Matches a word, which can have spaces inside quotes. The user may not have typed the closing quote yet. */
const wordWithQuotes = /(?:[^\s"]|"[^"]*"?)+/g;

/**
 * Splits labels at spaces outside quotes, and at a comma that another label follows:
 *
 *   role = web, env!=test        ->  ["role=web", "env!=test"]
 *   role=web,db site="New York"  ->  ["role=web,db", "site=New York"]
 */
export function splitLabels(typed: string): string[] {
  const compact = typed.replace(spacedOperator, "$1");
  const spaceSeparated = compact.replace(quotedOrSeparator, (_, quoted) => quoted ?? " ");
  const words = spaceSeparated.match(wordWithQuotes) ?? [];
  return words.map((word) => word.replaceAll('"', ""));
}

/** Quotes a value with spaces, as in site="New York", so that splitLabels reads the label as one. */
export const quoteLabel = (label: string) => label.replace(/=(.* .*)/, '="$1"');

/** Returns the selection in the URL's parameters node, label and exclude; null if there is none. */
export function useSelection(): Selection | null {
  const [params] = useParams();
  const text = (name: string) => params.get(name)?.trim() ?? "";

  const hosts = commaList(text("node"));
  const labels = splitLabels(text("label"));
  if (!hosts && !labels.length) return null;
  return { Node: hosts, Labels: labels, Exclude: commaList(text("exclude")) };
}

/** Returns the CLI's flags for a selection, or a placeholder if there is none. */
export function selectionFlags(selection: Selection | null): Word {
  if (!selection) return ["--node", "HOSTS"];

  const filters = [flag("--label", selection.Labels), flag("--exclude", selection.Exclude)];
  if (selection.Node !== allHosts) return [flag("--node", selection.Node), filters];

  // On its own, --label already selects from all hosts.
  if (selection.Labels?.length) return filters;
  return ["--all", filters];
}

/** Edits the selection in the URL. */
export function HostPicker() {
  const [, setParams] = useParams();
  const choices = useQuery("selection.choices", {}).data;
  const field = useParamField();
  const labels = choices?.Labels?.map(quoteLabel);

  return (
    <div class="fields">
      <Field
        label="Hosts"
        {...field("node")}
        placeholder="web[01-20], db*, @target"
        suggestions={[allHosts, ...(choices?.Sets ?? [])]}
        help={
          <>
            Names, node sets or{" "}
            <button type="button" class="link" onClick={() => setParams({ node: allHosts })}>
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
  const notes = [...(preview.Notes ?? [])];
  if (preview.Offline) notes.unshift(`Offline: ${preview.Offline}`);

  return (
    <div class="stack">
      <p class="targets" role="status">
        <strong>{count(preview.Count, "host")}</strong> <code tabIndex={0}>{preview.Set}</code>
      </p>
      <Notes notes={notes} />
    </div>
  );
}
