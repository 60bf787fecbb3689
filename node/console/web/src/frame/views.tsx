import {
  BookOpenCheck,
  CalendarClock,
  Clapperboard,
  Database,
  History,
  KeyRound,
  LayoutDashboard,
  PackageCheck,
  Play,
  Repeat,
  ScrollText,
  Server,
  ShieldCheck,
  SquareTerminal,
  UserCheck,
} from "lucide-preact";
import type { ComponentType } from "preact";
import { Approvals } from "../pages/approvals";
import { Associations } from "../pages/associations";
import { Audit } from "../pages/audit";
import { Commands } from "../pages/commands";
import { Compliance } from "../pages/compliance";
import { Hosts } from "../pages/hosts";
import { Overview } from "../pages/overview";
import { Parameters } from "../pages/parameters";
import { Patching } from "../pages/patching";
import { Query } from "../pages/query";
import { Run } from "../pages/run";
import { Runbooks } from "../pages/runbooks";
import { Sessions } from "../pages/sessions";
import { Windows } from "../pages/windows";
import { Page } from "../ui/Page";
import { Empty } from "../ui/states";

interface Area {
  /** The first segment of its URLs. */
  id: string;
  title: string;
  group: string;
  icon: ComponentType;
  /** Pressed after g, it opens the area. */
  key: string;
  /** Receives the remaining segments. */
  view: ComponentType<{ path: string[] }>;
}

export const areas: readonly Area[] = [
  { id: "", title: "Overview", group: "", icon: LayoutDashboard, key: "o", view: Overview },
  { id: "hosts", title: "Hosts", group: "", icon: Server, key: "h", view: Hosts },
  // The frame renders the terminals, so that they stay open on other pages.
  { id: "terminals", title: "Terminals", group: "", icon: SquareTerminal, key: "t", view: () => null },
  { id: "run", title: "Run", group: "Operate", icon: Play, key: "r", view: Run },
  { id: "commands", title: "Commands", group: "Operate", icon: History, key: "c", view: Commands },
  { id: "patching", title: "Patching", group: "Operate", icon: PackageCheck, key: "p", view: Patching },
  { id: "windows", title: "Windows", group: "Operate", icon: CalendarClock, key: "w", view: Windows },
  { id: "associations", title: "Associations", group: "Operate", icon: Repeat, key: "d", view: Associations },
  { id: "runbooks", title: "Runbooks", group: "Operate", icon: BookOpenCheck, key: "b", view: Runbooks },
  { id: "approvals", title: "Approvals", group: "Operate", icon: UserCheck, key: "y", view: Approvals },
  { id: "parameters", title: "Parameters", group: "Operate", icon: KeyRound, key: "v", view: Parameters },
  { id: "compliance", title: "Compliance", group: "Inspect", icon: ShieldCheck, key: "m", view: Compliance },
  { id: "query", title: "Query", group: "Inspect", icon: Database, key: "q", view: Query },
  { id: "sessions", title: "Sessions", group: "Inspect", icon: Clapperboard, key: "s", view: Sessions },
  { id: "audit", title: "Audit", group: "Inspect", icon: ScrollText, key: "a", view: Audit },
];

export const areaOf = (path: string) => areas.find((a) => a.id === path.split("/")[1]);

export function AreaView({ path }: { path: string }) {
  const area = areaOf(path);
  return area ? <area.view path={path.split("/").slice(2).map(decodeURIComponent)} /> : <NotFound />;
}

const NotFound = () => (
  <Page title="Not found" command="--help">
    <Empty title="The console has no page at this address">
      <a href="/">Go to the overview</a>
    </Empty>
  </Page>
);
