import "./frame.css";
import { Menu, Search as SearchIcon } from "lucide-preact";
import { useEffect, useErrorBoundary, useLayoutEffect, useRef, useState } from "preact/hooks";
import { LocationProvider, useLocation } from "preact-iso";
import { usedLease } from "../api/access";
import { contact } from "../api/contact";
import { login, shared } from "../api/login";
import { Problem } from "../api/problem";
import { zone } from "../api/zone";
import { Terminals } from "../pages/terminals";
import { useStore } from "../store";
import { Failure } from "../ui/states";
import { Status } from "../ui/values";
import { Banners } from "./Banners";
import { LoggedOut } from "./LoggedOut";
import { Outdated } from "./Outdated";
import { Search, showSearch } from "./Search";
import { Shortcuts } from "./Shortcuts";
import { Sidebar } from "./Sidebar";
import { SignOn } from "./SignOn";
import { useStatus } from "./status";
import { AreaView } from "./views";

/** The router handles all links except those to static files. */
const routedPaths = /^\/(?!static\/)/;

export function App() {
  return (
    <LocationProvider scope={routedPaths}>
      <FrameOrLogin />
    </LocationProvider>
  );
}

function FrameOrLogin() {
  const state = useStore(login);
  if (state === "in") return <Frame />;
  return shared ? <SignOn state={state} /> : <LoggedOut reason={state} />;
}

function Frame() {
  const { path, wasPush } = useLocation() as ReturnType<typeof useLocation> & { wasPush: boolean };
  const lease = useStore(usedLease)?.Name ?? "";
  const status = useStatus(lease);
  const current = useStore(contact) === "live";
  const timeZone = useStore(zone);
  const [menu, setMenu] = useState(false);
  const main = useRef<HTMLElement>(null);

  // A hidden tab does not poll, and must not keep showing the fleet after the login has expired.
  const until = status.data?.Until;
  useEffect(() => {
    if (!until) return;
    const timer = setTimeout(status.reload, until * 1000 - Date.now() + 100);
    return () => clearTimeout(timer);
  }, [until]);

  // Like loading a page, following a link moves the focus to the new content.
  const last = useRef(path);
  useLayoutEffect(() => {
    if (last.current === path) return;
    last.current = path;

    setMenu(false);
    if (!main.current?.contains(document.activeElement)) main.current?.focus({ preventScroll: true });
    if (wasPush) scrollTo(0, 0);
  }, [path, wasPush]);

  // A new key discards the view's state, and loads its data again.
  const viewKey = `${path} ${lease} ${timeZone}`;

  return (
    <div class="frame" data-menu={menu} data-current={current}>
      <button type="button" class="skip" onClick={() => main.current?.focus()}>
        Skip to content
      </button>
      <header class="topbar">
        <button type="button" class="icon" aria-label="Menu" aria-expanded={menu} onClick={() => setMenu(!menu)}>
          <Menu />
        </button>
        <strong>{status.data?.Fleet ?? "fleet"}</strong>
        {!current && <Status value="Not up to date" tone="bad" />}
        <button type="button" class="icon" aria-label="Search everything" onClick={() => showSearch.set(true)}>
          <SearchIcon />
        </button>
      </header>
      <Sidebar status={status} />
      <main ref={main} tabIndex={-1}>
        <Outdated status={status} />
        <Banners status={status} />
        <View key={viewKey} path={path} />
        <Terminals />
      </main>
      <Search />
      <Shortcuts />
    </div>
  );
}

/** An error boundary catches only the errors of its children. */
function View({ path }: { path: string }) {
  const [error, retry] = useErrorBoundary();
  return error ? <Failure problem={Problem.from(error)} retry={retry} /> : <AreaView path={path} />;
}
