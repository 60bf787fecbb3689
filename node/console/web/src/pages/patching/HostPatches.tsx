import type { FleetNodeView, PatchEvidence, PatchRow } from "../../../api.gen";
import { useQuery } from "../../api/hooks";
import { Command, Facts } from "../../ui/Page";
import { Empty, Load, Notes } from "../../ui/states";
import { type Column, Table } from "../../ui/Table";
import { number } from "../../ui/text";
import { Time } from "../../ui/values";
import { Changes } from "./History";
import { Verdict } from "./Status";
import { PatchActions, patchColumns } from "./shared";

const installed: Column<PatchRow> = { title: "Installed", class: "wide mono", cell: (p) => p.Installed };
const columns = patchColumns.toSpliced(1, 0, installed);

function ScanFacts({ scan }: { scan: PatchEvidence }) {
  const byBaseline = scan.Counts?.Installed ?? 0;
  const others = scan.Counts?.InstalledOther ?? 0;
  return (
    <Facts
      facts={{
        System: scan.System,
        Baseline: scan.Baseline,
        Scanned: <Time at={scan.Scanned} />,
        Installed: `${number(byBaseline)} by the baseline, ${number(others)} others`,
      }}
    />
  );
}

export function HostPatches({ host }: { host: FleetNodeView }) {
  const query = useQuery("patch.host", { Host: host.InstanceId }, { every: 15 });
  const name = host.Name || host.InstanceId;

  return (
    <div class="stack">
      <Load query={query}>
        {({ Host, Patches }) => (
          <>
            <div class="page-head">
              <Verdict host={Host} />
              <div class="row">
                <PatchActions node={name} />
              </div>
            </div>
            <Notes notes={Host.Remarks} />
            {Host.Evidence && <ScanFacts scan={Host.Evidence} />}
            <Table
              label="Patches"
              rows={Patches}
              columns={columns}
              empty={
                Host.Verdict === "UNKNOWN" ? (
                  <Empty title="It is not known which patches this host is missing">
                    <Command words={["patch", "scan", name]} />
                  </Empty>
                ) : (
                  <Empty title="No patches are missing" />
                )
              }
            />
          </>
        )}
      </Load>
      <h2>Package changes</h2>
      <Changes of={{ Host: host.InstanceId }} />
    </div>
  );
}
