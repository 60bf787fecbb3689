import { Keyboard, Monitor, Moon, Sun } from "lucide-preact";
import { useLayoutEffect, useState } from "preact/hooks";
import type { Status as FleetStatus } from "../../api.gen";
import { contact } from "../api/contact";
import type { Query } from "../api/hooks";
import { shared } from "../api/login";
import { useStore } from "../store";
import { date } from "../ui/text";
import { Status } from "../ui/values";
import { LogOutButton } from "./LogOutButton";
import logo from "./logo.svg";
import { Menu } from "./Menu";
import { RenewButton } from "./Renewal";
import { SearchButton } from "./Search";
import { showShortcuts } from "./Shortcuts";
import { ZoneButton } from "./ZoneButton";

export function Sidebar({ status }: { status: Query<FleetStatus> }) {
  return (
    <aside class="sidebar">
      <a class="brand" href="/">
        <img src={logo} alt="" width={28} height={28} />
        <strong>{status.data?.Fleet ?? "fleet"}</strong>
      </a>
      <SearchButton />
      <Menu />
      <div class="account">
        <Quorum status={status} />
        {status.data?.Until && <Person name={status.data.Operator} until={status.data.Until} />}
        <div class="row">
          {!shared && <strong title="Operator">{status.data?.Operator}</strong>}
          <ZoneButton />
          <ThemeButton />
          <button type="button" class="icon" title="Keyboard shortcuts" onClick={() => showShortcuts.set(true)}>
            <Keyboard />
          </button>
          <LogOutButton />
        </div>
      </div>
    </aside>
  );
}

const withoutSeconds = (time: string) => time.replace(/:\d\d /, " ");

const Person = ({ name, until }: { name: string; until: number }) => (
  <p class="person">
    <b>{name}</b>
    <small class="muted">until {withoutSeconds(date(until))}</small>
    <span>
      <RenewButton />
    </span>
  </p>
);

function Quorum({ status: { data } }: { status: Query<FleetStatus> }) {
  const state = useStore(contact);
  if (state === "copy") return <Status value="No quorum" tone="bad" />;
  if (state === "lost") return <Status value="No answer" tone="bad" />;
  if (!data?.Status) return <Status value="Quorum unknown" />;

  const { Reachable, Voters } = data.Status;
  return <Status value={`${Reachable} of ${Voters} voters online`} tone={Reachable === Voters ? "good" : "warn"} />;
}

const themes = {
  system: { Icon: Monitor, next: "light" },
  light: { Icon: Sun, next: "dark" },
  dark: { Icon: Moon, next: "system" },
} as const;

function ThemeButton() {
  const saved = localStorage.getItem("fleet.theme");
  const [theme, setTheme] = useState<keyof typeof themes>(saved === "light" || saved === "dark" ? saved : "system");

  useLayoutEffect(() => {
    document.documentElement.dataset.theme = theme;
    localStorage.setItem("fleet.theme", theme);
  }, [theme]);

  const { Icon, next } = themes[theme];
  return (
    <button type="button" class="icon" title={`Theme: ${theme}`} onClick={() => setTheme(next)}>
      <Icon />
    </button>
  );
}
