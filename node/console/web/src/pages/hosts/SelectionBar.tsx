import { PackageCheck, Play, ScanSearch, Tag } from "lucide-preact";
import { useState } from "preact/hooks";
import { useMay } from "../../api/access";
import { count, number } from "../../ui/text";
import { href } from "../../ui/url";
import { LabelHosts } from "./LabelHosts";
import { RebootButton } from "./Reboot";
import type { Selected } from "./selection";

interface Props {
  selected: Selected;
  /** How many hosts match on all pages. It is undefined while a search is loading. */
  matching?: number;
  onChange(): void;
}

/** Offers the actions for the selected hosts. Each shows its hosts again before it changes anything. */
export function SelectionBar({ selected, matching, onChange }: Props) {
  if (selected.count === 0) return null;

  return (
    <section class="row hosts-selection" aria-label="Selected hosts">
      <div class="row">
        <strong role="status">{count(selected.count, "host")} selected</strong>
        {matching !== undefined && selected.count < matching && (
          <button type="button" class="link" onClick={selected.selectAll}>
            Select all {number(matching)}
          </button>
        )}
        <button type="button" class="link" onClick={selected.clear}>
          Clear
        </button>
      </div>
      {selected.set ? (
        <Actions node={selected.set} onChange={onChange} />
      ) : (
        <span>These hosts are too many to name. Narrow the search, or select them by label on the page of the action.</span>
      )}
    </section>
  );
}

function Actions({ node, onChange }: { node: string; onChange(): void }) {
  const may = useMay();
  const [labeling, setLabeling] = useState(false);

  return (
    <div class="row">
      {may("SendCommand") && (
        <a class="button" href={href(["run"], { node })}>
          <Play />
          Run
        </a>
      )}
      {may("Patch") && (
        <>
          <a class="button" href={href(["patching", "scan"], { node })}>
            <ScanSearch />
            Scan
          </a>
          <a class="button" href={href(["patching", "plan"], { node })}>
            <PackageCheck />
            Patch
          </a>
        </>
      )}
      <RebootButton node={node} />
      {may("AddTagsToResource", "RemoveTagsFromResource") && (
        <button type="button" onClick={() => setLabeling(true)}>
          <Tag />
          Label
        </button>
      )}
      {labeling && <LabelHosts node={node} onChange={onChange} onClose={() => setLabeling(false)} />}
    </div>
  );
}
