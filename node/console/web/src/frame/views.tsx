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
  ScanEye,
  ScrollText,
  Server,
  Settings2,
  Shield,
  ShieldCheck,
  ShieldHalf,
  SquareTerminal,
  UserCheck,
  Users,
  Workflow,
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

export interface Area {
  /** The first segment of its URLs. */
  id: string;
  title: string;
  /** Its group in the menu. The daily pages have none. */
  group: string;
  /** Other words by which the search finds it. */
  keywords?: string;
  icon: ComponentType;
  /** Pressed after g, it opens the area. */
  key: string;
  /** It is in the menu of those who have one of these abilities. The default is everyone. */
  needs?: string[];
  /** Receives the remaining segments. */
  view: ComponentType<{ path: string[] }>;
}

const groups: Record<string, Omit<Area, "group">[]> = {
  "": [
    { id: "", title: "Overview", icon: LayoutDashboard, key: "o", view: Overview },
    {
      id: "hosts",
      title: "Hosts",
      keywords: "servers nodes machines",
      icon: Server,
      key: "h",
      view: Hosts,
      needs: ["ReadHosts"],
    },
    {
      id: "patching",
      title: "Patching",
      keywords: "patches updates baselines snapshots reports rollouts",
      icon: PackageCheck,
      key: "p",
      view: Patching,
      needs: ["Patch", "ReadFleet"],
    },
    { id: "run", title: "Run", keywords: "script", icon: Play, key: "r", view: Run, needs: ["SendCommand"] },
    {
      id: "commands",
      title: "Commands",
      keywords: "history",
      icon: History,
      key: "c",
      view: Commands,
      needs: ["SendCommand", "ReadCommands", "Request"],
    },
    // The frame renders the terminals, so that they stay open on other pages.
    {
      id: "terminals",
      title: "Terminals",
      keywords: "shell connect ssh",
      icon: SquareTerminal,
      key: "t",
      view: () => null,
      needs: ["StartSession", "Request"],
    },
  ],
  Automate: [
    {
      id: "windows",
      title: "Maintenance",
      keywords: "windows freezes calendar schedule",
      icon: CalendarClock,
      key: "w",
      view: Windows,
      needs: ["ReadFleet", "DefineWindow", "DefineFreeze", "SignalExecution"],
    },
    {
      id: "associations",
      title: "Desired state",
      keywords: "associations",
      icon: Repeat,
      key: "d",
      view: Associations,
      needs: ["ReadFleet", "DefineAssociation", "SignalExecution"],
    },
    {
      id: "runbooks",
      title: "Runbooks",
      icon: BookOpenCheck,
      key: "b",
      view: Runbooks,
      needs: ["ReadFleet", "DefineRunbook", "SignalExecution"],
    },
  ],
  Configure: [
    { id: "documents", title: "Documents", icon: FileCode, key: "f", view: Documents, needs: ["ReadFleet", "DefineDocument"] },
    {
      id: "parameters",
      title: "Parameters",
      keywords: "secrets",
      icon: KeyRound,
      key: "v",
      view: Parameters,
      needs: ["ReadParameters"],
    },
    {
      id: "packages",
      title: "Packages",
      keywords: "software",
      icon: Box,
      key: "k",
      view: Packages,
      needs: ["ReadFleet", "DefinePackage", "InstallPackages"],
    },
    {
      id: "notifications",
      title: "Notifications",
      icon: Bell,
      key: "n",
      view: Notifications,
      needs: ["ReadFleet", "DefineNotification"],
    },
  ],
  Inspect: [
    {
      id: "cves",
      title: "Vulnerabilities",
      keywords: "CVEs advisories",
      icon: Bug,
      key: "u",
      view: Vulnerabilities,
      needs: ["ReadHosts"],
    },
    {
      id: "compliance",
      title: "Compliance",
      keywords: "rules",
      icon: ShieldCheck,
      key: "m",
      view: Compliance,
      needs: ["ReadHosts"],
    },
    {
      id: "hardening",
      title: "Hardening",
      keywords: "SCAP CIS",
      icon: ShieldHalf,
      key: "i",
      view: Hardening,
      needs: ["ReadHosts"],
    },
    { id: "query", title: "Query", keywords: "SQL inventory", icon: Database, key: "q", view: Query, needs: ["ReadHosts"] },
  ],
  Access: [
    { id: "access", title: "My access", keywords: "request", icon: LockKeyhole, key: "x", view: Access, needs: ["Request"] },
    {
      id: "approvals",
      title: "Approvals",
      icon: UserCheck,
      key: "y",
      view: Approvals,
      needs: ["ReadFleet", "Request", "Approve"],
    },
    {
      id: "people",
      title: "People",
      keywords: "operators roles logins review providers",
      icon: Users,
      key: "e",
      view: People,
      needs: ["ReadFleet", "PutOperator", "DeleteOperator", "RevokeLease", "DefineRole"],
    },
    {
      id: "sessions",
      title: "Sessions",
      keywords: "recordings replay",
      icon: Clapperboard,
      key: "s",
      view: Sessions,
      needs: ["StartSession", "ReplaySession", "ReadFleet"],
    },
    { id: "audit", title: "Audit", keywords: "trail log", icon: ScrollText, key: "a", view: Audit, needs: ["ReadFleet"] },
  ],
};

export const groupIcons: Record<string, ComponentType> = {
  Automate: Workflow,
  Configure: Settings2,
  Inspect: ScanEye,
  Access: Shield,
};

const areas: readonly Area[] = Object.entries(groups).flatMap(([group, members]) => members.map((area) => ({ ...area, group })));

/** Returns the areas that the user's roles allow. */
export function useAreas(): Area[] {
  const may = useMay();
  const approver = useStore(isApprover);

  return areas.filter(({ needs }) => {
    if (!needs || may(...needs)) return true;
    return approver && needs.includes("Approve");
  });
}

/** The views that are not in the menu. */
const others = new Map([
  ["edit", Edit],
  ["join", Join],
]);

export const areaOf = (path: string) => areas.find((a) => a.id === path.split("/")[1]);

export function AreaView({ path }: { path: string }) {
  const [id = "", ...segments] = path.split("/").slice(1);
  const View = areaOf(path)?.view ?? others.get(id);
  if (!View) return <NotFound />;
  return <View path={segments.map(decodeURIComponent)} />;
}

const NotFound = () => (
  <Page title="Not found" command="--help">
    <Empty title="The console has no page at this address">
      <a href="/">Go to the overview</a>
    </Empty>
  </Page>
);
