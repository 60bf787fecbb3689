import {
  Bell,
  BookOpenCheck,
  Box,
  Bug,
  CalendarClock,
  Clapperboard,
  Database,
  FileCode,
  History,
  KeyRound,
  LayoutDashboard,
  LockKeyhole,
  PackageCheck,
  Play,
  Repeat,
  ScrollText,
  Server,
  ShieldCheck,
  ShieldHalf,
  SquareTerminal,
  UserCheck,
  Users,
} from "lucide-preact";
import type { ComponentType } from "preact";
import { useMay } from "../api/access";
import { Access } from "../pages/access";
import { Approvals } from "../pages/approvals";
import { isApprover } from "../pages/approvals/count";
import { Associations } from "../pages/associations";
import { Audit } from "../pages/audit";
import { Commands } from "../pages/commands";
import { Compliance } from "../pages/compliance";
import { Hardening } from "../pages/compliance/Hardening";
import { Vulnerabilities } from "../pages/cves";
import { Edit } from "../pages/edit";
import { Hosts } from "../pages/hosts";
import { Join } from "../pages/hosts/Join";
import { Documents } from "../pages/library/Documents";
import { Notifications } from "../pages/library/Notifications";
import { Packages } from "../pages/library/Packages";
import { Overview } from "../pages/overview";
import { Parameters } from "../pages/parameters";
import { Patching } from "../pages/patching";
import { People } from "../pages/people";
import { Query } from "../pages/query";
import { Run } from "../pages/run";
import { Runbooks } from "../pages/runbooks";
import { Sessions } from "../pages/sessions";
import { Windows } from "../pages/windows";
import { useStore } from "../store";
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
  /** It is in the menu of those who have one of these abilities. The default is everyone. */
  needs?: string;
  /** Receives the remaining segments. */
  view: ComponentType<{ path: string[] }>;
}

type Row = [id: string, title: string, icon: ComponentType, key: string, view: Area["view"], needs?: string];

const groups: Record<string, Row[]> = {
  "": [
    ["", "Overview", LayoutDashboard, "o", Overview],
    ["hosts", "Hosts", Server, "h", Hosts, "ReadHosts"],
    // The frame renders the terminals, so that they stay open on other pages.
    ["terminals", "Terminals", SquareTerminal, "t", () => null, "StartSession Request"],
  ],
  Operate: [
    ["run", "Run", Play, "r", Run, "SendCommand"],
    ["commands", "Commands", History, "c", Commands, "SendCommand ReadCommands Request"],
    ["patching", "Patching", PackageCheck, "p", Patching, "Patch ReadFleet"],
    ["windows", "Maintenance", CalendarClock, "w", Windows, "ReadFleet DefineWindow DefineFreeze SignalExecution"],
    ["associations", "Desired state", Repeat, "d", Associations, "ReadFleet DefineAssociation SignalExecution"],
    ["runbooks", "Runbooks", BookOpenCheck, "b", Runbooks, "ReadFleet DefineRunbook SignalExecution"],
  ],
  Configure: [
    ["documents", "Documents", FileCode, "f", Documents, "ReadFleet DefineDocument"],
    ["parameters", "Parameters", KeyRound, "v", Parameters, "ReadParameters"],
    ["packages", "Packages", Box, "k", Packages, "ReadFleet DefinePackage InstallPackages"],
    ["notifications", "Notifications", Bell, "n", Notifications, "ReadFleet DefineNotification"],
  ],
  Inspect: [
    ["cves", "Vulnerabilities", Bug, "u", Vulnerabilities, "ReadHosts"],
    ["compliance", "Compliance", ShieldCheck, "m", Compliance, "ReadHosts"],
    ["hardening", "Hardening", ShieldHalf, "i", Hardening, "ReadHosts"],
    ["query", "Query", Database, "q", Query, "ReadHosts"],
  ],
  Access: [
    ["access", "My access", LockKeyhole, "x", Access, "Request"],
    ["approvals", "Approvals", UserCheck, "y", Approvals, "ReadFleet Request Approve"],
    ["people", "People", Users, "e", People, "ReadFleet PutOperator DefineRole"],
    ["sessions", "Sessions", Clapperboard, "s", Sessions, "StartSession ReplaySession ReadFleet"],
    ["audit", "Audit", ScrollText, "a", Audit, "ReadFleet"],
  ],
};

const areas: readonly Area[] = Object.entries(groups).flatMap(([group, rows]) =>
  rows.map(([id, title, icon, key, view, needs]) => ({ id, title, group, icon, key, view, needs })),
);

/** Returns the areas that the user's roles allow. */
export function useAreas(): Area[] {
  const may = useMay();
  const approver = useStore(isApprover);
  return areas.filter(({ needs }) => !needs || may(...needs.split(" ")) || (approver && needs.includes("Approve")));
}

/** The views that are not in the menu. */
const others = new Map([
  ["edit", Edit],
  ["join", Join],
]);

export const areaOf = (path: string) => areas.find((a) => a.id === path.split("/")[1]);

export function AreaView({ path }: { path: string }) {
  const View = areaOf(path)?.view ?? others.get(path.split("/")[1] ?? "");
  return View ? <View path={path.split("/").slice(2).map(decodeURIComponent)} /> : <NotFound />;
}

const NotFound = () => (
  <Page title="Not found" command="--help">
    <Empty title="The console has no page at this address">
      <a href="/">Go to the overview</a>
    </Empty>
  </Page>
);
