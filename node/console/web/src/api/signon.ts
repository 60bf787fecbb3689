// Logs in to a shared console. The routes are in node/console/signon.go.
import { consoleKey, keepToken, maxMisses, post, reauthenticateKey, shared, wrongConsole } from "./login";
import { disconnected, Problem } from "./problem";

export interface Provider {
  Name: string;
  Description: string;
  Password: boolean;
  /** The console that takes the password, if this one cannot. */
  Elsewhere?: string;
}

// sessionStorage belongs to one tab, so only the tab that started a login can finish it.
const attemptKey = "fleet.attempt";

/** Why the login that the provider redirected to has failed. */
export let redirectProblem: Problem | undefined;

/** How often a request tries to reach the console that was used last, before it accepts any. */
const lastConsoleTries = 8;

/** Calls the given console or else, if it can, the one that was used last. */
async function ask<T>(route: string, body: object, console?: string): Promise<T> {
  try {
    const last = route === "providers" ? null : localStorage.getItem(consoleKey);
    const tries = console ? maxMisses : lastConsoleTries;
    let response = await post(`sso.${route}`, console ?? last ?? "", body, {}, tries);
    if (response.status === wrongConsole && !console) {
      response = await post(`sso.${route}`, "", body);
    }

    const result = await response.json();
    if (!response.ok) throw Problem.of(result);
    return result;
  } catch (e) {
    throw e instanceof Problem ? e : disconnected();
  }
}

export const listProviders = () => ask<Provider[]>("providers", {});

/** Leaves for the provider's login page. */
export async function startSignOn(Provider: string): Promise<void> {
  const Reauthenticate = localStorage.getItem(reauthenticateKey) !== null;
  const { URL, ...attempt } = await ask<{ URL: string; Handle: string; Console: string }>("start", { Provider, Reauthenticate });
  sessionStorage.setItem(attemptKey, JSON.stringify({ ...attempt, view: location.href }));
  location.assign(URL);
}

/** If the provider has redirected here, removes its code from the address and logs in with it. */
export async function finishSignOn(): Promise<void> {
  if (!shared || location.pathname !== "/sso/callback") return;

  const Query = location.search;
  const { Handle = "", Console, view = "/" } = JSON.parse(sessionStorage.getItem(attemptKey) ?? "{}");
  sessionStorage.removeItem(attemptKey);
  history.replaceState(null, "", view);

  try {
    const { Token } = await ask<{ Token: string }>("finish", { Handle, Query }, Console);
    await keepToken(Token);
    localStorage.removeItem(reauthenticateKey);
  } catch (e) {
    localStorage.setItem(reauthenticateKey, "true");
    redirectProblem = Problem.from(e);
  }
}

/** Logs in, and reloads the page: its memory may hold another person's data. */
export async function sendPassword(Provider: string, User: string, Password: string): Promise<void> {
  const { Token } = await ask<{ Token: string }>("password", { Provider, User, Password });
  await keepToken(Token);
  location.reload();
}
