// Logs in to a shared console. The routes are in node/console/signon.go.
import { consoleKey, keepToken, post, reauthenticateKey, shared } from "./login";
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

/** Calls the given console or else, if it can, the one that was used last. */
async function ask<T>(route: string, body: object, console?: string): Promise<T> {
  try {
    const last = route === "providers" ? null : localStorage.getItem(consoleKey);
    let response = await post(`sso.${route}`, console ?? last ?? "", body, {}, console ? undefined : 8);
    if (response.status === 409 && !console) response = await post(`sso.${route}`, "", body);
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
    await keepToken((await ask<{ Token: string }>("finish", { Handle, Query }, Console)).Token);
    localStorage.removeItem(reauthenticateKey);
  } catch (e) {
    localStorage.setItem(reauthenticateKey, "true");
    redirectProblem = Problem.from(e);
  }
}

/** Logs in, and reloads the page: its memory may hold another person's data. */
export async function sendPassword(Provider: string, User: string, Password: string): Promise<void> {
  await keepToken((await ask<{ Token: string }>("password", { Provider, User, Password })).Token);
  location.reload();
}
