import { ChevronDown, ChevronRight } from "lucide-preact";
import type { ComponentChildren } from "preact";
import { useLayoutEffect, useState } from "preact/hooks";
import { useLocation } from "preact-iso";
import { ApprovalCount, useApprovalCount } from "../pages/approvals/count";
import { TerminalCount } from "../pages/terminals";
import { type Area, areaOf, groupIcons, useAreas } from "./views";

/** A user who has no more pages than this sees them without groups. */
const maxUngrouped = 10;

/** Lists the daily pages, and the others in groups of which one is open. */
export function Menu() {
  const current = areaOf(useLocation().path);
  const areas = useAreas();
  const waiting = useApprovalCount();

  const [open, setOpen] = useState(current?.group);
  useLayoutEffect(() => setOpen(current?.group), [current]);

  const link = (area: Area) => (
    <a key={area.id} href={`/${area.id}`} aria-current={area === current ? "page" : undefined}>
      <area.icon />
      {area.title}
      {area.id === "terminals" && <TerminalCount />}
      {area.id === "approvals" && <ApprovalCount waiting={waiting} />}
    </a>
  );

  const entries = [...Map.groupBy(areas, (area) => area.group)].map(([group, members]) => {
    if (group === "" || areas.length <= maxUngrouped) return members.map(link);

    const isOpen = group === open;
    const hidesRequests = !isOpen && members.some((area) => area.id === "approvals");
    return (
      <Group
        key={group}
        title={group}
        open={isOpen}
        onToggle={() => setOpen(isOpen ? "" : group)}
        badge={hidesRequests && <ApprovalCount waiting={waiting} />}
      >
        {members.map(link)}
      </Group>
    );
  });
  return <nav aria-label="Main">{entries}</nav>;
}

interface GroupProps {
  title: string;
  open: boolean;
  onToggle(): void;
  badge: ComponentChildren;
  children: ComponentChildren;
}

function Group({ title, open, onToggle, badge, children }: GroupProps) {
  const Icon = groupIcons[title];
  return (
    <div class="menu-group">
      <button type="button" aria-expanded={open} onClick={onToggle}>
        {Icon && <Icon />}
        <span>{title}</span>
        {badge}
        {open ? <ChevronDown /> : <ChevronRight />}
      </button>
      <div hidden={!open}>{children}</div>
    </div>
  );
}
