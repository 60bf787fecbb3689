import { Page } from "../../ui/Page";
import { Empty } from "../../ui/states";
import { Baseline, Baselines } from "./Baselines";
import { ChangeHistory, CommandHistory, Rollouts } from "./History";
import { Plan } from "./Plan";
import { Report, Reports } from "./Reports";
import { Rollout } from "./Rollout";
import { Scan } from "./Scan";
import { Snapshots } from "./Snapshots";
import { ByHost, ByPatch } from "./Status";
import { parent } from "./shared";

const views = new Map([
  ["", ByHost],
  ["patches", ByPatch],
  ["rollouts", Rollouts],
  ["history", CommandHistory],
  ["changes", ChangeHistory],
  ["reports", Reports],
  ["baselines", Baselines],
  ["snapshots", Snapshots],
  ["scan", Scan],
  ["plan", Plan],
]);

export function Patching({ path: [name = "", id] }: { path: string[] }) {
  if (name === "rollouts" && id) return <Rollout key={id} id={id} />;
  if (name === "baselines" && id) return <Baseline name={id} />;
  if (name === "reports" && id) return <Report id={id} />;

  const View = views.get(name);
  if (View && !id) return <View />;

  return (
    <Page title="Not found" parent={parent} command={["patch", "--help"]}>
      <Empty title="The console has no page at this address" />
    </Page>
  );
}
